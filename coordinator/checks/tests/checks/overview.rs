//! Tests of the result that the page and the command line show for a commit.

use tenon_checks::CheckState::{Failed, Passed, Running, Skipped, Unchecked, Waiting};
use tenon_checks::{Check, CheckState, CommitChecks, Coverage, EventFields, Rerun, Suite, Verdict};
use tenon_forge::{CommitState, Event, EventKind};

const COMMIT: &str = "5f0c1d2e9a415f0c1d2e9a415f0c1d2e9a415f0c";
const SUMMARY_NAME: &str = "CI / all checks";

fn push(branch: &str) -> Event {
    let (source_branch, target_branch) = (branch.to_owned(), branch.to_owned());
    Event { commit: COMMIT.to_owned(), source_branch, target_branch, ..Event::default() }
}

fn request() -> Event {
    Event {
        kind: EventKind::Request,
        number: Some(7),
        target_branch: "main".to_owned(),
        is_on_own_branch: true,
        ..push("topic")
    }
}

/// Returns a complete suite. The runs of its checks have the IDs `run-NAME`.
fn suite(event: Event, checks: &[(&str, CommitState)]) -> Suite {
    let to_check = |&(name, state): &(&str, CommitState)| {
        let (runs, verdict) = (vec![format!("run-{name}")], Verdict::new(state, "text"));
        (name.to_owned(), Check { runs, verdict, ..Check::default() })
    };
    Suite {
        targets_main: event.target_branch == "main",
        event,
        is_current: true,
        is_admitted: true,
        coverage: Coverage::Complete,
        checks: checks.iter().map(to_check).collect(),
        ..Suite::default()
    }
}

fn commit(suites: Vec<Suite>) -> CommitChecks {
    CommitChecks { commit: COMMIT.into(), prefix: "CI".into(), suites, ..CommitChecks::default() }
}

fn green_request() -> CommitChecks {
    commit(vec![suite(request(), &[("ci", CommitState::Succeeded)])])
}

fn state(checks: &CommitChecks, unprocessed: &[Event]) -> CheckState {
    checks.overview(&request(), unprocessed).state
}

#[test]
fn a_pull_request_has_the_state_and_the_text_of_its_summary_status() {
    let results = [("api", CommitState::Succeeded), ("web", CommitState::Failed)];
    let mut checks = commit(vec![suite(request(), &results)]);
    let skipped = Check { verdict: Verdict::skipped("no file has changed"), ..Check::default() };
    checks.suites[0].checks.insert("docs".to_owned(), skipped);

    let overview = checks.overview(&request(), &[]);
    let summary = checks.derive_statuses(&[]).into_iter().find(|status| status.is_summary).unwrap();
    assert_eq!((overview.state, overview.description), (Failed, summary.verdict.text));
    assert_eq!((overview.status_name.as_deref(), overview.is_sent), (Some(SUMMARY_NAME), false));
    let listed: Vec<_> = overview.checks.iter().map(|check| (check.name, check.state)).collect();
    assert_eq!(listed, [("web", Failed), ("api", Passed), ("docs", Skipped)]);
}

#[test]
fn nothing_has_passed_while_a_delivery_can_add_checks() {
    let checks = green_request();
    let comment = |text: &str| Event {
        kind: EventKind::Comment,
        number: Some(7),
        comment: text.to_owned(),
        anew: true,
        ..Event::default()
    };
    let deletion = |branch: &str| Event {
        kind: EventKind::Deleted,
        target_branch: branch.to_owned(),
        ..Event::default()
    };
    let labelled = Event { labels: vec!["e2e".to_owned()], ..request() };
    for event in [labelled, comment("/test"), deletion("main"), push("topic")] {
        assert_eq!(state(&checks, std::slice::from_ref(&event)), Running, "{event:?}");
    }
    let of_other_commit = Event { commit: "a".repeat(40), ..push("other") };
    let harmless = [request(), comment("Thanks"), deletion("other"), of_other_commit];
    assert_eq!(state(&checks, &harmless), Passed);
}

