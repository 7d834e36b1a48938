//! Tests that users lose no files if a run writes to their directories.

mod later_edits;
mod owners;
mod repositories;
mod space;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::containers::Mode;
use tenon_tests::mount::Tmpfs;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, signal, wait_until};

use later_edits::wait_for_heartbeat;

/// Returns a Task that runs a script in the workspace `source`.
fn task(script: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  workspaces: [{{name: source}}]\n  \
         steps:\n  - name: s\n    image: x\n    workingDir: $(workspaces.source.path)\n    script: |\n      \
         #!/bin/sh\n      {}\n",
        script.replace('\n', "\n      ")
    )
}

/// A script that empties the workspace, like the Task git-clone. It only does so in the checkout of
/// the test.
const CLONE: &str =
    "grep -q nobody ignored/notes.txt || exit 9\nrm -rf ./* ./.[!.]*\necho 'fresh clone' > README";

/// Returns the permissions, modification time and content of all files in a directory.
fn look(dir: &Path) -> BTreeMap<PathBuf, (u32, i64, Vec<u8>)> {
    let mut seen = BTreeMap::new();
    let mut rest = vec![dir.to_owned()];
    while let Some(path) = rest.pop() {
        let meta = path.symlink_metadata().unwrap();
        let mut time = meta.mtime_nsec() + meta.mtime() * 1_000_000_000;
        let content = if meta.is_dir() {
            rest.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            // The time of this directory changes when files are added later.
            time = 0;
            Vec::new()
        } else if meta.is_symlink() {
            fs::read_link(&path).unwrap().as_os_str().as_bytes().to_vec()
        } else {
            fs::read(&path).unwrap()
        };
        let path = path.strip_prefix(dir).unwrap().to_owned();
        seen.insert(path, (meta.mode(), time, content));
    }
    seen
}

/// Creates a Git checkout with all common kinds of files.
fn checkout(tenon: &Tenon) -> PathBuf {
    let dir = tenon.dir().join("project");
    for (name, content) in [
        ("README", "of mine\n"),
        ("src/main.rs", "fn main() {}\n"),
        (".git/HEAD", "ref: refs/heads/main\n"),
        (".git/objects/ab/cdef", "an object"),
        (".gitignore", "ignored\n"),
        ("ignored/notes.txt", "nobody else has this"),
        ("run.sh", "#!/bin/sh\n"),
        ("secret.env", "TOKEN=x\n"),
    ] {
        tenon.file(&format!("project/{name}"), content);
    }
    fs::write(dir.join(OsStr::from_bytes(b"not \xff utf-8")), "bytes").unwrap();
    fs::write(
        dir.join("large"),
        (0..3_000_000).map(|n| (u32::wrapping_mul(n, n) >> 9) as u8).collect::<Vec<_>>(),
    )
    .unwrap();
    fs::create_dir_all(dir.join("empty/inner")).unwrap();
    fs::hard_link(dir.join("src/main.rs"), dir.join("src/same.rs")).unwrap();
    symlink("src/main.rs", dir.join("link")).unwrap();
    symlink("/nowhere", dir.join("dangling")).unwrap();
    for (name, mode) in [("run.sh", 0o755), ("secret.env", 0o600), (".git/objects/ab/cdef", 0o444)]
    {
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    dir
}

fn json(said: &CommandOutput) -> Value {
    serde_json::from_str(&said.stdout).unwrap()
}

#[test]
fn a_wiped_checkout_comes_back_byte_for_byte() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    let said = tenon.run(&task(CLONE), &["-w", "source=project"]).expect(0);
    assert!(
        said.stderr.contains("removed 9 files and changed 1 file and the Git repository in "),
        "{}",
        said.stderr
    );
    let after = look(&dir);
    assert_eq!(after.len(), 2, "the steps write into the directory itself");
    let command =
        said.stderr.split('`').find(|part| part.starts_with("tenon runs restore")).unwrap();
    let words: Vec<&str> = command.split(' ').skip(1).collect();

    let would = tenon.tenon(&["runs", "restore", "--dry-run"]).expect(0).stdout;
    assert!(would.contains("~ README") && would.contains("+ .git/HEAD"), "{would}");
    assert_eq!(look(&dir), after, "it only says what it would do");

    tenon.tenon(&words).expect(0);
    assert_eq!(look(&dir), before);
    let same = |one: &str, other: &str| {
        dir.join(one).metadata().unwrap().ino() == dir.join(other).metadata().unwrap().ino()
    };
    assert!(same("src/main.rs", "src/same.rs"), "hard links are links again");
    let again = tenon.tenon(&words).expect(0).stdout;
    assert!(again.contains("nothing to do"), "{again}");

    tenon.tenon(&["runs", "restore", "--undo"]).expect(0);
    assert_eq!(look(&dir), after);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(look(&dir), before);
}

