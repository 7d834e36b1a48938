//! Generates a pipeline and its sources from a seed.
//!
//! The generator rejects each operation that races with an independent task, so a pipeline has one
//! correct result. Some pipelines then get one deliberate conflict. All other conflicts are false.

use std::collections::{BTreeMap, BTreeSet};

use tenon_tests::random::Random;

use super::operation::{Action, BROKEN, ENVIRONMENT, Operation, TOOL_CACHES, is_within};

/// The variable with the name of the run.
pub const RUN_NAME: &str = "$(context.pipelineRun.name)";
pub const SOURCE_DIRECTORIES: [&str; 2] = ["src", "lib"];
const OUTPUT_DIRECTORIES: [&str; 3] = ["out", "out/deep", "reports"];
/// The sources that operations can name.
const NAMED_SOURCES: [&str; 4] = ["src/a", "src/b", "lib/c", "lib/d"];
/// The sources that operations only read through their directory. A user can delete them.
const OPTIONAL_SOURCES: [&str; 2] = ["src/optional", "lib/optional"];
/// The sources that no operation names. Deliberate conflicts use the first one.
const OTHER_SOURCES: [&str; 3] = ["CHANGES", "src/main", "lib/main"];
/// The number of operations that the generator proposes for each task.
const PROPOSALS_PER_TASK: usize = 12;

/// The contents of a user's files, by path.
pub type Sources = BTreeMap<String, String>;

/// The place in which a pipeline runs with shortcuts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// A cluster with the host backend, which has no caches.
    HostCluster,
    ContainerCluster,
    /// Local runs in containers, in a directory that keeps the outputs of earlier runs.
    OwnDirectory,
}

/// A pipeline, and the sources of its consecutive runs.
pub struct Scenario {
    pub seed: u64,
    pub setting: Setting,
    pub has_separate_workspaces: bool,
    /// The tasks in the order of a plain run.
    pub tasks: Vec<Task>,
    /// Whether independent tasks start in the opposite order of the plain run.
    pub starts_in_reverse: bool,
    pub conflict: Option<Conflict>,
    pub rounds: Vec<Round>,
}

/// One run of the pipeline.
pub struct Round {
    pub sources: Sources,
    /// Whether the task that needs a service fails until the run is repeated with `--from-failed`.
    pub has_outage: bool,
}

#[derive(Default)]
pub struct Task {
    /// The indexes of the tasks that this one depends on, directly or not.
    pub ancestors: BTreeSet<usize>,
    pub operations: Vec<Operation>,
    pub skipping: Skipping,
    /// A directory of the sources that the task also declares as a cached directory.
    pub cached_sources: Option<&'static str>,
    /// Whether the task fails after its last operation, with `onError: continue`.
    pub has_ignored_failure: bool,
    pub needs_service: bool,
}

/// The annotation that lets Tenon skip a task.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Skipping {
    #[default]
    Never,
    TaskCache,
    Inputs,
    /// One pattern of the inputs has a typo.
    MisspeltInputs,
}

/// A path that two independent tasks change.
pub struct Conflict {
    pub path: String,
    pub kind: ConflictKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictKind {
    /// Both orders of the tasks give the same outputs, so those of the plain run are correct too.
    SameResult,
    /// The file depends on the order of the tasks, so Tenon must report the conflict.
    DifferentChanges,
    /// The file is in a tool's cache, and the last task reads it. The run must fail.
    InToolCache,
}

impl Scenario {
    pub fn generate(seed: u64, setting: Setting) -> Scenario {
        let mut random = Random::new(seed);
        let has_separate_workspaces = match setting {
            Setting::HostCluster => true,
            Setting::ContainerCluster => !random.one_in(3),
            Setting::OwnDirectory => false,
        };
        // With few kinds of operations, they meet more often.
        let mut proposals = PROPOSALS.to_vec();
        proposals.retain(|_| !random.one_in(3));
        proposals.push(Generator::copy);
        let scenario = Scenario {
            seed,
            setting,
            has_separate_workspaces,
            tasks: Vec::new(),
            starts_in_reverse: !random.one_in(3),
            conflict: None,
            rounds: Vec::new(),
        };
        let mut generator = Generator {
            random,
            scenario,
            proposals,
            files: NAMED_SOURCES.map(str::to_owned).to_vec(),
            linked_files: BTreeSet::new(),
            last_number: 0,
        };
        generator.add_tasks();
        if generator.random.one_in(3) {
            generator.add_conflict();
        }
        generator.add_rounds();
        generator.scenario
    }

    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.tasks.iter().flat_map(|task| &task.operations)
    }

    pub fn uses_run_name(&self) -> bool {
        self.operations().any(|operation| operation.script().contains(RUN_NAME))
    }
}

