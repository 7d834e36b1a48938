//! Tests of `tenon shell`: the shell has the environment of the step, reports what no longer
//! exists, and leaves nothing behind.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tenon_tests::terminal::Terminal;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, signal, wait_until};

/// A pipeline whose second task fails in its second step. This step uses variables, Secrets and
/// workspaces.
const PIPELINE: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: key}
stringData: {word: open-sesame}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: p}
spec:
  workspaces: [{name: scratch, emptyDir: {}}]
  pipelineSpec:
    workspaces: [{name: source}, {name: scratch}]
    tasks:
    - name: first
      taskSpec:
        results: [{name: version}]
        steps: [{name: s, image: busybox, script: printf 1.2 > $(results.version.path)}]
    - name: build
      params: [{name: version, value: $(tasks.first.results.version)}]
      workspaces: [{name: source}, {name: scratch}]
      taskSpec:
        params: [{name: version}]
        results: [{name: digest}]
        workspaces: [{name: source}, {name: scratch}]
        volumes: [{name: key, secret: {secretName: key}}]
        steps:
        - {name: prepare, image: busybox, script: printf abc > $(results.digest.path)}
        - name: compile
          image: busybox
          workingDir: $(workspaces.source.path)
          env:
          - {name: VERSION, value: $(params.version)}
          - {name: WORD, valueFrom: {secretKeyRef: {name: key, key: word}}}
          volumeMounts: [{name: key, mountPath: /keys}]
          script: |
            echo compiling
            echo object > $(workspaces.scratch.path)/object
            echo log > LOG
            exit 3
        - {name: after, image: busybox, script: echo never}
    finally: [{name: last, taskSpec: {steps: [{name: s, image: busybox, script: echo the end}]}}]
"#;

/// A command that prints the environment of the step, one part on each line.
const LOOK: &str = "echo $VERSION $WORD; cat /keys/word; echo; pwd; cat LOG /tekton/results/digest";

fn both() -> [Tenon; 2] {
    [Tenon::host(), Tenon::docker()]
}

/// Runs the pipeline with a local directory as its workspace.
fn run(tenon: &Tenon, more: &[&str]) -> CommandOutput {
    tenon.file("p.yaml", PIPELINE);
    fs::create_dir_all(tenon.dir().join("source")).unwrap();
    let args = ["run", "-f", "p.yaml", "-w", "source=source"];
    tenon.tenon(&[&args[..], more].concat())
}

fn latest(tenon: &Tenon) -> String {
    let said = tenon.tenon(&["runs", "show", "-o", "json"]).expect(0);
    let run: serde_json::Value = serde_json::from_str(&said.stdout).unwrap();
    run["id"].as_str().unwrap().to_owned()
}

/// Asserts that nothing is left of the latest run or its shells.
fn assert_nothing_left(tenon: &Tenon) {
    let run = latest(tenon);
    assert_eq!(tenon.directories_of(&run), Vec::<PathBuf>::new());
    if tenon.is_docker() {
        let filter = format!("label=tenon.run={run}");
        for list in [&["ps", "-aq"][..], &["images", "-q"]] {
            let left = Command::new("docker").args(list).args(["--filter", &filter]).output();
            assert_eq!(String::from_utf8_lossy(&left.unwrap().stdout), "", "docker {list:?}");
        }
    }
}

