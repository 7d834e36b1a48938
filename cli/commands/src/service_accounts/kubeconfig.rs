//! Converts a context of a kubeconfig to the connection of a ServiceAccount. No error quotes the
//! file, because it contains credentials.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::Value;
use tenon_engine::Time;
use tenon_input::read_text;
use tenon_process::exit::{Exit, Failure};
use tenon_tekton::connection::Connection;
use tenon_tekton::load::parse_tree;
use tenon_webclient::Url;

use crate::codes;

const HOW_TO_GET_A_TOKEN: &str = "create a token with `kubectl create token SERVICE_ACCOUNT \
    --duration 8760h`, and put it in the field `token` of the user in a copy of the kubeconfig";
/// The fields of a cluster or user that a Pod's credentials cannot express, each with its advice.
const UNSUPPORTED_FIELDS: [(&str, &str); 4] = [
    ("insecure-skip-tls-verify", "replace it with the certificate-authority of the server"),
    ("tls-server-name", "use an address for which the server's certificate is valid"),
    ("proxy-url", "remove it, and set HTTPS_PROXY for the agents"),
    ("as", "use a token of the impersonated ServiceAccount itself"),
];

/// A context of a kubeconfig.
pub struct Context {
    pub connection: Connection,
    /// The URL of the API server.
    pub server: String,
    /// The reasons why the connection may not work for steps.
    pub warnings: Vec<String>,
}

/// Reads a context of a kubeconfig, by default the current one.
pub fn read(path: &Path, context: Option<&str>, now: Time) -> Result<Context, Failure> {
    let file = Kubeconfig { path };
    let text = read_text(path).map_err(|error| file.error(&error.to_string()))?;
    let root = parse_tree(&text).ok().filter(Value::is_object);
    let root = root.ok_or_else(|| file.error("the file is not a kubeconfig in YAML or JSON"))?;
    let name = context.or_else(|| text_of(&root, "current-context")).ok_or_else(|| {
        file.error("there is no current context").hint("select one with --context")
    })?;
    let context = file.find(&root, "context", name)?;
    let cluster = file.find(&root, "cluster", text_of(context, "cluster").unwrap_or_default())?;
    let user = match text_of(context, "user") {
        Some(name) => file.find(&root, "user", name)?,
        None => &Value::Null,
    };
    let token = file.read_token(user)?;
    for (field, advice) in UNSUPPORTED_FIELDS {
        if [cluster, user].iter().any(|part| part[field] == true || text_of(part, field).is_some())
        {
            return Err(file.error(&format!("steps cannot use the setting {field}")).hint(advice));
        }
    }
    let (host, port, server) = file.parse_server(cluster)?;
    let mut warnings = Vec::new();
    if host == "localhost" || host.parse().is_ok_and(is_local_address) {
        warnings.push(format!(
            "steps in containers cannot reach {host}; use an address of the server that the \
             agents' containers can reach"
        ));
    }
    match find_expiry(&token) {
        Some(expiry) if expiry <= now => {
            let message = format!("the token expired at {}", expiry.to_seconds_string());
            return Err(file.error(&message).hint(HOW_TO_GET_A_TOKEN));
        }
        Some(expiry) => warnings.push(format!(
            "the token expires at {}; connect again with a new token before then",
            expiry.to_seconds_string()
        )),
        None => {}
    }
    let namespace = text_of(context, "namespace").unwrap_or_default().to_owned();
    let connection = Connection { host, port, ca: file.read_ca(cluster)?, namespace, token };
    Ok(Context { connection, server, warnings })
}

struct Kubeconfig<'a> {
    path: &'a Path,
}

