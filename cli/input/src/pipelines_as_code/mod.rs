//! Prepares files for Pipelines-as-Code so that `tenon run` can start them unchanged.
//!
//! This includes selecting the runs for an event, replacing placeholders such as `{{ revision }}`,
//! and adding the Tasks and Pipelines that annotations refer to. The resulting files need no
//! Pipelines-as-Code, and therefore work on any cluster. The crate `intake` implements the rules;
//! this module reads Git and files, and asks the user.

mod assumed_payload;
mod checkout;
mod checkout_changes;
mod checkout_settings;
mod ci_environment;
mod commit_checks;
mod default_runs;
pub mod git_copy;
pub mod git_process;
mod imported_runs;
mod local_library;
mod project_git;
mod select_runs;
mod undecided_runs;

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tenon_intake::as_code::{
    AnnotationResolver, ConflictingObjects, PlaceholderFiller, TriggerEvent, TriggerKind,
    access_to_git, annotations, is_explained,
};
use tenon_intake::{LoadedDocuments, check};
use tenon_process::exit::{self, Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::{
    Bundle, Diagnostic, Document, PIPELINES_AS_CODE_PREFIX, Severity, Source,
    is_for_pipelines_as_code, load, replace_cluster_tasks,
};
use tenon_tekton::object::Object;

use crate::references::{self, FetchOptions};
use assumed_payload::UNKNOWN_NUMBER;
use checkout::{Checkout, PULL_REQUEST_NUMBER};
use local_library::LocalLibrary;
use select_runs::{SelectedRuns, select_runs};

pub use checkout::LazyCheckout;
pub use checkout_changes::{ChangedFile, CheckoutChanges, FileMode, merge_versions};
pub use commit_checks::check_as_commit;
pub use project_git::{ProjectGit, find_working_tree};

/// The name of the empty Secret used when the pipeline files provide no Git credentials. Public
/// repositories need none.
pub const NO_CREDENTIALS_SECRET: &str = "no-git-access";

/// The options of `tenon run` that select runs and provide values for their placeholders.
pub struct RunSelection {
    /// The paths that the user has selected. Empty for the default files of the project.
    pub files: Vec<PathBuf>,
    pub pipeline: Option<String>,
    pub task: Option<String>,
    /// The name of the only PipelineRun or TaskRun to start.
    pub run: Option<String>,
    /// The Git event whose runs start.
    pub event: Option<TriggerKind>,
    /// The branch that is pushed, or the target branch of the pull request.
    pub branch: Option<String>,
    /// The file with the webhook request of the event.
    pub payload: Option<PathBuf>,
    /// The values of `-p`, in the form `KEY=VALUE`.
    pub params: Vec<String>,
    pub namespace: Option<String>,
    pub resolvers: FetchOptions,
}

/// The pipeline files with all Pipelines-as-Code features expanded, so that any cluster can run
/// them.
#[derive(Default)]
pub struct RunFiles {
    /// The files, in one group for each run, or in a single group for all runs.
    pub files: Vec<RunGroup>,
    /// Names of `-p` params whose values were inserted into the files. The runs do not need to
    /// declare these params.
    pub given: BTreeSet<String>,
    /// The errors in the files of runs that cannot start.
    pub failures: Vec<Failure>,
    /// The Pipeline to start, as if the user had selected it with `--pipeline`.
    pub pipeline: Option<String>,
}

/// The files that are needed to start one or several runs.
pub struct RunGroup {
    pub sources: Vec<Source>,
    /// The index of the run to start, if the files contain several. `None` to start all of them.
    pub run: Option<usize>,
}

/// Expands the Pipelines-as-Code features in the pipeline files, so that they can run anywhere.
/// Returns no files if no run matches the selected event.
pub fn prepare_files(
    selection: &RunSelection,
    flags: &FeatureFlags,
    state_dir: &Path,
    mut sources: Vec<Source>,
) -> Result<RunFiles, Failure> {
    let mut ready = RunFiles::default();
    let is_asked = selection.run.is_some() || selection.event.is_some();
    // Conditions can use all params, even those of runs that do not start.
    if !selection.params.is_empty() && is_for_pipelines_as_code(&sources) {
        let conditions: Vec<String> =
            load(&sources, flags).bundle.documents.iter().filter_map(condition).collect();
        let names = selection.params.iter().filter_map(|param| Some(param.split_once('=')?.0));
        let used = names.filter(|name| conditions.iter().any(|text| text.contains(name)));
        ready.given = used.map(str::to_owned).collect();
    }
    if !is_asked {
        ready.pipeline = default_runs::keep_default_runs(selection, flags, &mut sources)?;
        if !is_for_pipelines_as_code(&sources) {
            let files = vec![RunGroup { sources, run: None }];
            return Ok(RunFiles { files, pipeline: ready.pipeline, ..RunFiles::default() });
        }
    }
    let checkout = Checkout::containing(&sources);
    if is_for_pipelines_as_code(&sources) {
        checkout.warn_if_unreadable();
    }
    let is_default = !is_asked && selection.pipeline.is_none() && selection.task.is_none();
    let imported =
        is_default.then(|| imported_runs::select_all(selection, flags, &sources, &checkout));
    let selected = match imported.flatten() {
        Some(selected) => selected,
        None => {
            let SelectedRuns { files, event } = select_runs(selection, flags, sources, &checkout)?;
            files.into_iter().map(|sources| (sources, event.clone())).collect()
        }
    };
    // With --event or --run, the other objects in the files may contain errors.
    let is_selected = is_asked && selection.pipeline.is_none() && selection.task.is_none();
    let mut notes = NotePrinter::default();
    for (sources, event) in selected {
        if !is_for_pipelines_as_code(&sources) {
            ready.files.push(RunGroup { sources, run: None });
            continue;
        }
        let preparation =
            Preparation { selection, flags, state_dir, checkout: &checkout, event: &event };
        match preparation.prepare(&sources, &mut notes) {
            Ok((sources, given)) => {
                ready.files.push(RunGroup { sources, run: is_selected.then_some(0) });
                ready.given.extend(given);
            }
            Err(failure) => ready.failures.push(failure),
        }
    }
    Ok(ready)
}

/// Prints notes for the user, but each text only once, even if it applies to several runs.
#[derive(Default)]
struct NotePrinter(BTreeSet<String>);

impl NotePrinter {
    fn print(&mut self, note: String) {
        if !self.0.contains(&note) {
            terminal::note(&note);
            self.0.insert(note);
        }
    }
}

/// The shared inputs for preparing each run's pipeline files.
struct Preparation<'a> {
    selection: &'a RunSelection,
    flags: &'a FeatureFlags,
    state_dir: &'a Path,
    checkout: &'a Checkout,
    event: &'a TriggerEvent,
}

