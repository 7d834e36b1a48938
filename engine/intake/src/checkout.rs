//! The annotation `tenon.dev/checkout`, which fills a workspace of a PipelineRun with the commit of
//! a Git event.
//!
//! The annotation adds a first task with the native step `git-clone` to the run's copy of the
//! Pipeline. The Pipeline itself therefore needs no such task, and also works on a local directory.
//! Only the coordinator that handles a Git event knows a [`RunRepository`], so no other request can
//! make this task write to a workspace. On a Kubernetes cluster, a script replaces the native step.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_engine::{RunObject, Submission};
use tenon_steps::Flag;
use tenon_steps::config::{CREDENTIALS_KEY, EVENT_REF_ANNOTATION};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Diagnostic, Document, Severity, Source, Span, parse_embedded_tree};
use tenon_tekton::object::Object;
use tenon_tekton::v1::{PipelineRun, PipelineSpec, PipelineTask, WhenExpression};

use super::error::{Error, Result};
use super::{GIT_SECRET_NAME, PreparedRun, RunRequest, documents};
use crate::codes;

/// The annotation of a PipelineRun that names the workspace for the commit of a Git event.
pub const CHECKOUT_ANNOTATION: &str = "tenon.dev/checkout";
/// The params of `git-clone` that the annotation can set.
const OPTIONS: [&str; 5] = ["depth", "lfs", "secret", "submodules", "timeout"];
const TASK_NAME: &str = "checkout";
/// The default image that clones on a Kubernetes cluster.
const GIT_IMAGE: &str = "alpine/git";
/// The directory in which that image finds the repository's credentials.
const CREDENTIALS_DIRECTORY: &str = "/tenon/git";
/// The maximum length of the annotation in bytes.
const MAX_ANNOTATION_BYTES: usize = 1 << 10;

/// The repository and the commit of the Git event that starts a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRepository {
    /// The URL from which agents clone the repository. It contains no credentials.
    pub url: String,
    /// The complete commit ID.
    pub commit: String,
    /// The full ref that the checkout creates for the commit, such as `refs/heads/main`.
    #[serde(default)]
    pub event_ref: String,
    /// The target of the pull request. `None` for other events, or if the run requests no merge.
    pub merge_target: Option<MergeTarget>,
}

impl RunRepository {
    /// Returns the ref of the event, or an empty text if Tekton would replace a variable in it.
    fn literal_event_ref(&self) -> &str {
        if self.event_ref.contains("$(") { "" } else { &self.event_ref }
    }
}

/// The latest commit of a pull request's target branch when a run is submitted. It becomes part of
/// the run, so that retries and reruns test the same merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeTarget {
    /// The URL of the repository that contains the branch, without credentials.
    pub url: String,
    /// The complete commit ID.
    pub commit: String,
}

/// The parsed value of the annotation.
#[derive(Default)]
struct Checkout {
    workspace: String,
    /// Whether a pull request is merged into its target.
    merges: bool,
    /// The names and values of further params for `git-clone`.
    options: Vec<(String, String)>,
    /// The image that clones on a Kubernetes cluster. `None` for the default.
    image: Option<String>,
}

impl Checkout {
    /// Parses the annotation of a run. Returns `None` if the run does not have it.
    fn of_run(run: &PipelineRun) -> Result<Option<Checkout>> {
        let Some(text) = run.metadata.annotations.get(CHECKOUT_ANNOTATION) else { return Ok(None) };
        // Aliases could expand the short annotations of many runs to millions of values.
        if text.len() > MAX_ANNOTATION_BYTES || text.contains('*') {
            return Err(invalid_annotation(&format!(
                "the value must have at most {MAX_ANNOTATION_BYTES} bytes, and no YAML aliases"
            )));
        }
        let entries = match parse_embedded_tree(text).map_err(|why| invalid_annotation(&why))? {
            Value::Object(entries) => entries.into_iter().collect(),
            name => vec![("workspace".to_owned(), name)],
        };
        let mut checkout = Checkout::default();
        for (key, value) in entries {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if key == "workspace" {
                checkout.workspace = value;
            } else if key == "merge" {
                checkout.merges = Flag::parse(&value).map_err(|why| invalid_annotation(&why))?.0;
            } else if key == "image" {
                checkout.image = Some(value);
            } else if OPTIONS.contains(&key.as_str()) {
                checkout.options.push((key, value));
            } else {
                let known = OPTIONS.join(", ");
                return Err(invalid_annotation(&format!(
                    "unknown key {key:?}; use workspace, merge, {known}, image"
                )));
            }
        }
        if checkout.options.iter().all(|(name, _)| name != "depth") {
            // Like `git clone`, the checkout has the whole history by default.
            checkout.options.push(("depth".to_owned(), "0".to_owned()));
        }
        Ok(Some(checkout))
    }