/// A function that returns an operation for the newest task, or `None` if it has no suitable file.
type Proposal = fn(&mut Generator) -> Option<Operation>;

const PROPOSALS: [Proposal; 18] = [
    Generator::create,
    Generator::replace,
    Generator::overwrite,
    Generator::append,
    Generator::remove,
    Generator::chmod,
    Generator::touch,
    Generator::make_directory,
    Generator::zeros,
    Generator::hard_link,
    Generator::symbolic_link,
    Generator::bundle,
    Generator::make,
    Generator::compile,
    Generator::install,
    Generator::check,
    Generator::write_run_name,
    Generator::repeat_independent_change,
];

struct Generator {
    random: Random,
    scenario: Scenario,
    proposals: Vec<Proposal>,
    /// The files that exist at this point of a plain run, and that operations may change.
    files: Vec<String>,
    /// The files with several names. Operations replace them, instead of changing them in place.
    linked_files: BTreeSet<String>,
    last_number: u64,
}

impl Generator {
    fn add_tasks(&mut self) {
        let count = if self.scenario.setting == Setting::HostCluster { 5 } else { 4 };
        let ends_with_join = !self.random.one_in(5);
        for index in 0..count {
            let is_join = ends_with_join && index == count - 1;
            let mut ancestors = BTreeSet::new();
            for earlier in (0..index).filter(|_| is_join || self.random.one_in(3)) {
                ancestors.insert(earlier);
                ancestors.extend(&self.scenario.tasks[earlier].ancestors);
            }
            let has_ignored_failure = !is_join && self.random.one_in(8);
            self.scenario.tasks.push(Task { ancestors, has_ignored_failure, ..Task::default() });
            if is_join {
                self.run_tools_again();
            }
            for _ in 0..PROPOSALS_PER_TASK {
                let propose = *self.random.pick(&self.proposals);
                if let Some(operation) = propose(self) {
                    self.add_unless_racing(operation);
                }
            }
            if self.scenario.setting != Setting::HostCluster {
                self.add_caches(index);
            }
        }
    }

    /// Repeats the builds and installations of earlier tasks, which must notice outdated files.
    fn run_tools_again(&mut self) {
        let earlier: Vec<Operation> = self.scenario.operations().cloned().collect();
        for mut operation in earlier {
            match &operation.action {
                Action::Make { source } if self.readable_files().contains(source) => {}
                Action::Install { .. } => operation.path = self.new_path(),
                _ => continue,
            }
            self.add_unless_racing(operation);
        }
    }

    fn add_caches(&mut self, index: usize) {
        let task = &mut self.scenario.tasks[index];
        task.skipping = match self.random.below(12) {
            0 | 1 => Skipping::Never,
            2 => Skipping::TaskCache,
            3 => Skipping::MisspeltInputs,
            _ => Skipping::Inputs,
        };
        task.cached_sources =
            self.random.one_in(10).then(|| *self.random.pick(&SOURCE_DIRECTORIES));
    }

    /// Returns the operations of the tasks that the newest one does not depend on.
    fn independent_operations(&self) -> Vec<Operation> {
        let (newest, earlier) = self.scenario.tasks.split_last().unwrap();
        let independent = (0..earlier.len()).filter(|index| !newest.ancestors.contains(index));
        independent.flat_map(|index| earlier[index].operations.clone()).collect()
    }

    fn add_unless_racing(&mut self, operation: Operation) {
        let is_separate = self.scenario.has_separate_workspaces;
        let races = |earlier: &Operation| earlier.races_with(&operation, is_separate);
        if self.independent_operations().iter().any(races) {
            return;
        }
        let path = &operation.path;
        match &operation.action {
            Action::Overwrite { .. } | Action::Append { .. } | Action::Chmod { .. }
                if self.linked_files.contains(path) =>
            {
                return;
            }
            Action::Remove => self.files.retain(|file| !is_within(file, path)),
            Action::HardLink { source } => {
                self.linked_files.extend([source.clone(), path.clone()]);
                self.files.push(path.clone());
            }
            Action::Create { .. }
            | Action::Zeros { .. }
            | Action::Copy { .. }
            | Action::Compile { .. } => self.files.push(path.clone()),
            _ => {}
        }
        self.scenario.tasks.last_mut().unwrap().operations.push(operation);
    }