impl Preparation<'_> {
    /// Prepares the files of one run: replaces the placeholders, and adds the Tasks and Pipelines
    /// that its annotations refer to. Also returns the names of the `-p` params whose values were
    /// inserted.
    fn prepare(
        &self,
        sources: &[Source],
        notes: &mut NotePrinter,
    ) -> Result<(Vec<Source>, BTreeSet<String>), Failure> {
        let Preparation { selection, flags, state_dir, checkout, event } = *self;
        let mut values = checkout.placeholder_values(event);
        let namespace = selection.namespace.clone().unwrap_or_else(|| "default".to_owned());
        values.insert("target_namespace".to_owned(), namespace);
        let bundle = load(sources, flags).bundle;
        values.insert("git_auth_secret".to_owned(), find_credentials_secret(&bundle));
        let given = event.params.clone().into_iter().collect();
        let filler = PlaceholderFiller::new(values, event.clone(), given);
        let mut sources: Vec<Source> = sources.iter().map(|it| filler.fill(it)).collect();

        let bundle = load(&sources, flags).bundle;
        let here = LocalLibrary {
            resolvers: &selection.resolvers,
            state_dir,
            root: &checkout.root,
            read_bytes: 0.into(),
        };
        let finder =
            AnnotationResolver { flags, library: &here, fill: &|source| filler.fill(source) };
        let is_task =
            selection.task.as_ref().is_some_and(|name| bundle.find("Task", name).is_some());
        if selection.pipeline.is_none() && selection.task.is_none() {
            let found = finder.find(&bundle)?;
            filler.faults.borrow_mut().extend(found.missing.iter().cloned());
            sources = found.over(&sources, &bundle).map_err(require_one_run)?;
        } else if !is_task {
            // With --task or --pipeline, only a part of the files runs. References that are missing
            // elsewhere are therefore only warnings.
            let found = finder.find(&bundle)?;
            filler.faults.borrow_mut().extend(found.shadowed.iter().cloned());
            for missing in found.missing.iter().filter(|error| !found.shadowed.contains(error)) {
                let warning = Diagnostic { severity: Severity::Warning, ..missing.clone() };
                terminal::remark(&warning.render(terminal::stderr_style().has_color()));
            }
            match found.clone().over(&sources, &bundle) {
                Ok(all) => sources = all,
                // The runs disagree, and the user has selected none of them.
                Err(_) => sources.extend(found.beside(&bundle)),
            }
        }
        let faults = filler.faults.take();
        if !faults.is_empty() {
            return Err(exit::diagnostics_failure(&faults));
        }
        let used = filler.used.take();
        let is_used = |name: &str| used.contains(name);
        if is_used("git_auth_secret") && filler.values["git_auth_secret"] == NO_CREDENTIALS_SECRET {
            sources.push(no_credentials_secret());
        }
        if is_used("revision")
            && (is_used("repo_url") || is_used("source_url"))
            && !filler.given.iter().any(|(name, _)| name == "revision")
        {
            let why = checkout.explain_outdated_remote();
            let revision = filler.values.get("revision").map_or("", String::as_str);
            let short = revision.get(..10).unwrap_or(revision);
            notes.print(format!("{{{{ revision }}}} is {short}, the latest local commit; {why}"));
        }
        let is_unknown =
            filler.values.get(PULL_REQUEST_NUMBER) == Some(&UNKNOWN_NUMBER.to_string());
        if is_used(PULL_REQUEST_NUMBER)
            && is_unknown
            && !event.params.contains_key(PULL_REQUEST_NUMBER)
        {
            notes.print(format!(
                "the number of the pull request is unknown, so {{{{ {PULL_REQUEST_NUMBER} }}}} is \
                 {UNKNOWN_NUMBER}; set it with -p {PULL_REQUEST_NUMBER}=N"
            ));
        }
        for name in filler.emptied.take() {
            notes.print(format!(
                "{{{{ {name} }}}} is empty, because a {} event has no such value; set it with -p {name}=VALUE",
                event.kind.as_str()
            ));
        }
        // Annotations can also match the labels of a pull request.
        let is_given = |name: &String| used.contains(name) || name == "pull_request_labels";
        let given = filler.given.into_iter().map(|(name, _)| name).filter(is_given);
        Ok((sources, given.collect()))
    }
}

