//! Tests of a user without root privileges who runs pipelines on Docker in their own checkout.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use tenon_tests::{KillOnPanic, Tenon, finish, signal, wait_until};

use super::task;

/// The ID of the test user, which does not exist on this machine.
const USER: u32 = 54_321;

/// Owner and permissions of all that is in a directory.
fn owners(dir: &Path) -> BTreeMap<PathBuf, (u32, u32)> {
    let mut seen = BTreeMap::new();
    let mut rest = vec![dir.to_owned()];
    while let Some(path) = rest.pop() {
        let meta = path.symlink_metadata().unwrap();
        if meta.is_dir() {
            rest.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        seen.insert(path.strip_prefix(dir).unwrap().to_owned(), (meta.uid(), meta.mode() & 0o7777));
    }
    seen
}

/// A repository in `project`, with one commit.
fn repository(tenon: &Tenon) -> PathBuf {
    tenon.file("project/README", "of mine\n");
    tenon.file("project/src/main.rs", "fn main() {}\n");
    let dir = tenon.dir().join("project");
    for args in [&["init", "-q"][..], &["add", "."], &["commit", "-q", "-m", "first"]] {
        let mut git = tenon.program("git");
        git.args(["-c", "user.name=me", "-c", "user.email=me@here"]).args(args);
        assert!(git.current_dir(&dir).env("HOME", tenon.dir()).status().unwrap().success());
    }
    dir
}

#[test]
fn git_works_any_step_may_write_and_all_is_the_users_afterwards() {
    let tenon = Tenon::docker().of_user(USER);
    let dir = repository(&tenon);
    // Add files of other users, and a file with a hard link outside of the project.
    tenon.file("project/database/table", "of a service");
    for path in ["database/table", "database"] {
        chown(dir.join(path), Some(999), Some(999)).unwrap();
    }
    fs::set_permissions(dir.join("database"), fs::Permissions::from_mode(0o700)).unwrap();
    let outside = tenon.file("outside", "elsewhere");
    fs::hard_link(&outside, dir.join("linked")).unwrap();
    symlink(tenon.dir(), dir.join("up")).unwrap();
    lchown(dir.join("up"), Some(USER), Some(USER)).unwrap();
    fs::set_permissions(dir.join("README"), fs::Permissions::from_mode(0o600)).unwrap();
    let before = owners(tenon.dir());

    let yaml = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: describe}
spec:
  workspaces: [{name: source}]
  stepTemplate: {workingDir: $(workspaces.source.path)}
  steps:
  - name: revision
    image: alpine/git
    script: |
      git rev-parse --short HEAD
      git status --short src
      mkdir -m 700 closed
      echo built > closed/out.txt
      ln -s /etc/passwd passwd
  - name: as-user
    image: alpine
    securityContext: {runAsUser: 65532}
    script: |
      cat README
      echo more >> README
      mkdir src/made
      touch src/made/mine.txt
      rm src/main.rs
  - name: commit
    image: alpine/git-nonroot
    script: |
      git -c user.name=step -c user.email=step@here commit -q -a -m second
      git log --format=%s
"#;
    let said = tenon.run(yaml, &["-w", "source=project", "-o", "json"]).expect(0);
    let log = said.log();
    assert_eq!(log[0].len(), 7, "{log:?}");
    assert_eq!(log[1..], ["of mine", "second", "first"]);
    assert_eq!(fs::read_to_string(dir.join("README")).unwrap(), "of mine\nmore\n");
    let after = owners(&dir);
    for (path, (owner, mode)) in &after {
        let is_others = path.starts_with("database");
        assert_eq!(*owner, if is_others { 999 } else { USER }, "{}", path.display());
        let known = before.get(&Path::new("project").join(path));
        assert!(
            known.is_none_or(|known| known == &(*owner, *mode)),
            "{}: {mode:o}",
            path.display()
        );
    }
    assert!(after.contains_key(Path::new("closed/out.txt")));
    assert_eq!(owners(&outside), BTreeMap::from([(PathBuf::new(), before[Path::new("outside")])]));
    assert!(!said.stderr.contains("warning"), "{}", said.stderr);

    // The user can restore everything without root privileges.
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(fs::read_to_string(dir.join("README")).unwrap(), "of mine\n");
    tenon.tenon(&["runs", "restore", "--exact", "latest"]).expect(0);
    let restored = owners(&dir);
    for (path, known) in &before {
        let Ok(path) = path.strip_prefix("project") else { continue };
        assert_eq!(restored.get(path), Some(known), "{}", path.display());
    }
}