#[test]
fn what_is_new_stays_and_a_part_can_be_restored() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    let script = "rm -rf src .git\necho new > made\necho other > README\nchmod 644 secret.env\nrm link; mkdir link; echo x > link/in";
    let said = tenon.run(&task(script), &["-w", "source=project", "-o", "json"]).expect(0);
    let changes = "removed 2 files and changed 3 files and the Git repository";
    assert!(said.stderr.contains(changes), "{}", said.stderr);

    let only = ["runs", "restore", "latest", "-o", "json", "--only", "src/same.rs", "project/.git"];
    let value = json(&tenon.tenon(&only).expect(0));
    let restored = value["directories"][0]["restored"].as_array().unwrap();
    assert!(restored.iter().all(|it| it["was"] == "removed"), "{value}");
    assert_eq!(fs::read_to_string(dir.join("src/same.rs")).unwrap(), "fn main() {}\n");
    assert!(dir.join(".git/objects/ab/cdef").exists());
    assert!(!dir.join("src/main.rs").exists());
    assert_eq!(fs::read_to_string(dir.join("README")).unwrap(), "other\n");
    let wrong = tenon.tenon(&["runs", "restore", "latest", "--only", "sorce"]).expect(2);
    assert!(wrong.stderr.contains("sorce did not exist before run"), "{}", wrong.stderr);

    let to = tenon.dir().join("elsewhere");
    tenon.tenon(&["runs", "restore", "latest", "--to", "elsewhere"]).expect(0);
    assert_eq!(look(&to), before);
    tenon.tenon(&["runs", "restore", "latest", "--to", "elsewhere"]).expect(2);

    tenon.tenon(&["runs", "restore"]).expect(0);
    let mut with_new = look(&dir);
    assert!(with_new.remove(Path::new("made")).is_some(), "what the run has made stays");
    assert_eq!(with_new, before);
    tenon.file("project/later", "written after the run");
    tenon.tenon(&["runs", "restore", "latest", "--exact"]).expect(0);
    assert_eq!(look(&dir), before);
    tenon.tenon(&["runs", "restore", "latest", "--undo"]).expect(0);
    assert_eq!(fs::read_to_string(dir.join("later")).unwrap(), "written after the run");
}

