//! Tests for the calls to executors, with a simulated clock.

use tenon_proto::executor::v1::Kind;

use super::*;

const RUN: RunId = RunId(ulid::Ulid(7));

fn attempt(number: u32) -> AttemptId {
    AttemptId { run: RUN, task_run: "t".to_owned(), attempt: number, placement: 1 }
}

fn kind() -> CustomKind {
    CustomKind { api_version: "example.dev/v1".to_owned(), kind: "Wait".to_owned() }
}

fn pool(namespace: &str) -> RunPool {
    RunPool { namespace: namespace.to_owned(), ..RunPool::default() }
}

fn set_next(executors: &mut Executors, next: ExecutorStep, now: u64) {
    let to_do = CustomTaskWork { attempt: attempt(1), kind: kind(), next, decisions: 0 };
    executors.set_work(RUN, &pool("default"), vec![to_do], now);
}

fn attach(executors: &mut Executors, id: SessionId, name: &str, now: u64) -> Option<SessionId> {
    let CustomKind { api_version, kind } = kind();
    let kinds = vec![Kind { api_version, kind }];
    let hello = Hello { name: name.to_owned(), kinds, ..Hello::default() };
    executors.attach(id, hello, BTreeSet::new(), (now, Time(0)))
}

/// Returns the due actions as short texts.
fn take_due(executors: &mut Executors, now: u64) -> Vec<String> {
    let actions = executors.take_due_actions(now).into_iter().map(|action| match action {
        ExecutorAction::Assign(_, name) => format!("give {name}"),
        ExecutorAction::ReportMissing(..) => "wait".to_owned(),
        ExecutorAction::Call { session, call, verb, .. } => format!("{verb:?} {session} {call}"),
    });
    actions.collect()
}

/// Connects an executor and starts the first attempt.
fn started_executors() -> Executors {
    let mut executors = Executors::default();
    executors.start(0, true);
    assert_eq!(attach(&mut executors, 1, "e", 0), None);
    set_next(&mut executors, ExecutorStep::Give, 0);
    assert_eq!(take_due(&mut executors, 0), ["give e"]);
    assert!(take_due(&mut executors, 50).is_empty(), "not before every member knows");
    executors.finish_proposal(&attempt(1), true, 100);
    set_next(&mut executors, ExecutorStep::Ask(ExecutorCall::Start), 100);
    assert_eq!(take_due(&mut executors, 100), ["Start 1 1"]);
    executors
}

#[test]
fn each_attempt_has_one_call_at_a_time() {
    let mut executors = started_executors();
    set_next(&mut executors, ExecutorStep::Ask(ExecutorCall::Kill), 200);
    assert!(take_due(&mut executors, 200).is_empty(), "it may begin yet");
    assert_eq!(executors.finish_call(2, 1), None, "nobody has asked that session");
    assert_eq!(executors.finish_call(1, 1), Some((attempt(1), ExecutorCall::Start)));
    assert_eq!(executors.finish_call(1, 1), None);
    executors.schedule_next_call(&attempt(1), ExecutorCall::Start, Some(60_000), 300);
    assert_eq!(take_due(&mut executors, 300), ["Kill 1 2"]);
}

#[test]
fn a_woken_task_does_not_wait_for_its_next_poll() {
    let mut executors = started_executors();
    assert!(executors.finish_call(1, 1).is_some());
    set_next(&mut executors, ExecutorStep::Ask(ExecutorCall::Check), 100);
    assert_eq!(take_due(&mut executors, 100), ["Check 1 2"]);
    let answer = |executors: &mut Executors, call: u64, now: u64| {
        assert!(executors.finish_call(1, call).is_some());
        executors.schedule_next_call(&attempt(1), ExecutorCall::Check, Some(60_000), now);
    };
    answer(&mut executors, 2, 100);
    executors.wake(RUN, "other", 200);
    assert!(take_due(&mut executors, 200).is_empty());
    executors.wake(RUN, "t", 200);
    assert_eq!(take_due(&mut executors, 200), ["Check 1 3"]);

    executors.wake(RUN, "t", 300);
    assert!(take_due(&mut executors, 300).is_empty(), "only one call at a time");
    answer(&mut executors, 3, 400);
    assert_eq!(take_due(&mut executors, 400), ["Check 1 4"], "that answer can be outdated");
}

