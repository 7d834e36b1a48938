//! Finds the Docker daemon and connects to it.
//!
//! The address comes from `DOCKER_HOST`, or else from the current Docker context. If neither is
//! set, the first existing socket of Docker or Podman on this machine is used.

#![expect(clippy::disallowed_methods, reason = "the user's Docker settings")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::{API_DEFAULT_VERSION, Docker};
use serde_json::Value;
use tenon_task::error::BackendError;

use super::{registry, ssh};
use crate::codes;

/// The timeout for responses of the Docker daemon. It is long, because pulling images and starting
/// containers can be slow.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout for the first response of a Docker daemon on this machine.
const LOCAL_PING_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the version request, which is the first request sent to a remote daemon.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// The default socket of Docker.
const DEFAULT_SOCKET: &str = "/var/run/docker.sock";

/// The address of a Docker daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A Unix socket: `unix://...`
    Unix(PathBuf),
    /// An unencrypted TCP connection: `tcp://...`
    Tcp(String),
    /// A TCP connection with TLS, and the directory that contains `ca.pem`, `cert.pem` and
    /// `key.pem`.
    Tls(String, PathBuf),
    /// An SSH connection: `ssh://[user@]host[:port][/path/of/the/socket]`
    Ssh(String),
}

impl Endpoint {
    /// Returns the address as a URL, as it is written in `DOCKER_HOST`.
    pub fn url(&self) -> String {
        match self {
            Endpoint::Unix(path) => format!("unix://{}", path.display()),
            Endpoint::Tcp(url) | Endpoint::Tls(url, _) | Endpoint::Ssh(url) => url.clone(),
        }
    }
}

/// The environment variables and files that determine the address of the Docker daemon. Tests
/// replace them.
struct Environment<'a> {
    env: &'a dyn Fn(&str) -> Option<String>,
    exists: &'a dyn Fn(&Path) -> bool,
}

/// Returns the address of the Docker daemon that the user has configured, or that runs on this
/// machine.
pub fn endpoint() -> Result<Endpoint, BackendError> {
    choose(&Environment {
        env: &|name| std::env::var(name).ok().filter(|value| !value.is_empty()),
        exists: &Path::exists,
    })
}

