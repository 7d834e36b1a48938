//! Tests of the first steps in a project: `tenon init`, and the commands that users try next.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish};

/// An image map that replaces public images with those from `cargo xtask images`.
const IMAGES: &str = "*/node:* tenon-test/node\n*/busybox:* tenon-test/busybox\n";

/// A project directory next to the state directory.
struct Project(Tenon);

impl Project {
    fn new(tenon: Tenon, files: &[(&str, &str)]) -> Project {
        let project = Project(tenon);
        fs::create_dir(project.0.dir().join("project")).unwrap();
        files.iter().for_each(|(name, text)| project.file(name, text));
        project
    }

    fn file(&self, name: &str, text: &str) {
        self.0.file(&format!("project/{name}"), text);
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.dir().join("project").join(name)).unwrap()
    }

    fn tenon(&self, args: &[&str]) -> CommandOutput {
        let mut command = self.0.command(args);
        finish(command.current_dir(self.0.dir().join("project")).spawn().unwrap())
    }
}

const NODE: [(&str, &str); 2] = [
    ("package.json", "{\"name\": \"sums\", \"version\": \"1.0.0\"}\n"),
    ("sum.test.js", "require('node:test')('sum', () => require('node:assert').equal(1 + 1, 2));\n"),
];
const C: (&str, &str) = ("main.c", "int main(void) { return 0; }\n");
const DOCKERFILE: [(&str, &str); 2] =
    [("Dockerfile", "FROM scratch\nCOPY --chown=1 site ./\n"), ("site/index.html", "hello\n")];

/// Asserts that the pipeline from `tenon init` succeeds without any options.
#[track_caller]
fn runs_green(tenon: Tenon, files: &[(&str, &str)], task: &str) {
    let project = Project::new(tenon, files);
    let said = project.tenon(&["init", "-o", "json"]).expect(0);
    let said: Value = serde_json::from_str(&said.stdout).unwrap();
    assert_eq!(said["next"], "tenon run");
    project.tenon(&["validate"]).expect(0);
    let run = project.tenon(&["run", "-o", "json"]).expect(0);
    let ends: Vec<Value> = run.events().into_iter().filter(|it| it["kind"] == "task-end").collect();
    assert_eq!((ends.len(), &ends[0]["task"]), (1, &task.into()), "{ends:?}");
}

#[test]
fn a_first_pipeline_runs_green_as_it_is() {
    let docker = || {
        let tenon = Tenon::docker();
        let images = tenon.file("images", IMAGES).display().to_string();
        tenon.with_env("TENON_IMAGE_MAP", &images)
    };
    runs_green(docker(), &NODE, "node");
    runs_green(docker(), &[("notes.txt", "")], "hello");
    runs_green(Tenon::host(), &[C], "c");
    runs_green(Tenon::host(), &[("notes.txt", "")], "hello");
}

#[test]
fn a_dockerfile_needs_rights_but_does_not_prevent_the_tests() {
    let rights = "tenon run --backend containers --allow-user-namespaces";
    let project = Project::new(Tenon::host(), &[C, DOCKERFILE[0], DOCKERFILE[1]]);
    let report = project.tenon(&["init"]).expect(0).stdout;
    assert!(report.contains("found a container image (Dockerfile)"), "{report}");
    assert!(report.contains(&format!("  {rights} -p enable=dockerfile\n")), "{report}");
    assert!(report.ends_with(":\n  tenon run\n"), "{report}");
    let events = project.tenon(&["run", "-o", "json"]).expect(0).events();
    let ends = events.iter().filter(|event| event["kind"] == "task-end");
    assert_eq!(ends.map(|event| &event["task"]).collect::<Vec<_>>(), ["c"]);

    let alone = Project::new(Tenon::docker(), &DOCKERFILE);
    let report = alone.tenon(&["init"]).expect(0).stdout;
    assert!(report.ends_with(&format!("Now run it:\n  {rights}\n")), "{report}");
    let refused = alone.tenon(&["run"]).expect(5);
    let output = refused.stdout + &refused.stderr;
    assert!(output.contains("asks for a privileged container"), "{output}");
}

