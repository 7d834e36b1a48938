//! Tests of the file work on real directories. A function takes the place of the steps.

mod random;
mod sources;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tenon_proto::agent::v1::CachedInputs;
use tokio_util::sync::CancellationToken;

use super::conflicts::Conflict;
use super::files::InputFiles;
use super::full_run;
use super::lookup::{Fit, Lookup};
use super::owners::Owners;
use super::result::{Changes, Effects};
use super::state::State;
use super::workspace::{Mount, Workspace};
use crate::directories::{make_dir, remove_tree};

/// A directory of a user with a local cache.
struct Project {
    home: TempDir,
    patterns: Vec<String>,
    workspace: Workspace,
    /// The patterns for the paths that the commands of the task remove.
    removed: Vec<String>,
    task: &'static str,
    candidates: Vec<CachedInputs>,
    owners: Owners,
}

impl Project {
    fn new(patterns: &str, files: &[&str]) -> Project {
        let project = Project::inside(tempfile::tempdir().unwrap(), patterns);
        files.iter().for_each(|path| write(&project.real().join(path), path));
        project
    }

    fn inside(home: TempDir, patterns: &str) -> Project {
        let real = home.path().join("real");
        make_dir(&real, 0o755).unwrap();
        let workspace = Workspace {
            base: real.into_os_string().into_encoded_bytes(),
            mounts: vec![Mount { target: "/workspace/source".to_owned(), path: Vec::new() }],
            has_user_data: true,
            outlives_runs: true,
            ..Workspace::default()
        };
        let patterns = patterns.split(',').map(|pattern| pattern.trim().to_owned()).collect();
        let owners = Owners::with_offset(0);
        let (removed, candidates) = Default::default();
        Project { home, patterns, workspace, removed, task: "build", candidates, owners }
    }

    fn real(&self) -> PathBuf {
        self.home.path().join("real")
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.real().join(path)).unwrap()
    }

    /// Starts an attempt, and returns it with the hashed inputs.
    fn begin(&self) -> InputFiles {
        let dir = self.home.path().join(self.task);
        crate::views::pool(self.home.path()).release_below(&dir).unwrap();
        remove_tree(&dir).unwrap();
        let state = State {
            workspaces: vec![self.workspace.clone()],
            local_directory: self.home.path().join("chunks").display().to_string(),
            task: self.task.to_owned(),
            patterns: self.patterns.clone(),
            candidates: self.candidates.clone(),
            replaced: self.removed.clone(),
            ..State::default()
        };
        let lookup = Lookup {
            state,
            sources: Vec::new(),
            data_dir: self.home.path().to_owned(),
            cluster_store: None,
            artifacts: Vec::new(),
            owners: self.owners,
            cancel: CancellationToken::new(),
        };
        let mut files = InputFiles { lookup, dir, key: self.task.to_owned(), contents: Vec::new() };
        files.load_indexes();
        files.lookup.select_inputs().unwrap();
        files.lookup.select_outputs().unwrap();
        files.store_indexes();
        files
    }

    /// Runs steps on a view, and returns the changes without applying them.
    fn run_steps(&self, steps: impl FnOnce(&Path)) -> (InputFiles, Effects) {
        let mut files = self.begin();
        let digest = files.lookup.state.inputs_digest();
        files.create_views(false).unwrap();
        assert_eq!(files.lookup.state.inputs_digest(), digest, "the view has the inputs");
        steps(&files.view(0).files());
        let Lookup { state, cancel, .. } = &files.lookup;
        let found = files.view(0).changes(&files.pool(), &state.workspaces[0], cancel);
        let (changes, contents) = found.unwrap();
        files.contents = vec![contents];
        let earlier_outputs = files.lookup.state.workspaces[0].outputs.clone();
        let workspaces = vec![Changes { changes, earlier_outputs }];
        (files, Effects { workspaces, ..Effects::default() })
    }

    /// Runs steps, applies their changes, and returns the cached result.
    fn try_run(&self, steps: impl FnOnce(&Path)) -> io::Result<CachedInputs> {
        let (mut files, effects) = self.run_steps(steps);
        files.apply_views(&effects).map(|()| save(&files, &effects))
    }

    fn run(&self, steps: impl FnOnce(&Path)) -> CachedInputs {
        self.try_run(steps).unwrap()
    }

    /// Applies a cached result. Returns false if it does not fit the outputs in the workspace.
    fn use_result(&self, result: &CachedInputs) -> io::Result<bool> {
        let mut files = self.begin();
        assert!(result.digest.starts_with(&files.lookup.state.inputs_digest()));
        let Fit::Usable(effects) = files.download(result)? else { return Ok(false) };
        files.apply_cached(&effects).map(|()| true)
    }

    /// Runs steps, unless a result of an earlier call fits. Returns whether they were skipped.
    fn run_or_skip(&mut self, steps: impl FnOnce(&Path)) -> bool {
        let digest = self.begin().lookup.state.inputs_digest();
        let mut same = self.candidates.iter().filter(|result| result.digest.starts_with(&digest));
        let is_skipped = same.any(|result| self.use_result(result).unwrap());
        if !is_skipped {
            let result = self.run(steps);
            self.candidates.insert(0, result);
        }
        is_skipped
    }

    fn check_selection(&self) -> io::Result<()> {
        let mut files = self.begin();
        let matched = files.lookup.select_inputs()?;
        files.lookup.check_selection(&matched)
    }

    fn input_paths(&self) -> String {
        let files = self.begin();
        let paths: Vec<_> =
            files.lookup.state.inputs().map(|it| it.path().to_str().unwrap()).collect();
        paths.join(" ")
    }
}

