//! Tests of the file work on real directories. A function takes the place of the steps.

mod random;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tenon_proto::agent::v1::CachedInputs;
use tokio_util::sync::CancellationToken;

use super::apply::Conflicts;
use super::files::{InputFiles, State};
use super::owners::Owners;
use super::result::{Changes, Effects};
use super::workspace::{Mount, Workspace};
use crate::directories::{make_dir, remove_tree};

/// A directory of a user with a local cache.
struct Project {
    home: TempDir,
    patterns: Vec<String>,
    workspace: Workspace,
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
            ..Workspace::default()
        };
        let patterns = patterns.split(',').map(|pattern| pattern.trim().to_owned()).collect();
        let owners = Owners::with_offset(0);
        Project { home, patterns, workspace, task: "build", candidates: Vec::new(), owners }
    }

    fn real(&self) -> PathBuf {
        self.home.path().join("real")
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.real().join(path)).unwrap()
    }

    /// Starts an attempt, and returns it with the hashed inputs.
    fn begin(&self) -> InputFiles {
        let dir = self.home.path().join("attempt");
        remove_tree(&dir).unwrap();
        let state = State {
            workspaces: vec![self.workspace.clone()],
            local_directory: self.home.path().join("chunks").display().to_string(),
            task: self.task.to_owned(),
            patterns: self.patterns.clone(),
            candidates: self.candidates.clone(),
            ..State::default()
        };
        let mut files = InputFiles {
            state,
            dir,
            data_dir: self.home.path().to_owned(),
            key: "attempt".to_owned(),
            cluster_store: None,
            artifacts: Vec::new(),
            owners: self.owners,
            cancel: CancellationToken::new(),
        };
        files.select().unwrap();
        files.hash().unwrap();
        files
    }

    /// Runs steps on a view, and returns the changes without applying them.
    fn run_steps(&self, steps: impl FnOnce(&Path)) -> (InputFiles, Effects) {
        let mut files = self.begin();
        let digest = files.state.digest();
        files.create_views().unwrap();
        assert_eq!(files.state.digest(), digest, "the view is equal to the inputs");
        steps(&files.view(0).files());
        let changes = files.view(0).changes(&files.state.workspaces[0], &files.cancel).unwrap();
        (files, Effects { workspaces: vec![Changes { changes }], ..Effects::default() })
    }

    /// Runs steps, applies their changes, and returns the cached result and the conflicts.
    fn run(&self, steps: impl FnOnce(&Path)) -> (CachedInputs, Conflicts) {
        let (files, effects) = self.run_steps(steps);
        let conflicts = files.apply_views(&effects).unwrap().remove(0);
        (save(&files, &effects), conflicts)
    }

    /// Runs a step that writes `content` to the file `log`, and applies its changes.
    fn write_log(&self, content: &str) -> std::io::Result<()> {
        let (files, effects) = self.run_steps(|view| write(&view.join("log"), content));
        files.apply_views(&effects).map(drop)
    }

    fn use_result(&self, result: &CachedInputs) -> std::io::Result<()> {
        let files = self.begin();
        assert_eq!(files.state.digest(), result.digest);
        files.apply_cached(result, &files.download(result)?).map(drop)
    }

    fn check_selection(&self) -> std::io::Result<Vec<String>> {
        let mut files = self.begin();
        let matched = files.select()?;
        files.check_selection(&matched)
    }

    fn input_paths(&self) -> String {
        let files = self.begin();
        let paths: Vec<_> = files.state.inputs().map(|it| it.path().to_str().unwrap()).collect();
        paths.join(" ")
    }
}

fn save(files: &InputFiles, effects: &Effects) -> CachedInputs {
    let snapshots = files.save(effects).unwrap().into_iter().map(|(name, it)| (name, it.id));
    CachedInputs {
        digest: files.state.digest(),
        snapshots: snapshots.collect(),
        ..CachedInputs::default()
    }
}

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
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
    assert_eq!(project.begin().select().unwrap(), [true, false, true]);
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
fn patterns_must_select_something() {
    for (patterns, is_accepted) in [
        ("*.js", false),
        ("/src", false),
        ("src test", false),
        ("src/lib, !src", false),
        ("!src", false),
        ("!docs", true),
        ("src, optional", true),
    ] {
        let mut project = Project::new(patterns, &["src/lib/a.js"]);
        project.workspace.required = vec![b"src/lib".to_vec()];
        assert_eq!(project.check_selection().is_ok(), is_accepted, "{patterns}");
    }
}

