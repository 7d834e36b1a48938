//! The arguments of `tenon coordinator`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use ipnet::IpNet;
use tenon_webclient::HostPattern;

use super::Size;
use crate::log::LogLevel;

// The headings in the help text of `tenon coordinator`.
const SECURITY: &str = "Security";
const WEB: &str = "Web page and links";
const PLACEMENT: &str = "Agents and placement";
const STORAGE: &str = "Storage and retention";
const OTHER_SERVERS: &str = "Connections to other servers";
const LEADERSHIP: &str = "Leader election";

/// Run a coordinator, which stores and schedules the runs of a Tenon cluster
///
/// A new coordinator waits until `tenon cluster init` or `tenon cluster add` makes it a member of a
/// cluster. With --bootstrap, it creates a cluster itself, and with --join, it joins an existing
/// one.
///
/// When the coordinator accepts connections, it prints its address on stdout. On SIGTERM, it
/// transfers leadership to another coordinator and exits. Running tasks continue.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon coordinator --data-dir /var/lib/tenon --bootstrap\n  \
    tenon coordinator --data-dir /var/lib/tenon --name c2 --listen 10.0.0.2:7070 --insecure")]
pub struct CoordinatorArgs {
    /// Directory in which this coordinator stores its data [default: coordinator/ in the state
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Name of this coordinator, unique in the cluster [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Address and port on which to accept connections, e.g. 0.0.0.0:7070 to accept them from other
    /// machines; port 0 selects a free port
    #[arg(long, default_value = "127.0.0.1:7070", value_name = "HOST:PORT",
          value_parser = parse_address)]
    pub listen: String,

    /// URL at which other coordinators, agents and clients reach this coordinator, e.g.
    /// https://c1:7070 [default: the address of --listen]
    #[arg(long, value_name = "URL")]
    pub advertise: Option<String>,

    /// Create a new cluster with only this coordinator, unless it already belongs to a cluster
    ///
    /// If other machines can connect, or with --tls, the new cluster uses TLS, and clients need a
    /// token. The first admin token is in the file admin.token in the data directory. The coordinator
    /// refuses if other coordinators or the object store show that its address belongs to a cluster.
    #[arg(long)]
    pub bootstrap: bool,

    /// Token for joining the cluster at --server; create it with `tenon tokens join --node`
    #[arg(long, value_name = "TOKEN", hide_default_value = true, conflicts_with = "bootstrap")]
    pub join: Option<String>,

    /// Minimum level of the log messages on stderr: error, warn, info, debug or trace
    #[arg(long, value_enum, default_value = "info", value_name = "LEVEL")]
    pub log: LogLevel,

    /// Use TLS and require tokens, even if only this machine can connect
    #[arg(long, conflicts_with = "insecure", help_heading = SECURITY)]
    pub tls: bool,

    /// Accept connections from other users and machines without TLS and tokens, so that everybody
    /// who can connect can do everything
    #[arg(long, help_heading = SECURITY)]
    pub insecure: bool,

    /// File with the encryption key for stored Secrets, which must be the same for all coordinators
    /// [default: secrets.key in the data directory]
    ///
    /// --bootstrap creates the default file if it does not exist. Without a key, the cluster
    /// refuses runs with Secrets.
    #[arg(long, value_name = "FILE", help_heading = SECURITY)]
    pub secrets_key: Option<PathBuf>,

    /// Command that prints the encryption key for stored Secrets, e.g. the client of a key
    /// management service; replaces --secrets-key
    ///
    /// The command runs once when the coordinator starts. Its arguments are separated by spaces,
    /// and no shell interprets them.
    #[arg(long, value_name = "COMMAND", conflicts_with = "secrets_key", help_heading = SECURITY)]
    pub secrets_key_command: Option<String>,

    /// YAML file with the identity providers for single sign-on, and the rules that map their groups
    /// to roles; use the same file on all coordinators [default: only API tokens]
    #[arg(long, value_name = "FILE", help_heading = SECURITY)]
    pub sign_in_config: Option<PathBuf>,

    /// Address or network of a reverse proxy in front of this coordinator, e.g. 127.0.0.1 or
    /// 10.0.0.0/24; can be repeated [default: none]
    ///
    /// For requests from these addresses, the header X-Forwarded-For names the client. The option
    /// also lets `tenon` commands send their token to --public-url if their machine trusts its
    /// certificate.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = parse_network,
          help_heading = SECURITY)]
    pub trusted_proxy: Vec<IpNet>,

    /// URL at which users and Git servers reach the cluster, e.g. https://ci.example.com; used in
    /// links to runs and for webhooks [default: the URL of --advertise]
    #[arg(long, value_name = "URL", help_heading = WEB)]
    pub public_url: Option<String>,

    /// Additional host name at which users reach this coordinator, e.g. ci.example.com; without
    /// TLS, it refuses changes through unknown names; can be repeated [default: IP addresses,
    /// localhost, the host name, and the name in --advertise]
    #[arg(long, value_name = "NAME", help_heading = WEB)]
    pub host_name: Vec<String>,

    /// PEM file with a certificate that browsers trust, followed by its intermediate certificates;
    /// only for clusters with TLS
    ///
    /// Browsers get this certificate at the host names in it. Agents, coordinators and `tenon`
    /// continue to use the certificate of the cluster. The coordinator reads the file again every
    /// minute.
    #[arg(long, value_name = "FILE", requires = "web_key", help_heading = WEB)]
    pub web_certificate: Option<PathBuf>,

    /// PEM file with the private key of --web-certificate
    #[arg(long, value_name = "FILE", requires = "web_certificate", help_heading = WEB)]
    pub web_key: Option<PathBuf>,

    /// Disable the web page on which users can see the runs of the cluster
    #[cfg(feature = "web")]
    #[arg(long, help_heading = WEB)]
    pub no_web: bool,

    /// Directory with the files of the web page, which are read again for each request; for the
    /// development of the page
    #[cfg(feature = "web")]
    #[arg(long, hide = true, value_name = "DIR")]
    pub web_dir: Option<PathBuf>,

    /// Which agent gets a task if several are suitable: the one with the lowest load (spread), or
    /// the one with the highest load that still has room for the task (pack)
    #[arg(long, value_enum, default_value = "spread", value_name = "HOW", help_heading = PLACEMENT)]
    pub placement: PlacementChoice,

    /// When to save a copy of the files in workspaces, so that the next task can run on another
    /// agent: after each task that can change them (task-end), or never
    ///
    /// The annotation tenon.dev/workspace-snapshots of a run overrides this option.
    #[arg(long, value_enum, default_value = "task-end", value_name = "WHEN",
          help_heading = PLACEMENT)]
    pub workspace_snapshots: SnapshotsChoice,

    /// Time without contact to the coordinators after which an agent must pause its running steps,
    /// in milliseconds
    ///
    /// The time starts when the agent sends a heartbeat that is answered. Clusters with more than
    /// 8,000 agents use a longer time.
    #[arg(long, default_value_t = 30_000, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(500..=86_400_000),
          help_heading = PLACEMENT)]
    pub lease_ms: u64,

    /// Time to wait after --lease-ms before the tasks of an unreachable agent start again on
    /// another agent, in milliseconds
    ///
    /// This margin covers the time for pausing the steps, and clocks that run at different speeds.
    #[arg(long, default_value_t = 10_000, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(100..=86_400_000),
          help_heading = PLACEMENT)]
    pub lease_margin_ms: u64,

    /// Maximum number of completed runs to keep; the oldest are deleted first, with their output
    ///
    /// Runs that failed less than a day ago are kept in any case if `tenon runs rerun
    /// --from-failed` can continue them.
    #[arg(long, default_value_t = 100_000, value_name = "N", help_heading = STORAGE)]
    pub keep_runs: usize,

    /// Time after which completed runs are deleted, e.g. 90d or 12h [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = crate::age::parse_age, help_heading = STORAGE)]
    pub keep_runs_for: Option<i64>,

    /// Maximum size of the output of each run, e.g. 500MB, or none for no limit; further output is
    /// dropped
    ///
    /// Output counts as in the event stream: before compression, and with 300 bytes added for each
    /// line. A note in the log of the run says how much is missing. Use the same value for all
    /// coordinators, because that of the leader counts.
    #[arg(long, default_value = "10GB", value_name = "SIZE", value_parser = parse_limit,
          help_heading = STORAGE)]
    pub output_limit: Size,

    /// Disk space that must stay free, e.g. 500MB, or none; if less is free, the cluster refuses
    /// new runs and drops output [default: 1GB, or a tenth of a smaller disk]
    ///
    /// The reserved space ensures that you can still cancel and delete runs.
    #[arg(long, value_name = "SIZE", value_parser = parse_limit, help_heading = STORAGE)]
    pub disk_reserve: Option<Size>,

    /// Object store for the saved files of workspaces, shared by all coordinators, e.g.
    /// s3://BUCKET/PATH [default: blobs/ in the data directory of each coordinator]
    ///
    /// The URL can start with s3://, gs://, az:// or file:///. Credentials and other settings come
    /// from the environment variables of the object store, which start with AWS_, GOOGLE_ or
    /// AZURE_. If you add, change or remove this option, the coordinator copies the existing files
    /// to the new place.
    #[arg(long, value_name = "URL", help_heading = STORAGE)]
    pub blobs: Option<String>,

    /// Object store to which the events and the output of all runs are copied, shared by all
    /// coordinators, e.g. s3://BUCKET/PATH [default: none]
    ///
    /// The URL has the same format as that of --blobs.
    #[arg(long, value_name = "URL", help_heading = STORAGE)]
    pub archive: Option<String>,

    /// Approximate size of the newest events and output to keep on the disk if --archive is set,
    /// e.g. 20GB; older ones are read from the archive [default: keep all on the disk]
    #[arg(long, value_name = "SIZE", requires = "archive", help_heading = STORAGE)]
    pub events_on_disk: Option<Size>,

    /// Allow `Wait` tasks, which poll a URL until it returns the expected response, to use this
    /// host, e.g. ci.example.com, *.example.com or 10.0.0.7:8080; can be repeated [default: no
    /// hosts]
    #[arg(long, value_name = "HOST[:PORT]", help_heading = OTHER_SERVERS)]
    pub allow_wait_host: Vec<HostPattern>,

    /// Allow notifications (`tenon sinks`) to this host in a private network, e.g.
    /// chat.example.com, *.example.com or 10.0.0.7:8080; without a port, only 80 and 443 are
    /// allowed; can be repeated [default: only public addresses]
    #[arg(long, value_name = "HOST[:PORT]", help_heading = OTHER_SERVERS)]
    pub allow_sink_host: Vec<HostPattern>,

    /// Allow runs to fetch Tasks and Pipelines from this host in a private network, e.g.
    /// git.example.com, *.example.com or 10.0.0.7:8080; can be repeated [default: only public
    /// addresses]
    #[arg(long, value_name = "HOST[:PORT]", help_heading = OTHER_SERVERS)]
    pub allow_reference_host: Vec<HostPattern>,

    /// Setting for fetching Tasks and Pipelines from Git repositories, hubs and other remote
    /// sources, e.g. git.fetch-timeout=3m; can be repeated
    #[arg(long, value_name = "NAME=VALUE", help_heading = OTHER_SERVERS)]
    pub resolver_setting: Vec<String>,

    /// Send traces of all runs to this OpenTelemetry backend, e.g. http://localhost:4317 [default:
    /// $OTEL_EXPORTER_OTLP_ENDPOINT, or none]
    ///
    /// The protocol is OTLP over gRPC. For HTTP, set the environment variable
    /// OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf and use the port for HTTP, which is usually 4318.
    /// To send the output of steps too, set OTEL_LOGS_EXPORTER=otlp. To send metrics, set
    /// OTEL_METRICS_EXPORTER=otlp.
    #[arg(long, value_name = "URL", help_heading = OTHER_SERVERS)]
    pub otlp_endpoint: Option<String>,

    /// Interval at which the leading coordinator sends heartbeats to the others, in milliseconds
    #[arg(long, default_value_t = 80, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(10..=10_000), help_heading = LEADERSHIP)]
    pub heartbeat_ms: u64,

    /// Time without heartbeats after which the coordinators elect a new leader, in milliseconds;
    /// must be at least four times --heartbeat-ms
    ///
    /// Each coordinator waits for a random time between this value and twice this value.
    #[arg(long, default_value_t = 400, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(40..=100_000), help_heading = LEADERSHIP)]
    pub election_ms: u64,

    /// Validity of the certificates of agents, in seconds; for tests
    #[arg(long, hide = true, value_name = "SECONDS")]
    pub agent_certificate_seconds: Option<u64>,

    /// Interval between searches for runs to delete, in milliseconds; for tests
    #[arg(long, hide = true, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(10..))]
    pub tidy_ms: Option<u64>,

    /// Interval between searches for files to delete, in milliseconds; for tests
    #[arg(long, hide = true, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(10..))]
    pub sweep_ms: Option<u64>,

    /// Time after which the coordinator saves its state and compacts the Raft log, in milliseconds;
    /// for tests
    #[arg(long, hide = true, value_name = "MS", value_parser = clap::value_parser!(i64).range(1..))]
    pub persist_ms: Option<i64>,

    /// Approximate size of each file of the Raft log and the event log, in KiB; for tests
    #[arg(long, hide = true, value_name = "KIB",
          value_parser = clap::value_parser!(u64).range(4..))]
    pub log_segment_kib: Option<u64>,
}