    /// Lets two independent tasks change a path that no other operation uses.
    fn add_conflict(&mut self) {
        let tasks = &self.scenario.tasks;
        let last = tasks.len() - 1;
        let mut pairs = Vec::new();
        for (second, task) in tasks.iter().enumerate() {
            let independent = (0..second).filter(|first| !task.ancestors.contains(first));
            pairs.extend(independent.map(|first| [first, second]));
        }
        if pairs.is_empty() {
            return;
        }
        let pair = *self.random.pick(&pairs);
        let is_joined = pair.iter().all(|index| tasks[last].ancestors.contains(index));
        let [first, second] = [self.new_text(), self.new_text()];
        let create = |text| Action::Create { text };
        let append = |text| Action::Append { text };
        let (mut path, mut kind) = (OTHER_SOURCES[0], ConflictKind::DifferentChanges);
        // In a shared workspace, only equal appends have a single correct result.
        let choice = if self.scenario.has_separate_workspaces { self.random.below(8) } else { 0 };
        let on_path =
            |path: &str, actions: [Action; 2]| actions.map(|action| Operation::new(path, action));
        let install = |version| {
            let action = Action::Install { cache: ENVIRONMENT, version };
            Operation::new(&format!("packages-{version}"), action)
        };
        let operations = match choice {
            0 | 1 => {
                kind = ConflictKind::SameResult;
                on_path(path, [append(first.clone()), append(first)])
            }
            2 if is_joined => {
                (path, kind) = (".cache/SUMMARY", ConflictKind::InToolCache);
                let read = Operation::new("SUMMARY", Action::Copy { source: path.to_owned() });
                self.scenario.tasks[last].operations.push(read);
                on_path(path, [create(first), create(second)])
            }
            3 if is_joined => {
                (path, kind) = (ENVIRONMENT, ConflictKind::SameResult);
                self.scenario.tasks[last].operations.push(install(3));
                [install(1), install(2)]
            }
            4 => on_path(path, [Action::Chmod { mode: "755" }, Action::Chmod { mode: "600" }]),
            5 => on_path(path, [append(first), Action::Remove]),
            6 => {
                path = "SUMMARY";
                on_path(path, [create(first), create(second)])
            }
            _ => on_path(path, [append(first), append(second)]),
        };
        for (index, operation) in pair.into_iter().zip(operations) {
            self.scenario.tasks[index].operations.push(operation);
        }
        // `onError: continue` would also ignore the conflict.
        self.scenario.tasks.iter_mut().for_each(|task| task.has_ignored_failure = false);
        self.scenario.conflict = Some(Conflict { path: path.to_owned(), kind });
    }

    /// Adds the runs. With caches, the first one fills them, and the second one has the same sources.
    fn add_rounds(&mut self) {
        let paths = NAMED_SOURCES.iter().chain(&OPTIONAL_SOURCES).chain(&OTHER_SOURCES);
        let original: Sources = paths.map(|&path| (path.to_owned(), self.new_text())).collect();
        let edited = self.edit(original.clone());
        let all_sources = match self.scenario.setting {
            Setting::HostCluster => vec![edited],
            _ => vec![original.clone(), original, edited],
        };
        let task_index = self.random.among(self.scenario.tasks.len()) - 1;
        let task = &mut self.scenario.tasks[task_index];
        task.needs_service =
            self.scenario.conflict.is_none() && !task.has_ignored_failure && !self.random.one_in(3);
        let outage = task.needs_service.then(|| self.random.among(all_sources.len()) - 1);
        for (index, sources) in all_sources.into_iter().enumerate() {
            self.scenario.rounds.push(Round { sources, has_outage: outage == Some(index) });
        }
    }

    /// Changes, deletes and adds sources, like a commit.
    fn edit(&mut self, mut sources: Sources) -> Sources {
        for path in NAMED_SOURCES.into_iter().chain(["src/new", "lib/new"]) {
            if self.random.one_in(3) {
                sources.insert(path.to_owned(), self.new_text());
            }
        }
        for path in OPTIONAL_SOURCES {
            if !self.random.one_in(3) {
                sources.remove(path);
            }
        }
        // A failed check could prevent the conflict.
        if self.scenario.conflict.is_none() && self.random.one_in(4) {
            sources.insert((*self.random.pick(&NAMED_SOURCES)).to_owned(), BROKEN.to_owned());
        }
        sources
    }

    fn new_text(&mut self) -> String {
        self.last_number += 1;
        format!("text-{}", self.last_number)
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.last_number += 1;
        format!("{prefix}-{}", self.last_number)
    }

    fn new_path(&mut self) -> String {
        let directory = *self.random.pick(&OUTPUT_DIRECTORIES);
        self.new_name(&format!("{directory}/file"))
    }

    /// Returns the files that operations may change, and the targets of `make`.
    fn readable_files(&self) -> Vec<String> {
        let is_make = |operation: &&Operation| matches!(operation.action, Action::Make { .. });
        let targets = self.scenario.operations().filter(is_make).map(|make| make.path.clone());
        self.files.iter().cloned().chain(targets).collect()
    }