/// Returns the setting with which the user has selected a Docker daemon, or `None` if the default
/// daemon of this machine is used.
pub fn selected_daemon() -> Option<DaemonSetting> {
    selected_by(&|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

/// The setting that selects a Docker daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaemonSetting {
    /// An environment variable, such as `DOCKER_HOST`.
    Variable(&'static str),
    /// The current Docker context. Contains the name of the context and the directory of the Docker
    /// configuration.
    Context(String, PathBuf),
}

impl DaemonSetting {
    /// Returns a message that names this setting and explains how to switch back to the default
    /// daemon.
    pub fn describe(&self) -> String {
        match self {
            DaemonSetting::Variable(name) => {
                format!("{name} selects this daemon: unset the variable")
            }
            DaemonSetting::Context(name, config) => format!(
                "The current context {name:?} in {} selects this daemon: switch to another one \
                 with `docker context use default`",
                config.join("config.json").display()
            ),
        }
    }
}

fn selected_by(env: &dyn Fn(&str) -> Option<String>) -> Option<DaemonSetting> {
    if env("DOCKER_HOST").is_some() {
        return Some(DaemonSetting::Variable("DOCKER_HOST"));
    }
    let config = config_dir(env);
    let context = context_name(env, &config)?;
    Some(match env("DOCKER_CONTEXT") {
        Some(_) => DaemonSetting::Variable("DOCKER_CONTEXT"),
        None => DaemonSetting::Context(context, config),
    })
}

/// Returns the name of the selected Docker context, or `None` for the default context.
fn context_name(env: &dyn Fn(&str) -> Option<String>, config: &Path) -> Option<String> {
    let named = env("DOCKER_CONTEXT").or_else(|| {
        let text = std::fs::read(config.join("config.json")).ok()?;
        let config: Value = serde_json::from_slice(&text).ok()?;
        config["currentContext"].as_str().map(str::to_owned)
    });
    named.filter(|name| name != "default" && !name.is_empty())
}

fn choose(around: &Environment<'_>) -> Result<Endpoint, BackendError> {
    let env = around.env;
    let certificates =
        || env("DOCKER_CERT_PATH").map(PathBuf::from).unwrap_or_else(|| config_dir(env).join(""));
    if let Some(host) = env("DOCKER_HOST") {
        let tls = env("DOCKER_TLS_VERIFY").map(|_| certificates());
        return parse(&host, tls, "DOCKER_HOST");
    }
    let config = config_dir(env);
    if let Some(name) = context_name(env, &config) {
        return read_context(&config, &name);
    }
    let runtime = env("XDG_RUNTIME_DIR").map(PathBuf::from);
    let in_runtime = |path: &str| runtime.as_ref().map(|dir| dir.join(path));
    let places = [
        Some(PathBuf::from(DEFAULT_SOCKET)),
        in_runtime("docker.sock"),
        Some(PathBuf::from("/run/podman/podman.sock")),
        in_runtime("podman/podman.sock"),
    ];
    let found = places.into_iter().flatten().find(|path| (around.exists)(path));
    Ok(Endpoint::Unix(found.unwrap_or_else(|| PathBuf::from(DEFAULT_SOCKET))))
}

fn config_dir(env: &dyn Fn(&str) -> Option<String>) -> PathBuf {
    let home = || PathBuf::from(env("HOME").unwrap_or_else(|| "/".to_owned())).join(".docker");
    env("DOCKER_CONFIG").map_or_else(home, PathBuf::from)
}

fn parse(host: &str, tls: Option<PathBuf>, from: &str) -> Result<Endpoint, BackendError> {
    let host = host.trim();
    let Some((scheme, rest)) = host.split_once("://") else {
        return Err(refused(from, host));
    };
    match (scheme, tls) {
        ("unix", _) if rest.starts_with('/') => Ok(Endpoint::Unix(PathBuf::from(rest))),
        ("tcp" | "https" | "http", Some(dir)) if !rest.is_empty() => {
            Ok(Endpoint::Tls(format!("tcp://{}", with_port(rest, 2376)), dir))
        }
        ("tcp" | "http", None) if !rest.is_empty() => {
            Ok(Endpoint::Tcp(format!("tcp://{}", with_port(rest, 2375))))
        }
        ("ssh", _) if !rest.is_empty() && !rest.starts_with('-') => {
            Ok(Endpoint::Ssh(host.to_owned()))
        }
        _ => Err(refused(from, host)),
    }
}

fn refused(from: &str, host: &str) -> BackendError {
    BackendError {
        code: codes::DOCKER_HOST,
        message: format!(
            "{from} has the invalid value {host}: use unix:///path, tcp://host:port or \
             ssh://[user@]host[:port]"
        ),
    }
}

fn with_port(rest: &str, port: u16) -> String {
    let authority = rest.trim_end_matches('/');
    let has_port = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| !port.is_empty() && port.chars().all(|c| c.is_ascii_digit()));
    if has_port { authority.to_owned() } else { format!("{authority}:{port}") }
}

/// Reads the address of the Docker daemon from a Docker context.
///
/// Docker stores each context in a directory that is named after a hash. This function compares the
/// names in the files instead of computing the hash.
fn read_context(config: &Path, name: &str) -> Result<Endpoint, BackendError> {
    let missing = || BackendError {
        code: codes::DOCKER_CONTEXT,
        message: format!(
            "the Docker context {name:?} does not exist in {}: list the existing ones with `docker \
             context ls`",
            config.join("contexts").display()
        ),
    };
    let metas = std::fs::read_dir(config.join("contexts/meta")).map_err(|_| missing())?;
    for entry in metas.flatten() {
        let text = std::fs::read(entry.path().join("meta.json")).unwrap_or_default();
        let meta: Value = serde_json::from_slice(&text).unwrap_or_default();
        if meta["Name"] != name {
            continue;
        }
        let host = meta["Endpoints"]["docker"]["Host"].as_str().ok_or_else(missing)?;
        let tls = config.join("contexts/tls").join(entry.file_name()).join("docker");
        let tls = tls.is_dir().then_some(tls);
        let endpoint = parse(host, tls, &format!("the host of the Docker context {name:?}"))?;
        let skips_verifying = meta["Endpoints"]["docker"]["SkipTLSVerify"] == true;
        if skips_verifying && matches!(endpoint, Endpoint::Tcp(_)) {
            return Err(BackendError {
                code: codes::DOCKER_CONTEXT,
                message: format!(
                    "the Docker context {name:?} does not verify the certificate of the daemon \
                     (SkipTLSVerify), so that others could impersonate the daemon: configure the \
                     certificates with `docker context update {name} --docker \
                     host={host},ca=ca.pem,cert=cert.pem,key=key.pem`"
                ),
            });
        }
        return Ok(endpoint);
    }
    Err(missing())
}

/// Connects to a Docker daemon, and checks that it responds.
pub async fn connect(endpoint: &Endpoint) -> Result<Docker, BackendError> {
    let seconds = RESPONSE_TIMEOUT.as_secs();
    let mut tunnel = None;
    let connected = match endpoint {
        Endpoint::Unix(_) => {
            Docker::connect_with_unix(&endpoint.url(), seconds, API_DEFAULT_VERSION)
        }
        Endpoint::Tcp(url) => Docker::connect_with_http(url, seconds, API_DEFAULT_VERSION),
        Endpoint::Tls(url, dir) => Docker::connect_with_ssl(
            url,
            &dir.join("key.pem"),
            &dir.join("cert.pem"),
            &dir.join("ca.pem"),
            seconds,
            API_DEFAULT_VERSION,
        ),
        Endpoint::Ssh(url) => {
            let opened = ssh::open_tunnel(url).map_err(|error| unreachable(endpoint, &error))?;
            let socket = format!("unix://{}", opened.socket.display());
            tunnel = Some(opened);
            Docker::connect_with_unix(&socket, seconds, API_DEFAULT_VERSION)
        }
    };
    let docker = connected.map_err(|error| unreachable(endpoint, &error))?;
    let negotiation = async {
        // Podman can need several seconds to report its version, but responds to a ping at once.
        // If the ping fails, the next request reports the reason.
        if matches!(endpoint, Endpoint::Unix(_)) {
            let _ = tokio::time::timeout(LOCAL_PING_TIMEOUT, docker.ping()).await?;
        }
        tokio::time::timeout(VERSION_TIMEOUT, docker.negotiate_version()).await
    };
    let asked = negotiation.await;
    let answer = match asked {
        Ok(Ok(docker)) => return Ok(docker.with_request_modifier(registry::use_url_safe_base64)),
        // For local sockets, the last cause contains all relevant information.
        Ok(Err(error)) if matches!(endpoint, Endpoint::Unix(_)) => root_cause(&error),
        Ok(Err(error)) => error_chain(&error),
        Err(_) => "there is no response".to_owned(),
    };
    // Messages from `ssh` explain the problem better than a connection error.
    let said = tunnel.and_then(|tunnel| tunnel.last_errors()).unwrap_or(answer);
    Err(unreachable(endpoint, &said))
}

/// Returns the message of an error, followed by the messages of all its causes. The last cause
/// contains, for example, the reason why TLS rejected a certificate.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

/// Returns the message of the last cause of an error.
fn root_cause(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.last().unwrap_or(error).to_string()
}

fn unreachable(endpoint: &Endpoint, detail: &dyn std::fmt::Display) -> BackendError {
    let text = detail.to_string();
    if matches!(endpoint, Endpoint::Unix(_)) && text.contains("ermission denied") {
        return BackendError {
            code: codes::DOCKER_DENIED,
            message: format!(
                "you have no permission to use the Docker daemon at {}: {text}. Add yourself to \
                 its group (`sudo usermod -aG docker $USER`) and log in again, or use the host \
                 backend",
                endpoint.url()
            ),
        };
    }
    let advice = match endpoint {
        Endpoint::Unix(_) => {
            "Start Docker (`systemctl start docker`), or check your access to the socket"
        }
        Endpoint::Tcp(_) => {
            "Check that the daemon listens at this address, and that no firewall blocks the \
             connection"
        }
        Endpoint::Tls(..) => {
            "Check that the daemon listens at this address with TLS, and that ca.pem, cert.pem and \
             key.pem in DOCKER_CERT_PATH belong to it"
        }
        Endpoint::Ssh(_) => {
            "Check that `ssh` can log in at this address without a prompt, and that `docker \
             version` works there"
        }
    };
    BackendError {
        code: codes::DOCKER_UNREACHABLE,
        message: format!(
            "cannot connect to the Docker daemon at {}: {text}. {advice}",
            endpoint.url()
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn chosen(env: &[(&str, &str)], files: &[&str]) -> Result<Endpoint, BackendError> {
        let env: HashMap<&str, &str> = env.iter().copied().collect();
        choose(&Environment {
            env: &|name| env.get(name).map(|&value| value.to_owned()),
            exists: &|path| files.iter().any(|file| Path::new(file) == path),
        })
    }

    #[test]
    fn daemon_addresses_are_parsed_like_docker() {
        let none = "/absent";
        for (host, tls, url) in [
            ("unix:///a/b.sock", None, Some("unix:///a/b.sock")),
            ("tcp://h:1", None, Some("tcp://h:1")),
            ("tcp://h", None, Some("tcp://h:2375")),
            ("tcp://h/", Some("1"), Some("tcp://h:2376")),
            ("ssh://u@h:22", None, Some("ssh://u@h:22")),
            ("ssh://-oProxyCommand=x", None, None),
            ("h:1", None, None),
            ("npipe://x", None, None),
            ("tcp://", None, None),
        ] {
            let mut env = vec![("DOCKER_HOST", host), ("HOME", none)];
            env.extend(tls.map(|tls| ("DOCKER_TLS_VERIFY", tls)));
            let found = chosen(&env, &[]);
            assert_eq!(found.as_ref().ok().map(Endpoint::url).as_deref(), url, "{host}");
            assert_eq!(
                tls.is_some(),
                matches!(found, Ok(Endpoint::Tls(..))),
                "TLS only where it is asked for: {host}"
            );
        }
    }

    #[test]
    fn default_sockets_are_found() {
        let env = [("HOME", "/absent"), ("XDG_RUNTIME_DIR", "/run/user/7")];
        for (files, url) in [
            (&[][..], "unix:///var/run/docker.sock"),
            (&["/run/podman/podman.sock"], "unix:///run/podman/podman.sock"),
            (
                &["/run/user/7/podman/podman.sock", "/run/user/7/docker.sock"],
                "unix:///run/user/7/docker.sock",
            ),
            (&["/run/user/7/podman/podman.sock"], "unix:///run/user/7/podman/podman.sock"),
        ] {
            assert_eq!(chosen(&env, files).unwrap().url(), url);
        }
    }

    #[test]
    fn missing_permission_has_its_own_error() {
        let told = |detail: &str| unreachable(&Endpoint::Unix("/a.sock".into()), &detail);
        let denied = told("Permission denied (os error 13)");
        assert_eq!(denied.code, "docker/denied");
        assert!(denied.message.contains("usermod -aG docker"), "{}", denied.message);
        assert_eq!(told("Connection refused (os error 111)").code, "docker/unreachable");
    }

    #[test]
    fn daemon_setting_is_identified() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().to_str().unwrap();
        let named = |env: &[(&str, &str)]| {
            let mut env: HashMap<&str, &str> = env.iter().copied().collect();
            env.insert("DOCKER_CONFIG", config);
            selected_by(&|name| env.get(name).map(|&value| value.to_owned()))
        };
        assert_eq!(named(&[]), None);
        assert_eq!(named(&[("DOCKER_CONTEXT", "default")]), None);
        let host = ("DOCKER_HOST", "unix:///var/run/docker.sock");
        assert_eq!(named(&[host]), Some(DaemonSetting::Variable("DOCKER_HOST")));
        assert_eq!(
            named(&[("DOCKER_CONTEXT", "x")]),
            Some(DaemonSetting::Variable("DOCKER_CONTEXT"))
        );
        std::fs::write(dir.path().join("config.json"), r#"{"currentContext":"far"}"#).unwrap();
        let current = DaemonSetting::Context("far".to_owned(), dir.path().to_owned());
        assert!(current.describe().contains("docker context use default"));
        assert_eq!(named(&[]), Some(current));
        assert_eq!(named(&[("DOCKER_CONTEXT", "default")]), None);
    }

    #[test]
    fn context_without_tls_verification_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let meta = dir.path().join("contexts/meta/0123");
        std::fs::create_dir_all(&meta).unwrap();
        let docker = r#"{"Host":"tcp://far:2376","SkipTLSVerify":true}"#;
        let text = format!(r#"{{"Name":"far","Endpoints":{{"docker":{docker}}}}}"#);
        std::fs::write(meta.join("meta.json"), text).unwrap();
        let config = dir.path().to_str().unwrap();
        let env = [("DOCKER_CONFIG", config), ("DOCKER_CONTEXT", "far")];
        let refused = chosen(&env, &[]).unwrap_err().message;
        assert!(refused.contains("SkipTLSVerify"), "{refused}");
        // If there are certificates, they are used and verified.
        std::fs::create_dir_all(dir.path().join("contexts/tls/0123/docker")).unwrap();
        assert!(matches!(chosen(&env, &[]), Ok(Endpoint::Tls(..))));
    }

    #[test]
    fn docker_context_is_found_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let meta = dir.path().join("contexts/meta/0123");
        std::fs::create_dir_all(&meta).unwrap();
        let text = r#"{"Name":"far","Endpoints":{"docker":{"Host":"ssh://ci@far"}}}"#;
        std::fs::write(meta.join("meta.json"), text).unwrap();
        let config = dir.path().to_str().unwrap();
        let env = [("DOCKER_CONFIG", config), ("DOCKER_CONTEXT", "far")];
        assert_eq!(chosen(&env, &[]).unwrap().url(), "ssh://ci@far");
        let env = [("DOCKER_CONFIG", config), ("DOCKER_CONTEXT", "away")];
        assert!(chosen(&env, &[]).unwrap_err().message.contains("docker context ls"));
        std::fs::write(dir.path().join("config.json"), r#"{"currentContext":"far"}"#).unwrap();
        assert_eq!(chosen(&[("DOCKER_CONFIG", config)], &[]).unwrap().url(), "ssh://ci@far");
        let tls = dir.path().join("contexts/tls/0123/docker");
        std::fs::create_dir_all(&tls).unwrap();
        let text = r#"{"Name":"far","Endpoints":{"docker":{"Host":"tcp://far:2376"}}}"#;
        std::fs::write(meta.join("meta.json"), text).unwrap();
        let found = chosen(&[("DOCKER_CONFIG", config)], &[]).unwrap();
        assert_eq!(found, Endpoint::Tls("tcp://far:2376".to_owned(), tls));
    }
}
