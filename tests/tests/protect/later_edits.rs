//! Tests of users who edit a directory after a run, and then restore the files that the run has
//! changed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, signal, wait_until};

use super::{json, task};

/// Creates the directory `name` with the files `a`, `b` and `c`, which contain `old`.
fn project(tenon: &Tenon, name: &str) -> PathBuf {
    for file in ["a", "b", "c"] {
        tenon.file(&format!("{name}/{file}"), "old");
    }
    tenon.dir().join(name)
}

/// Runs `tenon runs restore` in a directory.
fn restore_in(tenon: &Tenon, dir: &Path, args: &[&str]) -> CommandOutput {
    let args: Vec<&str> = ["runs", "restore"].iter().chain(args).copied().collect();
    finish(tenon.command(&args).current_dir(dir).spawn().unwrap())
}

fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(name)).unwrap()
}

#[test]
fn files_that_were_edited_after_the_run_stay_and_are_named() {
    let tenon = Tenon::host();
    let dir = project(&tenon, "project");
    tenon.run(&task("echo run > a\nrm b\nrm c"), &["-w", "source=project"]).expect(0);
    fs::write(dir.join("a"), "mine").unwrap();
    fs::write(dir.join("c"), "mine too").unwrap();
    fs::write(dir.join("new"), "new").unwrap();

    let would = tenon.tenon(&["runs", "restore", "--dry-run"]).expect(0).stdout;
    assert!(!dir.join("b").exists(), "a dry run changes nothing");
    let said = tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(said.stdout, would);
    assert_eq!(said.stdout.lines().count(), 3, "{}", said.stdout);
    assert_eq!(["a", "b", "c", "new"].map(|it| read(&dir, it)), ["mine", "old", "mine too", "new"]);
    for name in ["a", "c"] {
        let line =
            said.stdout.lines().find(|line| line.starts_with(&format!("! {name} "))).unwrap();
        let former = line.split(' ').next_back().unwrap();
        assert_eq!(read(&dir, former), "old", "{line}");
    }

    // Restoring a second time creates no further files.
    let count = fs::read_dir(&dir).unwrap().count();
    let again = json(&tenon.tenon(&["runs", "restore", "-o", "json"]).expect(0));
    assert_eq!(again["directories"][0]["kept"][0]["path"], "a", "{again}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), count);
    tenon.tenon(&["runs", "restore", "--undo"]).expect(0);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 3);
    assert_eq!(["a", "c", "new"].map(|it| read(&dir, it)), ["mine", "mine too", "new"]);
}

#[test]
fn edits_after_a_killed_run_stay_too() {
    let tenon = Tenon::host();
    let dir = project(&tenon, "project");
    let yaml = tenon.file("t.yaml", &task("echo run > a\necho run > b\nrm c\nsleep 1000"));
    let args = ["run", "-f", yaml.to_str().unwrap(), "-w", "source=project"];
    let child = tenon.command(&args).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step to write", || !dir.join("c").exists());
    wait_for_heartbeat(&tenon, &dir.join("b"));
    signal(child.id(), Signal::KILL);
    finish(child).expect(137);
    fs::write(dir.join("a"), "mine").unwrap();

    let said = tenon.tenon(&["runs", "restore"]).expect(0).stdout;
    assert_eq!(["a", "b", "c"].map(|it| read(&dir, it)), ["mine", "old", "old"], "{said}");
    assert!(said.contains("! a was changed after the run"), "{said}");
}

#[test]
fn containers_of_a_killed_run_are_ended_before_its_files_come_back() {
    let tenon = Tenon::docker();
    let dir = project(&tenon, "project");
    let step = task("while :; do rm -f a; echo run > b; sleep 0.1; done");
    let yaml = tenon.file("t.yaml", &step.replace("image: x", "image: alpine"));
    let args = ["run", "-f", yaml.to_str().unwrap(), "-w", "source=project"];
    let child = tenon.command(&args).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step to write", || !dir.join("a").exists());
    signal(child.id(), Signal::KILL);
    finish(child).expect(137);
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(read(&dir, "a"), "old");
    let run = json(&tenon.tenon(&["runs", "list", "-o", "json"]).expect(0))[0]["id"].clone();
    let filter = format!("name={}", run.as_str().unwrap().to_lowercase());
    let mut docker = std::process::Command::new("docker");
    let left = docker.args(["ps", "-q", "--filter", &filter]).output().unwrap().stdout;
    assert!(left.is_empty(), "{}", String::from_utf8_lossy(&left));
}