/// When agents save workspaces, so that another agent can use them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SnapshotsChoice {
    /// Save a workspace after each task that can write to it
    TaskEnd,
    /// Do not save workspaces, so that all tasks with the same workspace run on the same agent
    Never,
}

/// How the leader selects one of several suitable agents for a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PlacementChoice {
    /// Select the agent with the least load, so that each task has many resources
    Spread,
    /// Select the agent with the most load that still has room for the task, so that other agents
    /// stay free for large tasks
    Pack,
}

/// Parses a size such as `500MB`. Returns 0 for `none`.
fn parse_limit(text: &str) -> Result<Size, String> {
    if text == "none" { Ok(Size(0)) } else { text.parse() }
}

fn parse_network(text: &str) -> Result<IpNet, &'static str> {
    let text = text.trim();
    let address = || text.parse().map(|address: IpAddr| address.to_canonical().into());
    text.parse()
        .or_else(|_| address())
        .map_err(|_| "specify an IP address such as 127.0.0.1, or a network such as 10.0.0.0/24")
}

fn parse_address(text: &str) -> Result<String, String> {
    let Some((host, port)) = text.rsplit_once(':').filter(|(host, _)| !host.is_empty()) else {
        return Err("the address must have the form HOST:PORT".to_owned());
    };
    match port.parse::<u16>() {
        Ok(_) if !host.contains(':') || host.starts_with('[') => Ok(text.to_owned()),
        Ok(_) => Err("an IPv6 address must be in brackets, for example [::1]:7070".to_owned()),
        Err(_) => Err("the port must be a number between 0 and 65535".to_owned()),
    }
}
