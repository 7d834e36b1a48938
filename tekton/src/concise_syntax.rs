//! Converts Tekton's concise resolver syntax, `name:
//! SCHEME://LOCATION[@VERSION][#SELECTOR][?PARAMS]`, to the equivalent params of the resolver.

use percent_encoding::percent_decode_str;

use crate::v1::Param;

/// The URL query parameters that configure Tekton's http resolver. They are moved from the URL into
/// resolver params. Other query parameters stay in the URL.
const HTTP_RESOLVER_PARAMS: [&str; 5] =
    ["http-username", "http-password-secret", "http-password-secret-key", "digest", "cache"];

/// The parts of a reference such as `git://github.com/org/repo@main#task.yaml`. Their meaning
/// depends on the resolver.
struct ConciseReference<'a> {
    scheme: &'a str,
    location: &'a str,
    version: Option<&'a str>,
    selector: Option<&'a str>,
    params: Vec<(&'a str, &'a str)>,
}

impl<'a> ConciseReference<'a> {
    fn parse(text: &'a str) -> ConciseReference<'a> {
        let (rest, selector) = text.split_once('#').unwrap_or((text, ""));
        // The params belong at the end, but users also write them before the `#`, as in normal
        // URLs.
        let (rest, early) = rest.split_once('?').unwrap_or((rest, ""));
        let (selector, late) = selector.split_once('?').unwrap_or((selector, ""));
        let (scheme, location) = rest.split_once("://").unwrap_or(("", rest));
        let path = location.find('/').unwrap_or(location.len());
        // An `@` before the path belongs to the user name, as in `git@github.com`.
        let version = location[path..].find('@').map(|at| path + at);
        let params = early.split('&').chain(late.split('&')).filter(|param| !param.is_empty());
        ConciseReference {
            scheme,
            location: version.map_or(location, |at| &location[..at]),
            version: version.map(|at| &location[at + 1..]),
            selector: Some(selector).filter(|selector| !selector.is_empty()),
            params: params.map(|param| param.split_once('=').unwrap_or((param, ""))).collect(),
        }
    }
}

/// Converts a URL in the `name` of a reference to the params that the resolver needs, such as `url`
/// and `revision`.
pub fn params(resolver: &str, name: &str) -> Vec<Param> {
    let parts = ConciseReference::parse(name);
    let mut params = Vec::new();
    let mut add = |name: &str, value: Option<&str>| {
        let value = value.map(|value| percent_decode_str(value).decode_utf8_lossy().into_owned());
        let value =
            value.map(|value| Param { name: name.to_owned(), value: value.as_str().into() });
        params.extend(value);
    };
    let place = parts.location.split('/');
    match (resolver, parts.scheme) {
        ("git", scheme) if is_repository_scheme(scheme) => {
            let scheme = scheme.strip_prefix("git+").unwrap_or(scheme);
            add("url", Some(&format!("{scheme}://{}", parts.location)));
        }
        ("git", forge) => {
            let (org, repo) = parts.location.rsplit_once('/').unwrap_or(("", parts.location));
            add("scmType", Some(forge.strip_suffix(".com").unwrap_or(forge)));
            add("org", Some(org));
            add("repo", Some(repo));
        }
        ("bundles", _) => {
            let version = parts.version.map(|version| format!("@{version}")).unwrap_or_default();
            add("bundle", Some(&format!("{}{version}", parts.location)));
        }
        ("hub", scheme) => {
            add("type", Some(scheme.strip_suffix("hub").unwrap_or(scheme)));
            for (name, value) in ["catalog", "kind", "name"].into_iter().zip(place) {
                add(name, Some(value));
            }
            add("version", parts.version);
        }
        ("cluster", _) => {
            for (name, value) in ["namespace", "kind", "name"].into_iter().zip(place) {
                add(name, Some(value));
            }
        }
        // The http resolver and unknown resolvers receive the complete URL.
        _ => return url_params(resolver, name),
    }
    if resolver == "git" {
        add("revision", parts.version);
        add("pathInRepo", parts.selector);
    }
    for (name, value) in parts.params {
        add(name, Some(value));
    }
    params
}

/// Returns true if `scheme` is a Git transport such as `https`, rather than a provider name such as
/// `github`.
fn is_repository_scheme(scheme: &str) -> bool {
    matches!(scheme, "git" | "http" | "https" | "ssh") || scheme.starts_with("git+")
}

/// Converts a URL to resolver params. The URL becomes the `url` param, and http resolver settings
/// in its query string become separate params.
fn url_params(resolver: &str, address: &str) -> Vec<Param> {
    let param = |name: &str, value: &str| Param { name: name.to_owned(), value: value.into() };
    let Some((url, query)) = address.split_once('?').filter(|_| resolver == "http") else {
        return vec![param("url", address)];
    };
    let (mut params, mut rest) = (Vec::new(), Vec::new());
    for pair in query.split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        match HTTP_RESOLVER_PARAMS.contains(&name) {
            true => params.push(param(name, &percent_decode_str(value).decode_utf8_lossy())),
            false => rest.push(pair),
        }
    }
    let query = if rest.is_empty() { String::new() } else { format!("?{}", rest.join("&")) };
    params.insert(0, param("url", &format!("{url}{query}")));
    params
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_converted_for_each_resolver() {
        for (resolver, name, expected) in [
            (
                "git",
                "git+https://h/org/repo@feature/x#tasks/a%20b.yaml?gitToken=t&gitTokenKey=k",
                "url=https://h/org/repo revision=feature/x pathInRepo=tasks/a b.yaml gitToken=t gitTokenKey=k",
            ),
            ("git", "https://me@h/repo.git#a.yaml", "url=https://me@h/repo.git pathInRepo=a.yaml"),
            ("git", "git://h/repo?cache=never#a", "url=git://h/repo pathInRepo=a cache=never"),
            (
                "git",
                "github.com://org/repo@v1#a.yaml?token=t",
                "scmType=github org=org repo=repo revision=v1 pathInRepo=a.yaml token=t",
            ),
            (
                "bundles",
                "oci://127.0.0.1:5000/a/b:1@sha256:0f?kind=task&name=t",
                "bundle=127.0.0.1:5000/a/b:1@sha256:0f kind=task name=t",
            ),
            (
                "http",
                "https://h/a.yaml?x=1&http-username=me&y",
                "url=https://h/a.yaml?x=1&y http-username=me",
            ),
            (
                "hub",
                "artifacthub://tekton-catalog-tasks/task/git-clone@0.6",
                "type=artifact catalog=tekton-catalog-tasks kind=task name=git-clone version=0.6",
            ),
            ("cluster", "cluster://default/task/a", "namespace=default kind=task name=a"),
            ("mine", "x://y@1#z?a=b", "url=x://y@1#z?a=b"),
            ("git", "://", "scmType= org= repo="),
        ] {
            let found = params(resolver, name);
            let found = found
                .iter()
                .map(|it| format!("{}={}", it.name, it.value.as_str().unwrap_or_default()));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{resolver} {name}");
        }
    }
}
