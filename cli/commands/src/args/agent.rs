//! The arguments of `tenon agent`, and of the guard process that each agent starts.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use tenon_engine::plan::Taint;

use super::{BackendChoice, HousekeepingArgs, KubeArgs, PolicyArgs};
use crate::age::parse_age;
use crate::log::LogLevel;

// The headings in the help text of `tenon agent`. The shared groups of options have further
// headings.
const CAPACITY: &str = "Capacity and placement";
const EXECUTION: &str = "Steps and images";
const AUTOSCALING: &str = "Autoscaling";
const MONITORING: &str = "Monitoring";
const STATE: &str = "Data and leases";

/// Run an agent, which executes the tasks of a Tenon cluster on this machine
///
/// The agent connects to the coordinators that --server names, so it needs no open port. If another
/// coordinator becomes the leader, the agent connects to that one.
///
/// On SIGTERM, the agent stops its tasks and exits. On SIGUSR1, it first lets its running tasks
/// finish. After a crash, start it again with the same data directory: it continues the tasks whose
/// containers still exist.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon agent --server http://10.0.0.1:7070,http://10.0.0.2:7070\n  \
    tenon agent --name gpu1 --slots 2 --label gpu=true --taint gpu=true\n  \
    tenon agent --backend cluster --kube-context prod --kube-namespace ci\n  \
    tenon agent --allow-host-path /srv/cache --allow-image 'registry.example.com/*'\n  \
    tenon agent --config /etc/tenon/agent.toml --print-config")]
pub struct AgentArgs {
    /// Name of the agent, unique in the cluster [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Join a secured cluster with this token, from `tenon tokens join` or `tenon pools create`
    ///
    /// The agent uses the token only if it has no valid certificate yet.
    #[arg(long, value_name = "TOKEN", hide_default_value = true)]
    pub join: Option<String>,

    /// Minimum level of the log messages on stderr: error, warn, info, debug or trace
    #[arg(long, value_enum, default_value = "info", value_name = "LEVEL")]
    pub log: LogLevel,

    /// Print the value of each option and its source, such as a variable or a config file, and exit
    #[arg(long)]
    pub print_config: bool,