#[test]
fn a_link_to_files_that_are_not_inputs_gets_a_warning() {
    for (patterns, target, warnings) in [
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
        assert_eq!(project.check_selection().unwrap().len(), warnings, "{patterns}: {target}");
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
    let (result, _) = project.run(|view| {
        for (name, id) in owners {
            write(&view.join(name), name);
            chown(view.join(name), Some(id), Some(id)).expect("this test must run as root");
            set_mode(&view.join(name), 0o4755);
        }
    });
    owners.iter().for_each(|(name, _)| fs::remove_file(project.real().join(name)).unwrap());

    project.owners = Owners::with_offset(200_000);
    project.workspace.has_user_data = false;
    project.use_result(&result).unwrap();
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
    let (result, _) = project.run(|_| {});
    let path = |name: &str| project.real().join(name);
    File::open(path("src/a.rs")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    chown(path("src/a.rs"), Some(1234), Some(1234)).expect("this test must run as root");
    write(&path("README"), "other");
    assert_eq!(project.begin().state.digest(), result.digest);
    project.run(|view| {
        assert_eq!(modified(&view.join("src/a.rs")), SystemTime::UNIX_EPOCH);
        let copy = fs::metadata(view.join("src/a.rs")).unwrap();
        assert_eq!((copy.uid(), copy.nlink()), (1234, 1));
    });

    let explain = || project.begin().explain_miss(&result).unwrap();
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
    files.create_views().unwrap();
    assert_eq!(files.state.digest(), project.begin().state.digest());
}

#[test]
fn files_that_the_task_could_not_see_are_never_lost() {
    let project = Project::new("**/*.rs", &["src/a.rs", "src/notes"]);
    project.run(|view| fs::remove_dir_all(view.join("src")).unwrap());
    assert_eq!(project.input_paths(), "");
    assert_eq!(project.read("src/notes"), "src/notes");

    let (files, effects) = project.run_steps(|view| write(&view.join("src"), "a file"));
    let error = files.apply_views(&effects).unwrap_err().to_string();
    assert!(error.starts_with("src: the task has created a file"), "{error}");
    assert_eq!(project.read("src/notes"), "src/notes");
}

#[test]
fn replacing_an_unseen_file_fails_and_changes_nothing_with_and_without_a_hit() {
    for (patterns, has_user_data) in [("src", true), ("src", false), ("., !*.md", true)] {
        let mut project = Project::new(patterns, &["src/a"]);
        project.workspace.has_user_data = has_user_data;
        let steps = |view: &Path| {
            write(&view.join("src/a"), "formatted");
            write(&view.join("CHANGES.md"), "new");
        };
        let (files, effects) = project.run_steps(steps);
        let result = save(&files, &effects);
        write(&project.real().join("CHANGES.md"), "old");
        let before = dump(&project.real());

        let (files, effects) = project.run_steps(steps);
        let fresh = files.apply_views(&effects).unwrap_err().to_string();
        assert!(fresh.starts_with("it would replace CHANGES.md, which it could not"), "{fresh}");
        assert_eq!(project.use_result(&result).unwrap_err().to_string(), fresh);
        assert_eq!(dump(&project.real()), before);
    }
}

#[test]
fn a_huge_unseen_file_is_not_read() {
    let project = Project::new("src", &["src/a"]);
    File::create(project.real().join("log")).unwrap().set_len(1 << 40).unwrap();
    let error = project.write_log("new").unwrap_err().to_string();
    assert!(error.starts_with("it would replace log"), "{error}");
}

#[test]
fn a_task_only_replaces_the_outputs_that_it_has_written_itself() {
    let mut project = Project::new("src", &["src/a"]);
    project.write_log("first").unwrap();
    project.write_log("second").unwrap();
    assert_eq!(project.read("log"), "second");

    project.task = "test";
    project.write_log("of another task").unwrap_err();
    project.task = "build";
    write(&project.real().join("log"), "edited");
    project.write_log("third").unwrap_err();
    assert_eq!(project.read("log"), "edited");

    // A file that already has the content of an output counts as one.
    project.write_log("edited").unwrap();
    project.write_log("fourth").unwrap();
}

#[test]
fn outputs_that_a_task_no_longer_creates_are_reported() {
    let project = Project::new("src", &["src/a", "dist/notes"]);
    let build = |names: &[&str]| {
        let steps = |view: &Path| names.iter().for_each(|it| write(&view.join(it), it));
        project.run(steps).1.outdated
    };
    assert!(build(&["dist/a", "dist/b", "dist/old/c"]).is_empty());
    assert_eq!(build(&["dist/a"]), [Path::new("dist/b"), Path::new("dist/old/c")]);
    assert_eq!(project.read("dist/b"), "dist/b");
    assert!(build(&["dist/a", "dist/b", "dist/old/c"]).is_empty());
}

#[test]
fn another_agent_recognises_the_outputs_in_a_shared_claim_by_the_cached_results() {
    let mut project = Project::new("src", &["src/a"]);
    let (result, _) = project.run(|view| write(&view.join("log"), "first"));
    remove_tree(&project.home.path().join("task-outputs")).unwrap();
    project.candidates = vec![CachedInputs::default(), result];
    project.write_log("second").unwrap_err();
    project.workspace.outlives_runs = true;
    project.write_log("second").unwrap();
    assert_eq!(project.read("log"), "second");
}

#[test]
fn an_edit_during_the_task_wins_in_a_directory_of_the_user_but_not_in_a_claim() {
    for (has_user_data, winner) in [(true, "user"), (false, "task")] {
        let mut project = Project::new(".", &["changed", "removed", "untouched"]);
        project.workspace.has_user_data = has_user_data;
        let (_, conflicts) = project.run(|view| {
            write(&view.join("changed"), "task");
            fs::remove_file(view.join("removed")).unwrap();
            write(&view.join("new"), "task");
            for name in ["changed", "new", "removed", "untouched"] {
                write(&project.real().join(name), "user");
            }
        });
        assert_eq!([project.read("changed"), project.read("new")], [winner; 2]);
        assert_eq!(project.read("untouched"), "user");
        assert_eq!(project.real().join("removed").exists(), has_user_data);
        let reported = if has_user_data { conflicts.kept } else { conflicts.overwritten };
        assert_eq!(reported, ["changed", "new", "removed"].map(Path::new));
    }
}

#[test]
fn a_moved_file_stays_if_its_destination_cannot_be_written() {
    let project = Project::new("notes", &["notes/x.md", "archive/old.md"]);
    let (files, effects) = project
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
    let digest = project.begin().state.digest();
    for (path, mode) in [("own", 0o1777), ("other", 0o777), ("other/target", 0o1777)] {
        make_dir(&project.real().join(path), mode).unwrap();
    }
    assert_eq!(project.begin().state.digest(), digest);
    make_dir(&project.real().join("empty"), 0o755).unwrap();
    assert_ne!(project.begin().state.digest(), digest);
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
        write(&view.join("src/b"), "formatted");
    });
    files.store_state().unwrap();
    files.apply_views(&effects).unwrap();
    let applied = dump(&project.real());

    files.state = State::load(&files.dir).unwrap().unwrap();
    let conflicts = files.apply_views(&effects).unwrap().remove(0);
    assert!(conflicts.kept.is_empty() && conflicts.overwritten.is_empty(), "{conflicts:?}");
    assert_eq!(dump(&project.real()), applied);
}

#[test]
fn restored_files_are_newer_than_the_inputs_and_are_then_left_alone() {
    let project = Project::new("src", &["src/a"]);
    let (result, _) = project.run(|view| write(&view.join("out/app"), "app"));
    let (input, output) = (project.real().join("src/a"), project.real().join("out/app"));
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    File::open(&input).unwrap().set_modified(tomorrow).unwrap();
    project.use_result(&result).unwrap();
    assert!(modified(&output) > modified(&input));

    let identity = || (fs::metadata(&output).unwrap().ino(), modified(&output));
    let before = identity();
    project.use_result(&result).unwrap();
    assert_eq!(identity(), before);
}

#[test]
fn a_damaged_result_leaves_the_workspace_unchanged() {
    let project = Project::new("src", &["src/a"]);
    let (result, _) = project.run(|view| write(&view.join("out"), "right"));
    let (other, _) = project.run(|view| write(&view.join("out"), "wrong"));
    write(&project.real().join("out"), "old");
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