#[test]
fn a_namespace_with_many_tasks_does_not_keep_others_from_an_executor() {
    let mut executors = Executors::default();
    executors.start(0, true);
    attach(&mut executors, 1, "e", 0);
    let next = ExecutorStep::Ask(ExecutorCall::Finalize);
    let work = |attempt| CustomTaskWork { attempt, kind: kind(), next, decisions: 0 };
    executors.set_work(RUN, &pool("busy"), (0..100).map(attempt).map(work).collect(), 0);
    assert_eq!(take_due(&mut executors, 60_000).len(), 16);

    let later = AttemptId { run: RunId(ulid::Ulid(8)), ..attempt(1) };
    executors.set_work(later.run, &pool("other"), vec![work(later.clone())], 60_001);
    assert!(take_due(&mut executors, 60_001).is_empty());
    executors.finish_call(1, 1).unwrap();
    let actions = executors.take_due_actions(60_002);
    assert!(matches!(&actions[..], [ExecutorAction::Call { attempt, .. }] if *attempt == later));
}

/// Gives a run `count` attempts that all need the step `next`. They have a kind that the first
/// executor supports.
fn set_many(executors: &mut Executors, run: u128, pool: &RunPool, count: u32, next: ExecutorStep) {
    let run = RunId(ulid::Ulid(run));
    let supported = executors.list().remove(0).kinds.remove(0);
    let kind = CustomKind { api_version: supported.api_version, kind: supported.kind };
    let work = (0..count).map(|number| CustomTaskWork {
        attempt: AttemptId { run, ..attempt(number) },
        kind: kind.clone(),
        next,
        decisions: 0,
    });
    executors.set_work(run, pool, work.collect(), 0);
}

#[test]
fn tasks_that_start_together_respect_the_limit_of_their_executor() {
    let mut executors = Executors::default();
    executors.start(0, true);
    attach(&mut executors, 1, "e", 0);
    set_many(&mut executors, 7, &pool("busy"), 100, ExecutorStep::Give);
    assert_eq!(take_due(&mut executors, 0), ["give e"; 16]);

    executors.finish_proposal(&attempt(0), false, 1);
    assert_eq!(take_due(&mut executors, 1), ["give e"], "a dropped assignment frees its place");

    set_many(&mut executors, 8, &pool("busy"), 100, ExecutorStep::Give);
    set_many(&mut executors, 7, &pool("busy"), 0, ExecutorStep::Give);
    assert_eq!(executors.next_action(), Some(0));
    assert_eq!(take_due(&mut executors, 2), ["give e"; 16], "removed tasks free their places");
    assert_eq!(executors.next_action(), None);
}

#[test]
fn one_pool_can_use_only_a_part_of_the_built_in_executor() {
    let mut executors = Executors::default();
    executors.start(0, true);
    let kinds = vec![Kind { api_version: "tenon.dev/v1".to_owned(), kind: "Run".to_owned() }];
    let hello = Hello { name: "tenon".to_owned(), kinds, parallel: 256, ..Hello::default() };
    executors.attach(1, hello, BTreeSet::new(), (0, Time(0)));
    let next = ExecutorStep::Ask(ExecutorCall::Check);
    set_many(&mut executors, 7, &pool("busy"), 600, next);
    assert_eq!(take_due(&mut executors, 0).len(), 32);

    set_many(&mut executors, 8, &pool("other"), 3, next);
    assert_eq!(take_due(&mut executors, 1).len(), 3);
    executors.finish_call(1, 1).unwrap();
    assert_eq!(take_due(&mut executors, 2).len(), 1);

    let mut of_main_branches = pool("busy");
    of_main_branches.class.is_main_branch = true;
    set_many(&mut executors, 9, &of_main_branches, 5, next);
    assert_eq!(take_due(&mut executors, 3).len(), 5);
}