/// Returns the CEL expression in the annotations of a run that decides which events start the run.
fn condition(document: &Document) -> Option<String> {
    annotations(document).get(&format!("{PIPELINES_AS_CODE_PREFIX}on-cel-expression")).cloned()
}

/// Describes where the pipeline files come from: the repository and path of the first file, or this
/// machine and the path if there is no repository. Returns an empty text if there is no file.
pub fn describe_origin(sources: &[Source]) -> String {
    let file = sources.iter().map(|source| Path::new(&source.name)).find(|path| path.exists());
    let file = file.map(|path| crate::ResolvedPath::pinned(path).real);
    file.map(|file| Checkout::containing(sources).describe_file(&file)).unwrap_or_default()
}

fn require_one_run(different: ConflictingObjects) -> Failure {
    let hint = format!("start one run at a time, for example with --run {}", different.run);
    Failure::new(Exit::Usage, different.message).hint(hint)
}

/// Fills in the known placeholders, such as `{{ revision }}`, in files that will be displayed or
/// validated but not run.
pub fn fill_placeholders(sources: Vec<Source>, checkout: &LazyCheckout) -> Vec<Source> {
    if !is_for_pipelines_as_code(&sources) {
        return sources;
    }
    checkout.open().warn_if_unreadable();
    let fill = fill_for_display(checkout.open());
    sources.iter().map(fill).collect()
}