#[test]
fn from_a_first_pipeline_to_a_failure_and_on_from_there() {
    let broken = ("core/main.c", "int main(void) { return nothing; }\n");
    let project = Project::new(Tenon::host(), &[broken, ("lib/main.c", C.1)]);
    let said = project.tenon(&["init"]).expect(0);
    for line in [
        "found C or C++ (core/main.c): task c-core\n",
        "found C or C++ (lib/main.c): task c-lib\n",
        "Now run it:\n  tenon run\n",
    ] {
        assert!(said.stdout.contains(line), "{}", said.stdout);
    }
    let failed = project.tenon(&["run"]).expect(5);
    assert!(failed.stdout.contains("main.c:1"), "{}", failed.stdout);
    project.file(broken.0, C.1);
    let again =
        project.tenon(&["runs", "rerun", "latest", "--from-failed", "-o", "json"]).expect(0);
    let of = |kind: &str| {
        let events = again.events().into_iter().filter(|event| event["kind"] == kind);
        events.map(|event| event["task"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!((of("task-skip"), of("task-end")), (vec!["c-lib".into()], vec!["c-core".into()]));
    let alone = project.tenon(&["run", "--task", "c-core", "-o", "json"]).expect(0);
    let starts = alone.events().into_iter().filter(|event| event["kind"] == "task-start");
    assert_eq!(starts.count(), 1);
}

/// A workflow with a matrix, a cache, an artifact that a second job reads, and a deployment.
const WORKFLOW: &str = "\
on: pull_request
jobs:
  build:
    runs-on: ubuntu-latest
    strategy: {matrix: {part: [one, two]}}
    steps:
    - uses: actions/checkout@v4
    - uses: actions/cache@v4
      with: {path: runs, key: '${{ matrix.part }}'}
    - run: |
        echo x >> runs; mkdir out
        echo ${{ matrix.part }} $(cat input.txt) $(wc -l < runs) > out/result; rm input.txt
    - uses: actions/upload-artifact@v4
      with: {name: '${{ matrix.part }}', path: out}
  report:
    needs: build
    steps:
    - uses: actions/download-artifact@v4
    - run: echo seen $(cat one/result two/result)
    - uses: codecov/codecov-action@v5
  deploy:
    needs: report
    steps: [{run: echo shipping now}]
";

#[test]
fn an_imported_workflow_runs_here_and_on_a_cluster_and_deploys_only_on_request() {
    let files = [(".github/workflows/ci.yml", WORKFLOW), ("input.txt", "in")];
    let project = Project::new(Tenon::host(), &files);
    let said = project.tenon(&["init"]).expect(0).stdout;
    assert!(said.contains(".github/workflows/ci.yml:20: step \"codecov/"), "{said}");
    assert!(said.contains("ci.yml:8: each run starts without `runs`"), "{said}");
    let first = project.tenon(&["run"]).expect(0).stdout;
    assert!(first.contains("seen one in 1 two in 1") && !first.contains("shipping"), "{first}");
    let second = project.tenon(&["run", "-p", "enable=deploy"]).expect(0).stdout;
    assert!(second.contains("seen one in 1 two in 1") && second.contains("shipping"), "{second}");
    assert_eq!(project.read("input.txt"), "in", "each task works on its own copy");

    let fleet = Fleet::start_on(Tenon::host(), 1, &[]);
    let run = project.tenon(&["run", "--server", &fleet.servers()]).expect(0).stdout;
    assert!(run.contains("seen one in 1 two in 1"), "{run}");
}

#[test]
fn an_invalid_file_that_the_user_has_selected_changes_nothing() {
    let project = Project::new(Tenon::host(), &[C, (".gitlab-ci.yml", "test:\n  script: [\n")]);
    let refused = project.tenon(&["init", "--from", ".gitlab-ci.yml"]).expect(4);
    assert!(refused.stderr.contains("[init/invalid-file]"), "{}", refused.stderr);
    assert!(!project.0.dir().join("project/.tekton").exists());
    let said = project.tenon(&["init"]).expect(0).stdout;
    assert!(said.contains("task c\n") && said.contains("not valid YAML"), "{said}");
}

#[test]
fn what_is_there_stays() {
    let project = Project::new(Tenon::host(), &[C, ("tenon.toml", "[run]\nquiet = true\n")]);
    let dry = project.tenon(&["init", "--dry-run"]).expect(0);
    assert!(dry.stdout.contains("kind: Pipeline") && dry.stderr.contains("nothing was written"));
    assert!(!project.0.dir().join("project/.tekton").exists());
    let said = project.tenon(&["init"]).expect(0);
    assert!(said.stdout.ends_with("tenon run -w source=.\n"), "{}", said.stdout);
    assert_eq!(project.read("tenon.toml"), "[run]\nquiet = true\n");
    project.tenon(&["run", "-w", "source=."]).expect(0);
    // The schema that the file refers to exists.
    let first = project.read(".tekton/pipeline.yaml");
    let schema = first.lines().next().unwrap().strip_prefix("# yaml-language-server: $schema=");
    let schema = project.read(&format!(".tekton/{}", schema.unwrap()));
    let printed: Value =
        serde_json::from_str(&project.tenon(&["schema"]).expect(0).stdout).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&schema).unwrap(), printed);

    project.file(".tekton/pipeline.yaml", "mine");
    let refused = project.tenon(&["init"]).expect(2);
    assert!(
        refused.stderr.contains("already has a pipeline: .tekton/pipeline.yaml"),
        "{}",
        refused.stderr
    );
    assert_eq!(project.read(".tekton/pipeline.yaml"), "mine");
    project.file(".tekton/tasks/other.yaml", "apiVersion: v1\nkind: ConfigMap\n");
    let forced = project.tenon(&["init", "--force"]).expect(0);
    assert!(forced.stdout.contains("tenon run -f .tekton/pipeline.yaml -w source=."));
    assert_eq!(project.read(".tekton/pipeline.yaml"), first);
}

#[test]
fn files_of_other_systems_lead_to_a_first_pipeline() {
    let workflow = "on: [push]\njobs:\n  test:\n    runs-on: ubuntu-latest\n    steps:\n    - run: echo ${{ github.sha }}\n";
    let project = Project::new(Tenon::host(), &[(".github/workflows/ci.yml", workflow)]);
    for args in [
        ["run", "-f", ".github/workflows/ci.yml"],
        ["validate", "-f", ".github/workflows/ci.yml"],
        ["run", "-f", ".github/workflows"],
    ] {
        let said = project.tenon(&args).expect(4);
        let told = said.stdout + &said.stderr;
        assert!(
            told.contains("GitHub Actions") && told.contains("`tenon init`"),
            "{args:?}: {told}"
        );
    }
    let nothing = project.tenon(&["run"]).expect(2);
    assert!(nothing.stderr.contains("`tenon init`"), "{}", nothing.stderr);
}

/// A Pipeline whose last task takes a param, a result and a workspace, and runs only on Sundays.
const RELEASE: &str = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: release}
spec:
  params: [{name: to, default: staging}, {name: revision}]
  workspaces: [{name: source}, {name: cache}]
  tasks:
  - name: build
    params: [{name: revision, value: $(params.revision)}]
    workspaces: [{name: source}]
    taskSpec:
      params: [{name: revision}]
      workspaces: [{name: source}]
      results: [{name: image}]
      steps: [{name: s, image: busybox, script: 'printf app > $(results.image.path)'}]
  - name: deploy
    runAfter: [build]
    when: [{input: $(tasks.build.results.image), operator: in, values: [never]}]
    params: [{name: image, value: $(tasks.build.results.image)}]
    workspaces: [{name: source}]
    taskSpec:
      params: [{name: image}]
      workspaces: [{name: source}]
      steps: [{name: s, image: busybox, script: 'echo deploying $(params.image) to $(params.to); ls $(workspaces.source.path)'}]
  finally:
  - name: tell
    params: [{name: how, value: $(tasks.deploy.status)}]
    taskSpec: {params: [{name: how}], steps: [{name: s, image: busybox, script: 'echo it $(params.how)'}]}