impl Kubeconfig<'_> {
    fn error(&self, problem: &str) -> Failure {
        Failure::new(Exit::Usage, format!("{}: {problem}", self.path.display()))
            .code(codes::INVALID_KUBECONFIG)
    }

    /// Returns the context, cluster or user with this name.
    fn find<'v>(&self, root: &'v Value, kind: &str, name: &str) -> Result<&'v Value, Failure> {
        let entries = || root[format!("{kind}s")].as_array().into_iter().flatten();
        let entry = entries().find(|entry| entry["name"] == name).ok_or_else(|| {
            let names: Vec<&str> = entries().filter_map(|entry| entry["name"].as_str()).collect();
            let error = self.error(&format!("there is no {kind} {name:?}"));
            if names.is_empty() { error } else { error.hint(format!("use {}", names.join(", "))) }
        })?;
        Ok(&entry[kind])
    }

    /// Reads the file that a field names. As in kubectl, a path is relative to the kubeconfig.
    fn read_file(&self, object: &Value, field: &str) -> Result<Option<String>, Failure> {
        let Some(name) = text_of(object, field) else { return Ok(None) };
        let text = read_text(&self.path.parent().unwrap_or(Path::new("")).join(name));
        text.map(Some).map_err(|error| self.error(&format!("cannot read the {field}: {error}")))
    }

    fn read_token(&self, user: &Value) -> Result<String, Failure> {
        let token = self.read_file(user, "tokenFile")?;
        let token = token.as_deref().or_else(|| text_of(user, "token")).unwrap_or_default().trim();
        if !token.is_empty() {
            return Ok(token.to_owned());
        }
        let has = |field: &str| !user[field].is_null();
        let problem = if has("exec") || has("auth-provider") {
            "the user signs in with a plugin, but steps need a token"
        } else if has("client-certificate") || has("client-certificate-data") {
            "the user has a client certificate, but steps need a token"
        } else {
            "the user has no token"
        };
        Err(self.error(problem).hint(HOW_TO_GET_A_TOKEN))
    }

    fn read_ca(&self, cluster: &Value) -> Result<String, Failure> {
        let ca = match text_of(cluster, "certificate-authority-data") {
            Some(data) => STANDARD.decode(data).ok().and_then(|pem| String::from_utf8(pem).ok()),
            None => match self.read_file(cluster, "certificate-authority")? {
                Some(pem) => Some(pem),
                None => return Ok(String::new()),
            },
        };
        // The CA is not masked in the output of steps.
        let is_ca =
            |pem: &String| pem.contains("BEGIN CERTIFICATE") && !pem.contains("PRIVATE KEY");
        ca.filter(is_ca).ok_or_else(|| {
            self.error("the certificate authority must consist of certificates in PEM format")
                .hint("to export a kubeconfig, use `kubectl config view --minify --flatten`")
        })
    }

    /// Returns the host, the port and the URL of the API server.
    fn parse_server(&self, cluster: &Value) -> Result<(String, u16, String), Failure> {
        let url = text_of(cluster, "server").and_then(|server| Url::parse(server).ok());
        let url = url.filter(|url| url.scheme() == "https" && url.path() == "/");
        let parts = url.as_ref().and_then(|url| Some((url.host_str()?, url.port().unwrap_or(443))));
        let (host, port) = parts.ok_or_else(|| {
            self.error("the server must have the form https://HOST:PORT, without a path")
                .hint("use the address of the API server itself, not that of a proxy")
        })?;
        Ok((host.trim_matches(['[', ']']).to_owned(), port, format!("https://{host}:{port}")))
    }
}

fn text_of<'a>(object: &'a Value, field: &str) -> Option<&'a str> {
    object[field].as_str().filter(|text| !text.is_empty())
}

fn is_local_address(address: std::net::IpAddr) -> bool {
    address.is_loopback() || address.is_unspecified()
}

/// Returns the time at which a token expires, if it is a JWT with such a claim.
fn find_expiry(token: &str) -> Option<Time> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    Some(Time(i64::from(u32::try_from(claims["exp"].as_u64()?).ok()?) * 1000))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CA: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    fn read_with(cluster: &Value, user: &Value) -> Result<Context, Failure> {
        let directory = tempfile::tempdir().unwrap();
        let config = json!({
            "current-context": "shop",
            "contexts": [{"name": "shop", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
        });
        for (name, text) in [("config", &*config.to_string()), ("ca", CA), ("token", "secret\n")] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        read(&directory.path().join("config"), None, Time(2_000_000))
    }

    #[test]
    fn the_files_of_a_kubeconfig_are_read_relative_to_it() {
        let cluster = json!({"server": "https://[fd00::1]", "certificate-authority": "ca"});
        let context = read_with(&cluster, &json!({"tokenFile": "token"})).ok().unwrap();
        let Connection { host, port, ca, token, .. } = context.connection;
        assert_eq!((&*host, port, &*ca, &*token), ("fd00::1", 443, CA, "secret"));
        assert!(context.warnings.is_empty());
    }

    #[test]
    fn credentials_that_a_pod_cannot_have_are_refused() {
        let (cluster, user) = (json!({"server": "https://api.test"}), json!({"token": "secret"}));
        let expired = format!("a.{}.b", URL_SAFE_NO_PAD.encode(r#"{"exp": 1000}"#));
        let unverified = json!({"server": "https://api.test", "insecure-skip-tls-verify": true});
        for (cluster, user, problem) in [
            (&cluster, &json!({"client-certificate-data": "AAAA"}), "a client certificate"),
            (&cluster, &json!({"exec": {"command": "aws"}}), "a plugin"),
            (&cluster, &json!({"token": expired}), "expired"),
            (&cluster, &json!({"token": "secret", "as": "viewer"}), "the setting as"),
            (&unverified, &user, "insecure-skip-tls-verify"),
            (&json!({"server": "http://api.test"}), &user, "https://HOST:PORT"),
            (&json!({"server": "https://api.test/clusters/1"}), &user, "without a path"),
        ] {
            let message = read_with(cluster, user).err().unwrap().message;
            assert!(message.contains(problem), "{message}");
        }
    }
}
