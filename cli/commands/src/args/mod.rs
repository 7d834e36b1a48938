//! The command-line interface of `tenon`, defined with clap.
//!
//! `tenon COMMAND --help` prints the doc comment of each option. `-h` prints only its first
//! paragraph.
//!
//! [`crate::config`] derives an environment variable and a config-file key for each option from
//! these definitions. It appends the name of the variable to the first paragraph if an option can
//! be repeated, so the doc comment of such an option must consist of a single paragraph.

mod agent;
mod agents;
mod artifacts;
mod claims;
mod cluster;
mod coordinator;
mod dev;
mod executors;
mod git_event;
mod groups;
mod hosts;
mod housekeeping;
mod id_tokens;
mod images;
mod inspect;
mod k3d;
mod kube;
mod listener_cluster;
mod listener_try;
mod listeners;
mod logs;
mod orgs;
mod people;
mod policy;
mod pools;
mod project;
mod protect;
mod quotas;
mod repos;
mod reproduce;
mod resolver;
mod retention;
mod reviews;
mod run;
mod run_summary;
mod runs;
mod schedules;
mod secret;
mod secrets;
mod service_accounts;
mod shell;
mod sinks;
mod status;
mod steps;
mod test_reports;
mod trends;
mod trust;

use std::path::PathBuf;

use clap::{ArgAction, Parser, Subcommand, ValueEnum};

pub use agent::{AgentArgs, GuardArgs, LeaseExpiry};
pub use agents::{AgentsArgs, AgentsCommand};
pub use artifacts::{
    ArtifactsArgs, ArtifactsCommand, ArtifactsDownloadArgs, ArtifactsLimitsArgs, ArtifactsListArgs,
    ArtifactsRemoveArgs,
};
pub use claims::{ClaimsArgs, ClaimsCommand, ClaimsRemoveArgs};
pub use cluster::*;
pub use coordinator::{CoordinatorArgs, PlacementChoice, SnapshotsChoice};
pub use dev::{DevArgs, DevCommand, DevDownArgs, DevStatusArgs, DevUpArgs};
pub use executors::{ExecutorsArgs, ExecutorsCommand};
pub use git_event::{EventArgs, EventChoice};
pub use groups::group_commands;
pub use hosts::{HostListSelector, HostsArgs, HostsCommand};
pub use housekeeping::HousekeepingArgs;
pub use id_tokens::{IdTokensArgs, IdTokensCommand};
pub use images::{
    ImagesArgs, ImagesCommand, ImagesLoadArgs, ImagesPruneArgs, ImagesPullArgs, ImagesRemoveArgs,
};
pub use inspect::{
    CompletionsArgs, DoctorArgs, GraphArgs, GraphFormat, ListArgs, ManArgs, ValidateArgs,
    VersionArgs,
};
pub use k3d::{K3dArgs, K3dCommand, K3dStatusArgs, K3dUpArgs, TEKTON_RELEASE_URL};
pub use kube::KubeArgs;
pub use listener_cluster::{ListenerPermissionsArgs, ListenersDeliveriesArgs, ListenersListArgs};
pub use listener_try::ListenersTryArgs;
pub use listeners::{ListenersArgs, ListenersCommand};
pub use logs::{EventStart, EventsArgs, EventsOutput, LogStart, LogsArgs};
pub use orgs::{OrgsArgs, OrgsCommand, OrgsRemoveArgs, OrgsSettings};
pub use people::{LoginArgs, LogoutArgs, PeopleArgs, PeopleCommand, TestRulesArgs};
pub use policy::PolicyArgs;
pub use pools::{PoolsArgs, PoolsCommand, PoolsCreateArgs, PoolsDemandArgs};
pub use project::{InitProjectArgs, SchemaArgs, TrustProjectArgs};
pub use protect::{ProtectArgs, ProtectMode, RunsRestoreArgs, Size};
pub use quotas::{QuotasArgs, QuotasCommand, QuotasSetArgs};
pub use repos::{
    GitHubAppArgs, ReposAddArgs, ReposArgs, ReposCommand, ReposDeliveriesArgs, ReposStartArgs,
};
pub use reproduce::{ReproductionBackend, RunsReproduceArgs};
pub use resolver::{CacheArgs, CacheCommand, CacheLimitsArgs, CacheSelectionArgs, ResolverArgs};
pub use retention::{RetentionArgs, RetentionCommand};
pub use reviews::{
    PullRequestArgs, ReposApproveArgs, ReposContributorsArgs, ReposWithdrawArgs, WaitingArgs,
};
pub use run::{BackendChoice, CommandLineOptions, RunArgs};
pub use run_summary::summarize_run_help;
pub use runs::{
    CancelChoice, RunsArgs, RunsCancelArgs, RunsCommand, RunsDecideArgs, RunsExplainArgs,
    RunsFilesArgs, RunsListArgs, RunsPruneArgs, RunsRemoveArgs, RunsRerunArgs, RunsShowArgs,
    RunsWaitArgs,
};
pub use schedules::{
    MissedChoice, OverlapChoice, SchedulesAddArgs, SchedulesArgs, SchedulesCommand,
};
pub use secret::SecretArgs;
pub use secrets::{
    SecretLimitArgs, SecretOwnerArgs, SecretsArgs, SecretsCommand, SecretsLimitArgs,
    SecretsListArgs, SecretsRemoveArgs, SecretsSetArgs,
};
pub use service_accounts::{
    ServiceAccountsArgs, ServiceAccountsCommand, ServiceAccountsConnectArgs,
    ServiceAccountsDisconnectArgs, ServiceAccountsListArgs,
};
pub use shell::{OnFailureArgs, OnFailureChoice, ShellArgs};
pub use sinks::{SinkChoice, SinksAddArgs, SinksArgs, SinksCommand};
pub use status::CheckStatusArgs;
pub use steps::{StepsArgs, StepsCommand};
pub use test_reports::{TestFilterArgs, TestsArgs, TestsCommand};
pub use trends::{BadgesArgs, BadgesCommand, PipelineScopeArgs, RunsCompareArgs, TrendsArgs};
pub use trust::TokensCreateArgs;
pub use trust::{AuditArgs, CertificatesArgs, CertificatesCommand, TokensArgs, TokensCommand};