#[test]
fn what_a_killed_run_has_removed_comes_back_too() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    let yaml = tenon.file("t.yaml", &task(&format!("{CLONE}\nsleep 1000")));
    let yaml = yaml.to_str().unwrap();
    let wipe = || {
        let child = tenon.command(&["run", "-f", yaml, "-w", "source=project"]).spawn().unwrap();
        let _guard = KillOnPanic(child.id());
        wait_until("the step to write", || {
            fs::read_to_string(dir.join("README")).is_ok_and(|text| text == "fresh clone\n")
        });
        let refused = tenon.tenon(&["runs", "restore", "latest"]).expect(2);
        assert!(refused.stderr.contains("is still using"), "{}", refused.stderr);
        wait_for_heartbeat(&tenon, &dir.join("README"));
        signal(child.id(), Signal::KILL);
        finish(child).expect(137);
    };
    wipe();
    // The next run reports the changes of the killed run.
    let said = tenon.run(&task("true"), &["-w", "source=project"]).expect(0);
    assert!(said.stderr.contains("the run has removed 9 files and changed 1"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(look(&dir), before);
    wipe();
    // No command has recorded the changes of the killed run yet.
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(look(&dir), before);
}

#[test]
fn a_run_that_fails_or_is_cancelled_says_what_it_has_removed() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let said = tenon.run(&task("rm secret.env\nexit 3"), &["-w", "source=project", "-q"]).expect(5);
    assert!(said.stderr.contains("the run has removed 1 file in"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    let yaml = tenon.file("t.yaml", &task("rm secret.env\nsleep 1000"));
    let args = ["run", "-f", yaml.to_str().unwrap(), "-w", "source=project"];
    let child = tenon.command(&args).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step to begin", || !dir.join("secret.env").exists());
    signal(child.id(), Signal::INT);
    let said = finish(child).expect(130);
    assert!(said.stderr.contains("the run has removed 1 file in"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(fs::read_to_string(dir.join("secret.env")).unwrap(), "TOKEN=x\n");
}

#[test]
fn a_second_mount_of_a_read_only_workspace_loses_no_file() {
    let tenon = Tenon::host();
    let readme = checkout(&tenon).join("README");
    let run = |volume: &str, script: &str| {
        let mount =
            format!("image: x\n    volumeMounts: [{{name: {volume}, mountPath: /workspace/rw}}]");
        let task = task(script).replace("{name: source}", "{name: source, readOnly: true}");
        tenon.run(&task.replace("image: x", &mount), &["-w", "source=project"])
    };
    let variable = "$(workspaces.source.volume)";
    let output =
        run(variable, &format!("rm ../rw/README; echo volume={variable}")).expect(0).stdout;
    assert!(!readme.exists());
    tenon.tenon(&["runs", "restore"]).expect(0);

    // Tenon does not recognise the generated name of the volume, so this run has no backup.
    let name = output.split_once("volume=").unwrap().1.lines().next().unwrap();
    let output = run(name, "rm ../rw/README").expect(5).stdout;
    assert!(output.contains("Read-only file system"), "{output}");
    assert_eq!(fs::read_to_string(readme).unwrap(), "of mine\n");
}

#[test]
fn a_workspace_that_only_params_name_loses_no_file() {
    let tenon = Tenon::host();
    let readme = checkout(&tenon).join("README");
    let run = |directory: &str, default: &str, task_params: &str, args: &[&str]| {
        let pipeline = format!(
            "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  \
             params: [{{name: dir, default: '{default}'}}]\n  workspaces: [{{name: source}}]\n  \
             tasks:\n  - name: t\n    params: [{task_params}]\n    \
             taskSpec: {{steps: [{{image: x, script: 'rm {directory}/README'}}]}}\n"
        );
        tenon.run(&pipeline, &[&["-w", "source=project"], args].concat())
    };
    for (default, task_params, args) in [
        ("$(workspaces.source.path)", "", &[][..]),
        ("other", "{name: dir, value: $(workspaces.source.path)}", &[]),
        ("other", "", &["-p", "dir=$(workspaces.source.path)"]),
    ] {
        run("$(params.dir)", default, task_params, args).expect(0);
        assert!(!readme.exists());
        tenon.tenon(&["runs", "restore"]).expect(0);
        assert!(readme.exists());
    }

    run("$(workspaces.$(params.dir).path)", "source", "", &[]).expect(0);
    tenon.tenon(&["runs", "restore"]).expect(0);

    // Tenon does not recognise a variable that is assembled from parts, so this run has no backup.
    let output = run("$(params.dir)spaces.source.path)", "$(work", "", &[]).expect(5).stdout;
    assert!(output.contains("Read-only file system"), "{output}");
    assert_eq!(fs::read_to_string(readme).unwrap(), "of mine\n");
}

#[test]
fn nothing_is_saved_of_what_no_step_may_change() {
    let tenon = Tenon::host();
    checkout(&tenon);
    let reads = task("cat README").replace("{name: source}", "{name: source, readOnly: true}");
    tenon.run(&reads, &["-w", "source=project"]).expect(0);
    tenon.run(&task("cat README"), &["-w", "source=emptyDir"]).expect(5);
    tenon.run(&task("rm README"), &["-w", "source=project", "--protect", "no"]).expect(0);
    // The files of the run can be listed, and downloaded into the same directory.
    let list = ["runs", "files", "latest", "source", "-o", "json"];
    let list = json(&tenon.tenon(&list).expect(0));
    assert_eq!((&list[0]["path"], list[0]["size"].as_u64()), (&Value::from(".git/HEAD"), Some(21)));
    let to = ["runs", "files", "latest", "--to", "project/out"];
    let said = tenon.tenon(&to).expect(0).stdout;
    assert!(said.starts_with("workspace source: 12 files, "), "{said}");
    let [from, to] = ["project", "project/out"].map(|dir| tenon.dir().join(dir));
    fs::rename(to, tenon.dir().join("out")).unwrap();
    assert_eq!(look(&tenon.dir().join("out")), look(&from));
    assert!(!tenon.state_dir().join("kept").exists());
    let none = tenon.tenon(&["runs", "restore", "latest"]).expect(2);
    assert!(none.stderr.contains("nothing was saved before run"), "{}", none.stderr);
}

#[test]
fn what_cannot_be_saved_is_told_before_the_run() {
    let tenon = Tenon::host();
    checkout(&tenon);
    let args = ["-w", "source=project", "--protect-most", "1MB"];
    let said = tenon.run(&task("rm README large"), &args).expect(0);
    let [told, ended] =
        ["1 file is too large to be saved", "removed 1 file"].map(|it| said.stderr.find(it));
    assert!(told.is_some() && told < ended, "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert!(tenon.dir().join("project/README").exists());

    tenon.file("project/large", &"x".repeat(2_000_000));
    let strict = ["-w", "source=project", "--protect-most", "1MB", "--protect", "strict"];
    let said = tenon.run(&task("rm README"), &strict).expect(3);
    assert!(said.stderr.contains("the largest is large with 2.0 MB"), "{}", said.stderr);
    assert!(tenon.dir().join("project/README").exists(), "nothing has run");
}

#[test]
fn what_a_home_directory_is_in_is_not_given_away_by_mistake() {
    let tenon = Tenon::host();
    let project = checkout(&tenon);
    let before = look(&project);
    // The project contains the home directory, as `/home` would.
    let tenon = tenon.with_env("HOME", project.join("src").to_str().unwrap());
    let said = tenon.run(&task("touch ran"), &["-w", "source=project"]).expect(2);
    assert!(said.stderr.contains("a parent of your home directory"), "{}", said.stderr);
    assert_eq!(look(&project), before, "nothing has run");
    let args = ["-w", "source=project", "--protect", "no", "-o", "json"];
    assert_eq!(tenon.run(&task("cat README"), &args).expect(0).log(), ["of mine"]);
    // The home directory itself is saved like any other.
    let tenon = tenon.with_env("HOME", project.to_str().unwrap());
    tenon.run(&task("rm README"), &["-w", "source=project"]).expect(0);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(look(&project), before);
}

#[test]
fn ctrl_c_while_a_directory_is_saved_starts_nothing() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    // Another process has locked the store, so saving has to wait.
    let packs = tenon.state_dir().join("kept/packs");
    fs::create_dir_all(&packs).unwrap();
    let lock = fs::File::create(packs.join("lock")).unwrap();
    lock.lock().unwrap();
    let yaml = tenon.file("t.yaml", &task(CLONE));
    let args = ["run", "-f", yaml.to_str().unwrap(), "-w", "source=project"];
    let mut child = tenon.command(&args).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    // The command reports after one second that it is waiting.
    let mut stderr = child.stderr.take().unwrap();
    let mut said = String::new();
    while !said.contains("before the run") {
        let mut some = [0; 1000];
        let length = std::io::Read::read(&mut stderr, &mut some).unwrap();
        assert!(length > 0, "{said}");
        said.push_str(&String::from_utf8_lossy(&some[..length]));
    }
    signal(child.id(), Signal::INT);
    finish(child).expect(130);
    std::io::Read::read_to_string(&mut stderr, &mut said).unwrap();
    assert!(said.contains("the run was not started"), "{said}");
    assert_eq!(look(&dir), before);
    let runs = tenon.tenon(&["runs", "list"]).expect(0).stdout;
    assert!(runs.contains("no runs are stored"), "{runs}");
}

#[test]
fn runs_in_one_directory_each_have_what_was_there_before_them() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    let yaml =
        tenon.file("t.yaml", &task("until [ -e go ]; do sleep 0.01; done\nrm -f secret.env"));
    // One run binds a subdirectory of the others' workspace.
    let children = ["source=project", "source=project/src", "source=project"].map(|source| {
        let args = ["run", "-f", yaml.to_str().unwrap(), "-w", source];
        tenon.command(&args).spawn().unwrap()
    });
    let _guards = children.each_ref().map(|child| KillOnPanic(child.id()));
    let kept = tenon.state_dir().join("kept/runs");
    wait_until("all three to be saved", || {
        fs::read_dir(&kept).is_ok_and(|files| {
            files
                .flatten()
                .filter(|it| it.path().extension().is_some_and(|it| it == "json"))
                .count()
                == 3
        })
    });
    fs::write(dir.join("go"), "").unwrap();
    fs::write(dir.join("src/go"), "").unwrap();
    children.into_iter().for_each(|child| drop(finish(child).expect(0)));
    fs::remove_file(dir.join("go")).unwrap();
    fs::remove_file(dir.join("src/go")).unwrap();
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(look(&dir), before);
}

#[test]
fn what_is_kept_goes_with_the_run_and_is_for_nobody_else() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    tenon.run(&task(CLONE), &["-w", "source=project"]).expect(0);
    let kept = tenon.state_dir().join("kept");
    for (path, (mode, ..)) in look(&kept) {
        assert_eq!(mode & 0o077, 0, "{} has {mode:o}", path.display());
    }
    let size = || look(&kept).values().map(|(.., content)| content.len()).sum::<usize>();
    assert!(size() > 1000);
    tenon.tenon(&["runs", "remove", "latest"]).expect(0);
    assert!(size() < 100, "{:?}", look(&kept).keys());
    assert!(dir.exists());
    tenon.tenon(&["runs", "restore"]).expect(2);
}

#[test]
fn a_directory_that_holds_the_state_directory_is_saved_without_it() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let tenon = tenon.with_env("TENON_STATE_DIR", dir.join("a state").to_str().unwrap());
    let said = tenon.run(&task("rm README"), &["-w", "source=project"]).expect(0);
    assert!(said.stderr.contains("the state directory is inside"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore", "latest", "--exact"]).expect(0);
    assert_eq!(fs::read_to_string(dir.join("README")).unwrap(), "of mine\n");
    let again = tenon.tenon(&["runs", "restore", "latest", "--exact"]).expect(0).stdout;
    assert!(again.contains("nothing to do"), "{again}");
}

#[test]
fn a_read_only_directory_in_a_copy_can_be_pruned() {
    let tenon = Tenon::containers_as(Mode::SingleId);
    let dir = tenon.dir().join("project");
    fs::create_dir(&dir).unwrap();
    let script = task("mkdir locked; touch locked/file; chmod 555 locked");
    let script = script.replace("image: x", "image: busybox");
    tenon.run(&script, &["-w", "source=project:copy"]).expect(0);
    tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);
    assert!(fs::read_dir(tenon.state_dir().join("kept/copies")).unwrap().next().is_none());
}

#[test]
fn a_copy_leaves_the_directory_alone_and_its_files_can_be_had() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    let said = tenon.run(&task(CLONE), &["-w", "source=project:copy"]).expect(0);
    assert!(said.stderr.contains("a copy of workspace source"), "{}", said.stderr);
    assert_eq!(look(&dir), before);
    let files = json(&tenon.tenon(&["runs", "files", "latest", "source", "-o", "json"]).expect(0));
    assert_eq!(files[0]["path"], "README");
    tenon.tenon(&["runs", "files", "latest", "--to", "made"]).expect(0);
    assert_eq!(fs::read_to_string(tenon.dir().join("made/README")).unwrap(), "fresh clone\n");
    // A rerun copies the current content of the directory.
    tenon.tenon(&["runs", "rerun", "latest"]).expect(0);
    assert_eq!(look(&dir), before);

    // The name of a directory can really end with `:copy`.
    fs::create_dir(tenon.dir().join("x:copy")).unwrap();
    let ambiguous = tenon.run(&task("echo > here"), &["-w", "source=x:copy"]).expect(2);
    assert!(ambiguous.stderr.contains("write ./x:copy/"), "{ambiguous:?}");
    tenon.run(&task("echo > here"), &["-w", "source=./x:copy/"]).expect(0);
    assert!(tenon.dir().join("x:copy/here").exists());
    tenon.tenon(&["runs", "prune", "--keep", "0"]).expect(0);
    assert!(fs::read_dir(tenon.state_dir().join("kept/copies")).unwrap().next().is_none());
}

#[test]
fn a_disk_without_room_is_told_before_the_run() {
    let tenon = Tenon::host();
    let dir = checkout(&tenon);
    let before = look(&dir);
    let state = tenon.dir().join("small");
    fs::create_dir(&state).unwrap();
    let _disk = Tmpfs::on(&state, "3m");
    let tenon = tenon.with_env("TENON_STATE_DIR", state.to_str().unwrap());
    let strict = ["-w", "source=project", "--protect", "strict"];
    let said = tenon.run(&task(CLONE), &strict).expect(3);
    assert!(said.stderr.contains("of the disk free"), "{}", said.stderr);
    assert_eq!(look(&dir), before, "nothing has run");
    // The limit is too small for the large file, but sufficient for all others.
    let args = ["-w", "source=project", "--protect-free", "0"];
    let said = tenon.run(&task(CLONE), &args).expect(0);
    assert!(said.stderr.contains("the largest is large with 3.0 MB"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    let others = |mut all: BTreeMap<PathBuf, _>| {
        all.remove(Path::new("large"));
        all
    };
    assert_eq!(look(&dir), others(before));
}