    /// Returns the params of `git-clone` for the merge of a pull request. An agent that cannot merge
    /// refuses them as unknown, so it never tests only the head.
    fn merge_params<'a>(&self, repository: &'a RunRepository) -> Vec<(&'a str, &'a str)> {
        let Some(target) = repository.merge_target.as_ref().filter(|_| self.merges) else {
            return Vec::new();
        };
        let mut params = vec![("mergeInto", target.commit.as_str())];
        if target.url != repository.url {
            params.push(("mergeUrl", &target.url));
            // Without a Secret, the step only has the token for the URL that it clones.
            if self.options.iter().all(|(name, _)| name != "secret") {
                params.push(("secret", GIT_SECRET_NAME));
            }
        }
        params
    }

    /// Creates the task that clones the commit with an image, because Tekton has no native steps.
    fn create_image_task(&self, repository: &RunRepository) -> Result<PipelineTask> {
        let option = |name: &str| {
            self.options.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
        };
        if option("secret").is_some_and(|name| name != GIT_SECRET_NAME) {
            return Err(invalid_annotation(
                "the key secret is not supported on a Kubernetes cluster: list the Secret in the \
                 run's ServiceAccount",
            ));
        }
        let flag = |name: &str| {
            let text = option(name).unwrap_or("true");
            Flag::parse(text).map_or_else(|_| text.to_owned(), |flag| flag.0.to_string())
        };
        let target = repository.merge_target.as_ref().filter(|_| self.merges);
        let variables = [
            ("URL", repository.url.as_str()),
            ("COMMIT", &repository.commit),
            ("EVENT_REF", repository.literal_event_ref()),
            ("DEPTH", option("depth").unwrap_or("0")),
            ("MERGE_URL", target.map_or("", |target| &target.url)),
            ("MERGE_COMMIT", target.map_or("", |target| &target.commit)),
            ("SUBMODULES", &flag("submodules")),
            ("LFS", &flag("lfs")),
            ("CREDENTIALS", &format!("{CREDENTIALS_DIRECTORY}/{CREDENTIALS_KEY}")),
        ];
        let mut step = json!({
            "name": "clone",
            "image": self.image.as_deref().unwrap_or(GIT_IMAGE),
            "imagePullPolicy": "IfNotPresent",
            "workingDir": "$(workspaces.source.path)",
            "env": variables.map(|(name, value)| json!({"name": name, "value": value})),
            "volumeMounts": [{"name": "credentials", "mountPath": CREDENTIALS_DIRECTORY}],
            "script": include_str!("checkout.sh"),
        });
        if let Some(timeout) = option("timeout") {
            step["timeout"] = timeout.into();
        }
        let secret = json!({"secretName": GIT_SECRET_NAME, "optional": true});
        self.load_task(&json!({
            "workspaces": [{"name": "source"}],
            "volumes": [{"name": "credentials", "secret": secret}],
            "steps": [step],
        }))
    }

    /// Creates the task that clones the commit into the workspace.
    fn create_task(&self, repository: &RunRepository) -> Result<PipelineTask> {
        let required = [
            ("url", repository.url.as_str()),
            ("revision", repository.commit.as_str()),
            ("path", "$(workspaces.source.path)"),
        ];
        let options = self.options.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let params = required.into_iter().chain(options).chain(self.merge_params(repository));
        let params: Vec<Value> =
            params.map(|(name, value)| json!({"name": name, "value": value})).collect();
        let reference = json!({
            "resolver": tenon_steps::RESOLVER,
            "params": [{"name": "name", "value": "git-clone"}],
        });
        self.load_task(&json!({
            "metadata": {"annotations": {EVENT_REF_ANNOTATION: repository.literal_event_ref()}},
            "workspaces": [{"name": "source"}],
            "steps": [{"name": "clone", "ref": reference, "params": params}],
        }))
    }

    fn load_task(&self, task_spec: &Value) -> Result<PipelineTask> {
        let task = json!({
            "name": TASK_NAME,
            "workspaces": [{"name": "source", "workspace": self.workspace}],
            "taskSpec": task_spec,
        });
        // The task is loaded like those of users, so that it is validated and gets default values.
        let pipeline = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "Pipeline",
            "metadata": {"name": TASK_NAME},
            "spec": {"workspaces": [{"name": self.workspace}], "tasks": [task]},
        });
        let name = CHECKOUT_ANNOTATION.to_owned();
        let source = Source { name, text: pipeline.to_string().into() };
        let loaded = documents::check(&[source], &FeatureFlags::default());
        let mut diagnostics = loaded.diagnostics.iter();
        if let Some(error) = diagnostics.find(|found| found.severity == Severity::Error) {
            return Err(invalid_annotation(&error.message));
        }
        let task = loaded.bundle.documents.iter().find_map(|document| match &document.object {
            Object::Pipeline(pipeline) => pipeline.spec.tasks.first().cloned(),
            _ => None,
        });
        task.ok_or_else(|| Error::Internal("the checkout task could not be loaded".to_owned()))
    }
}

