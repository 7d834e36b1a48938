//! Tests for retention rules and pinned runs.

use std::collections::BTreeSet;

use tenon_engine::origin::MAIN_BRANCH_LABEL;
use tenon_engine::{Time, VerifiedOrigin};
use tenon_history::RunStatus;

use super::Reply;
use super::forget_tests::{TestMember, id};
use crate::archive::ArchiveFolder;
use crate::command::{Retain, RetentionChange};
use crate::retention::rules::{
    Pin, RetentionDecision, RetentionSettings, Rule, RuleEvaluator, check,
};
use crate::retention::{Policy, find_removable_runs_by_rules};

const NOTHING: [u64; 0] = [];

/// Returns the runs that these rules remove, with the reasons.
fn removed_runs(member: &mut TestMember, rules: &[Rule], now: i64) -> Vec<(u64, String)> {
    let change = RetentionChange::Rules(rules.to_vec());
    check(rules).unwrap();
    member.apply(&Retain { time: Time(now), change }.into());
    let next = member.replica.recorder().next();
    let agreed = member.replica.meta().retention.clone();
    let policy = Policy { runs: 1, age_ms: None };
    let index = member.replica.index();
    let found =
        find_removable_runs_by_rules(index, policy, &agreed, &BTreeSet::new(), 0, Time(now), next)
            .unwrap();
    found.past.iter().map(|run| run.0.timestamp_ms()).zip(found.why).collect()
}

#[test]
fn the_first_matching_rule_counts() {
    let mut member = TestMember::new();
    for run in 1..=4 {
        member.add_finished_run(run, 100 * run.cast_signed(), None);
    }
    let mut runs = |rules: &[Rule]| {
        removed_runs(&mut member, rules, 1000).into_iter().map(|(run, _)| run).collect::<Vec<_>>()
    };
    let rule = Rule::default;
    let none = || vec!["failed".to_owned()];
    assert_eq!(runs(&[]), [3, 2, 1], "the options say one");
    assert_eq!(runs(&[Rule { status: none(), ..rule() }]), [3, 2, 1]);
    assert_eq!(runs(&[rule()]), NOTHING, "a rule without a limit keeps everything");
    assert_eq!(runs(&[Rule { keep: Some(2), ..rule() }, rule()]), [2, 1]);
    assert_eq!(runs(&[Rule { age_ms: Some(750), ..rule() }]), [2, 1]);
    assert_eq!(runs(&[Rule { bytes: Some(1 << 30), ..rule() }]), NOTHING);
    assert_eq!(runs(&[Rule { bytes: Some(1), ..rule() }]), [4, 3, 2, 1]);
    let other = Rule { namespaces: vec!["other".to_owned()], keep: Some(0), ..rule() };
    assert_eq!(runs(&[other, rule()]), NOTHING);
    for wrong in [
        Rule { status: vec!["done".to_owned()], ..rule() },
        Rule { labels: "a b".to_owned(), ..rule() },
        Rule { per: vec!["colour".to_owned()], keep: Some(1), ..rule() },
        Rule { per: vec!["branch".to_owned()], ..rule() },
    ] {
        assert_eq!(check(&[wrong]).unwrap_err().code(), "invalid/retention");
    }
}

#[test]
fn runs_with_used_claims_are_kept() {
    let mut member = TestMember::new();
    (1..=3).for_each(|run| _ = member.add_finished_run(run, 10, None));
    let (policy, used) = (Policy { runs: 1, age_ms: None }, [id(1)].into());
    let index = member.replica.index();
    let found = find_removable_runs_by_rules(
        index,
        policy,
        &RetentionSettings::default(),
        &used,
        0,
        Time(20),
        0,
    )
    .unwrap();
    assert_eq!(found.past, [id(2)]);
}

#[test]
fn each_repository_and_pull_request_keeps_its_own_runs() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, None);
    let record = member.replica.index().get(run).unwrap().unwrap();
    let run_of = |repository: &str, pull_request: &str| {
        let mut record = record.clone();
        record.branch = Some("main".to_owned());
        for (key, value) in [("repository", repository), ("pull-request", pull_request)] {
            record.labels.insert(format!("pipelinesascode.tekton.dev/{key}"), value.to_owned());
        }
        record
    };
    let rules = [Rule { keep: Some(1), ..Rule::default() }];
    let mut evaluator = RuleEvaluator::new(&rules, Time(20));
    for run in [run_of("shop", "7"), run_of("shop", ""), run_of("blog", "")] {
        assert_eq!(evaluator.evaluate(&run), RetentionDecision::Keep);
    }
    let why =
        "there are newer runs of team / blog / hello / main / cancelled, and rule 1 keeps only 1";
    assert_eq!(evaluator.evaluate(&run_of("blog", "")), RetentionDecision::Remove(why.to_owned()));
}

