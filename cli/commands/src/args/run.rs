//! The arguments of `tenon run`.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, ValueEnum};
use serde::{Deserialize, Serialize};
use tenon_engine::task_cache::recipe::{OFF, REFRESH};

use super::{
    EventArgs, FileArgs, KubeArgs, OnFailureArgs, Output, PolicyArgs, ProtectArgs, ResolverArgs,
    SecretArgs,
};
use crate::local_claims::ClaimAccess;
use crate::other_tools;

// The headings in the help text of `tenon run`. The shared groups of options have further headings.
const INPUT: &str = "Input";
const OUTPUT: &str = "Output";
const EXECUTION: &str = "Steps and images";
const TENON_CLUSTER: &str = "Runs on a Tenon cluster";

/// Run pipelines and tasks on this machine or on a Tenon cluster
///
/// The command runs all PipelineRuns and TaskRuns in the files, one after the other. If there are
/// none, it runs the only Pipeline, or without a Pipeline the only Task. --pipeline and --task
/// select one by its name.
///
/// Press Ctrl-C once to cancel the run: its `finally` tasks still run. Press it twice to stop
/// everything immediately.
///
/// With --server, the agents of a Tenon cluster execute the steps, and the output appears here.
/// Directories that you bind with --workspace are uploaded, without Git's credentials and without
/// the files that Git or `.tenonignore` ignores. Your directories do not change; `tenon runs files`
/// downloads the files that a run has written.
///
/// Exit codes: 0 success, 1 internal error, 2 wrong usage, 3 problem of the environment (such as a
/// missing Docker daemon), 4 invalid input, 5 failed task, 6 timeout, 130 cancelled. If there are
/// several runs, the first one that did not succeed determines the code.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon run -f pipeline.yaml\n  \
    tenon run --watch --task test\n  \
    tenon run -f tasks/ --pipeline build -p revision=main -p 'flags=[\"-v\",\"-race\"]'\n  \
    tenon run -f task.yaml --task test -w source=. -o json | jq -r .line\n  \
    tenon run -f pipeline.yaml -w source=. --server http://c1:7070,http://c2:7070 --detach")]
pub struct RunArgs {
    /// The files with Tekton objects.
    #[command(flatten, next_help_heading = INPUT)]
    pub files: FileArgs,

    /// Run only the Pipeline with this name [default: all PipelineRuns and TaskRuns in the files]
    #[arg(long, value_name = "NAME", help_heading = INPUT)]
    pub pipeline: Option<String>,

    /// Run only the task with this name: a Task in the files, or a single task of a Pipeline
    #[arg(long, value_name = "NAME", help_heading = INPUT)]
    pub task: Option<String>,

    /// Run again whenever you save a file, until you press Ctrl-C; a change cancels the current run
    ///
    /// Tenon watches the pipeline files, tenon.toml, and the directories that you bind with
    /// --workspace. It ignores the files that Git ignores, and the files that the steps write in
    /// every run.
    #[arg(long, help_heading = INPUT)]
    pub watch: bool,

    /// Value of a param, e.g. revision=main; write arrays and objects as JSON, e.g.
    /// 'flags=["-v","-race"]'; can be repeated, also to add elements to an array
    #[arg(short, long, value_name = "KEY=VALUE", help_heading = INPUT)]
    pub param: Vec<String>,

    /// Files for a workspace, e.g. source=. for the current directory; SOURCE is DIR, DIR:copy (a
    /// copy of the directory), emptyDir, claim:NAME, configmap:NAME or secret:NAME; can be repeated
    #[arg(short, long, value_name = "NAME=SOURCE", value_parser = workspace, help_heading = INPUT)]
    pub workspace: Vec<String>,

    /// Secrets whose values are not in the files.
    #[command(flatten, next_help_heading = INPUT)]
    pub secrets: SecretArgs,

    /// Namespace for runs and objects that specify none [default: "default", or the only namespace
    /// that the token permits]
    #[arg(short, long, value_name = "NAME", help_heading = INPUT)]
    pub namespace: Option<String>,

