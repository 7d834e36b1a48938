//! Follows events of GitHub through a cluster to the statuses of their commits. The rules themselves
//! are tested in `coordinator/checks`.

use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::world::{Repository, World, names, runs};

const ZERO: &str = "0000000000000000000000000000000000000000";

/// Returns a PipelineRun that starts if a CEL expression is true.
fn pipeline(name: &str, condition: &str, script: &str) -> String {
    let steps = json!([{"image": "busybox", "script": script}]);
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": {"name": name, "annotations": {"pipelinesascode.tekton.dev/on-cel-expression": condition}},
        "spec": {"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": {"steps": steps}}]}},
    });
    format!("{run:#}")
}

fn wait_for(repository: &Repository<'_>, commit: &str, check: &str, state: &str) {
    wait_until(&format!("{check} to be {state}"), || {
        let mut statuses = repository.statuses(commit).into_iter();
        statuses
            .rfind(|(name, ..)| name.ends_with(&format!(" / {check}")))
            .is_some_and(|last| last.1 == state)
    });
}

#[test]
fn each_kind_of_event_leads_to_the_true_status() {
    let world = World::start();
    let condition =
        "event == 'pull_request' && target_branch == 'main' && !body.pull_request.draft";
    let ci = pipeline("ci", condition, "test '{{ pull_request_labels }}' != e2e");
    let repository =
        world.repository("app", &["--forge", "github", "--poll", "0"], &[(".tekton/ci.yaml", &ci)]);
    a_new_base_starts_checks_that_the_button_repeats(&world, &repository);
    a_merge_group_gets_the_checks_of_pull_requests(&world, &repository);
    the_main_branch_fails_until_its_files_are_valid(&world, &repository);
    a_deleted_base_selects_the_checks_again(&world);
    no_trigger_hides_a_check_from_the_summary(&world);
    a_broken_directory_stays_red_until_it_passes(&world);
    polling_finds_a_pull_request_without_a_webhook(&world, &ci);
}

fn a_new_base_starts_checks_that_the_button_repeats(world: &World, repository: &Repository<'_>) {
    let commit = repository.commit("topic-1", &[("a", "1")], "Change it");
    assert!(
        repository.requested_as("opened", &repository.request(1, "parent", &["e2e"])).is_empty()
    );
    wait_for(repository, &commit, "all checks (parent)", "pending");

    let edit = json!({"action": "edited", "changes": {"base": {"ref": {"from": "parent"}}},
        "pull_request": repository.request(1, "main", &["e2e"]), "repository": repository.described(),
        "sender": {"login": "octocat"}});
    assert_eq!(names(&repository.tells("pull_request", &edit)), ["ci"]);
    wait_for(repository, &commit, "all checks", "failure");

    let click = |name: &str| {
        let suite = json!({"head_sha": commit, "head_branch": "topic-1"});
        let check = json!({"name": format!("Pipelines as Code CI / {name}"), "check_suite": suite});
        let body = json!({"action": "rerequested", "check_run": check, "repository": repository.described()});
        repository.tells("check_run", &body)
    };
    for delivery in
        [click("ci"), click("all checks"), repository.said(1, "MEMBER", "/test", "created")]
    {
        assert_eq!(names(&delivery), ["ci"], "{delivery:#}");
        assert_eq!(
            world.ended(runs(&delivery)[0].1)["status"],
            "failed",
            "the label still applies"
        );
    }
    assert!(repository.statuses(&commit).iter().all(|(_, state, _)| state != "success"));
}

fn a_merge_group_gets_the_checks_of_pull_requests(world: &World, repository: &Repository<'_>) {
    let branch = "gh-readonly-queue/main/pr-2-abc";
    let slow = pipeline("slow", "event == 'pull_request'", "sleep 600");
    let commit =
        repository.commit(branch, &[(".tekton/slow.yaml", &slow)], "Merge it\n\n* wip [skip ci]");
    let tell = |action: &str| {
        let group = json!({"head_sha": commit, "head_ref": format!("refs/heads/{branch}")});
        repository.tells(
            "merge_group",
            &json!({"action": action, "merge_group": group, "repository": repository.described()}),
        )
    };
    let requested = tell("checks_requested");
    assert_eq!(names(&requested), ["ci", "slow"], "{requested:#}");
    assert!(names(&repository.tells("push", &repository.push(branch, ZERO, &commit))).is_empty());
    wait_for(repository, &commit, "ci", "success");
    tell("destroyed");
    assert_eq!(world.ended(runs(&requested)[1].1)["status"], "cancelled");
    wait_for(repository, &commit, "all checks", "error");
}

fn the_main_branch_fails_until_its_files_are_valid(world: &World, repository: &Repository<'_>) {
    let wait_for_health = |name: &str, result: &str| {
        wait_until(&format!("only the pipeline {name}, with the result {result}"), || {
            let summary = world.client.get("/v1/repositories/app/summary");
            let pipelines = summary["repository"]["pipelines"].as_array().unwrap();
            matches!(&pipelines[..], [only] if only["name"] == name && only["lastResult"] == result)
        });
    };
    repository
        .pushed("main", &[(".tekton/web.yaml", &pipeline("web", "event == 'push'", "false"))]);
    wait_for_health("web", "failed");
    repository.pushed("main", &[(".tekton/web.yaml", "a: [")]);
    wait_for_health(".tekton", "failed");
    repository
        .pushed("main", &[(".tekton/web.yaml", &pipeline("frontend", "event == 'push'", "true"))]);
    wait_for_health("frontend", "succeeded");
    let broken = world.client.get("/v1/pipelines?broken=true");
    let mut broken = broken["pipelines"].as_array().unwrap().iter();
    assert_eq!(broken.find(|pipeline| pipeline["repository"] == "app"), None);
}