    /// Maximum number of tasks that run on this agent at the same time [default: 4 for each CPU
    /// core, but at least 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024),
          help_heading = CAPACITY)]
    pub slots: Option<u32>,

    /// Number of CPUs that all tasks on this agent together can request, e.g. 3.5 [default: all
    /// CPUs of this machine]
    #[arg(long, value_name = "N", value_parser = parse_cpus, help_heading = CAPACITY)]
    pub cpus: Option<f64>,

    /// Memory that all tasks on this agent together can request, in MiB, e.g. 8192 for 8 GiB
    /// [default: the memory of this machine]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 30),
          help_heading = CAPACITY)]
    pub memory_mib: Option<u64>,

    /// Label of this agent, e.g. gpu=true, with which tasks can select it in the nodeSelector of
    /// their podTemplate; can be repeated
    #[arg(long, value_name = "KEY=VALUE", help_heading = CAPACITY)]
    pub label: Vec<String>,

    /// Reserve this agent for tasks that tolerate this taint in their podTemplate, e.g. gpu=true;
    /// gpu=true:PreferNoSchedule also allows other tasks if no other agent has room; can be
    /// repeated
    #[arg(long, value_name = "KEY[=VALUE][:EFFECT]", help_heading = CAPACITY)]
    pub taint: Vec<Taint>,

    /// Maximum number of shells that users can open on this agent at the same time with `tenon
    /// shell`, or 0 to disable shells
    #[arg(long, default_value_t = 8, value_name = "N",
          value_parser = clap::value_parser!(u32).range(..=1024), help_heading = CAPACITY)]
    pub shells: u32,

    /// Where steps run: in Docker containers (docker), in Tenon's own containers (containers),
    /// directly on this machine (host), or on a Kubernetes cluster (cluster)
    #[arg(long, value_enum, default_value = "auto", value_name = "BACKEND",
          help_heading = EXECUTION)]
    pub backend: BackendChoice,

    /// With `--backend auto`, use the host backend and warn each task about it. `tenon dev up` sets
    /// this option after its `--host-fallback` has taken effect.
    #[arg(long, hide = true)]
    pub has_no_registry: bool,

    /// The Kubernetes cluster for `--backend cluster`.
    #[command(flatten, next_help_heading = EXECUTION)]
    pub kube: KubeArgs,

    /// File that replaces images, for example to use a mirror; each line has a pattern and a
    /// replacement, e.g. `docker.io/* mirror.example.com/*`
    ///
    /// The first line that matches an image counts.
    #[arg(long, value_name = "FILE", help_heading = EXECUTION)]
    pub image_map: Option<PathBuf>,

    /// Program that fetches the values of ExternalSecrets from a secret store such as Vault
    ///
    /// The agent runs the program without a shell and without arguments. docs/pipelines/external-secrets.md
    /// describes its input and output.
    #[arg(long, value_name = "PROGRAM", help_heading = EXECUTION)]
    pub external_secrets_command: Option<PathBuf>,

    /// Do not delete the containers and directories of completed tasks, so that you can inspect
    /// them
    #[arg(long, help_heading = EXECUTION)]
    pub keep: bool,

    /// Directory for the files of running tasks, and for output that was not sent to a coordinator
    /// yet; each agent needs its own [default: agents/NAME in the state directory]
    #[arg(long, value_name = "DIR", help_heading = STATE)]
    pub data_dir: Option<PathBuf>,

    /// Maximum total size of the output and results of all tasks that the agent has not sent to a
    /// coordinator yet, in MiB; at the limit, steps that print have to wait
    #[arg(long, default_value_t = 1024, value_name = "MIB",
          value_parser = clap::value_parser!(u64).range(1..=1_048_576), help_heading = STATE)]
    pub spool_mib: u64,

    /// What happens to running steps if the agent loses contact to the coordinators for too long:
    /// they pause until it is connected again (freeze), or they are killed and their tasks start
    /// again (kill)
    ///
    /// The option --lease-ms of the coordinators determines the time. Frozen steps continue when
    /// the agent is connected again, unless their tasks were started on another agent. Killed tasks
    /// start again on any agent.
    #[arg(long, value_enum, default_value = "freeze", value_name = "WHAT", help_heading = STATE)]
    pub on_lease_expiry: LeaseExpiry,

    /// Exit after the agent has had no tasks for this time, e.g. 10m [default: never]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, help_heading = AUTOSCALING)]
    pub exit_when_idle: Option<Duration>,

    /// Accept only this number of tasks, and exit when they have finished [default: no limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..),
          help_heading = AUTOSCALING)]
    pub exit_after_tasks: Option<u32>,

    /// On SIGTERM, let running tasks finish before exiting; a second SIGTERM stops them
    #[arg(long, help_heading = AUTOSCALING)]
    pub finish_on_sigterm: bool,

    /// Shell command that exits with 0 if this machine is about to be shut down; the agent runs it
    /// every 5 seconds, and on success moves its tasks to other agents and exits
    #[arg(long, value_name = "COMMAND", help_heading = AUTOSCALING)]
    pub interruption_command: Option<String>,

    /// Serve the metrics of this agent at /metrics on this address, without authentication, e.g.
    /// 127.0.0.1:7071 [default: off]
    #[arg(long, value_name = "ADDRESS", help_heading = MONITORING)]
    pub metrics_listen: Option<SocketAddr>,

    /// Let steps add spans to the trace of their run, and forward the spans to this OpenTelemetry
    /// backend, e.g. http://127.0.0.1:4317 [default: off]
    ///
    /// Use the same backend as the coordinators. The agent's OTEL_EXPORTER_OTLP_* variables set the
    /// protocol and the credentials, which steps never see.
    #[arg(long, value_name = "URL", help_heading = MONITORING)]
    pub otlp_endpoint: Option<String>,

    /// When the agent deletes images and volumes.
    #[command(flatten)]
    pub house: HousekeepingArgs,

    /// The permissions that tasks can get on this machine.
    #[command(flatten)]
    pub policy: PolicyArgs,
}

/// Parses a duration of at least one second, such as `90s`, `10m` or `30d`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    match parse_age(text)? {
        millis @ 1000.. => Ok(Duration::from_millis(millis.unsigned_abs())),
        _ => Err("the duration must be at least 1s".to_owned()),
    }
}

pub(super) fn parse_cpus(text: &str) -> Result<f64, String> {
    let cpus = text.parse::<f64>().ok().filter(|cpus| (0.001..=1e6).contains(cpus));
    cpus.ok_or_else(|| {
        "the number of CPUs must be between 0.001 and 1000000, for example 3.5".to_owned()
    })
}

/// The action that an agent takes with its running steps when its lease expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LeaseExpiry {
    /// Pause the steps until the agent is connected again
    Freeze,
    /// Kill the steps, so that their tasks start again on any agent
    Kill,
}

/// Freeze or kill the steps of an agent when its lease expires. The agent itself starts this
/// process
#[derive(Debug, Parser)]
pub struct GuardArgs {
    /// Data directory of the agent
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// ID of the guard process, which changes with each start
    #[arg(long, value_name = "ID")]
    pub id: String,

    /// Identifier of the agent process to watch
    #[arg(long, value_name = "PROCESS")]
    pub agent: String,

    /// Owner of the containers to freeze, as in their labels
    #[arg(long, value_name = "OWNER")]
    pub owner: String,

    /// Backend that runs the steps
    #[arg(long, value_name = "BACKEND")]
    pub backend: String,

    /// What to do with the steps when the lease expires
    #[arg(long, value_enum, value_name = "WHAT")]
    pub on_lease_expiry: LeaseExpiry,
}
