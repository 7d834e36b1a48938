//! The options that permit tasks to do more on a machine. `tenon run`, `tenon agent` and
//! `tenon dev up` share them.

use clap::Args;
use serde::{Deserialize, Serialize};
use tenon_task::policy::{AddressRange, DEFAULT_PIDS_LIMIT};

/// The heading of these options in help texts.
const HEADING: &str = "Permissions of tasks";

/// What tasks may do beyond the baseline Pod Security Standard of Kubernetes.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PolicyArgs {
    /// Allow privileged containers, which have the same rights as root on this machine
    #[arg(long, help_heading = HEADING)]
    pub allow_privileged: bool,

    /// Run tasks that ask for privileges, such as image builds, in a user namespace in which they
    /// are not root on this machine; selects the backend `containers`
    #[arg(long, help_heading = HEADING)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_user_namespaces: bool,

    /// Allow tasks to disable the seccomp and AppArmor profiles that restrict their containers, and
    /// to access all of /proc
    #[arg(long, help_heading = HEADING)]
    pub allow_unconfined: bool,

    /// Allow containers to add this Linux capability, e.g. NET_ADMIN, or ALL for every capability;
    /// can be repeated
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub allow_capability: Vec<String>,

    /// Allow tasks to use the network of this machine instead of their own (`hostNetwork: true`)
    ///
    /// If Tenon's own containers cannot be connected to other machines, for example without pasta,
    /// all tasks without a list of hosts then use this network instead of an HTTP proxy.
    #[arg(long, help_heading = HEADING)]
    pub allow_host_network: bool,

    /// Allow steps to reach this TCP port of the machine's loopback interface as
    /// host.tenon.internal:PORT; can be repeated; selects the backend `containers`
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..),
          help_heading = HEADING)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_host_port: Vec<u16>,

    /// Allow tasks with a list of hosts to reach listed hosts at these private addresses, e.g.
    /// 10.1.0.0/16 or 192.168.1.5; can be repeated
    #[arg(long, value_name = "RANGE", help_heading = HEADING)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_address: Vec<AddressRange>,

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
    #[arg(long, default_value_t = DEFAULT_PIDS_LIMIT, value_name = "N", help_heading = HEADING)]
    pub pids_limit: u32,

    /// Maximum memory of each step and sidecar in MiB, or 0 for no limit; a step that needs more
    /// ends with the reason OOMKilled [default: the memory of the machine, minus a reserve]
    #[arg(long, value_name = "MIB", value_parser = parse_step_memory, help_heading = HEADING)]
    #[serde(default)]
    pub step_memory_mib: Option<u64>,
}

impl PolicyArgs {
    /// Returns the command line arguments that give another process the same settings. Defaults are
    /// omitted, so that the process can still take them from its configuration.
    pub fn to_arguments(&self) -> Vec<String> {
        let switches = [
            ("--allow-privileged", self.allow_privileged),
            ("--allow-user-namespaces", self.allow_user_namespaces),
            ("--allow-unconfined", self.allow_unconfined),
            ("--allow-host-network", self.allow_host_network),
            ("--allow-docker-socket", self.allow_docker_socket),
        ];
        let switches = switches.into_iter().filter(|(_, is_set)| *is_set);
        let mut arguments: Vec<String> = switches.map(|(flag, _)| flag.to_owned()).collect();
        let pids_limit = Some(self.pids_limit).filter(|limit| *limit != DEFAULT_PIDS_LIMIT);
        for (flag, values) in [
            ("--allow-capability", self.allow_capability.clone()),
            ("--allow-host-port", self.allow_host_port.iter().map(u16::to_string).collect()),
            ("--allow-address", self.allow_address.iter().map(AddressRange::to_string).collect()),
            ("--allow-host-path", self.allow_host_path.clone()),
            ("--allow-image", self.allow_image.clone()),
            ("--pids-limit", pids_limit.iter().map(u32::to_string).collect()),
            ("--step-memory-mib", self.step_memory_mib.iter().map(u64::to_string).collect()),
        ] {
            arguments.extend(values.iter().map(|value| format!("{flag}={value}")));
        }
        arguments
    }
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

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn every_option_can_be_passed_to_another_process() {
        let command = PolicyArgs::augment_args(Command::new("tenon").no_binary_name(true));
        let with_value = |option: &clap::Arg| match option.get_long().unwrap() {
            flag if !option.get_action().takes_values() => format!("--{flag}"),
            "allow-host-path" => "--allow-host-path=/srv".to_owned(),
            "allow-address" => "--allow-address=10.0.0.0/8".to_owned(),
            flag => format!("--{flag}=100"),
        };
        let mut given: Vec<String> = command.get_arguments().map(with_value).collect();
        let parsed = PolicyArgs::from_arg_matches(&command.get_matches_from(&given)).unwrap();
        let mut passed = parsed.to_arguments();
        given.sort();
        passed.sort();
        assert_eq!(passed, given);
    }
}
