//! Tests of the numbers of runs.

use tenon_engine::command::{CancelMode, RunObject};
use tenon_engine::{RunId, Submission, Time, VerifiedOrigin};
use tenon_store::Store as _;
use tenon_tekton::v1::{Pipeline, PipelineRef, PipelineRun};

use super::forget_tests::{AFTER_REPETITIONS, TestMember, id, submit};
use super::run_numbers::{MAX_COUNTERS_PER_SCOPE, MAX_FORK_COUNTERS_PER_SCOPE};
use crate::command::{Cancel, Command, Resolve, SubmitNumbered};

fn origin(repository: &str, pipeline: &str) -> VerifiedOrigin {
    VerifiedOrigin {
        namespace: "team".to_owned(),
        repository: repository.to_owned(),
        pipeline: pipeline.to_owned(),
        ..VerifiedOrigin::default()
    }
}

fn fork(pipeline: &str) -> VerifiedOrigin {
    VerifiedOrigin { from_fork: true, pull_request: Some(7), ..origin("shop", pipeline) }
}

fn submit_numbered(run: RunId, origin: VerifiedOrigin, key: Option<&str>) -> SubmitNumbered {
    let Command::Submit(mut submit) = submit(run, 10, key) else { panic!("no submission") };
    submit.submission.origin = Some(Box::new(origin));
    SubmitNumbered { time: Time(10), submit }
}

impl TestMember {
    /// Submits the run with this ID, and returns its number.
    fn start(&mut self, run: u64, origin: VerifiedOrigin) -> Option<u64> {
        self.apply(&submit_numbered(id(run), origin, None).into());
        self.number_of(run)
    }

    fn number_of(&self, run: u64) -> Option<u64> {
        self.replica.index().get(id(run)).unwrap().unwrap().origin().number
    }
}

#[test]
fn each_pipeline_of_each_repository_counts_its_own_runs() {
    let mut member = TestMember::new();
    let numbers = [
        member.start(1, origin("shop", "ci")),
        member.start(2, origin("shop", "release")),
        member.start(3, origin("blog", "ci")),
        member.start(4, VerifiedOrigin { namespace: "other".into(), ..origin("shop", "ci") }),
        member.start(5, fork("ci")),
        member.start(6, origin("shop", "ci")),
        // The manual run is named `hello` too.
        member.start(7, origin("shop", "hello")),
        member.start(8, origin("", "")),
        member.start(9, origin("", "")),
    ];
    assert_eq!(numbers, [1, 1, 1, 1, 2, 3, 1, 1, 2].map(Some));
}

#[test]
fn numbers_continue_after_crashes_and_the_removal_of_all_runs() {
    let mut member = TestMember::new();
    member.start(1, origin("shop", "ci"));
    let (mode, message) = (CancelMode::Cancelled, String::new());
    member.apply(
        &Cancel {
            time: Time(10),
            run: id(1),
            mode,
            canceller: Default::default(),
            message,
            now: true,
            forget: false,
        }
        .into(),
    );
    member.forget(AFTER_REPETITIONS, &[id(1)], 0);
    assert_eq!(member.replica.index().get(id(1)).unwrap(), None);
    member.replica.persist().unwrap();
    // The keys and values of the counters are a stored format.
    let stored = |key: &str| member.store.get(key.as_bytes()).unwrap().unwrap();
    assert_eq!([stored("run-number/team\0shop\0ci"), stored("run-number-total")], [b"1", b"1"]);
    assert_eq!(
        stored("run-number-scope/team\0shop"),
        br#"{"counters":1,"forkCounters":0,"shared":0}"#
    );
    // After each crash, the last command is applied again.
    for _ in 0..2 {
        member = member.crash();
        assert_eq!(member.start(2, origin("shop", "ci")), Some(2));
    }
}

#[test]
fn repeated_submissions_and_those_of_older_coordinators_use_no_number() {
    let mut member = TestMember::new();
    member.apply(&submit_numbered(id(1), origin("shop", "ci"), None).submit.into());
    assert_eq!(member.number_of(1), None);
    assert!(!member.replica.has_numbered_runs().unwrap());
    for run in [2, 2, 3] {
        member.apply(&submit_numbered(id(run), origin("shop", "ci"), Some("key")).into());
    }
    assert_eq!(member.start(4, origin("shop", "ci")), Some(2));
}

#[test]
fn ever_new_names_create_a_limited_number_of_counters() {
    let mut member = TestMember::new();
    let mut submission = submit_numbered(id(1), origin("", ""), None).submit.submission;
    let mut next = |origin: VerifiedOrigin| {
        submission.origin = Some(Box::new(origin));
        member.replica.assign_run_number(&mut submission).unwrap();
        submission.origin.as_ref().unwrap().number
    };
    for index in 0..MAX_FORK_COUNTERS_PER_SCOPE {
        assert_eq!(next(fork(&format!("fork-{index}"))), Some(1));
    }
    assert_eq!(next(fork("one-more")), None);
    for index in 0..MAX_COUNTERS_PER_SCOPE {
        assert_eq!(next(origin("shop", &format!("own-{index}"))), Some(1));
    }
    let shared = [next(origin("shop", "a")), next(origin("shop", "b")), next(fork("a"))];
    assert_eq!(shared, [1, 2, 3].map(Some));
    assert_eq!([next(origin("shop", "own-0")), next(origin("blog", "a"))], [Some(2), Some(1)]);
}

#[test]
fn a_manual_run_of_a_remote_pipeline_gets_its_number_when_the_name_is_known() {
    let mut member = TestMember::new();
    let with_reference = |submission: &mut Submission, reference: PipelineRef| {
        let mut run =
            PipelineRun { metadata: submission.run.metadata().clone(), ..PipelineRun::default() };
        run.spec.pipeline_ref = Some(reference);
        submission.run = RunObject::PipelineRun(Box::new(run));
    };
    let mut local = submit_numbered(id(1), origin("", ""), None);
    let submission = &mut local.submit.submission;
    with_reference(submission, PipelineRef { name: "build".into(), ..PipelineRef::default() });
    let mut pipeline = Pipeline::default();
    pipeline.metadata.name = "build".to_owned();
    submission.pipelines.insert("build".to_owned(), pipeline.clone());
    member.apply(&local.into());

    let mut remote = submit_numbered(id(2), origin("", ""), None);
    let submission = &mut remote.submit.submission;
    with_reference(submission, PipelineRef { resolver: "hub".into(), ..PipelineRef::default() });
    let mut fetched = submission.clone();
    fetched.pipelines.insert(r#"["Pipeline","hub",{}]"#.to_owned(), pipeline);
    submission.to_resolve = true;
    member.apply(&remote.into());
    assert_eq!(member.number_of(2), None);
    member.apply(&Resolve { time: Time(11), submission: fetched, sealed: Vec::new() }.into());
    assert_eq!(member.number_of(2), Some(2));
}