    /// What to print on stdout: log lines (pretty), one JSON object for each event (json), or the
    /// final PipelineRuns and TaskRuns (yaml)
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT",
          help_heading = OUTPUT)]
    pub output: Output,

    /// Print only the summary at the end, and not the output of steps
    #[arg(short, long, help_heading = OUTPUT)]
    pub quiet: bool,

    /// Print more details, for example whether steps run in Docker or directly on this machine
    ///
    /// With -o json, the output also contains `debug` events, for example about the download of
    /// images.
    #[arg(long, help_heading = OUTPUT)]
    pub debug: bool,

    /// Send a trace of each run to this OpenTelemetry backend, e.g. http://localhost:4317 [default:
    /// $OTEL_EXPORTER_OTLP_ENDPOINT, or none]
    ///
    /// The protocol is OTLP over gRPC. For HTTP, set the environment variable
    /// OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf and use the port for HTTP, which is usually 4318.
    /// To send the output of steps too, set OTEL_LOGS_EXPORTER=otlp.
    #[arg(long, value_name = "URL", help_heading = OUTPUT)]
    pub otlp_endpoint: Option<String>,

    /// Where steps run: in Docker containers (docker), in Tenon's own containers (containers),
    /// directly on this machine (host), or on a Kubernetes cluster (cluster)
    ///
    /// Runs with the label `tenon.dev/backend: cluster` use a Kubernetes cluster without this
    /// option, after you have run `tenon trust` in their project.
    #[arg(long, value_enum, default_value = "auto", value_name = "BACKEND",
          help_heading = EXECUTION)]
    pub backend: BackendChoice,

    /// If the registry of an image is unreachable, run all steps with the programs of this machine
    /// instead, and print the reason
    ///
    /// This is for trying Tenon without a registry. The steps can then read the files of this
    /// machine, so only use it for pipelines that you trust. Images whose names contain variables
    /// are not checked. The option has no effect with --server.
    #[arg(long, help_heading = EXECUTION)]
    pub host_fallback: bool,

    /// The Kubernetes cluster for `--backend cluster`.
    #[command(flatten, next_help_heading = EXECUTION)]
    pub kube: KubeArgs,

    /// Maximum duration of each run, e.g. 90s or 1h30m; a run that takes longer is stopped and
    /// fails [default: the timeout in its file, or 1h]
    #[arg(long, value_name = "DURATION", help_heading = EXECUTION)]
    pub timeout: Option<String>,

    /// Maximum number of tasks that run at the same time; the others wait [default: 4 for each CPU
    /// core, but at least 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024),
          help_heading = EXECUTION)]
    pub parallel: Option<u32>,

    /// File that replaces images, for example to use a mirror; each line has a pattern and a
    /// replacement, e.g. `docker.io/* mirror.example.com/*`
    ///
    /// The first line that matches an image counts.
    #[arg(long, value_name = "FILE", help_heading = EXECUTION)]
    pub image_map: Option<PathBuf>,

    /// How the run uses cached results of tasks.
    #[command(flatten, next_help_heading = EXECUTION)]
    pub cache: CacheModeArgs,

    /// Record the hosts that the tasks contact, and print the annotation that allows only these
    ///
    /// The run ignores its own lists of hosts and uses no caches. The lists of operators still apply.
    #[arg(long, conflicts_with = "refresh_cache", help_heading = EXECUTION)]
    pub record_hosts: bool,

    /// The options that control the behaviour after a step has failed.
    #[command(flatten, next_help_heading = EXECUTION)]
    pub on_failure: OnFailureArgs,

    /// Do not delete the containers and directories of the run at its end, so that you can inspect
    /// them
    ///
    /// `tenon runs remove` deletes them together with the run.
    #[arg(long, help_heading = EXECUTION)]
    pub keep: bool,

    /// Submit the run to the cluster, print its ID, and exit without waiting for the run to end;
    /// requires --server
    #[arg(long, help_heading = TENON_CLUSTER)]
    pub detach: bool,

    /// Any text that identifies this run, e.g. build-42; if you submit the same files again with
    /// the same key, the cluster does not start a second run; requires --server [default: a random
    /// key]
    #[arg(long, value_name = "KEY", help_heading = TENON_CLUSTER)]
    pub idempotency_key: Option<String>,

    /// The Git event that selects the runs.
    #[command(flatten)]
    pub event: EventArgs,

    /// How references to remote Tasks and Pipelines are resolved.
    #[command(flatten)]
    pub resolvers: ResolverArgs,

    /// How directories of this machine are saved before the run.
    #[command(flatten)]
    pub protect: ProtectArgs,

    /// The permissions that tasks can get on this machine.
    #[command(flatten)]
    pub policy: PolicyArgs,

    /// Which options are on the command line, and not in a variable or config file.
    #[arg(skip)]
    pub typed: CommandLineOptions,

    /// Whether `tenon runs reproduce` executes a task of a cluster, on temporary workspaces.
    #[arg(skip)]
    pub is_reproduction: bool,

    /// The claims of this machine that the runs may use.
    #[arg(skip)]
    pub claims: ClaimAccess,

    /// Whether `--host-fallback` has selected the host backend.
    #[arg(skip)]
    pub has_fallen_back: bool,
}

