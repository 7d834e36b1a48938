//! The subset of a Tekton Pipeline that `tenon init` generates.

use std::collections::{BTreeMap, BTreeSet};

use crate::import::JobVariables;
use crate::render::has_placeholder;
use crate::triggers::Start;
use crate::{Note, TaskOrigin};

/// A placeholder for the `$` in generated Tekton variables, replaced when the pipeline is rendered.
///
/// User text never contains this character. The renderer can therefore tell generated variables
/// from user text that must be escaped.
pub const VARIABLE_MARK: char = '\0';
/// The path of the workspace with the project directory.
pub const SOURCE: &str = "\0(workspaces.source.path)";
/// The unique ID of the run.
pub const RUN_ID: &str = "\0(context.pipelineRun.uid)";
/// The parent of the cached directories. It is below `/workspace`, so that the steps of a task also
/// share these directories on Tekton, which does not keep them.
pub const CACHE: &str = "/workspace/cache";
/// The param that allows tasks to reuse the project's own compiled files. Its default is `false`.
pub const INCREMENTAL_PARAM: &str = "incremental";
/// Maximum length of a generated name. It is below Tekton's limit of 63 characters to leave room
/// for suffixes.
const MAX_NAME_LENGTH: usize = 50;

#[derive(Debug, Default)]
pub struct Pipeline {
    /// The name of one of several pipelines, or `None` for the only one.
    pub name: Option<String>,
    /// The events of the CI file from which the pipeline is imported.
    pub start: Option<Start>,
    /// The params that decide whether a job runs, each with its value in the PipelineRun.
    pub condition_params: Vec<(String, String)>,
    pub tasks: Vec<Task>,
    pub skipped: Vec<SkippedTask>,
    pub found: Vec<TaskOrigin>,
    pub programs: Vec<&'static str>,
    /// The untranslated parts of the CI files that belong to no task.
    pub gaps: Vec<Note>,
}

/// A task that never runs. It shows in each run that a job is omitted.
#[derive(Debug)]
pub struct SkippedTask {
    pub name: String,
    pub reason: String,
}

/// The values of the params in one combination of a matrix.
pub type Params = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Task {
    pub name: String,
    pub comments: Vec<String>,
    pub run_after: Vec<String>,
    /// The combinations of the matrix, which all have the same param names.
    pub matrix: Vec<Params>,
    /// True if a failed combination of the matrix cancels the others.
    pub fails_fast: bool,
    /// True if the task runs only with `-p enable=NAME`.
    pub is_disabled: bool,
    /// True if the run continues after a failure of the task.
    pub may_fail: bool,
    pub retries: u32,
    pub timeout_seconds: Option<u32>,
    /// Further conditions that must all hold for the task to run.
    pub when: Vec<When>,
    /// True if the task checks nothing in a run without an event.
    pub is_secondary: bool,
    pub results: Vec<&'static str>,
    pub is_source_read_only: bool,
    /// True if the task works on its own copy of the project.
    pub has_clean_copy: bool,
    /// The paths at which the steps see an empty directory instead of the project's files.
    pub hidden_paths: Vec<String>,
    /// The path of the workspace with the project, or `None` for the default path.
    pub source_path: Option<&'static str>,
    /// True if the steps share a container and run in Tenon's job shell.
    pub is_job: bool,
    /// True if the task passes files on to other tasks, or receives files from them.
    pub exchanges_files: bool,
    /// True if the steps request privileged containers.
    pub is_privileged: bool,
    pub image: String,
    pub working_dir: String,
    pub env: Vec<(String, EnvValue)>,
    pub steps: Vec<Step>,
    pub sidecars: Vec<Sidecar>,
    pub artifacts: Vec<Artifact>,
    /// The glob patterns of the test reports that the task writes.
    pub test_reports: Vec<String>,
    /// True if the task succeeds even if its test reports are missing or cut off.
    pub may_lack_reports: bool,
    /// The directories that are kept for later runs of the task.
    pub cache_paths: Vec<String>,
    /// The directories with compiled files, which are only reused by tasks with the same definition.
    pub build_cache_paths: Vec<String>,
    /// The untranslated parts of the job that can affect its result.
    pub gaps: Vec<Note>,
    /// True if one of the gaps is a missing protection, so that the task fails before its first step.
    pub is_blocked: bool,
    /// The only hosts that the steps may reach, or `None` if they may reach all.
    pub allowed_hosts: Option<String>,
    /// The variables of an imported job. `None` if the job starts without the project's files.
    pub variables: Option<JobVariables>,
}

/// A `when` expression of a task.
#[derive(Clone, Debug, PartialEq)]
pub enum When {
    In { input: String, values: Vec<String> },
    NotIn { input: String, values: Vec<String> },
}

/// Files that Tenon saves at the end of a task, so that users can download them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Artifact {
    pub name: String,
    /// Paths or glob patterns. A pattern that starts with `!` excludes files.
    pub paths: Vec<String>,
    /// Further keys of the artifact's entry in the annotation `tenon.dev/artifacts`, with their values.
    pub options: Vec<(&'static str, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum EnvValue {
    Text(String),
    /// The value of this key in the Secret `ci`.
    Secret(String),
    /// The value of the Pipeline's param with this name.
    Param(String),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    pub name: String,
    /// The original name of an imported step, if `name` cannot represent its letters.
    pub display_name: Option<String>,
    /// True if a failure of the step does not fail the task.
    pub may_fail: bool,
    pub runs_after_failure: bool,
    /// The step's image, or `None` to use the task's image.
    pub image: Option<&'static str>,
    /// True if the step runs as root, whichever user its image selects.
    pub is_root: bool,
    pub script: String,
}