#[test]
fn calls_to_one_executor_do_not_count_against_a_namespace_at_another() {
    let mut executors = Executors::default();
    executors.start(0, true);
    attach(&mut executors, 1, "e", 0);
    let next = ExecutorStep::Ask(ExecutorCall::Check);
    set_many(&mut executors, 7, &pool("busy"), 100, next);
    assert_eq!(take_due(&mut executors, 0).len(), 16);

    let kind = CustomKind { kind: "Other".to_owned(), ..kind() };
    let kinds = vec![Kind { api_version: kind.api_version.clone(), kind: kind.kind.clone() }];
    let hello = Hello { name: "other".to_owned(), kinds, ..Hello::default() };
    executors.attach(2, hello, BTreeSet::new(), (0, Time(0)));
    let run = RunId(ulid::Ulid(8));
    let work = |number| {
        let attempt = AttemptId { run, ..attempt(number) };
        CustomTaskWork { attempt, kind: kind.clone(), next, decisions: 0 }
    };
    executors.set_work(run, &pool("web"), (0..16).map(work).collect(), 0);
    set_many(&mut executors, 9, &pool("web"), 1, next);
    assert_eq!(take_due(&mut executors, 0).len(), 16);

    executors.finish_call(1, 1).unwrap();
    let actions = executors.take_due_actions(1);
    assert!(matches!(&actions[..], [ExecutorAction::Call { attempt, .. }] if attempt.run.0.0 == 9));
}

#[test]
fn the_runs_of_a_namespace_take_turns() {
    let mut executors = Executors::default();
    executors.start(0, true);
    attach(&mut executors, 1, "e", 0);
    let next = ExecutorStep::Ask(ExecutorCall::Check);
    set_many(&mut executors, 7, &pool("web"), 100, next);
    assert_eq!(take_due(&mut executors, 0).len(), 16);

    set_many(&mut executors, 8, &pool("web"), 100, next);
    let runs = [1, 2, 3, 4].map(|call| {
        executors.finish_call(1, call).unwrap();
        match &executors.take_due_actions(1)[..] {
            [ExecutorAction::Call { attempt, .. }] => attempt.run.0.0,
            _ => panic!("one place is free"),
        }
    });
    assert_eq!(runs, [8, 7, 8, 7]);
}

#[test]
fn queued_tasks_are_reported_when_their_executor_leaves() {
    let mut executors = Executors::default();
    executors.start(0, true);
    attach(&mut executors, 1, "e", 0);
    set_many(&mut executors, 7, &pool("web"), 20, ExecutorStep::Give);
    assert_eq!(take_due(&mut executors, 0).len(), 16);
    executors.detach(1, 1);
    assert_eq!(take_due(&mut executors, WAIT_EVENT_DELAY_MS), ["wait"; 4]);
    attach(&mut executors, 2, "other", WAIT_EVENT_DELAY_MS);
    assert_eq!(take_due(&mut executors, WAIT_EVENT_DELAY_MS), ["give other"; 4]);
}

#[test]
fn a_delayed_hello_does_not_replace_a_newer_session() {
    let mut executors = Executors::default();
    let hello =
        |name: &str, said_at_ms| Hello { name: name.to_owned(), said_at_ms, ..Hello::default() };
    executors.attach(1, hello("e", 2_000), BTreeSet::new(), (0, Time(0)));
    assert!(executors.is_late(&hello("e", 1_000), &BTreeSet::new()));
    assert!(!executors.is_late(&hello("other", 1_000), &BTreeSet::new()));
    assert!(
        !executors.is_late(&hello("e", 0), &BTreeSet::new()),
        "an older release does not say when"
    );
    assert!(!executors.is_late(&hello("e", 3_000), &BTreeSet::new()));
}

#[test]
fn an_executor_only_replaces_one_with_the_same_name_and_namespaces() {
    let mut executors = Executors::default();
    let hello = Hello { name: "e".to_owned(), said_at_ms: 1_000, ..Hello::default() };
    let [web, other] = ["web", "other"].map(|name| BTreeSet::from([name.to_owned()]));
    assert_eq!(executors.attach(1, hello.clone(), BTreeSet::new(), (0, Time(0))), None);
    assert_eq!(executors.attach(2, hello.clone(), web.clone(), (0, Time(0))), None);
    assert!(!executors.is_late(&hello, &other));
    assert_eq!(executors.attach(3, hello.clone(), other, (0, Time(0))), None);
    assert_eq!(executors.attach(4, hello, web, (0, Time(0))), Some(2));
}

