//! Tests of `tenon shell` on a cluster: the shell has the environment of the step, and closes if
//! either side disconnects.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tenon_tests::fleet::Fleet;
use tenon_tests::process::Process;
use tenon_tests::terminal::Terminal;
use tenon_tests::{KillOnPanic, Tenon, finish, signal, wait_until};

use super::on_both;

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
  pipelineSpec:
    workspaces: [{name: source}]
    tasks:
    - name: first
      taskSpec:
        results: [{name: version}]
        steps: [{name: s, image: busybox, script: printf 1.2 > $(results.version.path)}]
    - name: build
      params: [{name: version, value: $(tasks.first.results.version)}]
      workspaces: [{name: source}]
      taskSpec:
        params: [{name: version}]
        results: [{name: digest}]
        workspaces: [{name: source}]
        steps:
        - {name: prepare, image: busybox, script: printf abc > $(results.digest.path)}
        - name: compile
          image: busybox
          workingDir: $(workspaces.source.path)
          env:
          - {name: VERSION, value: $(params.version)}
          - {name: WORD, valueFrom: {secretKeyRef: {name: key, key: word}}}
          script: echo log >> LOG; exit 3
"#;

/// Runs the failing pipeline, and returns the shell command that its output suggests.
fn fail(fleet: &Fleet) -> Vec<String> {
    fleet.tenon.file("source/LOG", "sent\n");
    let said = fleet.run(PIPELINE, &["-w", "source=source"]).expect(5);
    let hint = said
        .stderr
        .lines()
        .find_map(|line| line.strip_prefix("open a shell in the failed step: tenon "));
    let hint = hint.unwrap_or_else(|| panic!("no command: {}", said.stderr));
    hint.split(' ').map(str::to_owned).collect()
}

fn command(tenon: &Tenon, shell: &[String], more: &[&str]) -> Command {
    let args: Vec<&str> = shell.iter().map(String::as_str).chain(more.iter().copied()).collect();
    tenon.command(&args)
}

/// Returns the container IDs and directory paths that the agent has for a run, including those that
/// `tenon shell` has created.
fn things_of(fleet: &Fleet, run: &str) -> BTreeSet<String> {
    let mut command = Command::new("docker");
    command.args(["ps", "-aq", "--filter", &format!("label=tenon.run={run}")]);
    let containers = match fleet.tenon.is_docker() {
        true => String::from_utf8(command.output().unwrap().stdout).unwrap(),
        false => String::new(),
    };
    let directories = fleet.tenon.directories_of(run);
    let directories = directories.iter().map(|path| path.display().to_string());
    containers.lines().map(str::to_owned).chain(directories).collect()
}

