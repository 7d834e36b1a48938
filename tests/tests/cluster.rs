//! Tests of a cluster with real coordinators, a real agent, and `tenon --server`.

use std::fs;

use rustix::process::Signal;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, signal, wait_until};

fn task(name: &str, script: &str) -> String {
    format!(
        "    - name: {name}\n      taskSpec: {{steps: [{{name: s, image: x, script: '{script}'}}]}}\n"
    )
}

fn pipeline(tasks: &str) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: p}}\nspec:\n  pipelineSpec:\n    tasks:\n{tasks}"
    )
}

/// Asserts that the events of a run have no gaps and no duplicates.
fn assert_complete(events: &[Value]) {
    let numbers: Vec<u64> = events.iter().map(|event| event["runSeq"].as_u64().unwrap()).collect();
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>());
    let seqs: Vec<u64> = events.iter().map(|event| event["seq"].as_u64().unwrap()).collect();
    assert!(seqs.is_sorted_by(|one, next| one < next), "{seqs:?}");
    assert_eq!(events.last().unwrap()["kind"], "run-end");
}

#[test]
fn the_same_commands_work_on_a_cluster() {
    let fleet = Fleet::start(1);
    let yaml = pipeline(
        &(task("one", "echo hello; echo world >&2") + &task("two", "echo second; exit 3")),
    );
    let said = fleet.run(&yaml, &["-o", "json"]).expect(5);
    let events = said.events();
    assert_complete(&events);
    let mut log = said.log();
    log.sort();
    assert_eq!(log, ["hello", "second", "world"]);
    let run = events[0]["runId"].as_str().unwrap().to_owned();

    let listed = fleet.json(&["runs", "list"]);
    assert_eq!((&listed[0]["id"], &listed[0]["status"]), (&run.as_str().into(), &"failed".into()));
    assert_eq!(listed[0]["tasks"]["failed"], 1);
    assert_eq!(fleet.json(&["runs", "list", "--status", "succeeded"]), Value::Array(vec![]));
    let filter = "summary.status == FAILURE && size(data.status.childReferences) == 2";
    assert_eq!(fleet.json(&["runs", "list", "--filter", filter])[0]["id"], run);
    let servers = fleet.servers();
    let table = fleet.tenon.on_a_terminal(&["runs", "list", "--server", &servers]);
    assert!(
        table.contains(&run) && table.lines().all(|line| line.chars().count() <= 80),
        "{table}"
    );
    assert_eq!(fleet.json(&["runs", "show", &run[..20]])["exitCode"], 5);
    let shown = fleet.ask(&["runs", "show", "latest"]).expect(0).stdout;
    assert!(shown.contains("two") && shown.contains("failed"), "{shown}");
    let objects = fleet.ask(&["runs", "show", "p", "-o", "yaml"]).expect(0).stdout;
    assert!(
        objects.contains("kind: PipelineRun") && objects.contains("kind: TaskRun"),
        "{objects}"
    );

    // The stored log has the same bytes, from any starting position.
    assert_eq!(fleet.ask(&["logs", &run, "-o", "json"]).expect(0).stdout, said.stdout);
    assert_eq!(fleet.ask(&["events", &run]).expect(0).stdout, said.stdout);
    let since = events[4]["seq"].to_string();
    let rest = fleet.ask(&["events", &run, "--since", &since]).expect(0).stdout;
    assert!(said.stdout.ends_with(&rest) && rest.lines().count() == events.len() - 5, "{rest}");
    let ends = fleet.ask(&["events", "--kind", "run-end"]).expect(0).events();
    assert_eq!(ends.len(), 1);
    let steps = fleet.ask(&["logs", &run, "--task", "one"]).expect(0).stdout;
    assert!(steps.contains("hello") && !steps.contains("second"), "{steps}");

    // Rerun the whole run, and then only its failed tasks.
    let whole = fleet.json(&["runs", "rerun", &run, "--detach"])["id"].as_str().unwrap().to_owned();
    let followed = fleet.ask(&["logs", &whole, "--follow", "-o", "json"]).expect(0);
    assert_complete(&followed.events());
    assert_eq!(followed.log().len(), 3);
    let rest = fleet.json(&["runs", "rerun", &run, "--from-failed"]);
    let rest = rest["id"].as_str().unwrap();
    assert_eq!(fleet.ask(&["logs", rest, "--follow", "-o", "json"]).expect(0).log(), ["second"]);
    let explained = fleet.json(&["runs", "explain", rest]);
    assert_eq!(explained["run"]["rerunOf"], run.as_str());

    // Invalid requests are rejected.
    for (args, code, says) in [
        (&["runs", "show", "nothing"][..], 2, "no run \"nothing\""),
        (&["runs", "show", "01ARZ3NDEKTSV4RRFFQ69G5FAV"], 2, "not-found/run"),
        (&["runs", "cancel", &run], 2, "conflict/run-ended"),
        (&["cluster", "remove", "c9"], 2, "c9"),
    ] {
        let said = fleet.ask(args).expect(code);
        assert!(said.stderr.contains(says), "{args:?}: {}", said.stderr);
    }

    // Only the selected runs are removed.
    let would = fleet.json(&["runs", "prune", "--keep", "1", "--dry-run"]);
    let old = [&whole, &run].map(|id| Value::from(id.as_str()));
    assert_eq!((&would["runs"][0]["id"], &would["runs"][1]["id"]), (&old[0], &old[1]), "{would}");
    assert_eq!(fleet.json(&["runs", "prune", "--older-than", "1h"])["runs"], Value::Array(vec![]));
    assert!(fleet.ask(&["runs", "remove", &run]).expect(0).stdout.contains(&run));
    assert!(fleet.ask(&["runs", "remove", &run]).expect(2).stderr.contains("not-found/run"));
    assert!(fleet.ask(&["logs", &run]).expect(2).stderr.contains("not-found/run"));
    let pruned = fleet.ask(&["runs", "prune", "--keep", "1"]).expect(0).stdout;
    assert!(pruned.contains(&whole) && pruned.contains("1 runs removed"), "{pruned}");
    assert_eq!(fleet.json(&["runs", "list"]).as_array().unwrap().len(), 1);
}

