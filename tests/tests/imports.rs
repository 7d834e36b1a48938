//! Compares pipelines from `tenon init` with the recorded results of act and gitlab-ci-local.
//! `tests/imports/README.md` describes the cases.

use tenon_tests::{CommandOutput, Tenon, finish};

use crate::repositories::world::{World, runs};

/// The exit code of `tenon run` for a failed run.
const FAILED: i32 = 5;
const WORKFLOW: &str = ".github/workflows/ci.yml";
const GITLAB: &str = ".gitlab-ci.yml";

/// A project directory next to the state directory.
struct Project(Tenon);

impl Project {
    /// Creates a project with these files, and runs `tenon init` in it.
    fn import<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> (Project, String) {
        let project = Project(Tenon::host());
        files.into_iter().for_each(|(name, text)| project.write(name, text));
        let report = project.tenon(&["init"]).expect(0).stdout;
        (project, report)
    }

    fn write(&self, name: &str, text: &str) {
        self.0.file(&format!("project/{name}"), &format!("{}\n", text.trim_end()));
    }

    fn tenon(&self, args: &[&str]) -> CommandOutput {
        let mut command = self.0.command(args);
        finish(command.current_dir(self.0.dir().join("project")).spawn().unwrap())
    }

    /// Runs the pipeline. Returns `green` or `red`, followed by the sorted marker lines.
    fn result(&self) -> String {
        let run = self.tenon(&["run", "-o", "json"]);
        assert!([0, FAILED].contains(&run.code), "{run:?}");
        let mut words = run.log();
        words.retain(|line| line.starts_with('@'));
        words.sort();
        words.insert(0, if run.code == 0 { "green" } else { "red" }.to_owned());
        words.join(" ")
    }

    fn accept_gaps(&self) {
        self.tenon(&["init", "--accept", "all"]).expect(0);
    }
}

