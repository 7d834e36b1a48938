//! Single situations, with the exact statuses that they lead to.

use tenon_checks::{
    CommitChecks, Store, await_new_targets, find_requests_to, import_reports, prune,
};
use tenon_forge::CommitState::{self, Failed, Running, Succeeded};
use tenon_forge::{Delivery, Forge, Stage, StatusReport};

use crate::forge::Trigger::{self, ChangedApi, Push, Ready, Request, SkippedFor};
use crate::forge::{ModelForge, PREFIX};
use crate::leader::{Cluster, Run, complete, run_id};

/// A repository whose branch `topic` has one commit.
struct Story {
    cluster: Cluster,
    commit: String,
}

impl Story {
    fn new(pipelines: &[(&'static str, Trigger)]) -> Story {
        let cluster = Cluster::new(Forge::GitHub, 0);
        let commit = cluster.world.borrow_mut().forge.commit(pipelines);
        let story = Story { cluster, commit };
        story.act(|forge| forge.push("topic", Some(&story.commit)));
        story
    }

    /// Pushes a new commit to `topic`, whose statuses the story then looks at.
    fn push(&mut self, pipelines: &[(&'static str, Trigger)]) {
        self.commit = self.cluster.world.borrow_mut().forge.commit(pipelines);
        self.act(|forge| forge.push("topic", Some(&self.commit)));
    }

    fn act<T>(&self, action: impl FnOnce(&mut ModelForge) -> T) {
        action(&mut self.cluster.world.borrow_mut().forge);
        self.cluster.settle();
    }

    fn act_without_webhook<T>(&self, action: impl FnOnce(&mut ModelForge) -> T) {
        self.act(|forge| (action(forge), forge.webhooks.clear()));
    }

    fn end(&self, run: usize, state: CommitState) {
        self.cluster.world.borrow_mut().end_run(run, state);
        self.cluster.settle();
    }

    fn poll(&self) {
        complete(self.cluster.poll_forge());
        self.cluster.settle();
    }

    #[track_caller]
    fn shows(&self, expected: &str) {
        let world = self.cluster.world.borrow();
        let statuses = world.forge.statuses.get(&world.forge.board(&self.commit, ""));
        let shown: Vec<_> = statuses
            .into_iter()
            .flatten()
            .map(|(name, state)| format!("{name}: {state:?}"))
            .collect();
        assert_eq!((&*shown.join(", "), &world.violation), (expected, &None), "{:#?}", world.log);
    }
}

#[test]
fn the_run_of_a_pull_request_takes_the_status_from_that_of_its_push() {
    let story = Story::new(&[("ci", Push), ("ci", Request("main"))]);
    story.shows("ci: Running");
    story.act(|forge| forge.open("topic", "main", false));
    story.end(1, Failed);
    story.end(0, Succeeded);
    story.shows("all checks: Failed, ci: Failed, ci (branch topic): Succeeded");
}

#[test]
fn a_new_target_replaces_the_checks_and_ignores_reruns_for_the_old_one() {
    let story = Story::new(&[
        ("ci", SkippedFor("parent")),
        ("ci", Request("main")),
        ("old", Request("parent")),
    ]);
    story.act(|forge| forge.open("topic", "parent", false));
    story.end(0, Failed);
    story.act(|forge| forge.change(0, |request| request.event.target_branch = "main".into()));
    story.cluster.world.borrow_mut().rerun(0);
    story.cluster.settle();
    story.shows("all checks: Running, all checks (parent): Failed, ci: Running, old: Succeeded");
}

#[test]
fn a_draft_with_filtered_checks_is_not_green_before_it_is_ready() {
    let story = Story::new(&[("lint", Request("main")), ("slow", Ready)]);
    story.act(|forge| forge.open("topic", "main", true));
    story.end(0, Succeeded);
    story.shows("all checks: Held, lint: Succeeded");
    story.act(|forge| forge.change(0, |request| request.event.is_draft = false));
    story.shows("all checks: Running, lint: Running, slow: Running");

    // A run for the draft cannot replace a failure for good.
    story.end(1, Failed);
    story.end(2, Succeeded);
    story.act_without_webhook(|forge| forge.change(0, |request| request.event.is_draft = true));
    story.act(|forge| forge.comment(0, "lint"));
    story.end(3, Succeeded);
    story.shows("all checks: Held, lint: Succeeded, slow: Succeeded");
}

#[test]
fn one_named_check_does_not_stand_for_a_lost_webhook() {
    let story = Story::new(&[("lint", Request("main")), ("test", Request("main"))]);
    story.act_without_webhook(|forge| forge.open("topic", "main", false));
    story.act(|forge| forge.comment(0, "lint"));
    story.end(0, Succeeded);
    story.shows("all checks: Running, lint: Succeeded");
    story.poll();
    story.shows("all checks: Running, lint: Succeeded, test: Running");
}

#[test]
fn a_pull_request_from_the_main_branch_needs_its_own_checks() {
    let story = Story::new(&[("ci", Push), ("ci", Request("production"))]);
    story.end(0, Failed);
    story.act(|forge| forge.push("main", Some(&story.commit)));
    story.end(1, Succeeded);
    story.shows("all checks: Succeeded, ci: Succeeded, ci (branch topic): Failed");
    story.act(|forge| forge.open("main", "production", false));
    story.end(2, Failed);
    story.shows(
"all checks: Succeeded, all checks (production): Failed, ci: Failed, ci (branch topic): Failed");
}

#[test]
fn the_first_comparison_starts_the_checks_of_open_pull_requests() {
    let story = Story::new(&[("ci", Request("main"))]);
    story.act_without_webhook(|forge| forge.open("topic", "main", false));
    story.poll();
    story.shows("all checks: Running, ci: Running");
}

#[test]
fn another_branch_gets_the_summary_of_the_main_branch_only_if_that_does_not_require_it() {
    for (has_old_rule, has_named_main_rule, common) in [
        (false, false, ""),
        (true, false, "all checks: Held, "),
        (true, true, "all checks: Succeeded, "),
    ] {
        let story = Story::new(&[("ci", SkippedFor("release"))]);
        story.act(|forge| forge.has_old_rule = has_old_rule);
        story.act(|forge| forge.has_named_main_rule = has_named_main_rule);
        story.act(|forge| forge.open("topic", "release", false));
        story.shows(&format!("{common}all checks (release): Succeeded, ci: Succeeded"));
    }
}

#[test]
fn a_shared_summary_turns_green_when_the_commit_has_passed_for_both_branches() {
    for (for_main, common) in [("main", "Succeeded"), ("other", "Held")] {
        let story = Story::new(&[("ci", SkippedFor("release")), ("ci", SkippedFor(for_main))]);
        story.act(|forge| forge.has_old_rule = true);
        story.act(|forge| forge.open("topic", "release", false));
        story.act(|forge| forge.open("topic", "main", false));
        story.shows(&format!(
            "all checks: {common}, all checks (release): Succeeded, ci: Succeeded"
        ));
    }
}

#[test]
fn a_requested_run_can_fail_a_pull_request_without_triggers_but_cannot_make_it_green() {
    for (result, summary) in [(Succeeded, "Held"), (Failed, "Failed")] {
        let story = Story::new(&[("docs", Request("pages"))]);
        story.act(|forge| forge.open("topic", "main", false));
        story.act(|forge| forge.comment(0, "docs"));
        story.end(0, result);
        story.shows(&format!("all checks: {summary}, docs: {result:?}"));
    }
}

#[test]
fn the_push_to_an_unrelated_branch_does_not_stand_for_a_pull_request() {
    let mut story = Story::new(&[]);
    story.commit = story.cluster.world.borrow_mut().forge.commit(&[("docs", Push)]);
    story.act_without_webhook(|forge| forge.push("topic", Some(&story.commit)));
    story.act(|forge| forge.push("pages", Some(&story.commit)));
    story.end(0, Succeeded);
    story.act(|forge| forge.open("topic", "main", false));
    story.shows("all checks: Held, docs: Succeeded");
}

#[test]
fn a_filtered_check_follows_its_branch_until_it_has_passed() {
    let files = |api| [("api", ChangedApi(api)), ("lint", SkippedFor("main"))];
    let mut story = Story::new(&files(1));
    story.act(|forge| forge.open("topic", "main", false));
    story.push(&files(1));
    story.shows("all checks: Running, api: Running, lint: Succeeded");
    story.end(0, Failed);
    story.shows("all checks: Failed, api: Failed, lint: Succeeded");
    story.push(&files(1));
    story.shows("all checks: Failed, api: Failed, lint: Succeeded");

    story.cluster.world.borrow_mut().rerun(0);
    story.cluster.settle();
    story.shows("all checks: Running, api: Running, lint: Succeeded");
    story.end(1, Succeeded);
    story.shows("all checks: Succeeded, api: Succeeded, lint: Succeeded");
    story.push(&files(1));
    story.shows("all checks: Succeeded, lint: Succeeded");
    assert_eq!(story.cluster.world.borrow().runs.len(), 2);
}

#[test]
fn a_merge_group_gets_the_checks_and_the_summary_of_its_queue() {
    for (target, summary) in [("main", "all checks"), ("release", "all checks (release)")] {
        let mut story = Story::new(&[("ci", SkippedFor(target))]);
        story.act(|forge| forge.open("topic", target, false));
        story.commit = story.cluster.world.borrow_mut().forge.commit(&[("ci", Request(target))]);
        story.act(|forge| forge.enqueue(0, "gitea-merge-queue", &story.commit));
        story.end(0, Failed);
        story.shows(&format!("{summary}: Failed, ci: Failed"));
    }
}

#[test]
fn a_pull_request_that_joins_a_stack_needs_the_checks_of_its_base() {
    let story = Story::new(&[("ci", SkippedFor("lower")), ("ci", Request("main"))]);
    story.act(|forge| {
        let commit = forge.commit(&[]);
        forge.push("lower", Some(&commit));
        forge.open("lower", "main", false);
        forge.open("topic", "lower", false);
    });
    story.act(|forge| forge.stack(1));
    story.shows("all checks: Running, all checks (lower): Succeeded, ci: Running");
}

#[test]
fn a_failure_outlasts_a_push_with_skip_ci() {
    let mut story = Story::new(&[("api", ChangedApi(1))]);
    story.end(0, Failed);
    story.act(|forge| {
        let commit = forge.commit(&[("api", ChangedApi(1))]);
        forge.suppressed.insert(commit.clone());
        forge.push("topic", Some(&commit));
    });
    story.push(&[("api", ChangedApi(1))]);
    story.shows("api: Running");
}

#[test]
fn a_wildcard_adds_no_summary_but_lets_that_of_an_earlier_target_follow_the_new_one() {
    let story = Story::new(&[("ci", Request("release")), ("ci", Request("main"))]);
    story.act(|forge| forge.has_wildcard_rule = true);
    story.act(|forge| forge.open("topic", "release", false));
    story.end(0, Failed);
    story.shows("all checks (release): Failed, ci: Failed");
    story.act(|forge| forge.change(0, |request| request.event.target_branch = "main".into()));
    story.end(1, Succeeded);
    story.shows("all checks: Succeeded, all checks (release): Succeeded, ci: Succeeded");
}

#[test]
fn a_required_summary_of_an_earlier_target_never_turns_green() {
    let story = Story::new(&[("ci", Request("main")), ("ci", SkippedFor("parent"))]);
    story.act(|forge| forge.open("topic", "main", false));
    story.act(|forge| forge.change(0, |request| request.event.target_branch = "parent".into()));
    story.shows("all checks: Cancelled, all checks (parent): Succeeded, ci: Succeeded");
}

#[test]
fn the_changes_of_a_push_with_skip_ci_count_for_the_next_one() {
    let story = Story::new(&[]);
    for (api, is_suppressed, runs) in [(1, false, 1), (2, true, 1), (2, false, 2), (2, false, 2)] {
        story.act(|forge| {
            let commit = forge.commit(&[("api", ChangedApi(api))]);
            forge.suppressed.extend(is_suppressed.then(|| commit.clone()));
            forge.push("main", Some(&commit));
        });
        assert_eq!(story.cluster.world.borrow().runs.len(), runs);
        story.end(runs - 1, Succeeded);
    }
}

#[test]
fn an_upgrade_continues_unfinished_statuses_and_adds_summaries_to_open_pull_requests() {
    for (stage, told, at_once) in [(Stage::Started, Running, true), (Stage::Done, Failed, false)] {
        let story = Story::new(&[("ci", Request("main"))]);
        story.act_without_webhook(|forge| forge.open("topic", "main", false));
        let event = story.cluster.world.borrow().forge.describe(0).event;
        let run =
            Run { event: event.clone(), pipeline: "ci".into(), state: Failed, rerun_of: None };
        story.cluster.world.borrow_mut().runs.push(run);
        let report = StatusReport {
            name: format!("{PREFIX}ci"),
            commit: story.commit.clone(),
            branch: "topic".into(),
            request: Some(0),
            run: Some(run_id(0)),
            told: Some(told),
            ..StatusReport::default()
        };
        let delivery =
            Delivery { events: vec![event], reports: vec![report], stage, ..Delivery::default() };
        complete(import_reports(&story.cluster, &delivery)).unwrap();
        story.cluster.settle();
        story.shows(if at_once { "all checks: Failed, ci: Failed" } else { "" });
        story.poll();
        story.shows("all checks: Failed, ci: Failed");

        story.cluster.world.borrow_mut().rerun(0);
        story.end(1, Succeeded);
        // Each new leader imports the deliveries again.
        complete(import_reports(&story.cluster, &delivery)).unwrap();
        story.cluster.settle();
        story.shows("all checks: Succeeded, ci: Succeeded");
        assert_eq!(story.cluster.world.borrow().runs.len(), 2);
    }
}

#[test]
fn the_checks_of_a_head_outlast_any_number_of_other_commits() {
    let story = Story::new(&[("ci", Push)]);
    story.end(0, Failed);
    for _ in 0..510 {
        story.act(|forge| {
            forge.time += 1;
            let commit = forge.commit(&[]);
            forge.push("main", Some(&commit));
        });
    }
    complete(prune(&story.cluster)).unwrap();
    let kept = complete(story.cluster.list(|checks: CommitChecks, _| checks.commit)).unwrap();
    assert_eq!((kept.len(), kept.contains(&story.commit)), (502, true));
}

#[test]
fn a_stacked_pull_request_is_pending_as_soon_as_its_target_is_deleted() {
    let story = Story::new(&[("ci", SkippedFor("parent")), ("ci", Request("main"))]);
    story.act(|forge| forge.open("topic", "parent", false));
    story.act_without_webhook(|forge| {
        forge.change(0, |request| request.event.target_branch = "main".into());
    });
    let requests = complete(find_requests_to(&story.cluster, "parent")).unwrap();
    complete(await_new_targets(&story.cluster, &requests)).unwrap();
    story.cluster.settle();
    story.shows("all checks: Running, all checks (parent): Succeeded, ci: Succeeded");
    story.poll();
    story.shows("all checks: Running, all checks (parent): Succeeded, ci: Running");
}

#[test]
fn an_unapproved_pull_request_to_the_main_branch_cannot_use_the_checks_of_another_target() {
    for (first_target, expected) in [
        (
            "docs",
            "Pipelines as Code CI: Held, all checks: Held, all checks (docs): Succeeded, ci: Succeeded",
        ),
        ("main", "all checks: Succeeded, ci: Succeeded"),
    ] {
        let story = Story::new(&[("ci", SkippedFor(first_target))]);
        story.act(|forge| forge.open("topic", first_target, false));
        story.act(|forge| {
            forge.open("topic", "main", false);
            let (event, _) = &mut forge.webhooks[0];
            (event.is_on_own_branch, event.source_url) = (false, "fork".to_owned());
        });
        story.shows(expected);
    }
}

#[test]
fn the_runs_of_a_push_stand_for_its_pull_request_only_without_path_filters() {
    for (other, summary) in [(Request("other"), "Succeeded"), (SkippedFor("other"), "Held")] {
        let story = Story::new(&[("lint", Push), ("other", other)]);
        story.act(|forge| forge.open("topic", "main", false));
        story.end(0, Succeeded);
        story.shows(&format!("all checks: {summary}, lint: Succeeded"));
    }
}