fn save(files: &InputFiles, effects: &Effects) -> CachedInputs {
    let snapshots = files.save(effects).unwrap().into_iter().map(|(name, it)| (name, it.id));
    CachedInputs {
        digest: files.lookup.state.digest(),
        snapshots: snapshots.collect(),
        ..CachedInputs::default()
    }
}

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn append(path: &Path, content: &str) {
    let mut file = File::options().append(true).create(true).open(path).unwrap();
    file.write_all(content.as_bytes()).unwrap();
}

/// Replaces a directory with an empty one that has a later creation time.
fn recreate(path: &Path) {
    let created = || fs::metadata(path).ok().map(|metadata| metadata.created().unwrap());
    let earlier = created();
    while created() == earlier {
        remove_tree(path).unwrap();
        fs::create_dir(path).unwrap();
    }
}

/// Does `rm -rf dist; cp -r src dist`.
fn rebuild(view: &Path) {
    recreate(&view.join("dist"));
    for source in fs::read_dir(view.join("src")).unwrap().map(Result::unwrap) {
        fs::copy(source.path(), view.join("dist").join(source.file_name())).unwrap();
    }
}

fn is_conflict(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Conflict>())
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn modified(path: &Path) -> SystemTime {
    fs::metadata(path).unwrap().modified().unwrap()
}

/// Describes each entry below a directory by its kind, mode and content.
fn dump(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let metadata = fs::symlink_metadata(&path).unwrap();
            let mode = metadata.mode() & 0o7777;
            let text = if metadata.is_symlink() {
                format!("link 0 {}", fs::read_link(&path).unwrap().display())
            } else if metadata.is_dir() {
                pending.push(path.clone());
                format!("directory {mode:o} ")
            } else {
                format!("file {mode:o} {}", fs::read_to_string(&path).unwrap())
            };
            all.insert(path.strip_prefix(root).unwrap().to_owned(), text);
        }
    }
    all
}