#[test]
fn submissions_with_a_key_are_one_run_and_can_be_left_alone() {
    let fleet = Fleet::start(1);
    let yaml = pipeline(&task("one", "echo once"));
    let args = ["--detach", "--idempotency-key", "build-17"];
    let first = fleet.run(&yaml, &args).expect(0).stdout;
    assert_eq!(fleet.run(&yaml, &args).expect(0).stdout, first);
    let refused = fleet.run(&yaml.replace("once", "twice"), &args).expect(2);
    assert!(refused.stderr.contains("conflict/idempotency-key"), "{}", refused.stderr);
    let log = fleet.ask(&["logs", first.trim(), "--follow", "-o", "json"]).expect(0);
    assert_eq!(log.log(), ["once"]);
    assert_eq!(fleet.json(&["runs", "list"]).as_array().unwrap().len(), 1);
    // Repeating the submission of an ended run returns its result.
    let again = fleet.run(&yaml, &["--idempotency-key", "build-17", "-o", "json"]).expect(0);
    assert_eq!(again.stdout, log.stdout);
}

#[test]
fn warnings_about_the_files_are_shown_once_and_stay_in_the_log() {
    let yaml = pipeline(&task("one", "echo hello"))
        + "  workspaces: [{name: unused, emptyDir: {medium: HugePages}}]\n";
    let count = |text: &str| text.matches("has no effect in Tenon").count();
    let check = |live: CommandOutput, ask: &dyn Fn(&[&str]) -> CommandOutput| {
        assert_eq!((count(&live.stderr), count(&live.stdout)), (1, 0), "{}", live.stderr);
        let listed: Value =
            serde_json::from_str(&ask(&["runs", "list", "-o", "json"]).stdout).unwrap();
        let id = listed[0]["id"].as_str().unwrap();
        let logs = ask(&["logs", id]).expect(0).stdout;
        assert!(logs.starts_with("warning: <stdin>:9:42: medium "), "{logs}");
        assert_eq!(count(&logs), 1, "{logs}");
        assert_eq!(count(&ask(&["runs", "show", id]).expect(0).stdout), 1);
        let events = ask(&["logs", id, "-o", "json"]).expect(0).events();
        assert_eq!(events[0]["warnings"][0]["code"], "ignored/field");
    };
    let tenon = Tenon::host();
    check(tenon.run(&yaml, &[]).expect(0), &|args| tenon.tenon(args));
    let fleet = Fleet::start(1);
    check(fleet.run(&yaml, &[]).expect(0), &|args| fleet.ask(args));
}

