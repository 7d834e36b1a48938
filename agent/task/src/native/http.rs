//! The native step `http`. It sends a request to a web server, and can repeat it until the response
//! matches the expected values.

use std::time::Duration;

use serde_json::{Value, json};
use tenon_steps::config::{Http, Texts};
use tenon_steps::{Error, Outcome, Result, look_up, parse_json, to_result_text};
use tenon_webclient::{Client, HttpResponse, Options, RedirectPolicy, Request, Url, server_of};

use crate::codes;

/// The response timeout for requests of the built-in `http` step.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of a web server's response to the step `http`, in bytes.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The time between two requests of the step `http`, if the task does not specify it.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the built-in `http` step. Repeats the request until the response matches the expected
/// values or a failure condition.
pub(super) async fn request_until_expected(config: &Http) -> Result<Outcome> {
    let client = Client::new(&Options::default()).map_err(client_error)?;
    let interval = config.interval.map_or(DEFAULT_INTERVAL, |interval| interval.0);
    let mut is_told = false;
    loop {
        let answer = once(&client, config).await?;
        match is_expected(config, &answer)? {
            true => return outcome(config, &answer),
            false if !is_told => println!("waiting for {}", describe_values(&config.expect)),
            false => {}
        }
        is_told = true;
        tokio::time::sleep(interval).await;
    }
}

/// Sends the request of the step `http` once. Returns an object with `status`, `headers` and
/// `body`. The body is parsed if it is JSON.
async fn once(client: &Client, config: &Http) -> Result<Value> {
    let url = Url::parse(&config.url).map_err(|_| {
        let message = "the param url is not a web address, such as https://example.com/hook";
        Error::new(codes::STEP_CONFIG, message.to_owned())
    })?;
    let host = server_of(&url);
    let method = if config.method.is_empty() { "GET" } else { &config.method };
    let mut request = Request {
        headers: config.headers.clone().into_iter().collect(),
        body: config.body.clone().into_bytes(),
        within: RESPONSE_TIMEOUT,
        largest: MAX_RESPONSE_BYTES,
        // Headers can contain credentials, which must not be sent to another server.
        redirects: RedirectPolicy::SameServer,
        ..Request::new(method, url)
    };
    let is_json = !config.body.is_empty() && serde_json::from_str::<Value>(&config.body).is_ok();
    let has_type = config.headers.keys().any(|name| name.eq_ignore_ascii_case("content-type"));
    if is_json && !has_type {
        request = request.header("content-type", "application/json");
    }
    let HttpResponse { status, headers, body, .. } =
        client.send(request).await.map_err(client_error)?;
    let headers: Value = headers
        .iter()
        .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()))
        .collect::<serde_json::Map<String, Value>>()
        .into();
    let body = parse_json(&body)
        .unwrap_or_else(|| Value::from(String::from_utf8_lossy(&body).into_owned()));
    let answer = json!({"status": status, "headers": headers, "body": body});
    let is_waited_for =
        config.expect.contains_key("status") || config.fail_on.contains_key("status");
    if (200..300).contains(&status) || is_waited_for {
        return Ok(answer);
    }
    let message = format!("{host} returned status {status}");
    Err(match status {
        408 | 425 | 429 | 500.. => Error::retryable(codes::STEP_HTTP_STATUS, message),
        _ => Error::new(codes::STEP_HTTP_STATUS, message),
    })
}

fn client_error(error: tenon_webclient::Error) -> Error {
    use tenon_webclient::Error as Failed;
    match error {
        Failed::Invalid(what) => Error::new(codes::STEP_CONFIG, what),
        Failed::Unreachable { is_certificate: true, .. } => {
            Error::new(codes::STEP_UNREACHABLE, error.to_string())
        }
        Failed::Unreachable { host, why, .. } => {
            Error::retryable(codes::STEP_UNREACHABLE, format!("{host} does not respond: {why}"))
        }
        Failed::TooLarge { host, largest } => {
            let message = format!("the response of {host} is larger than {} MiB", largest >> 20);
            Error::new(codes::STEP_TOO_LARGE, message)
        }
        Failed::Redirected { .. } | Failed::NotAllowed { .. } => {
            Error::new(codes::STEP_HTTP, error.to_string())
        }
    }
}

/// Returns whether a response contains the values that the step expects. Fails if it contains one
/// of the `failOn` values.
fn is_expected(config: &Http, answer: &Value) -> Result<bool> {
    let says = |(key, wanted): (&String, &String)| {
        look_up(answer, key).is_some_and(|value| to_result_text(value) == *wanted)
    };
    if let Some((key, value)) = config.fail_on.iter().find(|wanted| says(*wanted)) {
        return Err(Error::new(
            codes::STEP_HTTP_ANSWER,
            format!("the response contains {key}: {value}"),
        ));
    }
    Ok(config.expect.iter().all(says))
}

fn outcome(config: &Http, answer: &Value) -> Result<Outcome> {
    let results = config.outputs.iter().map(|(name, key)| match look_up(answer, key) {
        Some(value) => Ok((name.clone(), to_result_text(value))),
        None => {
            let message = format!("the response has no {key}; use status, headers.NAME or body");
            Err(Error::new(codes::STEP_KEY, message))
        }
    });
    let output = vec![format!("received status {}", answer["status"])];
    Ok(Outcome { output, results: results.collect::<Result<_>>()? })
}

fn describe_values(texts: &Texts) -> String {
    let texts: Vec<String> = texts.iter().map(|(key, value)| format!("{key}: {value}")).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_compared_with_expected_and_failure_values() {
        let config = |text: Value| tenon_steps::parse_params::<Http>(text).unwrap();
        let wants = config(json!({
            "url": "http://x", "expect": {"body.state": "done"}, "failOn": {"body.state": "broken"},
            "outputs": {"id": "body.id", "kind": "headers.content-type"}
        }));
        let says = |state: &str| json!({"status": 200, "headers": {"content-type": "a/b"}, "body": {"state": state, "id": 7}});
        assert_eq!(is_expected(&wants, &says("working")), Ok(false));
        assert_eq!(is_expected(&wants, &says("done")), Ok(true));
        assert!(is_expected(&wants, &says("broken")).is_err());
        let done = outcome(&wants, &says("done")).unwrap();
        assert_eq!((&*done.results["id"], &*done.results["kind"]), ("7", "a/b"));
    }
}