/// The heading of the options that all commands have.
const GLOBAL: &str = "Global options";

/// Run Tekton pipelines on your own machines, without Kubernetes.
#[derive(Debug, Parser)]
#[command(
    name = "tenon",
    version,
    disable_help_flag = true,
    after_help = "First steps:\n  \
        tenon init                      Create a pipeline for the current project\n  \
        tenon run                       Run the pipeline in .tekton/ or pipeline.yaml\n  \
        tenon run ci/ -p revision=main  Run the pipeline in ci/ with a param\n  \
        tenon validate ci/              Check the files in ci/ without running them\n  \
        tenon doctor                    Check whether this machine can run pipelines\n\n\
        Each option can also be set with an environment variable or in a config file. \
        `tenon help-config` explains how. The command line overrides variables, and variables override \
        config files."
)]
pub struct Cli {
    /// URLs of the Tenon cluster to use, e.g. http://c1:7070,http://c2:7070 [default: this
    /// machine, or the cluster of `tenon login` if the command needs one]
    #[arg(long, global = true, value_name = "URL[,URL]", help_heading = GLOBAL)]
    pub server: Option<String>,

    /// API token for the Tenon cluster; prefer the environment variable TENON_TOKEN, because other
    /// users of this machine can read command lines
    #[arg(long, global = true, value_name = "TOKEN", hide_default_value = true,
          help_heading = GLOBAL)]
    pub token: Option<String>,

    /// PEM file with the CA certificates of the Tenon cluster or of its reverse proxy; a token
    /// already identifies the CA of the cluster
    #[arg(long, global = true, value_name = "FILE", help_heading = GLOBAL)]
    pub ca: Option<PathBuf>,

    /// HTTP proxy for connections to the Tenon cluster, e.g. http://proxy:3128, or `none` to
    /// connect directly [default: $HTTPS_PROXY for https:// URLs of other machines]
    #[arg(long, global = true, value_name = "URL", hide_default_value = true, help_heading = GLOBAL)]
    pub proxy: Option<String>,

    /// Directory in which Tenon stores runs and caches on this machine [default:
    /// $XDG_STATE_HOME/tenon, or ~/.local/state/tenon]
    #[arg(long, global = true, value_name = "DIR", help_heading = GLOBAL)]
    pub state_dir: Option<PathBuf>,

    /// Config file (TOML) to read instead of the default ones, which `tenon help-config` lists
    #[arg(long, global = true, value_name = "FILE", help_heading = GLOBAL)]
    pub config: Option<PathBuf>,

    /// Print help: a summary with -h, all details with --help
    #[arg(short, long, global = true, action = ArgAction::Help, help_heading = GLOBAL)]
    pub help: Option<bool>,

    /// The command to execute.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of `tenon`. `groups.rs` assigns each one to a heading of `tenon --help`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Run(Box<RunArgs>),
    Init(InitProjectArgs),
    Trust(TrustProjectArgs),
    Validate(ValidateArgs),
    List(ListArgs),
    Graph(GraphArgs),
    Status(CheckStatusArgs),
    Runs(RunsArgs),
    Logs(LogsArgs),
    Artifacts(ArtifactsArgs),
    Tests(TestsArgs),
    Trends(TrendsArgs),
    Badges(BadgesArgs),
    Shell(ShellArgs),
    Events(EventsArgs),
    Coordinator(Box<CoordinatorArgs>),
    Agent(Box<AgentArgs>),
    Agents(AgentsArgs),
    Pools(PoolsArgs),
    Executors(ExecutorsArgs),
    Claims(ClaimsArgs),
    Quotas(QuotasArgs),
    Hosts(HostsArgs),
    Retention(RetentionArgs),
    Sinks(SinksArgs),
    Steps(StepsArgs),
    Cache(CacheArgs),
    Images(ImagesArgs),
    Repos(ReposArgs),
    Orgs(OrgsArgs),
    Listeners(ListenersArgs),
    Waiting(WaitingArgs),
    Secrets(SecretsArgs),
    ServiceAccounts(ServiceAccountsArgs),
    Schedules(SchedulesArgs),
    Cluster(ClusterArgs),
    Login(LoginArgs),
    Logout(LogoutArgs),
    People(PeopleArgs),
    Tokens(TokensArgs),
    Certificates(CertificatesArgs),
    IdTokens(IdTokensArgs),
    Audit(AuditArgs),
    Dev(DevArgs),
    K3d(K3dArgs),
    Doctor(DoctorArgs),
    Schema(SchemaArgs),
    Version(VersionArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
    /// Explain how to set options with environment variables and config files
    #[command(after_help = "Example:\n  tenon help-config")]
    HelpConfig,
}

/// The format in which a command prints its result on stdout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text for people
    #[default]
    Pretty,
    /// JSON for programs
    Json,
    /// YAML for programs
    Yaml,
}

/// The options that select the files with Tekton objects.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct FileArgs {
    /// YAML files or directories to read, as with --file
    #[arg(value_name = "PATH", help_heading = None::<&'static str>)]
    pub path: Vec<PathBuf>,

    /// YAML file with Tekton objects, a directory with such files, or - for stdin; can be repeated
    /// [default: .tekton/, pipeline.yaml, tekton/, ci/ or pipelines/ of the project]
    #[arg(short, long, value_name = "PATH")]
    pub file: Vec<PathBuf>,

    /// Change a setting of Tekton, e.g. enable-api-fields=alpha or default-timeout-minutes=10, or
    /// read the settings from a file with Tekton's ConfigMaps; can be repeated
    #[arg(long, value_name = "NAME=VALUE|FILE", value_parser = tenon_input::feature_flags::parse_settings,
          display_order = 900)]
    pub feature_flag: Vec<tenon_input::feature_flags::Settings>,
}