    /// Picks an existing file, and prefers sources, so that tasks often use the same ones.
    fn pick_file(&mut self, mut files: Vec<String>) -> Option<String> {
        if self.random.one_in(2) {
            files.retain(|file| NAMED_SOURCES.contains(&file.as_str()));
        }
        (!files.is_empty()).then(|| self.random.pick(&files).clone())
    }

    fn pick_readable_file(&mut self) -> Option<String> {
        self.pick_file(self.readable_files())
    }

    fn on_existing_file(&mut self, action: Action) -> Option<Operation> {
        Some(Operation { path: self.pick_file(self.files.clone())?, action })
    }

    fn on_new_file(&mut self, action: Action) -> Option<Operation> {
        Some(Operation { path: self.new_path(), action })
    }

    fn create(&mut self) -> Option<Operation> {
        let text = self.new_text();
        self.on_new_file(Action::Create { text })
    }

    fn write_run_name(&mut self) -> Option<Operation> {
        let action = Action::Create { text: RUN_NAME.to_owned() };
        // Such a task is never a cache hit.
        self.on_new_file(action).filter(|_| self.random.one_in(2))
    }

    fn replace(&mut self) -> Option<Operation> {
        let text = self.new_text();
        self.on_existing_file(Action::Create { text })
    }

    fn overwrite(&mut self) -> Option<Operation> {
        let text = self.new_text();
        self.on_existing_file(Action::Overwrite { text })
    }

    fn append(&mut self) -> Option<Operation> {
        let text = self.new_text();
        self.on_existing_file(Action::Append { text })
    }

    fn remove(&mut self) -> Option<Operation> {
        if self.random.one_in(4) {
            let directory = *self.random.pick(&OUTPUT_DIRECTORIES);
            return Some(Operation::new(directory, Action::Remove));
        }
        self.on_existing_file(Action::Remove)
    }

    fn chmod(&mut self) -> Option<Operation> {
        // A download applies the umask.
        let mode = *self.random.pick(&["755", "600", "640"]);
        self.on_existing_file(Action::Chmod { mode })
    }

    fn touch(&mut self) -> Option<Operation> {
        self.on_existing_file(Action::Touch)
    }

    fn make_directory(&mut self) -> Option<Operation> {
        let umask = *self.random.pick(&["002", "027", "077"]);
        let directory = *self.random.pick(&OUTPUT_DIRECTORIES);
        Some(Operation::new(directory, Action::MakeDirectory { umask }))
    }

    fn zeros(&mut self) -> Option<Operation> {
        let is_sparse = self.random.one_in(2);
        self.on_new_file(Action::Zeros { is_sparse })
    }

    fn hard_link(&mut self) -> Option<Operation> {
        let source = self.pick_file(self.files.clone())?;
        self.on_new_file(Action::HardLink { source })
    }

    fn symbolic_link(&mut self) -> Option<Operation> {
        let target = self.new_name("target");
        self.on_new_file(Action::SymbolicLink { target })
    }

    fn copy(&mut self) -> Option<Operation> {
        let source = self.pick_readable_file()?;
        self.on_new_file(Action::Copy { source })
    }

    fn bundle(&mut self) -> Option<Operation> {
        let source = (*self.random.pick(&SOURCE_DIRECTORIES)).to_owned();
        Some(Operation { path: self.new_name("dist"), action: Action::Bundle { source } })
    }

    fn make(&mut self) -> Option<Operation> {
        let source = self.pick_readable_file()?;
        let path = format!("build/{}", source.replace('/', "-"));
        Some(Operation { path, action: Action::Make { source } })
    }

    fn compile(&mut self) -> Option<Operation> {
        if self.scenario.setting == Setting::HostCluster {
            return None;
        }
        let source = self.pick_readable_file()?;
        self.on_new_file(Action::Compile { source })
    }

    fn install(&mut self) -> Option<Operation> {
        let cache = *self.random.pick(&TOOL_CACHES);
        let version = self.random.between(1, 4);
        self.on_new_file(Action::Install { cache, version })
    }

    fn check(&mut self) -> Option<Operation> {
        // Later tasks need the remaining operations of such a task.
        if self.scenario.tasks.last()?.has_ignored_failure {
            return None;
        }
        if self.random.one_in(2) {
            let directory = *self.random.pick(&SOURCE_DIRECTORIES);
            return Some(Operation::new(directory, Action::Check));
        }
        Some(Operation { path: self.pick_readable_file()?, action: Action::Check })
    }

    fn repeat_independent_change(&mut self) -> Option<Operation> {
        let mut changes = self.independent_operations();
        changes.retain(Operation::is_repeatable);
        let mut change = (!changes.is_empty()).then(|| self.random.pick(&changes).clone())?;
        if let Action::Zeros { is_sparse } = &mut change.action {
            *is_sparse = !*is_sparse;
        }
        Some(change)
    }
}