#[test]
fn a_command_runs_where_the_step_failed_without_a_terminal() {
    for tenon in both() {
        let said = run(&tenon, &[]).expect(5);
        let hint = "open a shell in the failed step: tenon shell latest build";
        assert!(said.stderr.contains(hint), "{}", said.stderr);

        let said = tenon.tenon(&["shell", "latest", "build", "--", "sh", "-c", LOOK]).expect(0);
        let want = "1.2 open-sesame\nopen-sesame\n/workspace/source\nlog\nabc";
        assert_eq!(said.stdout, want, "{}", said.stderr);
        let gone = "/workspace/scratch: empty, because the files were deleted with the run";
        assert!(said.stderr.contains(gone), "{}", said.stderr);
        assert_nothing_left(&tenon);

        // The command receives standard input, and its output and exit code are forwarded.
        let command = "cat; echo wrong >&2; exit 7";
        let mut command = tenon.command(&["shell", "latest", "first", "--", "sh", "-c", command]);
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();
        std::io::Write::write_all(&mut input, &[b'x'; 300_000]).unwrap();
        drop(input);
        let said = finish(child).expect(7);
        assert_eq!(said.stdout.len(), 300_000);
        assert!(said.stderr.ends_with("wrong\n"), "{}", said.stderr);

        // An interrupted command leaves nothing behind.
        let mut command = tenon.command(&["shell", "--", "sh", "-c", "echo here; sleep 864000"]);
        let out = tenon.dir().join("out");
        let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
        let _guard = KillOnPanic(child.id());
        wait_until("the command", || fs::read_to_string(&out).unwrap().contains("here"));
        signal(child.id(), Signal::INT);
        finish(child).expect(130);
        assert_nothing_left(&tenon);
    }
}

#[test]
fn a_shell_is_one_as_at_a_terminal() {
    for tenon in both() {
        run(&tenon, &["-q"]).expect(5);
        let mut shell = Terminal::start(tenon.command(&["shell"]));
        shell.until("step compile of build, which ended with exit code 3");
        shell.until("runs the step again");
        shell.until("/workspace/source");
        shell.type_in("echo $VERSION-$((40+2)); stty size\n");
        shell.until("1.2-42");
        shell.until("24 80");
        // Ctrl-C must interrupt the command in the shell. A single command prints and sleeps,
        // because a shell ignores Ctrl-C between two commands.
        shell.type_in("sh -c 'echo asleep-$((3+4)); exec sleep 864000'; echo awake\n");
        shell.until("asleep-7");
        shell.type_in("\x03");
        // Input before the next prompt would be discarded with the interrupted line.
        shell.until("^C");
        shell.until("/workspace/source");
        shell.type_in("echo back-$((1+1)); exit 9\n");
        shell.until("back-2");
        let said = shell.finish().expect(9);
        assert!(!said.stdout.contains("\nawake"), "{}", said.stdout);
        assert_nothing_left(&tenon);
    }
}

#[test]
fn a_shell_opens_in_the_place_of_a_step_before_its_files_go() {
    for tenon in both() {
        tenon.file("p.yaml", PIPELINE);
        fs::create_dir_all(tenon.dir().join("source")).unwrap();
        let args = ["run", "-f", "p.yaml", "-w", "source=source", "--on-failure", "shell"];
        let mut run = Terminal::start(tenon.command(&args));
        run.until("step compile of p-build ended with exit code 3");
        // Input before the first prompt may be lost.
        run.until("/workspace/source");
        run.type_in("cat /workspace/scratch/object; echo is-$WORD\n");
        run.until("object");
        run.until("is-open-sesame");
        assert!(!run.seen().contains("the end"), "finally waits: {}", run.seen());
        run.type_in("exit\n");
        run.until("the run continues");
        run.until("the end");
        let said = run.finish().expect(5);
        assert!(said.stdout.contains("p failed"), "{}", said.stdout);
        assert_nothing_left(&tenon);
    }
}

#[test]
fn what_a_step_has_left_in_its_container_is_there_while_it_is_kept() {
    let tenon = Tenon::docker();
    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec:\n  taskSpec:\n    steps: [{name: s, image: busybox, script: 'echo made > /made; echo kept > /workspace/kept; exit 1'}]\n";
    tenon.run(yaml, &["--keep"]).expect(5);
    let said = tenon.tenon(&["shell", "--", "cat", "/made", "/workspace/kept"]).expect(0);
    assert_eq!(said.stdout, "made\nkept\n", "{}", said.stderr);
    tenon.tenon(&["runs", "remove", "latest"]).expect(0);

    // Without `--keep`, the shell uses the unchanged image, and the files that the step wrote
    // are missing.
    tenon.run(yaml, &[]).expect(5);
    tenon.tenon(&["shell", "--", "cat", "/made"]).expect(1);
    assert_nothing_left(&tenon);
}

