//! Hides this machine's credentials and configuration from `git`, for a URL that another user has
//! chosen.

use std::path::Path;

use tokio::process::Command;

/// The prefixes of the variables that can pass credentials or configuration to Git.
const REMOVED_PREFIXES: [&str; 3] = ["GIT_", "NETRC", "KRB5"];
/// The exceptions, which only describe the installation, the proxy and the trusted servers.
const KEPT_PREFIXES: [&str; 5] =
    ["GIT_EXEC_PATH", "GIT_HTTP_", "GIT_PROXY_SSL_", "GIT_SSL_CA", "GIT_SSL_NO_VERIFY"];

/// Removes the inherited settings from a command, and gives it another home directory.
pub(crate) fn isolate(command: &mut Command, home: &Path) {
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
        if is_in(&REMOVED_PREFIXES) && !is_in(&KEPT_PREFIXES) {
            command.env_remove(name);
        }
    }
    command.env("HOME", home).env("XDG_CONFIG_HOME", home).env("GIT_ASKPASS", "");
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
}
