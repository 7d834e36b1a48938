//! Tests of the directories that attempts get for their claims: a home, or a copy on any agent.

use serde_json::{Value, json};

use super::claims::{sharing, writer};
use super::rerun::AGAIN;
use super::sim::*;
use tenon_engine::claims::{Conflicts, DirectoryKind, Files, MergeOutcome, MergedFiles};
use tenon_engine::report::{Outcome, Report, StepEnd, Transfer, WorkspaceUse};
use tenon_engine::rerun::{FileHistory, Rerun, StartFiles};
use tenon_engine::work::FileAffinity;
use tenon_engine::{Command, SEPARATE_WORKSPACES, Submission};

fn writes_after(name: &str, after: &[&str]) -> Value {
    writer(name, &["w"], json!({"runAfter": after}))
}

fn reads_after(name: &str, after: &[&str]) -> Value {
    let mut task = writes_after(name, after);
    task["taskSpec"]["workspaces"][0]["readOnly"] = json!(true);
    task
}

fn shared(tasks: Vec<Value>) -> Submission {
    sharing(tasks, Vec::new())
}

fn separate(tasks: Vec<Value>) -> Submission {
    let mut submission = shared(tasks);
    submission.run.metadata_mut().annotations.insert(SEPARATE_WORKSPACES.into(), "true".into());
    submission
}

fn saved(snapshot: &str) -> Files {
    Files::Saved(snapshot.to_owned())
}

impl Sim {
    /// Executes a task on an agent, which saves a snapshot with the name of the task.
    fn executes(&mut self, task: &str, agent: &str) {
        assert!(self.place(task, agent), "{task}");
        self.begins(task);
        self.ends(task, Outcome::Ran, Some(task));
    }

    /// Completes the only pending merge. The name of the result lists its base and its layers.
    fn merges(&mut self, conflicts: Option<Conflicts>) {
        let pending: Vec<_> = self.engine.pending_merges(self.run).collect();
        let [id] = &pending[..] else { panic!("{pending:?}") };
        let job = self.engine.merge_job(id).unwrap();
        let snapshot = Some(job.base.into_iter().chain(job.layers).collect::<Vec<_>>().join("+"));
        let files = MergedFiles { snapshot, conflicts, ..MergedFiles::default() };
        let (time, id) = (self.now, id.clone());
        self.apply(Command::Merge { time, id, outcome: MergeOutcome::Merged(files) });
    }

    fn file_history(&self) -> FileHistory {
        let claims =
            self.engine.claims(self.run).map(|(key, claim)| (key.to_owned(), claim.clone()));
        let mut history = FileHistory::new(&self.engine.objects(self.run), &claims.collect(), None);
        self.events.iter().for_each(|event| history.add(event));
        history
    }
}

#[test]
fn readers_get_copies_on_other_agents_and_a_later_writer_needs_none() {
    let mut sim = Sim::with_export(shared(vec![
        writes_after("clone", &[]),
        reads_after("lint", &["clone"]),
        reads_after("test", &["clone"]),
        reads_after("docs", &["clone"]),
        writes_after("pack", &["lint", "test", "docs"]),
    ]));
    sim.executes("clone", "x");
    assert!(sim.place("lint", "x") && sim.place("test", "y") && sim.place("docs", "y"));
    assert_eq!(sim.uses("lint")[0].kind, DirectoryKind::Home);
    let copy = &sim.uses("test")[0];
    assert_eq!(
        (copy.kind, &copy.files, copy.writes),
        (DirectoryKind::Copy, &saved("clone"), false)
    );
    assert_eq!(sim.uses("docs")[0], *copy, "readers on one agent share a directory");
    assert_eq!(sim.claim().home, "x");
}

#[test]
fn a_reader_stays_with_a_writer_that_can_run_beside_it() {
    let mut sim = Sim::with_export(shared(vec![
        writes_after("clone", &[]),
        reads_after("client", &["clone"]),
        writes_after("server", &["clone"]),
    ]));
    sim.executes("clone", "x");
    assert!(sim.place("client", "y"));
    assert_eq!(sim.uses("client")[0].kind, DirectoryKind::Home);
    assert!(!sim.place("server", "x"));
}

#[test]
fn a_claim_returns_to_its_previous_home_if_the_new_one_cannot_restore_it() {
    let tasks = vec![writes_after("clone", &[]), writes_after("build", &["clone"])];
    let mut sim = Sim::with_export(shared(tasks));
    sim.executes("clone", "x");
    let before = sim.claim();
    assert!(sim.place("build", "y"));
    let (reason, message) = ("infra/workspace-restore".to_owned(), "lost".to_owned());
    sim.ends("build", Outcome::Infra { reason, message }, None);

    assert_eq!(sim.needs("build").near.as_deref(), Some("x"));
    assert!(sim.place("build", "x"));
    let home = &sim.uses("build")[0];
    assert_eq!((home.kind, home.moves), (DirectoryKind::RepairedHome, before.moves));
}