/// Waits until the process of the only run has written a heartbeat that is newer than `file`.
pub fn wait_for_heartbeat(tenon: &Tenon, file: &Path) {
    let written = file.metadata().unwrap();
    wait_until("a sign of life of the run", || {
        let runs = fs::read_dir(tenon.state_dir().join("kept/runs")).unwrap().flatten();
        let mut alive = runs.filter(|it| it.path().extension().is_some_and(|it| it == "alive"));
        alive.any(|alive| {
            let alive = alive.metadata().unwrap();
            (alive.mtime(), alive.mtime_nsec()) > (written.ctime(), written.ctime_nsec())
        })
    });
}

#[test]
fn without_a_name_the_newest_run_of_the_project_is_restored() {
    let tenon = Tenon::host();
    let [one, other] = ["one", "other"].map(|name| project(&tenon, name));
    fs::create_dir(one.join("inner")).unwrap();
    let remove = |file: &str, project: &str| {
        let source = format!("source={project}");
        tenon.run(&task(&format!("rm {file}")), &["-w", &source]).expect(0);
    };
    remove("a", "one");
    remove("b", "one");
    remove("a", "other");
    tenon.run(&task("true"), &["-w", "source=one"]).expect(0);

    restore_in(&tenon, &one.join("inner"), &[]).expect(0);
    assert!(one.join("b").exists() && !one.join("a").exists() && !other.join("a").exists());
    let elsewhere = tenon.dir().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    let none = restore_in(&tenon, &elsewhere, &[]).expect(2);
    assert!(none.stderr.contains("no run has removed or changed anything in"), "{}", none.stderr);
    // Both projects are children of this directory.
    restore_in(&tenon, tenon.dir(), &[]).expect(0);
    assert!(other.join("a").exists() && !one.join("a").exists());
}

#[test]
fn restores_are_undone_one_after_the_other() {
    let tenon = Tenon::host();
    let dir = project(&tenon, "project");
    let other = project(&tenon, "other");
    tenon.run(&task("rm a"), &["-w", "source=project"]).expect(0);
    tenon.run(&task("rm b"), &["-w", "source=project"]).expect(0);
    tenon.run(&task("rm c"), &["-w", "source=other"]).expect(0);
    let runs = json(&tenon.tenon(&["runs", "list", "-o", "json"]).expect(0));
    let first = runs[2]["id"].as_str().unwrap();
    let there = || ["a", "b"].map(|name| dir.join(name).exists());
    restore_in(&tenon, &dir, &[]).expect(0);
    restore_in(&tenon, &dir, &[first]).expect(0);
    restore_in(&tenon, &other, &[]).expect(0);
    assert_eq!(there(), [true, true]);
    fs::write(dir.join("c"), "mine").unwrap();

    let would = restore_in(&tenon, &dir, &["--undo", "--dry-run"]).expect(0).stdout;
    assert_eq!((would.as_str(), there()), ("- a\n", [true, true]));
    restore_in(&tenon, &dir, &["--undo"]).expect(0);
    assert_eq!(there(), [false, true]);
    restore_in(&tenon, &dir, &["--undo"]).expect(0);
    assert_eq!(there(), [false, false]);
    let none = restore_in(&tenon, &dir, &["--undo"]).expect(2);
    assert!(none.stderr.contains("there is no restore to undo"), "{}", none.stderr);
    assert_eq!(read(&dir, "c"), "mine");
    assert!(other.join("c").exists(), "another project's restore is left alone");
}