#[test]
fn branches_and_pipelines_with_the_same_name_are_different_groups() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, None);
    let mut of_pipeline = member.replica.index().get(run).unwrap().unwrap();
    let mut of_branch = of_pipeline.clone();
    (of_pipeline.summary.pipeline, of_pipeline.branch) = (Some("main".to_owned()), None);
    (of_branch.summary.pipeline, of_branch.branch) = (None, Some("main".to_owned()));
    let rules = [Rule { keep: Some(1), ..Rule::default() }];
    let mut evaluator = RuleEvaluator::new(&rules, Time(20));
    assert_eq!(evaluator.evaluate(&of_pipeline), RetentionDecision::Keep);
    assert_eq!(evaluator.evaluate(&of_branch), RetentionDecision::Keep);
    let why = "there are newer runs of team / hello / main / cancelled, and rule 1 keeps only 1";
    assert_eq!(evaluator.evaluate(&of_branch), RetentionDecision::Remove(why.to_owned()));
    let unreadable = [Rule { labels: "a ~ b".to_owned(), keep: Some(0), ..Rule::default() }];
    assert_eq!(
        RuleEvaluator::new(&unreadable, Time(20)).evaluate(&of_branch),
        RetentionDecision::Keep
    );
}

#[test]
fn runs_with_the_same_inline_pipeline_are_one_group() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, None);
    let run = member.replica.index().get(run).unwrap().unwrap();
    let judged = |rule: Rule| {
        let rules = [rule];
        let mut evaluator = RuleEvaluator::new(&rules, Time(20));
        // The summary of a run with an inline Pipeline contains the name of the run as the name of
        // the Pipeline.
        let runs = [
            ("nightly-x7k2p", true),
            ("nightly-b2c4d", true),
            ("nightly", false),
            ("weekly", true),
        ];
        let verdicts = runs.map(|(name, says_it)| {
            let mut run = run.clone();
            name.clone_into(&mut run.summary.name);
            run.summary.pipeline = says_it.then(|| name.to_owned());
            evaluator.evaluate(&run)
        });
        verdicts.map(|verdict| matches!(verdict, RetentionDecision::Remove(_)))
    };
    let rule = || Rule { keep: Some(1), ..Rule::default() };
    assert_eq!(judged(rule()), [false, true, true, false]);
    let pipelines = vec!["nightly".to_owned()];
    assert_eq!(judged(Rule { keep: Some(0), pipelines, ..rule() }), [true, true, true, false]);
    let pipelines = vec!["nightly-x7k2p".to_owned()];
    assert_eq!(judged(Rule { keep: Some(0), pipelines, ..rule() }), [true, false, false, false]);
}

/// Returns a member with one run of the main branch, followed by runs of a fork, of a submitter who
/// has set params, and of a person. All have the label of the main branch.
fn main_branch_and_imitators() -> TestMember {
    let manual = VerifiedOrigin { namespace: "team".into(), ..VerifiedOrigin::default() };
    let app = VerifiedOrigin { repository: "app".into(), ..manual.clone() };
    let fork = VerifiedOrigin { pull_request: Some(7), from_fork: true, ..app.clone() };
    let main = VerifiedOrigin { git_ref: "refs/heads/main".into(), is_main_branch: true, ..app };
    let with_params = VerifiedOrigin { has_params_of_submitter: true, ..main.clone() };
    let mut member = TestMember::new();
    for (run, origin) in (1..).zip([main, fork, with_params, manual]) {
        member.add_run_from(run, &origin, [MAIN_BRANCH_LABEL, "true"]);
    }
    member
}

#[test]
fn a_rerun_of_an_older_commit_does_not_displace_a_run_of_the_main_branch() {
    let main = VerifiedOrigin {
        repository: "app".into(),
        git_ref: "refs/heads/main".into(),
        is_main_branch: true,
        ..VerifiedOrigin::default()
    };
    let mut member = TestMember::new();
    for (run, is_outdated) in [(1, false), (2, true), (3, true)] {
        let origin = VerifiedOrigin { is_outdated, ..main.clone() };
        member.add_run_from(run, &origin, [MAIN_BRANCH_LABEL, "true"]);
    }
    let removed = removed_runs(&mut member, &[Rule { keep: Some(1), ..Rule::default() }], 1000);
    assert_eq!(Vec::from_iter(removed.into_iter().map(|(run, _)| run)), [2]);
}