#[test]
fn readers_wait_for_the_home_if_its_snapshot_lacks_files() {
    let mut sim =
        Sim::with_export(shared(vec![writes_after("clone", &[]), reads_after("test", &["clone"])]));
    assert!(sim.place("clone", "x"));
    sim.begins("clone");
    let (attempt, saved) = (sim.attempt("clone"), Some(Transfer::default()));
    let claim = sim.uses("clone").remove(0).name;
    let used = WorkspaceUse { claim, saved, message: Some("unreadable".into()), restored: None };
    sim.step_ended(&attempt, StepEnd { step: "s".into(), ..StepEnd::default() });
    sim.report(&attempt, Report::ended_with(sim.now, Outcome::Ran, vec![used]));

    let needs = sim.needs("test");
    assert_eq!(
        (needs.near.as_deref(), needs.affinity_to_files),
        (Some("x"), FileAffinity::WhileUp)
    );
    assert_eq!(needs.claims.len(), 1, "it needs the home");
}

fn diamond() -> Submission {
    separate(vec![
        writes_after("clone", &[]),
        writes_after("lint", &["clone"]),
        writes_after("test", &["clone"]),
        writes_after("pack", &["lint", "test"]),
    ])
}

#[test]
fn the_files_of_a_task_do_not_depend_on_the_order_of_separate_writers() {
    for (first, second) in [("lint", "test"), ("test", "lint")] {
        let mut sim = Sim::with_export(diamond());
        sim.executes("clone", "x");
        sim.executes(first, "y");
        assert!(sim.place(second, "y"));
        assert_eq!(sim.uses(second)[0].files, saved("clone"));
        sim.begins(second);
        sim.ends(second, Outcome::Ran, Some(second));
        sim.merges(None);
        assert!(sim.place("pack", "z"));
        assert_eq!(sim.uses("pack")[0].files, saved("clone+lint+test"));

        sim.begins("pack");
        sim.ends("pack", Outcome::Ran, Some("pack"));
        assert_eq!(sim.engine.outcome(RUN), None, "the run waits for its final files");
        sim.merges(None);
        assert_eq!(sim.claim().files, saved("clone+lint+test+pack"));
        assert_eq!(sim.condition().0, "True");
    }
}

#[test]
fn a_conflict_fails_its_reader_and_names_the_path_and_the_writers() {
    let mut sim = Sim::with_export(diamond());
    ["clone", "lint", "test"].into_iter().for_each(|task| sim.executes(task, "x"));
    let writers = ["lint".to_owned(), "test".to_owned()];
    sim.merges(Some(Conflicts { path: "out/log".to_owned(), writers, count: 1 }));
    let (status, reason, message) = sim.task_condition("pr-pack");
    assert_eq!((&*status, &*reason), ("False", "WorkspaceConflict"));
    assert!(message.contains(r#"tasks lint and test have changed "out/log""#), "{message}");
}

#[test]
fn a_rerun_starts_with_the_layers_of_the_kept_tasks_unless_they_are_gone() {
    let submission = diamond();
    let mut sim = Sim::with_export(submission.clone());
    sim.executes("clone", "x");
    sim.executes("lint", "x");
    assert!(sim.place("test", "y"));
    sim.begins("test");
    sim.ends("test", Outcome::Stopped, Some("broken"));
    sim.cancel(tenon_engine::command::CancelMode::Cancelled);
    sim.merges(None);

    let (history, objects) = (sim.file_history(), sim.engine.objects(RUN));
    let claim = sim.engine.claims(RUN).next().unwrap().0.split_once('/').unwrap().1;
    assert_eq!(history.files_at_start("pr-test", claim), Some(StartFiles::Saved("clone")));
    let select = |gone: &str| {
        let rerun = Rerun::from_failed(&submission, &objects).unwrap();
        history.select_files(rerun, &objects, &|snapshot| snapshot != gone)
    };
    assert_eq!(Vec::from_iter(select("lint").keep.keys()), ["clone"]);

    let mut again = Sim::with_export(submission.again(AGAIN, select("")));
    again.executes("test", "z");
    again.merges(None);
    assert!(again.place("pack", "z"));
    assert_eq!(again.uses("pack")[0].files, saved("clone+lint+test"));
}

#[test]
fn an_invalid_annotation_rejects_the_run() {
    for (key, value) in [(SEPARATE_WORKSPACES, "yes"), ("tenon.dev/workspace-snapshots", "never")] {
        let mut submission = diamond();
        submission.run.metadata_mut().annotations.insert(key.to_owned(), value.to_owned());
        let (_, reason, message) = Sim::new(submission).condition();
        assert_eq!(reason, "InvalidTenonAnnotation");
        assert!(message.contains(key), "{message}");
    }
}
