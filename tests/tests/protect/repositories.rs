//! Tests of runs that change a Git repository. A restore returns the whole repository, and never
//! loses later commits.

use std::fs;
use std::path::{Path, PathBuf};

use tenon_tests::Tenon;

use super::task;

/// Runs Git in a directory, and returns what it prints.
fn git(dir: &Path, args: &[&str]) -> String {
    let mut git = std::process::Command::new("git");
    git.args(["-c", "user.name=me", "-c", "user.email=me@here", "-c", "init.defaultBranch=main"]);
    let output = git.args(args).current_dir(dir).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "git {args:?} in {}: {error}", dir.display());
    String::from_utf8(output.stdout).unwrap()
}

fn commit(dir: &Path, message: &str) {
    fs::write(dir.join("file"), message).unwrap();
    git(dir, &["add", "."]);
    git(dir, &["commit", "-q", "-m", message]);
}

/// Checks that a repository is intact, and returns its commit messages, the latest first.
fn history(dir: &Path) -> Vec<String> {
    git(dir, &["fsck", "--strict"]);
    git(dir, &["log", "--format=%s"]).lines().map(str::to_owned).collect()
}

/// Creates a clone with unpushed commits. Its ignored directory `clone` contains a shallow clone
/// without these commits.
fn cloned(tenon: &Tenon) -> PathBuf {
    let [up, mine] = ["up", "mine"].map(|name| tenon.dir().join(name));
    fs::create_dir(&up).unwrap();
    git(&up, &["init", "-q"]);
    commit(&up, "1");
    commit(&up, "2");
    git(tenon.dir(), &["clone", "-q", "up", "mine"]);
    commit(&mine, "unpushed");
    git(&mine, &["gc", "-q"]);
    commit(&mine, "latest");
    let url = format!("file://{}", up.display());
    git(&mine, &["clone", "-q", "--depth", "1", &url, "clone"]);
    fs::write(mine.join(".git/info/exclude"), "clone\n").unwrap();
    mine
}

const COMMIT: &str =
    "git -c user.name=step -c user.email=step@here commit -q --allow-empty -m step";

#[test]
fn a_repository_that_was_replaced_by_a_clone_comes_back_whole() {
    let tenon = Tenon::host();
    let mine = cloned(&tenon);
    let wipe = "new=$(mktemp -d)\ncp -r clone/. $new\nrm -rf ./* ./.[!.]*\ncp -r $new/. .";
    tenon.run(&task(wipe), &["-w", "source=mine"]).expect(0);
    assert_eq!(history(&mine), ["2"]);
    // `git status` rewrites the index.
    git(&mine, &["status"]);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(history(&mine), ["latest", "unpushed", "2", "1"]);
    assert_eq!(git(&mine, &["status", "--short"]), "");
    tenon.tenon(&["runs", "restore", "--undo"]).expect(0);
    assert_eq!(history(&mine), ["2"]);
}

#[test]
fn commits_of_a_run_are_reverted_and_those_of_the_user_are_kept() {
    let tenon = Tenon::host();
    let mine = cloned(&tenon);
    let said = tenon.run(&task(COMMIT), &["-w", "source=mine"]).expect(0);
    assert!(said.stderr.contains("the run has changed the Git repository in"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(history(&mine)[0], "latest");

    tenon.run(&task(COMMIT), &["-w", "source=mine"]).expect(0);
    commit(&mine, "after the run");
    let said = tenon.tenon(&["runs", "restore"]).expect(0).stdout;
    assert_eq!(history(&mine)[..3], ["after the run", "step", "latest"]);
    assert_eq!(fs::read_to_string(mine.join("file")).unwrap(), "after the run");
    let former = said.lines().find(|line| line.starts_with("! .git ")).unwrap();
    let former = mine.join(former.split(' ').next_back().unwrap());
    let all = git(&mine, &["--git-dir", former.to_str().unwrap(), "log", "--format=%s"]);
    assert_eq!(all, "latest\nunpushed\n2\n1\n");

    // A restored repository counts as the user's work as soon as it has new commits.
    tenon.run(&task("rm -rf .git"), &["-w", "source=mine"]).expect(0);
    tenon.tenon(&["runs", "restore"]).expect(0);
    commit(&mine, "after the restore");
    let said = tenon.tenon(&["runs", "restore", "--undo"]).expect(0).stdout;
    assert_eq!(history(&mine)[..2], ["after the restore", "after the run"], "{said}");
}

#[test]
fn a_run_that_leaves_the_repository_alone_does_not_touch_later_commits() {
    let tenon = Tenon::host();
    let mine = cloned(&tenon);
    tenon.file("mine/notes", "nobody else has this");
    tenon.run(&task("git status\nrm notes"), &["-w", "source=mine"]).expect(0);
    commit(&mine, "after the run");
    let said = tenon.tenon(&["runs", "restore"]).expect(0).stdout;
    assert_eq!(said, "+ notes\n");
    assert_eq!(history(&mine)[0], "after the run");
}

#[test]
fn nested_repositories_submodules_and_worktrees_come_back() {
    let tenon = Tenon::host();
    let mine = cloned(&tenon);
    let up = tenon.dir().join("up");
    git(&mine, &["clone", "-q", up.to_str().unwrap(), "nested"]);
    commit(&mine.join("nested"), "in the nested one");
    let add = ["-c", "protocol.file.allow=always", "submodule", "--quiet", "add"];
    git(&mine, &[&add[..], &[up.to_str().unwrap(), "module"]].concat());
    commit(&mine.join("module"), "in the submodule");
    git(&mine, &["clone", "-q", "--bare", up.to_str().unwrap(), "bare.git"]);
    let all = ["", "nested", "module", "bare.git"].map(|name| mine.join(name));
    let before = all.each_ref().map(|dir| history(dir));
    let step = "set -e\nrm -rf nested/.git\ncp -r clone/.git nested\nrm module/.git\ncp -r clone/.git module\n\
                rm -rf .git\ngit -C bare.git tag new\ngit -C bare.git pack-refs --all";
    tenon.run(&task(step), &["-w", "source=mine"]).expect(0);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(all.each_ref().map(|dir| history(dir)), before);
    assert!(mine.join("module/.git").is_file());
    assert_eq!(git(&mine.join("bare.git"), &["tag"]), "");

    // A worktree only contains a file that points to its repository.
    git(&mine, &["worktree", "add", "-q", "../tree"]);
    let tree = tenon.dir().join("tree");
    tenon.run(&task("rm -rf .git file"), &["-w", "source=tree"]).expect(0);
    commit(&mine, "meanwhile");
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(git(&tree, &["status", "--short"]), "");
    assert_eq!(history(&mine)[0], "meanwhile");
}