#[test]
fn a_run_can_be_cancelled_from_here_and_from_there() {
    let fleet = Fleet::start(1);
    let slow = pipeline(&task("slow", "echo started; sleep 600"))
        + "    finally:\n"
        + &task("f", "echo cleaned");
    let (child, out) = fleet.start_run(&slow, &[]);
    wait_until("the step to print", || fs::read_to_string(&out).unwrap().contains("started"));
    signal(child.id(), Signal::INT);
    let said = finish(child);
    assert_eq!(said.code, 130, "{}", said.stderr);
    let printed = fs::read_to_string(&out).unwrap();
    assert!(printed.contains("\"line\":\"cleaned\""), "{printed}");

    let id = fleet.run(&slow, &["--detach"]).expect(0).stdout.trim().to_owned();
    wait_until("the step to run", || fleet.ask(&["logs", &id]).stdout.contains("started"));
    let explained = fleet.ask(&["runs", "explain", &id]).expect(0).stdout;
    assert!(explained.contains("slow") && explained.contains("running"), "{explained}");
    fleet.ask(&["runs", "cancel", &id, "--now", "--message", "enough"]).expect(0);
    let log = fleet.ask(&["logs", &id, "--follow", "-o", "json"]).expect(0);
    assert_eq!(log.events().last().unwrap()["status"], "cancelled");
    assert_eq!(log.events().last().unwrap()["cancellation"]["message"], "enough");
    assert!(fleet.ask(&["runs", "show", &id]).expect(0).stdout.contains(": enough"));
    assert_eq!(log.log(), ["started"]);
    // Cancelling the run a second time has no effect.
    fleet.ask(&["runs", "cancel", &id]).expect(0);
}

#[test]
fn a_run_survives_the_death_of_the_leader() {
    let mut fleet = Fleet::start(3);
    let lines = "for i in $(seq 1 40); do echo $i; sleep 0.05; done";
    let yaml = pipeline(
        &(task("one", lines)
            + &task("two", lines)
            + "    - name: three\n      runAfter: [one, two]\n      taskSpec: {steps: [{name: s, image: x, script: 'echo done'}]}\n"),
    );
    let (child, out) = fleet.start_run(&yaml, &[]);
    wait_until("the first lines", || {
        fs::read_to_string(&out).unwrap().matches("step-log").count() > 10
    });
    let leader = fleet.leader();
    signal(fleet.coordinators[leader].child.id(), Signal::KILL);
    let said = finish(child);
    assert_eq!(said.code, 0, "{}", said.stderr);
    let printed = fs::read_to_string(&out).unwrap();
    let said = CommandOutput { stdout: printed, ..said };
    assert_complete(&said.events());
    for name in ["one", "two"] {
        let log: Vec<String> = said
            .events()
            .iter()
            .filter(|event| event["kind"] == "step-log" && event["task"] == name)
            .map(|event| event["line"].as_str().unwrap().to_owned())
            .collect();
        assert_eq!(log, (1..=40).map(|line: u32| line.to_string()).collect::<Vec<_>>());
    }
    let starts = said.events().iter().filter(|event| event["kind"] == "task-start").count();
    assert_eq!(starts, 3, "no task ran twice");

    // The killed coordinator restarts, and returns the same events as the others.
    fleet.restart(leader);
    let run = said.events()[0]["runId"].as_str().unwrap().to_owned();
    for node in &fleet.coordinators {
        wait_until("the node to have everything", || fleet.status(&node.url)["ready"] == true);
        let told = fleet.tenon.tenon(&["events", &run, "--server", &node.url]).expect(0);
        assert_eq!(told.stdout, said.stdout, "{}", node.name);
    }
    let changes = fleet.ask(&["events", "--kind", "leader-change"]).expect(0).events();
    assert!(changes.len() >= 2, "{changes:?}");
}