#[test]
fn a_run_that_succeeded_is_looked_into_where_it_ended() {
    let tenon = Tenon::host();
    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec:\n  taskSpec:\n    results: [{name: r}]\n    steps:\n    - {name: a, image: busybox, script: printf made > $(results.r.path)}\n    - {name: b, image: busybox, env: [{name: WHO, value: last}], script: 'true'}\n";
    tenon.run(yaml, &[]).expect(0);
    let look = "echo $WHO; cat /tekton/results/r";
    let said = tenon.tenon(&["shell", "--", "sh", "-c", look]).expect(0);
    assert_eq!(said.stdout, "last\nmade", "{}", said.stderr);
}

#[test]
fn where_there_is_no_shell_it_says_why() {
    let tenon = Tenon::host();
    let refused = |args: &[&str], code: i32, why: &str| {
        let said = tenon.tenon(args).expect(code);
        assert!(said.stderr.contains(why), "{args:?}: {}", said.stderr);
        assert_eq!(said.stdout, "");
    };
    refused(&["shell"], 2, "no runs");
    run(&tenon, &[]).expect(5);
    refused(&["shell", "nosuch"], 2, "nosuch");
    refused(&["shell", "latest", "nosuch"], 2, "started tasks: first, build, last");
    refused(
        &["shell", "latest", "build", "--step", "x"],
        2,
        "its steps are prepare, compile, after",
    );
    refused(&["shell", "latest", "build", "--attempt", "2"], 2, "no attempt 2");
    refused(&["run", "-f", "p.yaml", "--on-failure", "shell"], 2, "requires a terminal");

    // The steps of a run in progress are still in use.
    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: slow}\nspec:\n  taskSpec:\n    steps: [{name: s, image: busybox, script: 'echo on; sleep 864000'}]\n";
    tenon.file("slow.yaml", yaml);
    let out = tenon.dir().join("out");
    let mut command = tenon.command(&["run", "-f", "slow.yaml"]);
    let child = command.stdout(fs::File::create(&out).unwrap()).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the step", || fs::read_to_string(&out).unwrap().contains("on\n"));
    refused(&["shell", "slow"], 2, "still in progress");
    signal(child.id(), Signal::INT);
    finish(child).expect(130);
}

#[test]
fn an_image_that_is_not_there_is_named() {
    let tenon = Tenon::docker();
    let yaml = |image: &str| {
        format!(
            "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: t}}\nspec:\n  taskSpec:\n    steps: [{{name: s, image: '{image}', script: exit 1}}]\n"
        )
    };
    let absent = "registry.invalid/no/such:image";
    let said = tenon.run(&yaml(absent), &[]).expect(5);
    let told = said.stdout + &said.stderr;
    assert_eq!(told.matches("failed to pull the image").count(), 1, "{told}");
    assert!(!told.contains("open a shell"), "no step has failed: {told}");
    let said = tenon.tenon(&["shell"]).expect(2);
    assert!(said.stderr.contains("task t never started a step"), "{}", said.stderr);

    // The image was removed after the run.
    let own = format!("127.0.0.1:9/tenon-shell-test:{}", std::process::id());
    let docker = |args: &[&str]| {
        assert!(
            Command::new("docker").args(args).stdout(Stdio::null()).status().unwrap().success()
        );
    };
    docker(&["tag", "busybox", &own]);
    tenon.run(&yaml(&own), &[]).expect(5);
    docker(&["rmi", &own]);
    let said = tenon.tenon(&["shell", "--", "true"]).expect(3);
    assert!(said.stderr.contains(&own), "{}", said.stderr);
    assert_nothing_left(&tenon);
}