#[test]
fn a_step_that_changes_the_owner_of_the_workspace_keeps_no_file() {
    let tenon = Tenon::docker().of_user(USER);
    let dir = repository(&tenon);
    let script = task("touch program; chmod 4755 program; chown 0 .");
    tenon.run(&script.replace("image: x", "image: alpine"), &["-w", "source=project"]).expect(0);
    let after = owners(&dir);
    assert!(after.values().all(|(owner, _)| *owner == USER), "{after:?}");
    assert_eq!(after[Path::new("program")].1, 0o755);
}

#[test]
fn what_a_killed_run_has_left_is_the_users_after_the_next_one() {
    let tenon = Tenon::docker().of_user(USER);
    let dir = repository(&tenon);
    let before = owners(&dir);
    let as_user = "image: alpine\n    securityContext: {runAsUser: 65532}";
    let script = task("mkdir made\necho > made/half\nsleep 1000").replace("image: x", as_user);
    let yaml = tenon.file("t.yaml", &script);
    let args = ["run", "-f", yaml.to_str().unwrap(), "-w", "source=project"];
    let child = tenon.command(&args).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step to write", || dir.join("made/half").exists());
    signal(child.id(), Signal::KILL);
    finish(child).expect(137);
    assert_eq!(owners(&dir)[Path::new("made/half")].0, 65532);

    let nothing = task("true").replace("image: x", "image: alpine");
    tenon.run(&nothing, &["-w", "source=project"]).expect(0);
    let after = owners(&dir);
    assert_eq!(after[Path::new("made/half")].0, USER);
    for (path, known) in &before {
        assert_eq!(after.get(path), Some(known), "{}", path.display());
    }
}

#[test]
fn settings_for_git_that_a_task_has_stay_its_own() {
    let tenon = Tenon::docker().of_user(USER);
    repository(&tenon);
    let own = "image: alpine/git\n    env: [{name: GIT_CONFIG_COUNT, value: '0'}]";
    let script = "git status 2>&1 | grep -o 'dubious ownership'\nunset GIT_CONFIG_COUNT";
    let said =
        tenon.run(&task(script).replace("image: x", own), &["-w", "source=project", "-o", "json"]);
    assert_eq!(said.expect(0).log(), ["dubious ownership"]);
}

#[test]
fn a_change_with_the_same_size_and_time_is_found_while_the_files_are_lent() {
    let tenon = Tenon::docker().of_user(USER);
    let dir = repository(&tenon);
    let yaml = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: forge}
spec:
  workspaces: [{name: source}]
  stepTemplate: {image: busybox, workingDir: $(workspaces.source.path)}
  steps:
  - {name: as-user, securityContext: {runAsUser: 65532}, script: touch note}
  - name: as-root
    script: cp -p README /tmp/old; echo 'of them' > README; touch -r /tmp/old README
"#;
    // BusyBox only copies whole seconds.
    let readme = fs::File::open(dir.join("README")).unwrap();
    readme.set_modified(std::time::UNIX_EPOCH).unwrap();
    let said = tenon.run(yaml, &["-w", "source=project"]).expect(0);
    assert!(said.stderr.contains("has changed 1 file in "), "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(fs::read_to_string(dir.join("README")).unwrap(), "of mine\n");
}