/// Checks a value of `--workspace`, and replaces a leading `~` in its directory by the home
/// directory.
///
/// Fails for the syntax of `tkn`, such as `name=source,emptyDir=`. The error contains the
/// equivalent option.
pub fn workspace(text: &str) -> Result<String, String> {
    let Some((name, source)) = text.split_once('=') else { return Ok(text.to_owned()) };
    let source = &tenon_input::expand_home(source);
    let is_special = source == "claim" || source.starts_with("claim:") || source.ends_with(":copy");
    if is_special && Path::new(source).is_dir() {
        let directory = Path::new(".").join(source);
        return Err(format!(
            "this is also the name of a directory; rename it, or write {}/ to let steps change it",
            directory.display()
        ));
    }
    match other_tools::convert_tkn_workspace(text).filter(|_| !Path::new(source).exists()) {
        Some(option) => Err(format!("this is the syntax of `tkn`; use {option} instead")),
        None => Ok(format!("{name}={source}")),
    }
}

/// The options that control the cache for results of tasks.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct CacheModeArgs {
    /// Ignore cached results and cached directories, and do not add anything to the caches
    #[arg(long, conflicts_with = "refresh_cache")]
    pub no_cache: bool,

    /// Ignore cached results and cached directories, and replace them
    #[arg(long)]
    pub refresh_cache: bool,
}

impl CacheModeArgs {
    /// Returns the cache mode for the run, or `None` if the run uses the cache normally.
    pub fn mode(self) -> Option<&'static str> {
        match self {
            CacheModeArgs { no_cache: true, .. } => Some(OFF),
            CacheModeArgs { refresh_cache: true, .. } => Some(REFRESH),
            _ => None,
        }
    }
}

/// Which options of `tenon run` were given on the command line. Other options can have values from
/// environment variables and config files.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandLineOptions {
    /// Whether `--param` is on the command line.
    pub params: bool,
    /// Whether `--workspace` is on the command line.
    pub workspaces: bool,
    /// Whether `--secret` is on the command line.
    pub secrets: bool,
    /// Whether `--server` is on the command line.
    pub server: bool,
    /// The first option for Kubernetes clusters on the command line, such as `--kube-context`.
    pub kube: Option<&'static str>,
    /// The first option on the command line that only affects steps on this machine, such as
    /// `--parallel`.
    pub here: Option<&'static str>,
}

/// The options for Kubernetes clusters, each with its ID in clap.
const KUBERNETES_OPTIONS: [(&str, &str); 3] = [
    ("kube_context", "--kube-context"),
    ("kube_namespace", "--kube-namespace"),
    ("kube_helper_image", "--kube-helper-image"),
];
/// The options that only affect steps on this machine, each with its ID in clap.
const LOCAL_STEP_OPTIONS: [(&str, &str); 16] = [
    ("host_fallback", "--host-fallback"),
    ("parallel", "--parallel"),
    ("image_map", "--image-map"),
    ("on_failure", "--on-failure"),
    ("protect", "--protect"),
    ("allow_privileged", "--allow-privileged"),
    ("allow_user_namespaces", "--allow-user-namespaces"),
    ("allow_host_port", "--allow-host-port"),
    ("allow_unconfined", "--allow-unconfined"),
    ("allow_capability", "--allow-capability"),
    ("allow_host_network", "--allow-host-network"),
    ("allow_host_path", "--allow-host-path"),
    ("allow_docker_socket", "--allow-docker-socket"),
    ("allow_image", "--allow-image"),
    ("pids_limit", "--pids-limit"),
    ("step_memory_mib", "--step-memory-mib"),
];

impl CommandLineOptions {
    /// Finds the options on the command line in the parsed arguments of `tenon run`.
    pub fn from_matches(matches: &ArgMatches) -> CommandLineOptions {
        let is_typed = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        let first_typed = |flags: &[(&str, &'static str)]| {
            flags.iter().find(|(id, _)| is_typed(id)).map(|(_, flag)| *flag)
        };
        CommandLineOptions {
            params: is_typed("param"),
            workspaces: is_typed("workspace"),
            secrets: is_typed("secret"),
            server: is_typed("server"),
            kube: first_typed(&KUBERNETES_OPTIONS),
            here: first_typed(&LOCAL_STEP_OPTIONS),
        }
    }
}

/// The backend that executes steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackendChoice {
    /// Docker if its daemon responds or is configured, for example with DOCKER_HOST. Otherwise containers
    Auto,
    /// Containers of Docker or Podman
    Docker,
    /// Tenon's own containers, which run images without Docker
    Containers,
    /// Isolated processes on this machine. They use its programs instead of images
    Host,
    /// A Kubernetes cluster with Tekton, which executes whole runs
    Cluster,
}