#[test]
fn nodes_are_restarted_one_after_the_other_and_no_request_fails() {
    let mut fleet = Fleet::start(3);
    for position in 0..3 {
        // The agent and the clients use the other coordinators during the restart.
        let node = &fleet.coordinators[position];
        signal(node.child.id(), Signal::TERM);
        let yaml = pipeline(&task("t", "echo ok"));
        let said = fleet.run(&yaml, &["-o", "json"]).expect(0);
        assert_eq!(said.log(), ["ok"]);
        assert_complete(&said.events());
        let code = fleet.coordinators[position].child.wait().unwrap();
        assert!(code.success(), "{code}");
        fleet.restart(position);
        wait_until("the node to be back", || {
            fleet.status(&fleet.coordinators[position].url)["ready"] == true
        });
    }
    assert_eq!(fleet.json(&["runs", "list"]).as_array().unwrap().len(), 3);
    let to = fleet.coordinators[(fleet.leader() + 1) % 3].name.clone();
    fleet.ask(&["cluster", "transfer", &to]).expect(0);
    wait_until("the new leader", || fleet.coordinators[fleet.leader()].name == to);
    // The agent connects to the new leader.
    wait_until("the agent at the new leader", || {
        let status = fleet.ask(&["cluster", "status"]).expect(0).stdout;
        status.contains("leads") && status.contains("a1")
    });
}

/// A script that only ends after its task has moved to another agent.
const ENDS_ON_SECOND_AGENT: &str =
    "echo began; test $TENON_FENCING_TOKEN != 1000001 || sleep 600; echo ended";

#[test]
fn an_agent_that_is_stopped_leaves_nothing_and_another_one_goes_on() {
    let mut fleet = Fleet::start(1);
    let (child, out) = fleet.start_run(&pipeline(&task("slow", ENDS_ON_SECOND_AGENT)), &[]);
    wait_until("the step to print", || fs::read_to_string(&out).unwrap().contains("began"));
    let mut agent = fleet.agent.take().unwrap();
    fleet.agent = Some(fleet.agent("a2"));
    signal(agent.child.id(), Signal::TERM);
    assert!(agent.child.wait().unwrap().success());
    let said = finish(child);
    assert_eq!(said.code, 0, "{}", said.stderr);
    let printed = CommandOutput { stdout: fs::read_to_string(&out).unwrap(), ..said };
    assert_complete(&printed.events());
    assert_eq!(printed.log().last().unwrap(), "ended");
    assert!(printed.events().iter().any(|event| event["kind"] == "task-lost"));
}

#[test]
fn a_cluster_is_backed_up_restored_grown_shrunk_and_recovered() {
    let mut fleet = Fleet::start(1);
    let first = fleet.run(&pipeline(&task("t", "echo first")), &["-o", "json"]).expect(0);
    let run = first.events()[0]["runId"].as_str().unwrap().to_owned();
    fleet.ask(&["cluster", "backup", "saved"]).expect(0);
    let again = fleet.ask(&["cluster", "backup", "saved"]).expect(2);
    assert!(again.stderr.contains("already exists"), "{}", again.stderr);

    // The machine is lost, and a new one with the same address replaces it.
    fleet.run(&pipeline(&task("t", "echo lost")), &[]).expect(0);
    let url = fleet.coordinators.remove(0).url.clone();
    let dir = fleet.tenon.dir().join("r1");
    let restore = [
        "cluster",
        "restore",
        "saved",
        "--name",
        "r1",
        "--data-dir",
        dir.to_str().unwrap(),
        "--advertise",
        &url,
    ];
    fleet.tenon.tenon(&restore).expect(0);
    fleet.tenon.tenon(&restore).expect(3);
    let node = fleet.coordinator("r1", url.strip_prefix("http://").unwrap());
    fleet.coordinators.push(node);
    fleet.leader();
    assert_eq!(fleet.ask(&["events", &run]).expect(0).stdout, first.stdout);

    // The cluster lacks the latest reports of the agent, which continues nevertheless.
    fleet.run(&pipeline(&task("t", "echo restored")), &[]).expect(0);
    let log = fleet.said_by("a1");
    assert_eq!(log.matches("the cluster was restored").count(), 1, "{log}");

    // Two more coordinators join, and can continue without the first one.
    for name in ["r2", "r3"] {
        let node = fleet.coordinator(name, "127.0.0.1:0");
        fleet.ask(&["cluster", "add", &node.url]).expect(0);
        fleet.coordinators.push(node);
    }
    fleet.agent = Some(fleet.agent("a2"));
    fleet.ask(&["cluster", "remove", "r1"]).expect(0);
    let mut gone = fleet.coordinators.remove(0);
    gone.kill();
    let second = fleet.run(&pipeline(&task("t", "echo second")), &["-o", "json"]).expect(0);
    assert_complete(&second.events());
    let members = fleet.json(&["cluster", "status"])["members"].as_array().unwrap().len();
    assert_eq!(members, 2);

    // One of the two coordinators is lost. The other has no quorum until an operator recovers the
    // cluster.
    let other = (fleet.leader() + 1) % 2;
    fleet.coordinators.remove(other);
    let mut survivor = fleet.coordinators.remove(0);
    survivor.kill();
    let dir = fleet.tenon.dir().join(&survivor.name);
    let recover = ["cluster", "recover", "--data-dir", dir.to_str().unwrap()];
    let unsure = fleet.tenon.tenon(&recover).expect(2);
    assert!(unsure.stderr.contains("--i-know"), "{}", unsure.stderr);
    fleet.tenon.tenon(&[&recover[..], &["--i-know-that-the-others-are-lost"]].concat()).expect(0);
    fleet.agent = None;
    let address = survivor.url.strip_prefix("http://").unwrap().to_owned();
    let node = fleet.coordinator(&survivor.name, &address);
    fleet.coordinators.push(node);
    fleet.leader();
    for said in [&first, &second] {
        let run = said.events()[0]["runId"].as_str().unwrap().to_owned();
        assert_eq!(fleet.ask(&["events", &run]).expect(0).stdout, said.stdout);
    }
    // This agent has worked for the cluster before the recovery, and is started after it.
    fleet.agent = Some(fleet.agent("a2"));
    let third = fleet.run(&pipeline(&task("t", "echo third")), &["-o", "json"]).expect(0);
    assert_eq!(third.log(), ["third"]);
    assert!(fleet.said_by("a2").contains("the cluster was restored"), "{}", fleet.said_by("a2"));
}

