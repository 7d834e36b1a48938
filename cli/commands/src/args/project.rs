//! The arguments of `tenon init`, `tenon trust` and `tenon schema`.

use clap::Args;

use super::Output;

/// Create a pipeline for the project in the current directory
///
/// If the project has GitHub Actions workflows or a .gitlab-ci.yml, the command translates their
/// jobs, and lists everything that it could not translate. Otherwise, it detects Rust, Python,
/// Node.js, Go, Java, PHP, Ruby, C and Dockerfiles, and creates a task for each of them.
///
/// The command writes .tekton/pipeline.yaml, and tenon.toml with the workspace for the project
/// directory. Then you can start the pipeline with `tenon run`. In a connected repository,
/// .tekton/triggers.yaml starts it for pushes and pull requests. Existing files do not change.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon init && tenon run\n  \
    tenon init --dry-run\n  \
    tenon init --from .github/workflows/test.yml")]
pub struct InitProjectArgs {
    /// Translate only this GitHub Actions workflow or GitLab CI file; can be repeated
    #[arg(long, value_name = "FILE", conflicts_with = "detect")]
    pub from: Vec<String>,

    /// Ignore the files of other CI systems, and create the tasks from the project's build files
    #[arg(long)]
    pub detect: bool,

    /// Accept a difference that makes the imported pipeline fail, and record it in
    /// .tekton/accepted-differences.txt; `all` accepts every difference; can be repeated
    #[arg(long, value_name = "FILE:LINE", conflicts_with_all = ["from", "detect", "dry_run", "force"])]
    pub accept: Vec<String>,

    /// Print the pipeline, and write no files
    #[arg(long)]
    pub dry_run: bool,

    /// Create the pipeline even if the project already has one, and replace .tekton/pipeline.yaml
    /// and .tekton/triggers.yaml; an existing tenon.toml does not change
    #[arg(long)]
    pub force: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Trust this project: its tenon.toml can set all options, and its runs can select Kubernetes
///
/// Without your trust, tenon.toml cannot grant privileges, name paths outside the project, start
/// programs, or select a cluster. Steps get copies of the directories that it binds, and no label can
/// send a run to Kubernetes. Read the file and the pipelines before you trust them. If tenon.toml
/// changes or the project moves, you have to trust it again.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon trust\n  tenon trust --revoke")]
pub struct TrustProjectArgs {
    /// Stop trusting the project
    #[arg(long)]
    pub revoke: bool,
}

/// Print the JSON schema of Tekton files, for completion and checks in editors
///
/// The schema describes Pipelines, Tasks, PipelineRuns, TaskRuns and StepActions, with the fields
/// that Tenon supports in each API version.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schema > ~/.config/tekton.schema.json")]
pub struct SchemaArgs {}
