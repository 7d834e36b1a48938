//! A validated HTTP request, and its conversion for redirects.

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Response};
use url::Url;

use crate::network::is_internal;
use crate::{Error, RedirectPolicy, Request, Result, server_of};

#[derive(Clone)]
pub(crate) struct PreparedRequest {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl PreparedRequest {
    pub(crate) fn first(request: &Request) -> Result<PreparedRequest> {
        let method = Method::from_bytes(request.method.to_ascii_uppercase().as_bytes())
            .map_err(|_| invalid("invalid HTTP method"))?;
        let mut headers = HeaderMap::new();
        for (name, value) in &request.headers {
            let name = HeaderName::from_bytes(name.as_bytes());
            let (Ok(name), Ok(mut value)) = (name, HeaderValue::from_str(value)) else {
                return Err(invalid("a header contains characters that are not allowed"));
            };
            value.set_sensitive(true);
            headers.append(name, value);
        }
        Ok(PreparedRequest {
            method,
            url: request.url.clone(),
            headers,
            body: request.body.clone(),
        })
    }

    /// Builds the follow-up request for a redirect response. Returns `None` if the response is not
    /// a redirect, or if the redirect should not be followed.
    pub(crate) fn next(
        &self,
        response: &Response,
        redirects: RedirectPolicy,
    ) -> Result<Option<PreparedRequest>> {
        let status = response.status().as_u16();
        let location = response.headers().get("location");
        let Some(location) = location.filter(|_| matches!(status, 301..=303 | 307 | 308)) else {
            return Ok(None);
        };
        let next = location.to_str().ok().and_then(|text| self.url.join(text).ok());
        let Some(next) = next.filter(|_| redirects != RedirectPolicy::Answer) else {
            return Ok(None);
        };
        let is_same = next.origin() == self.url.origin();
        if !is_same && redirects == RedirectPolicy::SameServer {
            return Ok(None);
        }
        check_redirect(&self.url, &next)?;
        self.redirect_to(next, status).map(Some)
    }

    /// Builds the follow-up request for a redirect, using the same rules as browsers. Most
    /// redirects turn a POST into a GET.
    fn redirect_to(&self, url: Url, status: u16) -> Result<PreparedRequest> {
        let PreparedRequest { mut method, mut headers, mut body, .. } = self.clone();
        if status == 303 && method != Method::HEAD || status < 303 && method == Method::POST {
            method = Method::GET;
            body.clear();
            headers.remove(CONTENT_TYPE);
        }
        if url.origin() != self.url.origin() {
            if !body.is_empty() {
                let why = "to another server, which must not receive the request body".to_owned();
                return Err(Error::Redirected { host: server_of(&self.url), why });
            }
            let others = headers.keys().filter(|name| *name != "accept" && *name != "range");
            let others: Vec<HeaderName> = others.cloned().collect();
            for name in others {
                headers.remove(name);
            }
        }
        Ok(PreparedRequest { method, url, headers, body })
    }
}

/// Returns an error for an insecure redirect: from https to http, or from a public to an internal
/// address.
fn check_redirect(from: &Url, to: &Url) -> Result<()> {
    let reject = |why: &str| {
        let why = format!("to {}, {why}", server_of(to));
        Err(Error::Redirected { host: server_of(from), why })
    };
    match to.scheme() {
        "https" => {}
        "http" if from.scheme() == "http" => {}
        "http" => return reject("without encryption"),
        _ => return reject("which uses neither https nor http"),
    }
    if is_internal(to) && !is_internal(from) {
        return reject("a private address");
    }
    Ok(())
}

pub(crate) fn invalid(message: &str) -> Error {
    Error::Invalid(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str) -> PreparedRequest {
        let url = Url::parse("https://a.example/x").unwrap();
        let request = Request { body: b"secret".to_vec(), ..Request::new(method, url) };
        let request = request.header("accept", "a/b").header("x-token", "t");
        PreparedRequest::first(&request.header("content-type", "a/b")).unwrap()
    }

    #[test]
    fn another_server_gets_no_credentials_and_no_body() {
        let there = |text: &str| Url::parse(text).unwrap();
        let same = request("POST").redirect_to(there("https://a.example/y"), 307).unwrap();
        assert_eq!(
            (same.method, &same.body[..], same.headers.len()),
            (Method::POST, &b"secret"[..], 3)
        );
        let read = request("POST").redirect_to(there("https://a.example/y"), 302).unwrap();
        assert_eq!((read.method, &read.body[..], read.headers.len()), (Method::GET, &b""[..], 2));
        let other = request("POST").redirect_to(there("https://b.example/"), 303).unwrap();
        assert_eq!(other.headers.keys().collect::<Vec<_>>(), ["accept"]);
        assert!(request("POST").redirect_to(there("https://b.example/"), 307).is_err());
        assert!(request("PUT").redirect_to(there("https://a.example:8/"), 302).is_err());
    }

    #[test]
    fn insecure_redirects_are_rejected() {
        let check = |from: &str, to: &str| {
            check_redirect(&Url::parse(from).unwrap(), &Url::parse(to).unwrap()).is_ok()
        };
        assert!(check("https://a.example/x", "https://b.example/y"));
        assert!(check("http://a.example/x", "https://a.example/x"));
        assert!(check("http://127.0.0.1:1/", "http://127.0.0.1:2/"));
        assert!(check("http://registry.localhost/", "http://10.0.0.1/"));
        for (from, to) in [
            ("https://a.example/", "http://a.example/"),
            ("https://a.example/", "file:///etc/passwd"),
            ("https://a.example/", "https://127.0.0.1/"),
            ("https://a.example/", "https://169.254.169.254/latest"),
            ("https://a.example/", "https://[::ffff:10.0.0.1]/"),
            ("https://a.example/", "https://localhost/"),
        ] {
            assert!(!check(from, to), "{from} {to}");
        }
    }
}
