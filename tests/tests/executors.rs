//! Tests of external executors for custom tasks: the examples from the manual, and two executors
//! that continue each other's tasks while processes are killed.

mod own;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::fleet::{Fleet, Process};
use tenon_tests::{CommandOutput, Tenon, binary, finish, wait_until};

/// Returns a Python interpreter that can import the executor package. `cargo xtask test --system` creates
/// it.
fn python() -> PathBuf {
    std::env::var_os("TENON_PYTHON").map_or_else(|| "python3".into(), PathBuf::from)
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns the command for an example program of the executor crate.
fn example(name: &str) -> Command {
    let program = binary().with_file_name("examples").join(name);
    assert!(
        program.exists(),
        "{} is not built: use `cargo xtask test --system`",
        program.display()
    );
    Command::new(program)
}

fn script(path: &Path) -> Command {
    let mut command = Command::new(python());
    command.arg(path).env("PYTHONPATH", repository().join("client/executor/python"));
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// Starts an executor in the fleet's directory.
fn start(fleet: &Fleet, name: &str, mut command: Command) -> Process {
    let dir = fleet.tenon.dir();
    command.current_dir(dir).env("TENON_SERVER", fleet.servers());
    Process::start(command, name, &dir.join(format!("{name}.log"))).unwrap()
}

/// Waits until `count` executors for this kind are connected.
fn until_in_contact(fleet: &Fleet, kind: &str, count: usize) {
    wait_until(&format!("{count} executors of {kind}"), || {
        let found = fleet.ask(&["executors", "list", "-o", "json"]);
        let found: Vec<Value> = serde_json::from_str(&found.stdout).unwrap_or_default();
        let runs_it = |executor: &&Value| executor["kinds"].to_string().contains(kind);
        found.iter().filter(runs_it).count() == count
    });
}

/// Returns the code blocks in this language from the manual's page about executors.
fn blocks(language: &str) -> Vec<String> {
    let page = fs::read_to_string(repository().join("docs/pipelines/executors.md")).unwrap();
    let begin = format!("```{language}\n");
    let blocks = page.split(&begin).skip(1);
    blocks.map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

#[test]
fn the_examples_of_the_manual_run_tasks() {
    let fleet = Fleet::start(1);
    let rust =
        fs::read_to_string(repository().join("client/executor/examples/greeting.rs")).unwrap();
    assert_eq!(blocks("rust"), [rust], "the page has what client/executor/examples/greeting.rs is");
    let page = fleet.tenon.file("greeting.py", &blocks("python")[0]);
    let yaml = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  \
        params: [{name: who}]\n  \
        results: [{name: said, value: $(tasks.greet.results.text)}]\n  tasks:\n  \
        - name: greet\n    taskRef: {apiVersion: example.com/v1, kind: Greeting}\n    \
        params: [{name: who, value: $(params.who)}]\n";
    for (who, command) in [("Python", script(&page)), ("Rust", example("greeting"))] {
        let mut executor = start(&fleet, who, command);
        until_in_contact(&fleet, "Greeting", 1);
        let said = fleet.run(yaml, &["-o", "json", "-p", &format!("who={who}")]).expect(0);
        let end = said.events().pop().unwrap();
        assert_eq!(end["results"]["said"], format!("Hello, {who}!"));
        // The executor shuts down cleanly after SIGTERM.
        assert!(executor.end(Signal::TERM));
        assert!(executor.ended().unwrap().success(), "{}", fleet.said_by(who));
        until_in_contact(&fleet, "Greeting", 0);
    }
}

/// Returns a manifest with scripts that wait for the file `gate`, and that detect overlapping
/// attempts of a task. A final step uses their results.
fn scripts(dir: &Path) -> String {
    let dir = dir.display();
    format!(
        r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {{name: p}}
spec:
  tasks:
  - name: act
    taskRef: {{apiVersion: example.com/v1, kind: Script}}
    matrix: {{params: [{{name: id, value: ["1", "2", "3", "4", "5", "6"]}}]}}
    params:
    - name: script
      value: |
        cd '{dir}' || exit 1
        id=$(basename "$OLDPWD")
        mkdir "acting-$id" || echo "$id acts twice at a time" >> faults
        echo "$id" >> begun
        while [ -d '{dir}' ] && [ ! -e gate ]; do sleep 0.1; done
        rmdir "acting-$id"
        echo "$id has acted"
  - name: look
    runAfter: [act]
    params: [{{name: said, value: ["$(tasks.act.results.log[*])"]}}]
    taskSpec:
      params: [{{name: said, type: array}}]
      steps: [{{name: s, image: x, args: ["$(params.said[*])"], command: [echo]}}]
"#
    )
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Returns the number of jobs in progress. The example executor creates a directory for each job.
fn jobs(dir: &Path) -> usize {
    fs::read_dir(dir.join("jobs")).map_or(0, |jobs| jobs.count())
}

#[test]
fn whoever_is_killed_no_attempt_acts_twice_and_every_abort_is_confirmed() {
    let mut fleet = Fleet::start(3);
    let dir = fleet.tenon.dir().to_owned();
    let in_python = || script(&repository().join("client/executor/python/examples/script.py"));
    let python = start(&fleet, "python", in_python());
    let rust = start(&fleet, "rust", example("script"));
    until_in_contact(&fleet, "Script", 2);
    let yaml = scripts(&dir);
    let (run, out) = fleet.start_run(&yaml, &[]);
    wait_until("all scripts to have begun", || lines(&dir.join("begun")).len() == 6);

    // Each process is killed once, and another one continues its work.
    drop(python);
    let leader = fleet.leader();
    fleet.restart(leader);
    until_in_contact(&fleet, "Script", 1);
    drop(rust);
    fleet.restart_agent();
    let python = start(&fleet, "python", in_python());
    until_in_contact(&fleet, "Script", 1);
    fs::write(dir.join("gate"), "").unwrap();
    let said = finish(run).expect(0);
    let said = CommandOutput { stdout: fs::read_to_string(&out).unwrap(), ..said };
    assert_eq!(said.log()[0].matches("has acted").count(), 6, "{:?}", said.log());
    assert_eq!(lines(&dir.join("faults")), [""; 0]);
    assert_eq!(lines(&dir.join("begun")).len(), 6, "each has acted once");
    wait_until("what the scripts have left to be removed", || jobs(&dir) == 0);

    // A cancelled run only ends after an executor has confirmed that its tasks have stopped.
    fs::remove_file(dir.join("gate")).unwrap();
    let (run, out) = fleet.start_run(&yaml, &[]);
    wait_until("all scripts to have begun", || lines(&dir.join("begun")).len() == 12);
    drop(python);
    fleet.ask(&["runs", "cancel", "latest"]).expect(0);
    let leader = fleet.leader();
    fleet.restart(leader);
    assert_eq!(jobs(&dir), 6, "nobody has ended them");
    let _rust = start(&fleet, "rust", example("script"));
    finish(run).expect(130);
    assert_eq!(jobs(&dir), 0, "{}", fs::read_to_string(&out).unwrap());
    let left = tenon_tests::processes_with(&format!("cd '{}'", dir.display()));
    assert!(left.is_empty(), "scripts outlive the run: {left:?}");
    assert_eq!(lines(&dir.join("faults")), [""; 0]);
}

#[test]
fn an_executor_shows_a_token_and_only_the_right_cluster_sees_it() {
    let tenon = Tenon::host();
    // Start a cluster that requires authentication.
    let mut command = tenon.command(&[]);
    let data = tenon.dir().join("c1");
    tenon_tests::process::coordinator(&mut command, "c1", "127.0.0.1:0", &data);
    command.args(["--bootstrap", "--tls"]);
    let node = Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap();
    let admin = fs::read_to_string(data.join("admin.token")).unwrap();
    let tenon = tenon.with_env("TENON_SERVER", &node.url).with_env("TENON_TOKEN", admin.trim());
    let made =
        tenon.tenon(&["tokens", "create", "e", "--role", "executor", "-o", "json"]).expect(0);
    let made: Value = serde_json::from_str(&made.stdout).unwrap();
    let token = made["token"].as_str().unwrap().to_owned();
    let page = tenon.file("greeting.py", &blocks("python")[0]);
    for (name, mut command) in [("python", script(&page)), ("rust", example("greeting"))] {
        command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", &token);
        let log = tenon.dir().join(format!("{name}.log"));
        let executor = Process::start(command, name, &log).unwrap();
        wait_until(name, || {
            let found = tenon.tenon(&["executors", "list", "-o", "json"]).stdout;
            found.contains("Greeting")
        });
        drop(executor);
        wait_until("it to be gone", || {
            !tenon.tenon(&["executors", "list", "-o", "json"]).stdout.contains("Greeting")
        });
        // The executor does not send its token to a cluster that the token does not belong to.
        let mut other = if name == "python" { script(&page) } else { example("greeting") };
        let stranger = format!("{}{}", &token[..token.len() - 8], "00000000");
        other.env("TENON_SERVER", &node.url).env("TENON_TOKEN", stranger);
        let other = Process::start(other, "other", &log).unwrap();
        wait_until("a refusal", || {
            fs::read_to_string(&log).unwrap().matches("trying again").count() >= 1
        });
        drop(other);
    }
}