#[test]
fn patterns_select_files_and_the_directories_that_lead_to_them() {
    let files = ["a.md", "docs/b.md", "src/a.rs", "src/gen/b.rs", "src/gen/keep"];
    for (patterns, expected) in [
        ("*.md", "a.md"),
        ("**/*.md", "a.md docs docs/b.md"),
        ("./src/, !src/gen", "src src/a.rs"),
        ("src, !src/gen, src/*/keep", "src src/a.rs src/gen src/gen/keep"),
        ("src/gen/keep, !src", ""),
        ("!src, !docs/**", "a.md docs"),
        ("/workspace/source/docs, /workspace/other/src", "docs docs/b.md"),
        ("/workspace, !**/*.*", "docs src src/gen src/gen/keep"),
    ] {
        assert_eq!(Project::new(patterns, &files).input_paths(), expected, "{patterns}");
    }

    let mut project = Project::new("*.rs, missing, gen", &files);
    project.workspace.mounts[0].path = b"src".to_vec();
    project.workspace.mount_points = vec![b"src/gen".to_vec()];
    assert_eq!(project.input_paths(), "src src/a.rs src/gen");
    assert_eq!(project.begin().lookup.select_inputs().unwrap(), [true, false, true]);
}

#[test]
fn brackets_also_match_literally() {
    let files = ["app/[id]/a.ts", "app/[[...all]]/b.ts", "app/x/c.ts"];
    for (patterns, expected) in [
        ("app/[id]", "app app/[id] app/[id]/a.ts"),
        ("**/[id]/*.[jt]s", "app app/[id] app/[id]/a.ts"),
        ("app/[[...all]]", "app app/[[...all]] app/[[...all]]/b.ts"),
        ("app/[xy]", "app app/x app/x/c.ts"),
    ] {
        assert_eq!(Project::new(patterns, &files).input_paths(), expected, "{patterns}");
    }
}

#[test]
fn each_pattern_must_select_something_unless_it_is_optional() {
    for (patterns, is_accepted) in [
        ("*.js", false),
        ("/src", false),
        ("src test", false),
        ("src/lib, !src", false),
        ("!src", false),
        ("!docs", true),
        ("src, test", false),
        ("src, optional:test", true),
        ("optional: src", true),
        ("optional:test", false),
    ] {
        let mut project = Project::new(patterns, &["src/lib/a.js"]);
        project.workspace.required = vec![b"src/lib".to_vec()];
        assert_eq!(project.check_selection().is_ok(), is_accepted, "{patterns}");
    }
}

#[test]
fn a_link_must_not_lead_to_files_that_are_not_inputs() {
    for (patterns, target, errors) in [
        ("src", "../shared", 1),
        ("src", "/workspace/source/shared/b", 1),
        ("src, shared", "../alias/b", 1),
        ("src, shared, alias", "../alias/b", 0),
        ("src", "./a", 0),
        ("src", "../missing", 0),
        ("src", "/usr/bin", 0),
        ("src", "link", 0),
    ] {
        let project = Project::new(patterns, &["src/a", "shared/b"]);
        symlink("shared", project.real().join("alias")).unwrap();
        symlink(target, project.real().join("src/link")).unwrap();
        assert_eq!(usize::from(project.check_selection().is_err()), errors, "{patterns}: {target}");
    }
}

#[test]
fn links_are_inputs_but_their_targets_are_not() {
    let project = Project::new("link, link/secret", &[]);
    write(&project.home.path().join("outside/secret"), "secret");
    symlink("../outside", project.real().join("link")).unwrap();
    assert_eq!(project.input_paths(), "link");

    // The steps replace the link with a directory.
    project.run(|view| {
        fs::remove_file(view.join("link")).unwrap();
        write(&view.join("link/secret"), "output");
    });
    assert_eq!(project.read("link/secret"), "output");
    assert_eq!(project.read("../outside/secret"), "secret");
}

#[test]
#[ignore = "system test: needs root"]
fn restored_files_belong_to_the_same_users_of_the_steps_on_an_agent_with_other_ids() {
    let mut project = Project::new("src", &["src/a.rs"]);
    project.owners = Owners::with_offset(100_000);
    let owners = [("of-root", 100_000), ("of-user", 101_000), ("of-stranger", 7)];
    let result = project.run(|view| {
        for (name, id) in owners {
            write(&view.join(name), name);
            chown(view.join(name), Some(id), Some(id)).expect("this test must run as root");
            set_mode(&view.join(name), 0o4755);
        }
    });
    owners.iter().for_each(|(name, _)| fs::remove_file(project.real().join(name)).unwrap());

    project.owners = Owners::with_offset(200_000);
    project.workspace.has_user_data = false;
    assert!(project.use_result(&result).unwrap());
    let restored = owners.map(|(name, _)| fs::metadata(project.real().join(name)).unwrap());
    assert_eq!(
        restored.map(|it| (it.uid(), it.gid(), it.mode() & 0o7777)),
        [(200_000, 200_000, 0o4755), (201_000, 201_000, 0o4755), (200_000, 200_000, 0o755)]
    );
}