#[test]
fn a_shell_has_what_the_step_had_on_its_agent() {
    on_both(|tenon| {
        let fleet = Fleet::start_on(tenon, 1, &[]);
        let shell = fail(&fleet);
        let (tenon, run) = (&fleet.tenon, &shell[1]);
        // The agent cleans up after it has reported the end, so some of these can still disappear.
        let of_the_run = things_of(&fleet, run);
        let look = "echo $VERSION $WORD; pwd; cat LOG /tekton/results/digest; echo mine > LOG";
        let want = "1.2 open-sesame\n/workspace/source\nsent\nlog\nabc";
        // A shell does not see the changes of an earlier shell.
        for _ in 0..2 {
            let said = finish(command(tenon, &shell, &["--", "sh", "-c", look]).spawn().unwrap());
            assert_eq!(said.expect(0).stdout, want);
        }

        // The command receives standard input, and its output and exit code are forwarded.
        let args = ["--", "sh", "-c", "cat; echo wrong >&2; exit 7"];
        let mut child = command(tenon, &shell, &args).stdin(Stdio::piped()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();
        // The command only accepts more input while the test reads its output.
        let writer = std::thread::spawn(move || {
            std::io::Write::write_all(&mut input, &vec![b'x'; 3_000_000])
        });
        let said = finish(child).expect(7);
        writer.join().unwrap().unwrap();
        assert_eq!(said.stdout.len(), 3_000_000);
        assert!(said.stderr.ends_with("wrong\n"), "{}", said.stderr);

        let mut terminal = Terminal::start(command(tenon, &shell, &[]));
        terminal.until("step compile of build, which ended with exit code 3");
        terminal.until("runs the step again");
        terminal.type_in("echo $VERSION-$((40+2)); stty size\n");
        terminal.until("1.2-42");
        terminal.until("24 80");
        terminal.type_in("sh -c 'echo asleep-$((3+4)); exec sleep 864000'; echo awake\n");
        terminal.until("asleep-7");
        terminal.type_in("\x03");
        terminal.until("^C");
        terminal.until("/workspace/source");
        terminal.type_in("exit 9\n");
        terminal.finish().expect(9);

        // A client that is killed leaves no container behind.
        let out = tenon.dir().join("out");
        let mut sleeping = command(tenon, &shell, &["--", "sh", "-c", "echo here; sleep 864000"]);
        let child = sleeping.stdout(File::create(&out).unwrap()).spawn().unwrap();
        wait_until("the command", || fs::read_to_string(&out).unwrap().contains("here"));
        assert!(!things_of(&fleet, run).is_subset(&of_the_run));
        signal(child.id(), Signal::KILL);
        finish(child).expect(137);
        wait_until("all shells to be removed", || things_of(&fleet, run).is_subset(&of_the_run));
    });
}

#[test]
fn a_shell_ends_with_its_agent_or_its_leader_and_says_so() {
    for lost in ["agent", "leader"] {
        let mut fleet = Fleet::start(1);
        let shell = fail(&fleet);
        let out = fleet.tenon.dir().join("out");
        let mut sleeping =
            command(&fleet.tenon, &shell, &["--", "sh", "-c", "echo here; sleep 864000"]);
        let child = sleeping.stdout(File::create(&out).unwrap()).spawn().unwrap();
        let _guard = KillOnPanic(child.id());
        wait_until("the command", || fs::read_to_string(&out).unwrap().contains("here"));
        match lost {
            "agent" => fleet.agent = None,
            _ => fleet.coordinators[0].kill(),
        }
        let said = finish(child).expect(3);
        assert!(said.stderr.contains("lost the shell"), "{lost}: {}", said.stderr);
        if lost == "agent" {
            let said = finish(command(&fleet.tenon, &shell, &["--", "true"]).spawn().unwrap());
            assert!(
                said.expect(2)
                    .stderr
                    .contains("agent a1, which has executed this attempt, is not connected")
            );
            // After a restart, the agent removes what the killed process left behind.
            fleet.agent = Some(fleet.agent("a1"));
            fleet.until_up("a1");
            finish(command(&fleet.tenon, &shell, &["--", "true"]).spawn().unwrap()).expect(0);
        }
    }
}

#[test]
fn where_there_is_no_shell_on_a_cluster_it_says_why() {
    let mut fleet = Fleet::start(1);
    let refused = |fleet: &Fleet, args: &[&str], code: i32, why: &str| {
        let said = fleet.ask(args).expect(code);
        assert!(said.stderr.contains(why), "{args:?}: {}", said.stderr);
        assert_eq!(said.stdout, "");
    };
    refused(&fleet, &["shell"], 2, "no runs yet");
    fail(&fleet);
    refused(&fleet, &["shell", "nosuch"], 2, "no run \"nosuch\"");
    refused(&fleet, &["shell", "01J00000000000000000000000"], 2, "not-found/run");
    refused(&fleet, &["shell", "latest", "nosuch"], 2, "started tasks: first, build");
    refused(
        &fleet,
        &["shell", "latest", "build", "--step", "x"],
        2,
        "its steps are prepare, compile",
    );
    refused(&fleet, &["shell", "latest", "-f", "x.yaml"], 2, "a cluster already has the Secrets");
    // For a successful run, the shell opens at the last step.
    fleet.run(&PIPELINE.replace("exit 3", "true"), &["-w", "source=emptyDir"]).expect(0);
    let servers = fleet.servers();
    let args = ["shell", "--server", &servers, "--", "cat", "/tekton/results/digest"];
    assert_eq!(fleet.tenon.tenon(&args).expect(0).stdout, "abc");

    // The owner of an agent can disable shells.
    fleet.agent = None;
    fleet.agent = Some(fleet.agent_with("a1", &["--shells", "0"]));
    wait_until("the agent", || {
        let said = fleet.ask(&["shell"]);
        said.stderr.contains("agent a1, which has executed this attempt, does not support shells")
    });
}

#[test]
fn a_shell_takes_the_right_to_run_something_and_is_written_down() {
    let tenon = Tenon::host();
    let args = ["coordinator", "--listen", "127.0.0.1:0", "--name", "c1", "--data-dir", "c1"];
    let command = tenon.command(&[&args[..], &["--bootstrap", "--tls"]].concat());
    let node = Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap();
    let file = tenon.dir().join("c1/admin.token");
    wait_until("the first token", || file.exists());
    let admin = fs::read_to_string(file).unwrap().trim().to_owned();
    let ask = |token: &str, args: &[&str]| {
        let mut command = tenon.command(args);
        command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", token);
        finish(command.spawn().unwrap())
    };
    let made = |args: &[&str]| ask(&admin, args).expect(0).stdout.trim().to_owned();
    let join = made(&["tokens", "join"]);
    let mut agent = tenon.command(&["agent", "--name", "a1", "--server", &node.url]);
    agent.env("TENON_AGENT_JOIN", join).env("TENON_AGENT_BACKEND", "host");
    let _agent = Process::start(agent, "a1", &tenon.dir().join("a1.log")).unwrap();

    let yaml = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec:\n  taskSpec:\n    steps: [{name: s, image: busybox, script: exit 1}]\n";
    let file = tenon.file("t.yaml", yaml);
    let run = ["run", "-f", file.to_str().unwrap(), "--namespace", "web"];
    let said = ask(&admin, &run).expect(5);
    assert!(
        said.stderr.contains("open a shell in the failed step: tenon shell"),
        "{}",
        said.stderr
    );
    let look = ["shell", "latest", "--", "echo", "seen"];
    let viewer = made(&["tokens", "create", "eve", "--role", "viewer"]);
    assert!(ask(&viewer, &look).expect(3).stderr.contains("denied/role"));
    let create = ["tokens", "create", "ann", "--role", "submitter", "--namespace"];
    let submitter = made(&[&create[..], &["web"]].concat());
    assert_eq!(ask(&submitter, &look).expect(0).stdout, "seen\n");
    let id: serde_json::Value =
        serde_json::from_str(&made(&["runs", "show", "latest", "-o", "json"])).unwrap();
    let other = made(&["tokens", "create", "bob", "--role", "submitter", "--namespace", "docs"]);
    let by_id = ["shell", id["id"].as_str().unwrap(), "--", "true"];
    assert!(ask(&other, &by_id).expect(2).stderr.contains("not-found/run"));

    let entries = made(&["audit", "--what", "Shells/Open", "-o", "json"]);
    assert!(entries.contains("on agent a1") && entries.contains("ann"), "{entries}");
    assert!(entries.contains("denied/role") && !entries.contains("seen"), "{entries}");
}
