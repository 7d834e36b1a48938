//! The options that permit tasks to do more on a machine. `tenon run` and `tenon agent` share them.

use clap::Args;
use serde::{Deserialize, Serialize};

/// The heading of these options in help texts.
const HEADING: &str = "Permissions of tasks";

/// What tasks may do beyond the baseline Pod Security Standard of Kubernetes.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyArgs {
    /// Allow privileged containers, which have the same rights as root on this machine
    #[arg(long, help_heading = HEADING)]
    pub allow_privileged: bool,

    /// Allow tasks to disable the seccomp and AppArmor profiles that restrict their containers, and
    /// to access all of /proc
    #[arg(long, help_heading = HEADING)]
    pub allow_unconfined: bool,

    /// Allow containers to add this Linux capability, e.g. NET_ADMIN, or ALL for every capability;
    /// can be repeated
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub allow_capability: Vec<String>,

    /// Allow tasks to use the network of this machine instead of their own (`hostNetwork: true`)
    #[arg(long, help_heading = HEADING)]
    pub allow_host_network: bool,

    /// Allow tasks to mount this directory of the machine and everything in it as a `hostPath`
    /// volume, e.g. /srv/cache; can be repeated
    #[arg(long, value_name = "DIR", value_parser = parse_host_path,
          help_heading = HEADING)]
    pub allow_host_path: Vec<String>,

    /// Allow tasks to mount the socket of Docker or another container engine, which gives them the
    /// rights of root on this machine
    #[arg(long, help_heading = HEADING)]
    pub allow_docker_socket: bool,

    /// Allow tasks to use only images that match this pattern, e.g. 'registry.example.com/*'; can
    /// be repeated [default: all images]
    #[arg(long, value_name = "PATTERN", help_heading = HEADING)]
    pub allow_image: Vec<String>,

    /// Maximum number of processes and threads in each container, or 0 for no limit; at the limit,
    /// the container cannot start new ones
    #[arg(long, default_value_t = 4096, value_name = "N", help_heading = HEADING)]
    pub pids_limit: u32,

    /// Maximum memory of each step and sidecar in MiB, or 0 for no limit; a step that needs more
    /// ends with the reason OOMKilled [default: the memory of the machine, minus a reserve]
    #[arg(long, value_name = "MIB", value_parser = parse_step_memory, help_heading = HEADING)]
    #[serde(default)]
    pub step_memory_mib: Option<u64>,
}

fn parse_step_memory(text: &str) -> Result<u64, &'static str> {
    let is_valid = |mib: &u64| *mib == 0 || (16..=1 << 30).contains(mib);
    text.parse().ok().filter(is_valid).ok_or("use at least 16 MiB, or 0 for no limit")
}

fn parse_host_path(text: &str) -> Result<String, String> {
    match text.starts_with('/') {
        true => Ok(text.to_owned()),
        false => Err("the path must start with /".to_owned()),
    }
}