#[test]
#[ignore = "system test: needs root"]
fn a_miss_names_the_file_and_times_and_owners_do_not_count() {
    let project = Project::new("src", &["src/a.rs", "src/b.rs", "README"]);
    let result = project.run(|_| {});
    let path = |name: &str| project.real().join(name);
    File::open(path("src/a.rs")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    chown(path("src/a.rs"), Some(1234), Some(1234)).expect("this test must run as root");
    write(&path("README"), "other");
    assert_eq!(project.begin().lookup.state.digest(), result.digest);
    project.run(|view| {
        assert_eq!(modified(&view.join("src/a.rs")), SystemTime::UNIX_EPOCH);
        let copy = fs::metadata(view.join("src/a.rs")).unwrap();
        assert_eq!((copy.uid(), copy.nlink()), (1234, 1));
    });

    let explain = || project.begin().lookup.explain_miss(&result).unwrap();
    set_mode(&path("src/b.rs"), 0o755);
    assert_eq!(explain(), "src/b.rs has other permissions");
    fs::remove_file(path("src/b.rs")).unwrap();
    assert_eq!(explain(), "src/b.rs was removed");
    write(&path("src/a.rs"), "new");
    assert_eq!(explain(), "src/a.rs has changed, and 1 more input differs");
    write(&path("src/a/new.rs"), "new");
    assert_eq!(explain(), "src/a/new.rs was added, and 2 more inputs differ");
}

#[test]
fn the_digest_is_that_of_the_view_if_a_file_changes_before_it_is_copied() {
    let project = Project::new("a", &["a"]);
    let mut files = project.begin();
    write(&project.real().join("a"), "edited");
    files.create_views(false).unwrap();
    assert_eq!(files.lookup.state.digest(), project.begin().lookup.state.digest());
}

#[test]
fn a_task_cannot_remove_a_directory_with_files_that_it_has_not_seen() {
    let remove: fn(&Path) = |path| fs::remove_dir_all(path).unwrap();
    for steps in [remove, recreate] {
        let project = Project::new("**/*.rs", &["src/a.rs", "src/notes"]);
        let before = dump(&project.real());
        let error = project.try_run(|view| steps(&view.join("src"))).unwrap_err().to_string();
        assert!(error.starts_with("it would replace src/notes, which it could not"), "{error}");
        assert_eq!(dump(&project.real()), before);
    }
}

#[test]
fn a_task_that_has_failed_to_replace_an_unseen_file_sees_it_in_the_next_run() {
    for patterns in ["src", "., !*.md"] {
        let project = Project::new(patterns, &["src/a"]);
        let steps = |view: &Path| {
            write(&view.join("src/a"), "formatted");
            append(&view.join("CHANGES.md"), " new");
        };
        let (files, effects) = project.run_steps(steps);
        let result = save(&files, &effects);
        write(&project.real().join("CHANGES.md"), "old");
        let before = dump(&project.real());

        assert!(!project.use_result(&result).unwrap());
        let error = project.try_run(steps).unwrap_err().to_string();
        assert!(error.starts_with("it would replace CHANGES.md, which it could not"), "{error}");
        assert_eq!(dump(&project.real()), before);
        project.run(steps);
        assert_eq!(project.read("CHANGES.md"), "old new");
    }
}

#[test]
fn a_huge_unseen_file_is_not_read() {
    let project = Project::new("src", &["src/a"]);
    File::create(project.real().join("log")).unwrap().set_len(1 << 40).unwrap();
    let error = project.try_run(|view| write(&view.join("log"), "new")).unwrap_err().to_string();
    assert!(error.starts_with("it would replace log"), "{error}");
}

#[test]
fn a_rebuild_removes_the_output_of_a_deleted_source() {
    let mut project = Project::new("src", &["src/main"]);
    assert!(!project.run_or_skip(rebuild));
    write(&project.real().join("src/helper"), "helper");
    assert!(!project.run_or_skip(rebuild));
    assert!(project.run_or_skip(rebuild));
    assert_eq!(project.read("dist/helper"), "helper");

    // The first result has the same inputs, but would leave the helper.
    fs::remove_file(project.real().join("src/helper")).unwrap();
    assert!(!project.run_or_skip(rebuild));
    assert!(!project.real().join("dist/helper").exists());
    assert!(project.run_or_skip(rebuild));
    fs::remove_dir_all(project.real().join("dist")).unwrap();
    assert!(project.run_or_skip(rebuild));
    assert_eq!(project.read("dist/main"), "src/main");
}

#[test]
fn a_task_removes_the_files_of_others_that_its_script_names() {
    let mut project = Project::new("src", &["src/main", "dist/committed"]);
    project.workspace.outlives_runs = false;
    project.removed = vec!["/workspace/source/dist".to_owned()];
    for is_skipped in [false, true] {
        assert_eq!(project.run_or_skip(rebuild), is_skipped);
        assert!(dump(&project.real().join("dist")).keys().eq([Path::new("main")]));
        fs::remove_file(project.real().join("dist/main")).unwrap();
        write(&project.real().join("dist/committed"), "dist/committed");
    }
}

#[test]
fn a_task_keeps_and_extends_its_earlier_outputs() {
    let mut project = Project::new("version", &["releases/notes"]);
    for version in ["1", "2", "1"] {
        write(&project.real().join("version"), version);
        assert!(!project.run_or_skip(|view| {
            write(&view.join("releases").join(version), version);
            append(&view.join("history"), version);
        }));
    }
    assert_eq!(project.read("history"), "121");
    assert_eq!(dump(&project.real().join("releases")).len(), 3);
}

#[test]
fn a_result_replaces_the_unchanged_outputs_of_other_results_only_in_a_directory_of_the_user() {
    for has_user_data in [true, false] {
        let mut project = Project::new("src", &[]);
        project.workspace.has_user_data = has_user_data;
        for (source, is_skipped) in [("one", false), ("two", false), ("one", has_user_data)] {
            write(&project.real().join("src/main"), source);
            assert_eq!(project.run_or_skip(rebuild), is_skipped);
            assert_eq!(project.read("dist/main"), source);
        }
        write(&project.real().join("dist/main"), "edited");
        assert!(!project.run_or_skip(rebuild));
    }
}

#[test]
fn a_result_that_has_read_earlier_outputs_is_not_used_without_them() {
    let project = Project::new("src", &["src/a"]);
    let count = |view: &Path| append(&view.join("count"), "x");
    project.run(count);
    let second = project.run(count);
    assert!(project.use_result(&second).unwrap());
    assert_eq!(project.read("count"), "xx");
    fs::remove_file(project.real().join("count")).unwrap();
    assert!(!project.use_result(&second).unwrap());
}

#[test]
fn another_agent_finds_the_outputs_in_a_shared_claim_by_the_cached_results() {
    let mut project = Project::new("src", &["src/a"]);
    project.workspace.has_user_data = false;
    let result = project.run(|view| append(&view.join("log"), "first"));
    remove_tree(&project.home.path().join("task-outputs")).unwrap();
    project.candidates = vec![CachedInputs::default(), result];
    project.run(|view| append(&view.join("log"), " second"));
    assert_eq!(project.read("log"), "first second");
}

#[test]
fn a_task_fails_and_changes_nothing_if_a_parallel_one_has_changed_the_same_path() {
    type Edit = fn(&Path);
    let add_line: Edit = |dir| append(&dir.join("dir/file"), "line");
    let format: Edit = |dir| write(&dir.join("dir/file"), "formatted");
    let chmod: Edit = |dir| set_mode(&dir.join("dir/file"), 0o700);
    let create: Edit = |dir| write(&dir.join("dir/new"), "one");
    let create_other: Edit = |dir| write(&dir.join("dir/new"), "two");
    let remove: Edit = |dir| fs::remove_dir_all(dir.join("dir")).unwrap();
    let cases = [
        (add_line, format, true),
        (add_line, add_line, true),
        (create, create_other, true),
        (remove, format, true),
        (format, remove, true),
        (remove, create, true),
        (format, format, false),
        (create, create, false),
        (remove, remove, false),
        (format, chmod, false),
        (remove, chmod, false),
    ];
    for (number, (first, second, has_conflict)) in cases.into_iter().enumerate() {
        let mut project = Project::new(".", &["dir/file"]);
        let (mut files, effects) = project.run_steps(|view| {
            second(view);
            write(&view.join("a-report"), "");
        });
        project.task = "parallel";
        project.run(first);
        let before = dump(&project.real());
        let error = files.apply_views(&effects).err();
        assert_eq!(error.as_ref().map(is_conflict), has_conflict.then_some(true), "case {number}");
        assert_eq!(dump(&project.real()) == before, has_conflict, "case {number}");
        if before.get(Path::new("dir/file")).is_some_and(|state| state.ends_with("formatted")) {
            assert_eq!(project.read("dir/file"), "formatted");
        }
    }
}

#[test]
fn a_moved_file_stays_if_its_destination_cannot_be_written() {
    let project = Project::new("notes", &["notes/x.md", "archive/old.md"]);
    let (mut files, effects) = project
        .run_steps(|view| fs::rename(view.join("notes/x.md"), view.join("archive")).unwrap());
    assert!(files.apply_views(&effects).is_err());
    assert_eq!(project.read("notes/x.md"), "notes/x.md");
}

#[test]
fn an_empty_mount_point_does_not_replace_a_file() {
    let mut project = Project::new("src", &["src/a"]);
    project.workspace.mount_points = vec![b".env".to_vec(), b"target".to_vec()];
    let (_, effects) = project.run_steps(|view| {
        write(&view.join(".env"), "");
        fs::create_dir(view.join("target")).unwrap();
    });
    assert!(effects.workspaces[0].changes.is_empty());
}

#[test]
fn mount_points_of_cached_directories_do_not_change_the_digest() {
    let mut project = Project::new(".", &["src/a"]);
    project.workspace.mount_points = vec![b"own".to_vec()];
    write(&project.real().join("own/file"), "covered");
    let digest = project.begin().lookup.state.digest();
    for (path, mode) in [("own", 0o1777), ("other", 0o777), ("other/target", 0o1777)] {
        make_dir(&project.real().join(path), mode).unwrap();
    }
    assert_eq!(project.begin().lookup.state.digest(), digest);
    make_dir(&project.real().join("empty"), 0o755).unwrap();
    assert_ne!(project.begin().lookup.state.digest(), digest);
}

#[test]
fn programs_in_a_directory_of_the_user_get_no_set_id_bits() {
    let project = Project::new("old", &["old"]);
    set_mode(&project.real().join("old"), 0o4755);
    project.run(|view| {
        for (name, mode) in [("old", 0o4755), ("new", 0o6755)] {
            write(&view.join(name), "program");
            set_mode(&view.join(name), mode);
        }
    });
    assert!(dump(&project.real()).values().eq(["file 755 program"; 2]));
}

#[test]
fn a_restarted_agent_applies_the_changes_again() {
    let project = Project::new("src", &["src/a", "src/b"]);
    let (mut files, effects) = project.run_steps(|view| {
        fs::rename(view.join("src/a"), view.join("out")).unwrap();
        append(&view.join("src/b"), " and more");
    });
    files.lookup.state.store(&files.dir).unwrap();
    files.apply_views(&effects).unwrap();
    let applied = dump(&project.real());

    files.lookup.state = State::load(&files.dir).unwrap().unwrap();
    files.apply_views(&effects).unwrap();
    assert_eq!(dump(&project.real()), applied);
}

#[test]
fn a_restarted_agent_completes_a_directory_that_it_had_only_created() {
    let project = Project::new("src", &["src/a"]);
    let (mut files, effects) = project.run_steps(|view| {
        write(&view.join("out/app"), "app");
        set_mode(&view.join("out"), 0o755);
    });
    let out = project.real().join("out");
    fs::create_dir(&out).unwrap();
    set_mode(&out, super::apply::UNFINISHED_MODE);

    files.apply_views(&effects).unwrap();
    assert_eq!(fs::metadata(&out).unwrap().mode() & 0o7777, 0o755);
}

#[test]
fn restored_files_are_newer_than_the_inputs_and_are_then_left_alone() {
    let project = Project::new("src", &["src/a"]);
    let result = project.run(|view| write(&view.join("out/app"), "app"));
    let (input, output) = (project.real().join("src/a"), project.real().join("out/app"));
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    File::open(&input).unwrap().set_modified(tomorrow).unwrap();
    assert!(project.use_result(&result).unwrap());
    assert!(modified(&output) > modified(&input));

    let identity = || (fs::metadata(&output).unwrap().ino(), modified(&output));
    let before = identity();
    assert!(project.use_result(&result).unwrap());
    assert_eq!(identity(), before);
}

#[test]
fn restored_files_keep_their_order_even_if_some_are_already_there() {
    let project = Project::new("src", &["src/a"]);
    let names = ["c", "a", "b"];
    let result = project.run(|view| {
        for (seconds, name) in (1..).zip(names) {
            write(&view.join(name), name);
            let time = SystemTime::now() + Duration::from_secs(seconds);
            File::open(view.join(name)).unwrap().set_modified(time).unwrap();
        }
    });
    for missing in [&names[..], &["c"], &["a"]] {
        missing.iter().for_each(|name| fs::remove_file(project.real().join(name)).unwrap());
        assert!(project.use_result(&result).unwrap());
        let [c, a, b] = names.map(|name| modified(&project.real().join(name)));
        assert!(c < a && a < b, "without {missing:?}");
    }
}

#[test]
fn a_restored_mode_does_not_make_an_input_newer() {
    let project = Project::new("app, src", &["app", "src"]);
    let app = project.real().join("app");
    File::open(&app).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    set_mode(&app, 0o644);
    let result = project.run(|view| set_mode(&view.join("app"), 0o755));
    set_mode(&app, 0o644);
    assert!(project.use_result(&result).unwrap());
    assert_eq!(modified(&app), SystemTime::UNIX_EPOCH);
}

#[test]
fn a_task_sees_the_outputs_that_it_has_written_in_a_run_with_all_files() {
    let project = Project::new("src", &["src/a"]);
    let files = project.begin();
    full_run::begin(&files.dir, project.task, &files.lookup.state.workspaces).unwrap();
    write(&project.real().join("out/log"), "first");
    write(&project.real().join(".git/index"), "refreshed");
    full_run::record_outputs(&files.dir, &files.lookup.data_dir, &files.lookup.cancel).unwrap();

    project.run(|view| {
        assert!(!view.join(".git").exists());
        append(&view.join("out/log"), " second");
    });
    assert_eq!(project.read("out/log"), "first second");
}

#[test]
fn a_damaged_result_leaves_the_workspace_unchanged() {
    let project = Project::new("src", &["src/a"]);
    let result = project.run(|view| write(&view.join("out"), "right"));
    let other = project.run(|view| write(&view.join("out"), "wrong"));
    fs::remove_file(project.real().join("out")).unwrap();
    let before = dump(&project.real());

    for snapshot in [other.snapshots["changes-0"].clone(), "0".repeat(64)] {
        let mut damaged = result.clone();
        damaged.snapshots.insert("changes-0".to_owned(), snapshot);
        project.use_result(&damaged).unwrap_err();
    }
    remove_tree(&project.home.path().join("chunks")).unwrap();
    project.use_result(&result).unwrap_err();
    assert_eq!(dump(&project.real()), before);
}
