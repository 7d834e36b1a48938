//! Starts a cluster with one coordinator that requires TLS and tokens.

use std::fs;
use std::process::Command;

use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

/// The environment variables that select a proxy. Tests must not use the proxy of the developer.
const PROXY_VARIABLES: [&str; 5] =
    ["TENON_PROXY", "HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"];

/// A cluster with one coordinator and no agents.
pub struct SecuredCluster {
    pub node: Process,
    admin_token: String,
    pub tenon: Tenon,
}

impl SecuredCluster {
    pub fn start(tenon: Tenon) -> SecuredCluster {
        let mut command = tenon.command(&["coordinator", "--bootstrap", "--tls"]);
        command.args(["--listen", "127.0.0.1:0", "--data-dir", "c1"]);
        let node = Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap();
        let token_file = tenon.dir().join("c1/admin.token");
        wait_until("the admin token", || token_file.exists());
        let admin_token = fs::read_to_string(token_file).unwrap().trim().to_owned();
        SecuredCluster { node, admin_token, tenon }
    }

    /// Returns a `tenon` command that uses this cluster with the admin token and without a proxy.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.tenon.command(args);
        command.env("TENON_SERVER", &self.node.url).env("TENON_TOKEN", &self.admin_token);
        for name in PROXY_VARIABLES {
            command.env_remove(name);
        }
        command
    }

    /// Runs a `tenon` command with the admin token.
    pub fn ask(&self, args: &[&str]) -> CommandOutput {
        finish(self.command(args).spawn().unwrap())
    }
}