impl Step {
    pub fn new(name: &str, lines: &[impl AsRef<str>]) -> Step {
        let script = lines.iter().flat_map(|line| [line.as_ref(), "\n"]).collect();
        Step { name: name.to_owned(), script, ..Step::default() }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sidecar {
    pub name: String,
    pub image: String,
    pub command: Vec<String>,
    pub args: Vec<String>,
    pub env: Vec<(String, EnvValue)>,
    pub probe: Option<Probe>,
}

impl Sidecar {
    /// Returns whether its command or a variable contains text such as `{{ revision }}`.
    pub fn has_placeholder(&self) -> bool {
        let values = self.env.iter().filter_map(|(_, value)| match value {
            EnvValue::Text(text) => Some(text),
            EnvValue::Secret(_) | EnvValue::Param(_) => None,
        });
        self.command.iter().chain(&self.args).chain(values).any(|text| has_placeholder(text))
    }
}

/// The readiness probe of a sidecar.
#[derive(Clone, Debug, PartialEq)]
pub enum Probe {
    Command(String),
    Port(u16),
}

impl Pipeline {
    pub fn ci_file(&self) -> Option<&str> {
        self.start.as_ref().map(|start| start.file.as_str())
    }

    pub fn has_enabled_job(&self) -> bool {
        self.found.iter().any(|task| task.enabled)
    }

    /// Returns whether a run would succeed without doing anything.
    pub fn is_idle(&self) -> bool {
        !self.has_enabled_job() && self.gaps.is_empty()
    }

    fn env_values(&self) -> impl Iterator<Item = &EnvValue> {
        let sidecars = self.tasks.iter().flat_map(|task| &task.sidecars).flat_map(|it| &it.env);
        self.tasks.iter().flat_map(|task| &task.env).chain(sidecars).map(|(_, value)| value)
    }

    /// Returns the keys of the Secret `ci` that tasks read, sorted.
    pub fn secrets(&self) -> Vec<String> {
        let keys = self.env_values().filter_map(|value| match value {
            EnvValue::Secret(key) => Some(key.clone()),
            _ => None,
        });
        keys.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the names of the Pipeline's params that tasks read in variables or conditions.
    pub fn params(&self) -> BTreeSet<&str> {
        let names = self.env_values().filter_map(|value| match value {
            EnvValue::Param(name) => Some(name.as_str()),
            _ => None,
        });
        let conditions = self.tasks.iter().flat_map(|task| &task.when);
        let inputs =
            conditions.filter_map(|(When::In { input, .. } | When::NotIn { input, .. })| {
                input.strip_prefix(VARIABLE_MARK)?.strip_prefix("(params.")?.strip_suffix(')')
            });
        names.chain(inputs).collect()
    }
}

impl Task {
    /// Adds a gap that keeps the task from starting.
    pub fn block(&mut self, gap: Note) {
        self.gaps.push(gap);
        self.is_blocked = true;
    }

    pub fn has_env(&self, name: &str) -> bool {
        self.env.iter().any(|(other, _)| other == name)
    }

    /// Sets an environment variable, unless the task already has one with this name.
    pub fn set_default_env(&mut self, name: &str, value: EnvValue) {
        if !self.has_env(name) {
            self.env.push((name.to_owned(), value));
        }
    }

    /// Adds an artifact. If the task already has one with this name, a number is appended to the name.
    pub fn add_artifact(&mut self, mut artifact: Artifact) {
        let mut used = self.artifacts.iter().map(|other| other.name.clone()).collect();
        artifact.name = reserve_name(&artifact.name, &mut used);
        self.artifacts.push(artifact);
    }

    /// Replaces all references to a param with its value.
    pub fn inline_param(&mut self, name: &str, value: &str) {
        let reference = param_reference(name);
        let mut texts = vec![&mut self.image];
        texts.extend(&mut self.test_reports);
        for Artifact { name, paths, .. } in &mut self.artifacts {
            texts.push(name);
            texts.extend(paths);
        }
        texts.extend(self.steps.iter_mut().map(|step| &mut step.script));
        let mut env: Vec<_> = self.env.iter_mut().collect();
        for sidecar in &mut self.sidecars {
            texts.push(&mut sidecar.image);
            env.extend(&mut sidecar.env);
        }
        for (_, value) in env {
            if let EnvValue::Text(text) = value {
                texts.push(text);
            }
        }
        texts.into_iter().for_each(|text| *text = text.replace(&reference, value));
    }
}

/// Returns the Tekton variable for a param.
pub fn param_reference(name: &str) -> String {
    format!("{VARIABLE_MARK}(params.{name})")
}

/// Converts a text to a name that Tekton accepts for tasks and sidecars. Returns `fallback` if the
/// text has no ASCII letters or digits.
pub fn to_name(text: &str, fallback: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    name.truncate(MAX_NAME_LENGTH);
    if name.is_empty() { fallback.to_owned() } else { name.trim_end_matches('-').to_owned() }
}

/// Makes `name` unique by appending a number if necessary. Adds the result to `used` and returns
/// it.
pub fn reserve_name(name: &str, used: &mut BTreeSet<String>) -> String {
    let mut candidate = name.to_owned();
    let mut number = 1;
    while !used.insert(candidate.clone()) {
        number += 1;
        candidate = format!("{name}-{number}");
    }
    candidate
}
