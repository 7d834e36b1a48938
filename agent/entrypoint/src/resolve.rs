//! The command `resolve`, with which `tenon doctor` tests name resolution inside a container.

use std::net::ToSocketAddrs as _;
use std::process::ExitCode;

/// Resolves a host name. On failure, prints the reason to standard error.
pub fn resolve(name: &str) -> ExitCode {
    match (name, 0).to_socket_addrs() {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