fn invalid_annotation(why: &str) -> Error {
    let message = format!("{CHECKOUT_ANNOTATION}: {why}");
    Error::request("manifest", codes::ANNOTATION_CHECKOUT, message)
}

fn annotation_path() -> String {
    format!("metadata.annotations[{CHECKOUT_ANNOTATION}]")
}

/// Returns whether a document is a PipelineRun with the annotation `tenon.dev/checkout`.
pub fn has_checkout(document: &Document) -> bool {
    matches!(&document.object,
        Object::PipelineRun(run) if run.metadata.annotations.contains_key(CHECKOUT_ANNOTATION))
}

/// Returns whether a document is a PipelineRun that checks out the merge of a pull request.
pub fn requests_merge(document: &Document) -> bool {
    let Object::PipelineRun(run) = &document.object else { return false };
    matches!(Checkout::of_run(run), Ok(Some(checkout)) if checkout.merges)
}

/// Returns the name and the position of the Secret that the annotation of a document selects.
pub(super) fn find_secret(document: &Document) -> Option<(String, Span)> {
    let Object::PipelineRun(run) = &document.object else { return None };
    let options = Checkout::of_run(run).ok()??.options;
    let (_, name) = options.into_iter().find(|(key, _)| key == "secret")?;
    Some((name, document.locate(&annotation_path())))
}

/// Returns an error for each PipelineRun whose annotation is invalid.
pub(super) fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let check_document = |document: &Document| {
        let Object::PipelineRun(run) = &document.object else { return None };
        let message = check_run(run).err()?.to_string();
        Some(document.diagnostic(codes::ANNOTATION_CHECKOUT, message, annotation_path()))
    };
    documents.iter().filter_map(check_document).collect()
}

fn check_run(run: &PipelineRun) -> Result<()> {
    let Some(checkout) = Checkout::of_run(run)? else { return Ok(()) };
    let binding = run.spec.workspaces.iter().find(|binding| binding.name == checkout.workspace);
    // Other volumes either hide the files from later tasks, or belong to several runs.
    if binding.is_none_or(|binding| binding.volume_claim_template.is_none()) {
        return Err(invalid_annotation(&format!(
            "the run must bind the workspace {:?} to a volumeClaimTemplate",
            checkout.workspace
        )));
    }
    checkout.create_task(&RunRepository::default()).map(drop)
}

/// Replaces the annotation of a run with the task that clones the commit. Adds no task if the
/// request provides the files of the workspace, or if the Pipeline has not been fetched yet.
pub(super) fn add_task(request: &RunRequest, submission: &mut Submission) -> Result<()> {
    let remote_key = submission.run_reference().map(|reference| reference.key());
    let is_for_cluster = request.for_cluster.unwrap_or_else(|| submission.run.is_for_cluster());
    let RunObject::PipelineRun(run) = &mut submission.run else { return Ok(()) };
    let Some(checkout) = Checkout::of_run(run)? else { return Ok(()) };
    run.metadata.annotations.remove(CHECKOUT_ANNOTATION);
    let workspace = &checkout.workspace;
    let key = remote_key.or_else(|| Some(run.spec.pipeline_ref.as_ref()?.name.clone()));
    let referenced = key.and_then(|key| submission.pipelines.get_mut(&key));
    let spec = run.spec.pipeline_spec.as_mut().or(referenced.map(|pipeline| &mut pipeline.spec));
    if request.workspaces.iter().any(|(name, _)| name == workspace) {
        if let Some(spec) = spec {
            // Tekton rejects settings for a task that does not exist.
            let name = choose_task_name(spec);
            run.spec.task_run_specs.retain(|settings| settings.pipeline_task_name != name);
        }
        return Ok(());
    }
    let Some(repository) = &request.repository else {
        let message = format!(
            "the workspace {workspace:?} would be empty, because {CHECKOUT_ANNOTATION} only \
             applies to the runs that a connected repository starts"
        );
        return Err(Error::request("workspaces", codes::INVALID_WORKSPACE, message)
            .hint(format!("provide the files with `tenon run -w {workspace}=.`")));
    };
    if let Some(spec) = spec {
        let task = if is_for_cluster {
            checkout.create_image_task(repository)?
        } else if checkout.image.is_some() {
            return Err(invalid_annotation("the key image requires tenon.dev/backend: cluster"));
        } else {
            checkout.create_task(repository)?
        };
        insert_first(task, spec);
    }
    Ok(())
}