/// A PipelineRun with one task and these annotations.
fn annotated(name: &str, annotations: &str, script: &str) -> String {
    pipeline(&task("t", script)).replace(
        "metadata: {name: p}",
        &format!("metadata: {{name: {name}, annotations: {{{annotations}}}}}"),
    )
}

#[test]
fn an_agent_is_cordoned_drained_and_removed() {
    let args = ["--lease-ms", "6000", "--lease-margin-ms", "1000"];
    let mut fleet = Fleet::start_on(Tenon::host(), 3, &args);
    let servers = fleet.servers();
    for command in [["agents", "list"], ["cluster", "status"]] {
        let all = [&command[..], &["--server", &servers]].concat();
        let table = fleet.tenon.on_a_terminal(&all);
        let agent = table.lines().find(|line| line.starts_with("a1 ")).unwrap();
        assert!(agent.contains("up") && agent.contains(" zone=b,"), "{table}");
        assert!(table.lines().all(|line| line.chars().count() <= 80), "{table}");
        assert!(fleet.ask(&command).expect(0).stdout.contains("tenon.dev/backend-host=true\n"));
    }
    fleet.ask(&["agents", "cordon", "a1"]).expect(0);
    // Every coordinator reports the change.
    for node in &fleet.coordinators {
        let said =
            fleet.tenon.tenon(&["agents", "show", "a1", "-o", "json", "--server", &node.url]);
        let agent: Value = serde_json::from_str(&said.expect(0).stdout).unwrap();
        assert_eq!((&agent["state"], &agent["labels"]["zone"]), (&"cordoned".into(), &"b".into()));
    }
    let id = fleet.run(&pipeline(&task("t", "echo ran")), &["--detach"]).expect(0);
    let id = id.stdout.trim().to_owned();
    wait_until("a reason", || {
        let explained = fleet.ask(&["runs", "explain", &id]).expect(0).stdout;
        explained.contains("1 agent: 1 is cordoned")
    });
    wait_until("an event that says so", || {
        let told = fleet.ask(&["events", "--kind", "task-queued"]).expect(0).events();
        told.iter().any(|event| {
            event["reason"] == "infra/no-agent"
                && event["message"].as_str().is_some_and(|text| text.contains("cordoned"))
        })
    });
    fleet.ask(&["agents", "uncordon", "a1"]).expect(0);
    let log = fleet.ask(&["logs", &id, "--follow", "-o", "json"]).expect(0);
    assert_eq!(log.log(), ["ran"]);

    // A task that still runs at the deadline of a drain moves to another agent, and does not use a
    // retry.
    let slow = pipeline(&task("slow", ENDS_ON_SECOND_AGENT));
    let (child, out) = fleet.start_run(&slow, &[]);
    wait_until("the step to print", || fs::read_to_string(&out).unwrap().contains("began"));
    let refused = fleet.ask(&["agents", "remove", "a1"]).expect(2);
    assert!(refused.stderr.contains("conflict/agent-in-use"), "{}", refused.stderr);
    let second = fleet.agent("a2");
    fleet.ask(&["agents", "drain", "a1", "--deadline", "0s"]).expect(0);
    let said = finish(child);
    assert_eq!(said.code, 0, "{}", said.stderr);
    let printed = CommandOutput { stdout: fs::read_to_string(&out).unwrap(), ..said };
    assert_complete(&printed.events());
    let events = printed.events();
    let lost = events.iter().find(|event| event["kind"] == "task-lost").unwrap();
    assert_eq!((&lost["reason"], &lost["agent"]), (&"infra/drained".into(), &"a1".into()));
    assert_eq!(events.iter().rev().find(|e| e["kind"] == "task-end").unwrap()["agent"], "a2");
    assert_eq!(fleet.json(&["agents", "show", "a1"])["state"], "drained");

    // An agent can only be removed after it has disconnected.
    let refused = fleet.ask(&["agents", "remove", "a1"]).expect(2);
    assert!(refused.stderr.contains("conflict/agent-up"), "{}", refused.stderr);
    fleet.agent = Some(second);
    wait_until("a1 to be down", || fleet.json(&["agents", "show", "a1"])["state"] == "down");
    fleet.ask(&["agents", "remove", "a1"]).expect(0);
    let unknown = fleet.ask(&["agents", "show", "a1"]).expect(2);
    assert!(unknown.stderr.contains("not-found/agent"), "{}", unknown.stderr);
    assert_eq!(fleet.json(&["agents", "list"]).as_array().unwrap().len(), 1);
}