/// Validates pipeline files, including the Tasks and Pipelines referenced in their annotations. A
/// missing reference is only a warning, because it may exist where the files will run.
pub fn check_files(
    sources: Vec<Source>,
    checkout: &LazyCheckout,
    flags: &FeatureFlags,
    resolvers: &FetchOptions,
    state_dir: &Path,
) -> Result<LoadedDocuments, Failure> {
    let sources = match resolvers.fetch_tasks {
        true => sources.iter().map(replace_cluster_tasks).collect(),
        false => sources,
    };
    let input = check(&sources, flags);
    let has_annotations =
        sources.iter().any(|source| source.text.contains(PIPELINES_AS_CODE_PREFIX));
    if !has_annotations && !resolvers.fetch_tasks {
        return Ok(input);
    }
    let checkout = checkout.open();
    let fill = fill_for_display(checkout);
    let here = LocalLibrary { resolvers, state_dir, root: &checkout.root, read_bytes: 0.into() };
    let finder = AnnotationResolver { flags, library: &here, fill: &fill };
    let mut found = finder.find(&input.bundle)?;
    let missing = std::mem::take(&mut found.missing);
    let mut beside = found.beside(&input.bundle);
    let bundle = load(&[&sources[..], &beside].concat(), flags).bundle;
    beside.extend(references::fetch_missing_tasks(resolvers, state_dir, &bundle)?);
    let count = input.bundle.documents.len();
    let mut input = check(&[sources, beside].concat(), flags);
    // The added documents are not part of the user's files.
    input.bundle.documents.truncate(count);
    input.diagnostics.retain(|found| !is_explained(found, &missing));
    let warning = |found| Diagnostic { severity: Severity::Warning, ..found };
    input.diagnostics.extend(missing.into_iter().map(warning));
    Ok(input)
}

/// Returns a function that fills in a file's placeholders. It only reads the history if there are any.
fn fill_for_display(checkout: &Checkout) -> impl Fn(&Source) -> Source {
    let filler = LazyCell::new(|| display_filler(checkout));
    move |source| if source.text.contains("{{") { filler.fill(source) } else { source.clone() }
}

/// Creates the placeholder filler for files that are only displayed or validated. The triggering
/// event is unknown, so it has values for both a push and a pull request.
fn display_filler(checkout: &Checkout) -> PlaceholderFiller {
    let event = checkout.event(TriggerKind::Push, None);
    let mut values = checkout.placeholder_values(&checkout.event(TriggerKind::PullRequest, None));
    values.extend(checkout.placeholder_values(&event));
    values.insert("target_namespace".to_owned(), "default".to_owned());
    values.insert("git_auth_secret".to_owned(), NO_CREDENTIALS_SECRET.to_owned());
    PlaceholderFiller::new(values, event, Vec::new())
}

/// Returns the name of the first Secret in the files that contains Git credentials, or
/// [`NO_CREDENTIALS_SECRET`] if there is none.
fn find_credentials_secret(bundle: &Bundle) -> String {
    let has_access = |secret: &Secret| {
        let keys = secret.data.keys().chain(secret.string_data.keys());
        keys.into_iter().any(|key| key == ".git-credentials" || key == ".gitconfig")
    };
    let mut secrets = bundle.documents.iter().filter_map(|document| match &document.object {
        Object::Secret(secret) if has_access(secret) => Some(secret.metadata.name.clone()),
        _ => None,
    });
    secrets.next().unwrap_or_else(|| NO_CREDENTIALS_SECRET.to_owned())
}

/// Creates a file that defines the empty Secret [`NO_CREDENTIALS_SECRET`].
pub fn no_credentials_secret() -> Source {
    access_to_git(NO_CREDENTIALS_SECRET, "", None)
}