fn compare_with_recorded_results(cases: &str) {
    let mut differences = Vec::new();
    for case in cases.strip_prefix("== ").unwrap().split("\n== ") {
        let mut sections = case.split("\n-- ");
        let header = sections.next().unwrap();
        let field = |name: &str| header.lines().find_map(|line| line.strip_prefix(name));
        let expected = field("documented: ").or(field("recorded: ")).unwrap();
        let (project, report) =
            Project::import(sections.map(|file| file.split_once('\n').unwrap()));
        let has_gaps = field("accepted: ").is_some();
        if has_gaps {
            project.accept_gaps();
        }
        let result = project.result();
        if result != expected || report.contains("not-imported") != has_gaps {
            differences.push(format!("{header}\ntenon: {result}\n{report}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn github_steps_have_their_recorded_results() {
    compare_with_recorded_results(include_str!("../imports/github-steps.txt"));
}

#[test]
fn github_jobs_have_their_recorded_results() {
    compare_with_recorded_results(include_str!("../imports/github-jobs.txt"));
}

#[test]
fn gitlab_jobs_have_their_recorded_results() {
    compare_with_recorded_results(include_str!("../imports/gitlab.txt"));
}

#[test]
fn untranslated_parts_fail_after_the_tests_until_the_user_accepts_them() {
    let workflow = "\
on: pull_request
jobs:
  test:
    steps:
    - uses: example/lint@v1
    - run: echo @tested
  shared: {uses: example/ci/.github/workflows/all.yml@v1}";
    let (project, report) = Project::import([(WORKFLOW, workflow)]);
    assert!(report.contains("The pipeline fails, because"), "{report}");
    assert!(report.contains("tenon init --detect"), "{report}");
    project.tenon(&["init", "--accept", "ci.yml:1"]).expect(2);
    for line in [5, 7] {
        let location = format!("{WORKFLOW}:{line}");
        let log = project.tenon(&["run", "-o", "json"]).expect(FAILED).log().join("\n");
        for part in ["@tested", &format!("\n  {location}: "), "tenon init --accept"] {
            assert!(log.contains(part), "{log}");
        }
        project.tenon(&["init", "--accept", &location]).expect(0);
    }
    let schema = project.0.dir().join("project/.tekton/.schema");
    std::fs::remove_file(&schema).unwrap();
    let log = project.tenon(&["run"]).expect(0).stdout;
    assert!(log.contains("skipped: it calls the workflow") && schema.exists(), "{log}");
    project.tenon(&["init", "--force"]).expect(0);
    assert_eq!(project.result(), "green @tested");
}

#[test]
fn a_script_that_reads_an_unset_variable_fails_even_if_no_job_names_it() {
    let check = r#"if [ "$CI_COMMIT_BRANCH" = "$CI_DEFAULT_BRANCH" ]; then exit 1; fi"#;
    let (project, report) = Project::import([
        (GITLAB, "test:\n  script:\n  - for file in .ci/*.sh; do sh $file; done"),
        (".ci/branch.sh", check),
        (".gitignore", "out/"),
        ("out/ignored.sh", check),
        ("vendor/foreign.sh", check),
    ]);
    let gaps: Vec<&str> = report.lines().filter(|it| it.contains("$CI_DEFAULT_BRANCH")).collect();
    assert!(gaps.len() == 1 && gaps[0].starts_with("  .ci/branch.sh:1: "), "{report}");
    assert_eq!(project.result(), "red");
    project.accept_gaps();
    assert_eq!(project.result(), "green");
}

#[test]
fn a_check_for_pushes_fails_on_the_main_branch_of_a_connected_repository() {
    let workflow = r#"
on: {push: {branches: [main]}, pull_request: }
jobs:
  test:
    steps:
    - uses: actions/checkout@v4
    - run: echo "@$GITHUB_EVENT_NAME ${{ github.ref }} ${{ github.event.pull_request.head.sha || github.sha }}"
    - run: test $GITHUB_SHA = $(git rev-parse HEAD)
    - run: if [ "$GITHUB_EVENT_NAME" = push ]; then test -f CHANGELOG.md; fi
"#;
    let world = World::start();
    let app = world.repository("app", &["--forge", "github"], &[(WORKFLOW, workflow)]);
    for command in ["init", "run"] {
        let mut command = world.fleet.tenon.command(&[command]);
        finish(command.current_dir(&app.work).spawn().unwrap()).expect(0);
    }
    let assert_run = |delivery: &serde_json::Value, status: &str, line: &str| {
        let run = runs(delivery)[0].1;
        let (ended, log) = (world.ended(run), world.log(run));
        assert!(ended["status"] == status && log.contains(line), "{ended:#}\n{log}");
    };

    let commit = app.commit("main", &[], "Add the pipeline");
    let pushed = app.tells("push", &app.push("main", &"0".repeat(40), &commit));
    assert_run(&pushed, "failed", &format!("@push refs/heads/main {commit}"));

    let commit = app.commit("topic-7", &[("notes.txt", "text")], "Propose it");
    let opened = app.changed("opened", &app.request(7, "main", &[]));
    assert_run(&opened, "succeeded", &format!("@pull_request refs/pull/7/merge {commit}"));
}

#[test]
fn a_pull_request_does_not_start_the_workflow_of_the_main_branch() {
    let workflow = |on: &str, word: &str| {
        format!("on: {on}\njobs: {{{word}: {{steps: [{{run: echo @{word}}}]}}}}")
    };
    let (project, _) = Project::import([
        (WORKFLOW, workflow("pull_request", "test").as_str()),
        (".github/workflows/lint.yml", &workflow("push", "lint")),
        (".github/workflows/site.yml", &workflow("{push: {branches: [main]}}", "site")),
    ]);
    let script =
        "git init -q -b main && git add -A && git commit -qm first && git switch -qc topic";
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", script]).current_dir(project.0.dir().join("project"));
    for role in ["AUTHOR", "COMMITTER"] {
        shell.env(format!("GIT_{role}_NAME"), "t").env(format!("GIT_{role}_EMAIL"), "t@a.test");
    }
    assert!(shell.status().unwrap().success());
    let request = ["run", "--event", "pull_request", "--branch", "main", "-o", "json"];
    let mut lines = project.tenon(&request).expect(0).log();
    lines.retain(|line| line.starts_with('@'));
    assert_eq!(lines, ["@test"]);
    assert_eq!(project.result(), "green @lint @test");
}

#[test]
fn a_task_without_its_filter_runs_no_step_until_the_user_accepts_that() {
    let workflow = "\
on: {pull_request: {types: [opened]}}
jobs: {greet: {steps: [{run: echo @first}, {run: echo @last, if: always()}]}}";
    let (project, _) = Project::import([(WORKFLOW, workflow)]);
    assert_eq!(project.result(), "red");
    project.accept_gaps();
    assert_eq!(project.result(), "green @first @last");
}

#[test]
fn a_job_gets_no_files_of_an_earlier_run() {
    let artifact = "\
build: {stage: build, allow_failure: true, script: [sh build.sh], artifacts: {paths: [out]}}
test: {script: [cat out]}";
    let cache = "\
cache: {key: $CI_COMMIT_SHA, paths: [out]}
build: {stage: build, allow_failure: true, script: [sh build.sh]}
test: {script: [cat out]}";
    let upload = "\
on: pull_request
jobs:
  build:
    continue-on-error: true
    steps:
    - uses: actions/checkout@v4
    - run: sh build.sh
    - {uses: actions/upload-artifact@v4, with: {path: out}}
  test:
    needs: build
    steps: [{uses: actions/download-artifact@v4}, {run: cat artifact/out}]";
    for file in [(GITLAB, artifact), (GITLAB, cache), (WORKFLOW, upload)] {
        let (project, _) = Project::import([file, ("build.sh", "echo @built > out")]);
        assert_eq!([project.result(), project.result()], ["green @built"; 2], "{}", file.1);
        project.write("build.sh", "exit 1");
        assert_eq!(project.result(), "red", "{}", file.1);
    }
}

#[test]
fn the_files_of_tenon_are_not_changes_of_a_job() {
    let workflow = "\
on: pull_request
jobs:
  test:
    steps:
    - uses: actions/checkout@v4
    - run: git status --porcelain | sed 's/^.../@/'";
    let (project, _) = Project::import([(WORKFLOW, workflow)]);
    let mut git = std::process::Command::new("git");
    git.args(["init", "--quiet"]).current_dir(project.0.dir().join("project"));
    assert!(git.status().unwrap().success());
    assert_eq!(project.result(), "green @.github/");
}

#[test]
fn a_step_ends_at_its_timeout() {
    let workflow = "on: push\njobs: {test: {steps: [{run: sleep 600, timeout-minutes: 0.01}]}}";
    assert_eq!(Project::import([(WORKFLOW, workflow)]).0.result(), "red");
}

#[test]
fn steps_share_a_machine_and_report_their_own_results() {
    let workflow = "\
on: pull_request
jobs:
  test:
    steps:
    - {name: Serve, run: 'mkfifo /tmp/in /tmp/out; (cat /tmp/in; echo @answer > /tmp/out) &'}
    - {name: Ask, run: 'echo @question > /tmp/in; cat /tmp/out', timeout-minutes: 1}
    - {name: Early, run: echo @early, if: failure()}
    - {name: Tolerated, run: exit 2, continue-on-error: true}
    - {name: Fail, run: '[[ a = b ]]'}
    - {name: Report, run: echo @report, if: failure()}
    - {name: Late, run: echo @late}
    - {name: Clean, run: echo @clean, if: always()}";
    let run = Project::import([(WORKFLOW, workflow)]).0.tenon(&["run"]).expect(FAILED);
    let log = run.stdout + &run.stderr;
    for line in ["ask] @question", "ask] @answer", "report] @report", "clean] @clean"] {
        assert!(log.contains(line), "{log}");
    }
    assert!(!log.contains("Bash syntax"), "{log}");
    assert!(!log.contains("@early") && !log.contains("@late"), "{log}");
}

#[test]
fn a_job_that_does_not_write_its_test_report_fails() {
    let job = "test:
  parallel: 2
  script: ['sh run-tests r$CI_NODE_INDEX.xml']
  artifacts: {reports: {junit: r$CI_NODE_INDEX.xml}}";
    let (project, _) = Project::import([(GITLAB, job)]);
    for (tests, result) in [
        ("echo '<testsuite><testcase/></testsuite>' > $1", "green"),
        ("echo '<testsuite><testcase/>' > $1", "red"),
        ("exit 0", "red"),
    ] {
        project.write("run-tests", tests);
        assert_eq!(project.result(), result, "{tests}");
    }
}