#[test]
fn a_rerun_counts_before_the_leader_has_stored_it() {
    let mut checks = green_request();
    let rerun = |id: &str, of: &str| Rerun { id: id.to_owned(), of: of.to_owned() };
    checks.anticipate_reruns(&[rerun("run-x", "run-other")]);
    assert_eq!(state(&checks, &[]), Passed);
    checks.anticipate_reruns(&[rerun("run-x", "run-ci")]);
    assert_eq!(state(&checks, &[]), Running);

    checks.unfinished_checks_mut()[0].verdict = Verdict::new(CommitState::Failed, "text");
    checks.anticipate_reruns(&[rerun("run-x", "run-ci")]);
    assert_eq!(state(&checks, &[]), Failed);
}

#[test]
fn a_pending_summary_either_waits_for_a_person_or_is_unchecked() {
    let with = |coverage| commit(vec![Suite { coverage, ..suite(request(), &[]) }]);
    let held = Coverage::Unapproved(Verdict::new(CommitState::Held, "Pending approval"));
    assert_eq!(state(&with(held), &[]), Waiting);
    assert_eq!(state(&with(Coverage::Suppressed), &[]), Unchecked);
    assert_eq!(state(&with(Coverage::Complete), &[]), Unchecked);

    let mut draft = green_request();
    (draft.suites[0].event.is_draft, draft.suites[0].reads.draft) = (true, true);
    assert_eq!(state(&draft, &[]), Waiting);
}

#[test]
fn the_result_of_a_push_is_not_that_of_a_pull_request_without_checks() {
    let checks = commit(vec![suite(push("topic"), &[("lint", CommitState::Succeeded)])]);
    let of_branch = checks.overview(&push("topic"), &[]);
    assert_eq!((of_branch.state, of_branch.status_name), (Passed, None));
    assert_eq!(state(&checks, &[]), Unchecked);
    assert_eq!(state(&checks, &[Event { is_on_own_branch: false, ..request() }]), Running);
}

#[test]
fn an_unchecked_push_has_a_reason() {
    let reason = |checks: CommitChecks, branch: &str| {
        let overview = checks.overview(&push(branch), &[]);
        assert_eq!(overview.state, Unchecked);
        overview.description
    };
    let on_main = |coverage| CommitChecks {
        main_branch: Some("main".to_owned()),
        ..commit(vec![Suite { coverage, ..suite(push("main"), &[]) }])
    };
    assert!(
        reason(on_main(Coverage::Complete), "main").contains("no PipelineRun matches this push")
    );
    assert!(reason(on_main(Coverage::Suppressed), "main").contains("[skip ci]"));
    assert!(reason(commit(Vec::new()), "topic").contains("no push or pull request"));

    let reads = EventFields { changed_files: true, ..EventFields::default() };
    let filtered = Suite { reads, ..suite(push("topic"), &[("api", CommitState::Succeeded)]) };
    assert!(reason(commit(vec![filtered]), "topic").contains("open a pull request"));
}

#[test]
fn on_the_main_branch_the_checks_of_the_merged_pull_request_are_not_needed() {
    let merged = Suite { is_current: false, ..suite(request(), &[("old", CommitState::Failed)]) };
    let suites = vec![merged, suite(push("main"), &[("ci", CommitState::Succeeded)])];
    let checks = CommitChecks { main_branch: Some("main".to_owned()), ..commit(suites) };
    let overview = checks.overview(checks.main_source().unwrap(), &[]);
    assert_eq!((overview.state, checks.main_source()), (Passed, Some(&push("main"))));
    let listed: Vec<_> =
        overview.checks.iter().map(|check| (check.name, check.is_needed)).collect();
    assert_eq!(listed, [("ci", true), ("old", false)]);
}