"#;

#[test]
fn one_task_of_a_pipeline_runs_alone() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("src/a-file", "");
    let here = |args: &[&str]| fleet.tenon.run(RELEASE, args);
    let there = |args: &[&str]| fleet.run(RELEASE, args);
    for run in [&here as &dyn Fn(&[&str]) -> CommandOutput, &there] {
        let missing = run(&["--task", "deploy"]).expect(2);
        let needed = "needs -p tasks.build.results.image=… -w source=DIR\n";
        assert!(missing.stderr.contains(needed), "{}", missing.stderr);
        let image = "tasks.build.results.image=app:2";
        let args = ["--task", "deploy", "-p", image, "-w", "source=src", "-o", "json"];
        assert_eq!(run(&args).expect(0).log(), ["deploying app:2 to staging", "a-file"]);
        let args = ["--pipeline", "release", "--task", "tell", "-o", "json"];
        assert_eq!(run(&args).expect(0).log(), ["it Succeeded"]);
    }
    let unknown = here(&["--task", "deplyo"]).expect(2);
    assert!(unknown.stderr.contains("did you mean \"deploy\"?"), "{}", unknown.stderr);
    let twice = format!("{RELEASE}---\n{}", RELEASE.replace("name: release", "name: other"));
    let several = fleet.tenon.run(&twice, &["--task", "tell"]).expect(2);
    assert!(several.stderr.contains("--pipeline release"), "{}", several.stderr);
}

