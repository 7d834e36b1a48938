//! The arguments of commands that inspect files or this machine, and do not start runs.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::{FileArgs, KubeArgs, Output, ResolverArgs};

/// Check Tekton files for errors without running them
///
/// The command reports everything that Tekton would refuse, with the file, line and column. The
/// exit code is 4 if there are errors.
///
/// For the files or the export of a whole Tekton installation, the command ends with a report: what
/// works on Tenon, what is not needed, and which commands move the rest.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon validate -f .tekton/ -o json")]
pub struct ValidateArgs {
    /// The files to check.
    #[command(flatten)]
    pub files: FileArgs,

    /// Namespace to which you apply the objects without one, for the report about an installation
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// How references to remote Tasks and Pipelines are resolved.
    #[command(flatten)]
    pub resolvers: ResolverArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the Tekton objects in files, with their params and workspaces
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon list -f .tekton/")]
pub struct ListArgs {
    /// The files to read.
    #[command(flatten)]
    pub files: FileArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Draw the tasks of a Pipeline and the order in which they run
///
/// The graph shows the dependencies that `runAfter` and the use of results create.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  tenon graph -f pipeline.yaml -o dot | dot -Tsvg > pipeline.svg"
)]
pub struct GraphArgs {
    /// The files to read.
    #[command(flatten)]
    pub files: FileArgs,

    /// Draw only this Pipeline, or the Pipeline in the PipelineRun with this name
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,

    /// Format of the graph: text for a terminal (ascii), Graphviz (dot), mermaid or json
    #[arg(short, long, value_enum, default_value = "ascii", value_name = "FORMAT")]
    pub output: GraphFormat,
}

/// The format of a graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum GraphFormat {
    /// Text for a terminal
    Ascii,
    /// Graphviz, for the program `dot`
    Dot,
    /// Mermaid, for Markdown pages
    Mermaid,
    /// JSON with nodes and edges
    Json,
}

/// Check whether this machine can run pipelines
///
/// The command checks the state directory, Docker, the programs for running steps without Docker,
/// and the Kubernetes cluster of your kubeconfig. It explains how to fix each problem. The exit
/// code is 3 if this machine cannot run any steps.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenon doctor\n  tenon doctor --kube-context prod --kube-namespace ci"
)]
pub struct DoctorArgs {
    /// The Kubernetes cluster to check.
    #[command(flatten)]
    pub kube: KubeArgs,

    /// Host name that test containers resolve, e.g. that of your package mirror
    #[arg(
        long,
        env = "TENON_DOCTOR_RESOLVE",
        default_value = "registry-1.docker.io",
        value_name = "NAME"
    )]
    pub resolve: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Print the version of Tenon
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon version -o json")]
pub struct VersionArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Print a script that enables completion in your shell
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    source <(tenon completions bash)\n  \
    tenon completions zsh > ~/.zfunc/_tenon\n  \
    tenon completions fish > ~/.config/fish/completions/tenon.fish")]
pub struct CompletionsArgs {
    /// Shell for which to print the script
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

/// Print the manual page, or write the pages of all commands to a directory
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenon man | man -l -\n  tenon man --dir ~/.local/share/man/man1"
)]
pub struct ManArgs {
    /// Write the manual pages of all commands to this directory, with one file for each command
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}