#[test]
fn runs_of_a_group_wait_for_each_other_cancel_each_other_or_are_refused() {
    let fleet = Fleet::start(1);
    let group = |policy: &str| {
        format!("tenon.dev/concurrency-key: deploy, tenon.dev/concurrency-policy: {policy}")
    };
    let slow = annotated("first", &group("queue"), "echo began; sleep 600");
    let first = fleet.run(&slow, &["--detach"]).expect(0).stdout.trim().to_owned();
    wait_until("the first to run", || fleet.ask(&["logs", &first]).stdout.contains("began"));

    let refused = fleet.run(&annotated("refused", &group("reject"), "true"), &[]).expect(4);
    let told = refused.stdout + &refused.stderr;
    assert!(told.contains("is full: 1 active run (first)"), "{told}");
    assert_eq!(told.matches("ConcurrencyLimit").count(), 1, "{told}");
    let second = annotated("second", &group("queue"), "echo second");
    let second = fleet.run(&second, &["--detach"]).expect(0).stdout.trim().to_owned();
    let explained = fleet.ask(&["runs", "explain", &second]).expect(0).stdout;
    assert!(explained.contains("\"deploy\" is full: 1 active run (first)"), "{explained}");
    let listed = fleet.json(&["runs", "list", "--status", "pending"]);
    assert_eq!(listed[0]["id"], second.as_str());

    // The third run cancels both earlier runs.
    let third = annotated("third", &group("cancel-running"), "echo third");
    let third = fleet.run(&third, &["-o", "json"]).expect(0);
    assert_eq!(third.log(), ["third"]);
    assert_eq!(third.events()[0]["kind"], "run-queued");
    assert_eq!(third.events()[0]["reason"], "ConcurrencyLimit");
    for run in [&first, &second] {
        assert_eq!(fleet.json(&["runs", "show", run])["status"], "cancelled", "{run}");
    }
}