#[test]
fn a_secret_of_the_environment_reaches_a_step_and_nothing_else() {
    let fleet =
        Fleet::start_on(Tenon::host().with_env("DEPLOY_TOKEN", "hunter2-of-the-caller"), 1, &[]);
    let step = |script: &str| {
        format!(
            "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: t}}\nspec: {{taskSpec: {{steps: [{{name: s, \
             image: x, env: [{{name: TOKEN, valueFrom: {{secretKeyRef: {{name: deploy, key: token}}}}}}], \
             script: '{script}'}}]}}}}\n"
        )
    };
    let task = step("echo ${#TOKEN} $TOKEN");
    let secret = ["--secret", "deploy:token=DEPLOY_TOKEN", "-o", "json"];
    for said in [fleet.tenon.run(&task, &secret), fleet.run(&task, &secret)] {
        assert_eq!(said.expect(0).log(), ["21 ***"]);
    }
    // A rerun reads the Secret again from its original source.
    let again = fleet.tenon.tenon(&["runs", "rerun", "latest", "-o", "json"]).expect(0);
    assert_eq!(again.log(), ["21 ***"]);
    let found = Command::new("grep")
        .args(["-r", "-l", "hunter2-of-the-caller"])
        .arg(fleet.tenon.state_dir())
        .stdout(Stdio::piped())
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    let unset = fleet.tenon.run(&task, &["--secret", "deploy:token=NO_SUCH_TOKEN"]).expect(2);
    assert!(unset.stderr.contains("the variable NO_SUCH_TOKEN is not set"), "{}", unset.stderr);
    // The rerun of a run that lacked the Secret can receive it.
    fleet.tenon.run(&task, &[]).expect(5);
    let args = ["runs", "rerun", "latest", "--secret", "deploy:token=DEPLOY_TOKEN", "-o", "json"];
    assert_eq!(fleet.tenon.tenon(&args).expect(0).log(), ["21 ***"]);
}

/// Returns the completions that Bash offers at the end of a command line.
fn offered(project: &Project, line: &[&str]) -> Vec<String> {
    let script = r#"
        PATH="$1:$PATH"; shift
        source <(tenon completions bash)
        COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); COMP_TYPE=9
        _tenon tenon "${@: -1}" "${COMP_WORDS[COMP_CWORD-1]}"
        printf '%s\n' "${COMPREPLY[@]}"
    "#;
    let binary = tenon_tests::binary();
    let mut bash = Command::new("bash");
    bash.args(["--norc", "-c", script, "bash"]).arg(binary.parent().unwrap()).args(line);
    // Bash gets the same environment as `tenon` in all other tests.
    let settings = project.0.command(&[]);
    bash.envs(settings.get_envs().filter_map(|(name, value)| Some((name, value?))));
    bash.current_dir(project.0.dir().join("project")).stdin(Stdio::null());
    let said =
        finish(bash.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()).expect(0);
    assert_eq!(said.stderr, "");
    said.stdout.lines().map(str::to_owned).collect()
}

#[test]
fn a_shell_offers_names() {
    let project = Project::new(Tenon::host(), &[C, DOCKERFILE[0], DOCKERFILE[1]]);
    let offered = |line: &[&str]| offered(&project, line);
    assert_eq!(offered(&["tenon", "ini"]), ["init"]);
    project.tenon(&["init"]).expect(0);
    project.file("release.yaml", RELEASE);
    assert_eq!(offered(&["tenon", "run", "--task", ""]), ["c", "dockerfile"]);
    assert_eq!(offered(&["tenon", "run", "--pipeline", ""]), ["ci"]);
    let of_file = |flag: &str| offered(&["tenon", "run", "-f", "release.yaml", flag, ""]);
    assert_eq!(of_file("--task"), ["build", "deploy", "tell"]);
    assert_eq!(of_file("-p"), ["revision=", "to="]);
    assert_eq!(of_file("-w"), ["cache=", "source="]);
    project.file("x;id.yaml", "");
    assert_eq!(offered(&["tenon", "run", "-f", "x"]), [r"x\;id.yaml"]);
    project.tenon(&["run", "--task", "c"]).expect(0);
    let runs = offered(&["tenon", "logs", ""]);
    assert!(runs.len() == 2 && runs[0] == "latest" && runs[1].starts_with("c-run-"), "{runs:?}");
    for command in ["show", "rerun", "cancel", "remove"] {
        assert_eq!(offered(&["tenon", "runs", command, ""]), runs, "{command}");
    }
    assert_eq!(offered(&["tenon", "runs", "show", "c-r"]), runs[1..]);
}