fn polling_finds_a_pull_request_without_a_webhook(world: &World, ci: &str) {
    const LIST: &str = "/api/v3/repos/o/polled/pulls";
    world.knows(LIST, "[]");
    let build =
        pipeline("build", "event == 'push'", "test '{{ body.head_commit.message }}' = Polled");
    let files = [(".tekton/ci.yaml", ci), (".tekton/build.yaml", &build)];
    let repository = world.repository("polled", &["--forge", "github", "--poll", "1s"], &files);
    wait_until("the second poll", || {
        world.forge.asked().iter().filter(|asked| asked.path == LIST).count() > 1
    });
    let commit = repository.commit("topic-3", &[("a", "1")], "Polled");
    world.knows(LIST, Value::from_iter([repository.request(3, "main", &[])]).to_string());
    for check in ["build", "ci", "all checks"] {
        wait_for(&repository, &commit, check, "success");
    }
}

fn no_trigger_hides_a_check_from_the_summary(world: &World) {
    let on_commits = "headers['x-github-event'] == 'pull_request' && body.action == 'synchronize'";
    let without_label = "event == 'pull_request' && size(body.pull_request.labels) == 0";
    let ask_service = format!("curl --fail {}/service", world.forge.url);
    world.is_away("/service");
    let flaky = pipeline("flaky", "event == 'push'", &ask_service);
    let files = [
        (".tekton/commits.yaml", &*pipeline("commits", on_commits, "true")),
        (".tekton/ready.yaml", &pipeline("ready", without_label, "true")),
        (".tekton/flaky.yaml", &flaky),
    ];
    let repository = world.repository("picky", &["--forge", "github", "--poll", "0"], &files);
    world.knows(
        "/api/v3/repos/o/picky/collaborators/hubot/permission",
        r#"{"permission": "write"}"#,
    );
    let commit = repository.commit("topic-4", &[("a", "1")], "Change it");
    repository.request(4, "main", &["wip"]);
    assert_eq!(names(&repository.said(4, "MEMBER", "/test", "created")), ["commits"]);
    assert_eq!(repository.requested(4, "unlabeled"), ["ready"]);

    repository.tells("push", &repository.push("topic-4", ZERO, &commit));
    repository.until_failed(&commit, "flaky (branch topic-4) has failed");
    world.knows("/service", "available");
    repository.said(4, "MEMBER", "/retest", "created");
    wait_for(&repository, &commit, "all checks", "success");

    let copy = pipeline("copy", on_commits, "true")
        .replace(r#""name": "copy""#, r#""generateName": "copy-""#);
    let commit = repository.commit(
        "topic-4",
        &[(".tekton/a.yaml", &copy), (".tekton/b.yaml", &copy)],
        "Copy it",
    );
    repository.requested(4, "synchronize");
    repository.until_failed(&commit, "already starts a PipelineRun named copy");
}

fn a_broken_directory_stays_red_until_it_passes(world: &World) {
    let script = format!("curl --fail {}/api-service", world.forge.url);
    world.is_away("/api-service");
    let api = pipeline("api", "event == 'push' && 'api/**'.pathChanged()", &script);
    let lint = pipeline("lint", "event == 'pull_request' && 'web/**'.pathChanged()", "true");
    let files = [(".tekton/api.yaml", &*api), (".tekton/lint.yaml", &lint), ("web/a", "1")];
    let repository = world.repository("carry", &["--forge", "github", "--poll", "0"], &files);
    world.knows(
        "/api/v3/repos/o/carry/collaborators/hubot/permission",
        r#"{"permission": "write"}"#,
    );
    let mut head = ZERO.to_owned();
    let mut push = |path: &str, message: &str, started: &[&str]| {
        let commit = repository.commit("topic-6", &[(path, message)], message);
        let pushed = repository.tells("push", &repository.push("topic-6", &head, &commit));
        assert_eq!(names(&pushed), started, "{pushed:#}");
        repository.requested(6, "synchronize");
        head.clone_from(&commit);
        commit
    };
    push("api/a", "Break it", &["api"]);
    let commit = push("README.md", "Explain it", &[]);
    repository.until_failed(&commit, "api (branch topic-6) has failed");

    let commit = push("README.md", "Reword it [skip ci]", &[]);
    repository.said(6, "MEMBER", "/test", "created");
    repository.until_failed(&commit, "api (branch topic-6) has failed");

    world.knows("/api-service", "available");
    repository.said(6, "MEMBER", "/retest", "created");
    wait_for(&repository, &commit, "all checks", "success");
}

fn a_deleted_base_selects_the_checks_again(world: &World) {
    let ci = pipeline("ci", "event == 'pull_request'", "test {{ target_branch }} = parent");
    let repository = world.repository(
        "stack",
        &["--forge", "github", "--poll", "0"],
        &[(".tekton/ci.yaml", &ci)],
    );
    let commit = repository.commit("topic-5", &[("a", "1")], "Change it");
    repository.requested_as("opened", &repository.request(5, "parent", &[]));
    wait_for(&repository, &commit, "all checks (parent)", "success");

    world.knows(
        "/api/v3/repos/o/stack/pulls",
        json!([repository.request(5, "main", &[])]).to_string(),
    );
    repository.tells("push", &repository.push("parent", &commit, ZERO));
    wait_for(&repository, &commit, "all checks", "failure");
}