#[test]
fn who_has_more_priority_goes_first() {
    let mut fleet = Fleet::start(1);
    fleet.agent = None;
    let submit = |name: &str, priority: u32| {
        let yaml = annotated(name, &format!("tenon.dev/priority: \"{priority}\""), "echo ran");
        fleet.run(&yaml, &["--detach"]).expect(0).stdout.trim().to_owned()
    };
    let runs = [("low", 10), ("middle", 50), ("high", 90)].map(|(name, it)| submit(name, it));
    wait_until("all to wait", || {
        let explained = fleet.ask(&["runs", "explain", &runs[0], "-o", "json"]).expect(0).stdout;
        explained.contains("2 ahead of it in its namespace, 3 waiting in total")
    });
    fleet.agent = Some(fleet.agent_with("a2", &["--slots", "1"]));
    for run in &runs {
        fleet.ask(&["logs", run, "--follow", "-o", "json"]).expect(0);
    }
    let starts = fleet.ask(&["events", "--kind", "task-start"]).expect(0).events();
    let order: Vec<&str> =
        starts.iter().map(|event| event["pipelineRun"].as_str().unwrap()).collect();
    assert_eq!(order, ["high", "middle", "low"]);
}

#[test]
fn a_pending_run_waits_to_be_released_and_says_so() {
    let fleet = Fleet::start(1);
    let yaml = pipeline(&task("t", "echo ran"))
        .replace("spec:\n", "spec:\n  status: PipelineRunPending\n");
    let id = fleet.run(&yaml, &["--detach"]).expect(0).stdout.trim().to_owned();
    for command in ["show", "explain"] {
        let said = fleet.ask(&["runs", command, &id]).expect(0).stdout;
        assert!(said.contains(&format!("tenon runs release {id}")), "{said}");
    }
    fleet.ask(&["runs", "release", &id]).expect(0);
    let log = fleet.ask(&["logs", &id, "--follow", "-o", "json"]).expect(0);
    assert_eq!(log.log(), ["ran"]);
    let explained = fleet.ask(&["runs", "explain", &id]).expect(0).stdout;
    assert!(!explained.contains("tenon runs release"), "{explained}");
    assert!(fleet.ask(&["runs", "release", &id]).expect(2).stderr.contains("has ended"));
}

#[test]
fn a_run_whose_output_nobody_reads_any_more_goes_on() {
    let fleet = Fleet::start(1);
    let yaml = pipeline(&task("t", "echo one; sleep 2; echo two; sleep 2; echo three"));
    let file = fleet.tenon.file("p.yaml", &yaml);
    let server = fleet.servers();
    let args = ["run", "-f", file.to_str().unwrap(), "--server", &server];
    let mut child = fleet.tenon.command(&args).spawn().unwrap();
    drop(child.stdout.take());
    let said = finish(child);
    assert_eq!(said.code, 130, "{}", said.stderr);
    assert!(said.stderr.contains("the run continues"), "{}", said.stderr);
    let log = fleet.ask(&["logs", "latest", "--follow", "-o", "json"]).expect(0);
    assert_eq!(log.log(), ["one", "two", "three"]);
}

#[test]
fn the_end_of_a_run_is_waited_for_explained_and_read() {
    let fleet = Fleet::start(1);
    let slow = annotated("slow", "", "echo began; sleep 600");
    let slow = fleet.run(&slow, &["--detach"]).expect(0).stdout.trim().to_owned();
    let many = annotated("many", "", "seq 5000; exit 3");
    let many = fleet.run(&many, &["--detach"]).expect(0).stdout.trim().to_owned();
    let waited = fleet.ask(&["runs", "wait", &many]).expect(5).stdout;
    assert!(waited.starts_with(&format!("{many}  failed ")), "{waited}");
    let late = fleet.ask(&["runs", "wait", &many, &slow, "--timeout", "1ms"]).expect(124);
    assert!(
        late.stderr.contains(&format!("still in progress after 1ms: {slow} (slow)")),
        "{}",
        late.stderr
    );

    let explained = fleet.ask(&["runs", "explain", &many]).expect(0).stdout;
    assert!(explained.contains("exited with code 3"), "{explained}");
    let tail = |args: &[&str]| fleet.ask(&[&["logs", &many], args].concat()).expect(0).stdout;
    assert_eq!(tail(&["--tail", "2"]), "[t : s] 4999\n[t : s] 5000\n");
    assert_eq!(tail(&["--tail", "9000", "--since", "1h", "--follow"]).lines().count(), 5000);
    assert_eq!(tail(&["--tail", "0"]) + &tail(&["--since", "0s"]), "");
}