impl PreparedRun {
    /// Skips the task that would replace the files of a workspace with the commit.
    pub fn skip_checkout(&mut self, workspace: &str) {
        let submission = &mut self.submission;
        let RunObject::PipelineRun(run) = &mut submission.run else { return };
        let referenced = submission.pipelines.values_mut().map(|pipeline| &mut pipeline.spec);
        let specs = run.spec.pipeline_spec.iter_mut().chain(referenced);
        for task in specs.filter_map(|spec| spec.tasks.first_mut()) {
            let annotations = task.task_spec.as_ref().map(|spec| &spec.metadata.annotations);
            if annotations.is_some_and(|all| all.contains_key(EVENT_REF_ANNOTATION))
                && task.workspaces.iter().any(|binding| binding.workspace == workspace)
            {
                task.when = vec![WhenExpression {
                    input: "replaced files".to_owned(),
                    operator: "in".to_owned(),
                    values: vec!["files of the commit".to_owned()],
                    ..WhenExpression::default()
                }];
            }
        }
    }
}

/// Returns the name for the added task, with a number if the Pipeline uses the usual name.
fn choose_task_name(spec: &PipelineSpec) -> String {
    let (mut name, mut number) = (TASK_NAME.to_owned(), 1);
    let tasks = spec.tasks.iter().chain(&spec.finally);
    let used: BTreeSet<&str> = tasks.map(|task| task.name.as_str()).collect();
    while used.contains(name.as_str()) {
        number += 1;
        name = format!("{TASK_NAME}-{number}");
    }
    name
}

/// Adds a task that all other tasks wait for. It is renamed if its name is in use.
fn insert_first(mut first: PipelineTask, spec: &mut PipelineSpec) {
    first.name = choose_task_name(spec);
    for task in spec.tasks.iter_mut().filter(|task| task.run_after.is_empty()) {
        task.run_after.push(first.name.clone());
    }
    spec.tasks.insert(0, first);
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;

    use super::*;
    use crate::{RunSeed, prepare};

    const FILES: &str = "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: ci}
spec:
  workspaces: [{name: code}]
  tasks:
  - {name: checkout, taskSpec: {steps: [{image: busybox}]}}
  - {name: test, runAfter: [checkout], taskSpec: {steps: [{image: busybox}]}}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ci, annotations: {tenon.dev/checkout: 'VALUE'}}
spec:
  pipelineRef: {name: ci}
  workspaces: [{name: code, volumeClaimTemplate: {spec: {}}}]
