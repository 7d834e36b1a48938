//! Tests of runs that a person or a schedule starts from the files of a repository.

use tenon_tests::wait_until;

use super::git;
use super::world::World;

/// Returns a PipelineRun without triggers that prints its param, its commit, its event and a word.
fn greeting(name: &str, word: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {{name: {name}}}
spec:
  pipelineSpec:
    params: [{{name: stage, default: test}}]
    tasks:
    - name: t
      taskSpec: {{steps: [{{image: busybox, script: 'echo {word} $(params.stage) {{{{ revision }}}} {{{{ event }}}} {{{{ event_type }}}}'}}]}}
"
    )
}

#[test]
fn a_person_starts_a_pipeline_for_a_branch_or_a_tag() {
    let world = World::start();
    let (ci, release) = (greeting("ci", "testing"), greeting("release", "releasing"));
    let files = [(".tekton/ci.yaml", &*ci), (".tekton/release.yaml", &*release)];
    let app = world.repository("app", &["--forge", "github"], &files);
    let tagged = app.commit("main", &[], "Release it");
    git(&app.work, &["tag", "--annotate", "--message=First", "v1"]);
    git(&app.work, &["push", "--quiet", "origin", "v1"]);
    let changed = app.commit("topic", &[(".tekton/ci.yaml", &greeting("ci", "trying"))], "Try it");

    for (args, branch, output) in [
        (&["ci"][..], "main", format!("testing test {tagged} manual manual")),
        (&["ci", "--branch", "topic"], "topic", format!("trying test {changed}")),
        (
            &["release", "--tag", "v1", "-p", "stage=production"],
            "refs/tags/v1",
            format!("releasing production {tagged}"),
        ),
    ] {
        let run = world.fleet.json(&[&["repos", "start", "app"], args].concat());
        let id = run["id"].as_str().unwrap();
        let run = world.ended(id);
        assert_eq!([&run["repository"], &run["branch"]], ["app", branch], "{run}");
        assert!(world.log(id).contains(&output), "{args:?}: {}", world.log(id));
    }
    assert_eq!(app.statuses(&tagged), []);

    for (args, problem) in [
        (&[][..], "choose one of ci, release"),
        (&["ci", "--branch", "v1"], "invalid/git-ref"),
        (&["ci", "-p", "stages=test"], "has no param \"stages\""),
    ] {
        let refused = world.fleet.ask(&[&["repos", "start", "app"], args].concat()).stderr;
        assert!(refused.contains(problem), "{args:?}: {refused}");
    }
}

#[test]
fn a_file_declares_a_schedule_that_validate_checks() {
    let nightly = |cron: &str| {
        let metadata = format!("nightly, annotations: {{tenon.dev/schedule: '{cron}'}}");
        greeting(&metadata, "checking")
    };
    let world = World::start();
    let invalid = world.fleet.tenon.file("invalid.yaml", &nightly("0 24 * * *"));
    let error = world.fleet.tenon.tenon(&["validate", "-f", invalid.to_str().unwrap()]).stderr;
    assert!(error.contains("invalid.yaml:3:62: error: tenon.dev/schedule"), "{error}");

    let files = [(".tekton/nightly.yaml", &*nightly("0 3 29 2 *"))];
    world.repository("app", &["--forge", "github"], &files);
    let list = || world.fleet.ask(&["schedules", "list"]).stdout;
    let has_row = || list().lines().any(|row| row.ends_with("T03:00Z  nightly.yaml"));
    wait_until("the schedule of the file", has_row);
    let started = world.fleet.json(&["schedules", "start", "app:nightly"]);
    let id = started["id"].as_str().unwrap();
    world.ended(id);
    assert!(world.log(id).contains("schedule schedule"), "{}", world.log(id));
}

#[test]
fn a_schedule_follows_a_branch_and_can_start_at_once() {
    let world = World::start();
    let file = ".tekton/nightly.yaml";
    let app =
        world.repository("app", &["--forge", "github"], &[(file, &greeting("nightly", "old"))]);
    world.fleet.ask(&["schedules", "add", "0 3 29 2 *", "--repository", "app"]).expect(0);
    let commit = app.commit("main", &[(file, &greeting("nightly", "new"))], "Change it");

    let started = world.fleet.json(&["schedules", "start", "app-nightly"]);
    let id = started["id"].as_str().unwrap();
    let run = world.ended(id);
    assert_eq!([&run["origin"]["kind"], &run["origin"]["name"]], ["schedule", "app-nightly"]);
    assert_eq!([&run["repository"], &run["commit"]], ["app", &*commit]);
    assert!(world.log(id).contains(&format!("new test {commit} schedule schedule")));
    assert!(
        world.fleet.ask(&["runs", "show", id]).stdout.contains("started by schedule app-nightly")
    );
}