#[test]
fn runs_that_users_start_do_not_displace_the_run_of_a_push() {
    use tenon_engine::origin::StarterKind::{Push, Rerun, Schedule};
    let mut origin = VerifiedOrigin {
        repository: "app".into(),
        is_main_branch: true,
        ..VerifiedOrigin::default()
    };
    let mut member = TestMember::new();
    for (run, kind) in [(1, Push), (2, Rerun), (3, Schedule)] {
        origin.starter.kind = kind;
        member.add_run_from(run, &origin, [MAIN_BRANCH_LABEL, "true"]);
    }
    let bytes = member.replica.index().get(id(1)).unwrap().unwrap().bytes;
    for rules in [
        vec![],
        vec![Rule { keep: Some(1), ..Rule::default() }],
        vec![Rule { bytes: Some(bytes * 3 / 2), ..Rule::default() }],
    ] {
        let removed = removed_runs(&mut member, &rules, 1000);
        assert_eq!(Vec::from_iter(removed.into_iter().map(|(run, _)| run)), [2], "{rules:?}");
    }
}

#[test]
fn a_cancelled_run_does_not_displace_the_latest_result_of_the_main_branch() {
    let ended = main_branch_and_imitators().replica.index().get(id(1)).unwrap().unwrap();
    let (mut cancelled, mut failed) = (ended.clone(), ended);
    cancelled.summary.status = RunStatus::Cancelled;
    failed.summary.status = RunStatus::Failed;
    let rules = [Rule { keep: Some(1), ..Rule::default() }];
    let mut evaluator = RuleEvaluator::new(&rules, Time(20));
    let kept = [&cancelled, &cancelled, &failed]
        .map(|run| evaluator.evaluate(run) == RetentionDecision::Keep);
    assert_eq!(kept, [true, false, true]);
}

#[test]
fn other_origins_never_displace_a_run_of_the_main_branch() {
    let mut member = main_branch_and_imitators();
    let bytes = member.replica.index().get(id(1)).unwrap().unwrap().bytes;
    let per = |per: &str| Rule { keep: Some(1), per: vec![per.to_owned()], ..Rule::default() };
    for (rules, expected) in [
        (vec![], &[3, 2][..]),
        (vec![Rule { keep: Some(1), ..Rule::default() }], &[]),
        (vec![per("namespace")], &[3, 2]),
        (vec![per("label:team")], &[3, 2]),
    ] {
        let removed = removed_runs(&mut member, &rules, 1000).into_iter().map(|(run, _)| run);
        assert_eq!(Vec::from_iter(removed), expected, "{rules:?}");
    }
    let by_size = removed_runs(&mut member, &[Rule { bytes: Some(bytes), ..Rule::default() }], 20);
    assert!(by_size.iter().all(|(run, _)| *run != 1), "{by_size:?}");
}

#[test]
fn a_label_does_not_give_a_run_the_rule_of_the_main_branch() {
    let forever = Rule { labels: format!("{MAIN_BRANCH_LABEL}=true"), ..Rule::default() };
    let rules = [forever, Rule { age_ms: Some(1), ..Rule::default() }];
    let removed = removed_runs(&mut main_branch_and_imitators(), &rules, 1000);
    assert_eq!(Vec::from_iter(removed.into_iter().map(|(run, _)| run)), [4, 2]);
}

#[test]
fn archived_records_are_deletable_after_a_persist_point() {
    let mut member = TestMember::new();
    let shelf = ArchiveFolder { name: "c".to_owned(), until: 1024 };
    member.apply(&Retain { time: Time(20), change: RetentionChange::Shelved(shelf) }.into());
    assert_eq!(member.replica.shelved_to(), 0);
    assert_eq!(member.crash().replica.shelved_to(), 0);
    let mut member = TestMember::new();
    let shelf = ArchiveFolder { name: "c".to_owned(), until: 1024 };
    member.apply(&Retain { time: Time(20), change: RetentionChange::Shelved(shelf) }.into());
    member.replica.persist().unwrap();
    assert_eq!(member.crash().replica.shelved_to(), 1024);
}

#[test]
fn pinned_runs_are_kept_until_they_are_unpinned() {
    let mut member = TestMember::new();
    let run = member.add_finished_run(1, 10, None);
    member.add_finished_run(2, 20, None);
    let pin = Pin { time: Time(30), by: "ann".to_owned(), message: String::new() };
    let pin = Retain { time: Time(30), change: RetentionChange::Pin { run, pin } }.into();
    assert!(matches!(member.apply(&pin), Reply::Done { .. }));
    member.replica.persist().unwrap();
    let mut member = member.crash();
    assert_eq!(
        removed_runs(&mut member, &[Rule { keep: Some(0), ..Rule::default() }], 40).len(),
        1
    );
    assert_eq!(member.forget(50, &[run], 0), Reply::Pinned(run));
    let unpin = Retain { time: Time(60), change: RetentionChange::Unpin { run } };
    member.apply(&unpin.into());
    assert!(matches!(member.forget(70, &[run], 0), Reply::Done { .. }));
    assert_eq!(member.apply(&pin), Reply::NoSuchRun(run));
}