";

    fn request(annotation: &str) -> RunRequest {
        let text = FILES.replace("VALUE", annotation).into();
        RunRequest {
            sources: vec![Source { name: "ci.yaml".to_owned(), text }],
            ..RunRequest::default()
        }
    }

    fn prepare_tasks(request: &RunRequest) -> Result<Vec<PipelineTask>> {
        let mut seed = RunSeed { now: Time(1), random: &mut || 1 };
        let runs = prepare(request, &mut seed, &mut drop)?;
        assert!(runs[0].submission.unresolved().is_empty());
        Ok(runs[0].submission.pipelines["ci"].spec.tasks.clone())
    }

    #[test]
    fn all_tasks_of_a_git_event_wait_for_the_checkout() {
        let url = "https://git.test/app".to_owned();
        let repository =
            Some(RunRepository { url, commit: "c0ffee".to_owned(), ..RunRepository::default() });
        let request = RunRequest { repository, ..request("code") };
        let tasks = prepare_tasks(&request).unwrap();
        let order: Vec<_> =
            tasks.iter().map(|task| (&*task.name, task.run_after.join(""))).collect();
        let expected = [("checkout-2", ""), ("checkout", "checkout-2"), ("test", "checkout")];
        assert_eq!(order, expected.map(|(name, after)| (name, after.to_owned())));
        let params = &json!(tasks[0])["taskSpec"]["steps"][0]["params"];
        assert_eq!(params[1], json!({"name": "revision", "value": "c0ffee"}));
        assert_eq!(params[3], json!({"name": "depth", "value": "0"}));
    }

    #[test]
    fn a_run_for_kubernetes_clones_with_an_image() {
        let prepare = |annotation: &str, for_cluster: bool| {
            let repository = Some(RunRepository::default());
            let for_cluster = Some(for_cluster);
            prepare_tasks(&RunRequest { repository, for_cluster, ..request(annotation) })
        };
        let image = |annotation: &str| {
            json!(prepare(annotation, true).unwrap()[0])["taskSpec"]["steps"][0]["image"].clone()
        };
        assert_eq!(image("code"), GIT_IMAGE);
        assert_eq!(image("{workspace: code, image: own/git, timeout: 5m}"), "own/git");
        let error = prepare("{workspace: code, secret: login}", true).unwrap_err();
        assert!(error.to_string().contains("the key secret is not supported"), "{error}");
        let error = prepare("{workspace: code, image: own/git}", false).unwrap_err();
        assert!(error.to_string().contains("the key image requires"), "{error}");
    }

    #[test]
    fn a_merge_needs_both_the_option_and_a_pull_request() {
        for (merges, target_url, expected) in [
            (true, Some("app"), "mergeInto"),
            (false, Some("app"), ""),
            (true, None, ""),
            (true, Some("upstream"), "mergeInto mergeUrl secret"),
        ] {
            let merge_target =
                target_url.map(|url| MergeTarget { url: url.into(), commit: "ba5e".into() });
            let repository =
                RunRepository { url: "app".into(), merge_target, ..RunRepository::default() };
            let checkout = Checkout { workspace: "code".into(), merges, ..Checkout::default() };
            let spec = checkout.create_task(&repository).unwrap().task_spec.unwrap().task_spec;
            let added: Vec<&str> =
                spec.steps[0].params[3..].iter().map(|param| &*param.name).collect();
            assert_eq!(added.join(" "), expected);
        }
    }

    #[test]
    fn other_requests_must_provide_the_files_and_never_clone() {
        let mut request = request("code");
        assert_eq!(prepare_tasks(&request).unwrap_err().code(), codes::INVALID_WORKSPACE);
        request.workspaces.push(("code".to_owned(), "claim:files".to_owned()));
        assert_eq!(prepare_tasks(&request).unwrap().len(), 2);
    }

    #[test]
    fn settings_for_the_added_task_are_dropped_with_it() {
        let settings =
            "  taskRunSpecs: [{pipelineTaskName: checkout}, {pipelineTaskName: checkout-2}]";
        let files = format!("{FILES}{settings}\n").replace("VALUE", "code");
        let renamed = files.replace("name: checkout,", "name: a,").replace("[checkout]", "[a]");
        for (text, has_files, expected) in [
            (&files, false, "checkout checkout-2"),
            (&files, true, "checkout"),
            (&renamed, true, "checkout-2"),
        ] {
            let files = has_files.then(|| ("code".to_owned(), "claim:files".to_owned()));
            let request = RunRequest {
                sources: vec![Source { name: "ci.yaml".to_owned(), text: text.clone().into() }],
                workspaces: files.into_iter().collect(),
                repository: Some(RunRepository::default()),
                ..RunRequest::default()
            };
            let mut seed = RunSeed { now: Time(1), random: &mut || 1 };
            let runs = prepare(&request, &mut seed, &mut drop).unwrap();
            let RunObject::PipelineRun(run) = &runs[0].submission.run else { panic!() };
            let settings = run.spec.task_run_specs.iter();
            let names: Vec<&str> = settings.map(|it| it.pipeline_task_name.as_str()).collect();
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn an_invalid_annotation_is_reported_at_its_line() {
        for (annotation, expected) in [
            ("source", "must bind the workspace \"source\""),
            ("{workspace: &a code, secret: *a}", "no YAML aliases"),
            ("{workspace: code, merge: main}", "is not a boolean"),
            ("{workspace: code, url: x}", "unknown key \"url\""),
            ("{workspace: code, depth: all}", "\"all\" is not an integer"),
        ] {
            let loaded = documents::check(&request(annotation).sources, &FeatureFlags::default());
            let error = loaded.diagnostics.iter().find(|found| found.message.contains(expected));
            assert_eq!(error.map(|error| error.span.line), Some(12), "{:?}", loaded.diagnostics);
        }
    }
}
