//! The result of a check by `tenon doctor`, and the parts of checks that the backends share.

use std::fmt::Display;
use std::net::IpAddr;

/// The resolver options of test containers, which limit the wait for each DNS server to 4 seconds.
pub const RESOLVER_OPTIONS: &str = "timeout:2 attempts:2";

/// The result of checking one requirement of the agent on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// A short name of what was checked, such as `docker disk`.
    pub name: &'static str,
    /// Whether the check was successful.
    pub ok: bool,
    /// Whether the Docker backend needs this check to pass. If false, the backend still works after
    /// a failure, with limitations.
    pub required: bool,
    /// The details that the check has found, such as the version of Docker.
    pub detail: String,
    /// A suggestion for fixing the problem. Empty if the check was successful.
    pub hint: String,
}

/// Returns the arguments with which the entrypoint resolves `host`. The final dot of a name keeps
/// the resolver from trying each search domain.
pub fn resolve_arguments(host: &str) -> [String; 2] {
    let is_absolute = host.ends_with('.') || host.parse::<IpAddr>().is_ok();
    ["resolve".to_owned(), if is_absolute { host.to_owned() } else { format!("{host}.") }]
}

/// Returns the check called `name` for a test container that has tried to resolve `host`.
pub fn name_resolution(name: &'static str, host: &str, result: Result<(), impl Display>) -> Check {
    let ok = result.is_ok();
    let detail = match result {
        Ok(()) => format!("a test container resolved {host}"),
        Err(error) => format!("a test container cannot resolve {host}: {error}"),
    };
    let remedy = "check the DNS servers in /etc/resolv.conf and the firewall; if steps need no \
                  public hosts, test another name with --resolve";
    Check { name, ok, required: false, detail, hint: hint(ok, remedy) }
}

/// Returns `text` as the hint of a failed check, and an empty hint otherwise.
pub fn hint(ok: bool, text: &str) -> String {
    if ok { String::new() } else { text.to_owned() }
}