#[test]
fn the_executors_for_the_same_namespaces_can_offer_a_limited_number_of_kinds() {
    let mut executors = Executors::default();
    let hello = |name: &str, api_version: &str, count: u32| {
        let kind = |n| Kind { api_version: api_version.to_owned(), kind: format!("K{n}") };
        Hello { name: name.to_owned(), kinds: (0..count).map(kind).collect(), ..Hello::default() }
    };
    let (all, web) = (BTreeSet::new(), BTreeSet::from(["web".to_owned()]));
    for id in 0..4 {
        executors.attach(id, hello(&id.to_string(), "a/v1", 250), all.clone(), (0, Time(0)));
    }
    assert!(executors.would_exceed_limit(&hello("new", "a/v1", 1), &all));
    assert!(!executors.would_exceed_limit(&hello("0", "a/v1", 250), &all), "it replaces itself");
    assert!(!executors.would_exceed_limit(&hello("new", "a/v1", 1), &web));
    assert!(!executors.would_exceed_limit(&hello("tenon", "tenon.dev/v1", 3), &all));
}

#[test]
fn no_task_is_killed_while_a_lost_call_could_start_it() {
    let mut executors = started_executors();
    attach(&mut executors, 2, "other", 200);
    executors.detach(1, 200);
    set_next(&mut executors, ExecutorStep::Ask(ExecutorCall::Kill), 200);
    assert!(take_due(&mut executors, 200).is_empty());
    assert_eq!(executors.next_action(), Some(100 + CALL_EXPIRY_MS));
    assert_eq!(take_due(&mut executors, 100 + CALL_EXPIRY_MS), ["Kill 2 2"]);
}

#[test]
fn a_new_leader_waits_for_calls_of_the_previous_one() {
    let mut executors = Executors::default();
    executors.start(1_000, false);
    attach(&mut executors, 1, "e", 1_000);
    set_next(&mut executors, ExecutorStep::Ask(ExecutorCall::Finalize), 1_000);
    assert!(take_due(&mut executors, 1_000).is_empty());
    assert_eq!(take_due(&mut executors, 1_000 + CALL_EXPIRY_MS), ["Finalize 1 1"]);
}

#[test]
fn executors_that_do_not_answer_are_called_last() {
    let mut executors = started_executors();
    attach(&mut executors, 2, "other", 200);
    let late = 100 + CALL_EXPIRY_MS;
    assert_eq!(take_due(&mut executors, late), ["give other"]);
    // The assignment took too long to be applied, so another coordinator may be the leader.
    executors.finish_proposal(&attempt(1), true, late + MAX_ASSIGNMENT_AGE_MS + 1);
    assert_eq!(take_due(&mut executors, late + MAX_ASSIGNMENT_AGE_MS + 1), ["give other"]);
    executors.finish_proposal(&attempt(1), false, late + 3_000);
    assert_eq!(take_due(&mut executors, late + 3_000), ["give other"]);
    executors.finish_proposal(&attempt(1), true, late + 3_100);
    assert_eq!(take_due(&mut executors, late + 3_100), ["Start 2 2"]);
}

#[test]
fn a_task_without_an_executor_is_reported_once_and_starts_later() {
    let mut executors = Executors::default();
    executors.start(0, true);
    set_next(&mut executors, ExecutorStep::Give, 0);
    assert!(take_due(&mut executors, 0).is_empty());
    assert_eq!(take_due(&mut executors, WAIT_EVENT_DELAY_MS), ["wait"]);
    assert!(take_due(&mut executors, 60_000).is_empty());
    attach(&mut executors, 1, "e", 60_000);
    assert_eq!(take_due(&mut executors, 60_000), ["give e"]);
    assert_eq!(attach(&mut executors, 2, "e", 60_000), Some(1), "it has dialled in again");
    executors.set_work(RUN, &pool(""), Vec::new(), 60_000);
    assert_eq!(executors.next_action(), None);
}

#[test]
fn executors_that_reconnect_do_not_make_the_leader_check_many_tasks_each_time() {
    let mut executors = Executors::default();
    executors.start(0, true);
    attach(&mut executors, 1, "e", 0);
    set_many(&mut executors, 7, &pool("busy"), 10_000, ExecutorStep::Ask(ExecutorCall::Check));
    executors.detach(1, 0);
    assert!(take_due(&mut executors, 0).is_empty());

    attach(&mut executors, 2, "e", 10);
    assert_eq!(take_due(&mut executors, 10).len(), 16);
    executors.detach(2, 20);
    assert!(take_due(&mut executors, 20).is_empty());

    attach(&mut executors, 3, "e", 30);
    assert!(take_due(&mut executors, 30).is_empty());
    assert_eq!(executors.next_action(), Some(1_010));
    assert_eq!(take_due(&mut executors, 1_010).len(), 16);
}
