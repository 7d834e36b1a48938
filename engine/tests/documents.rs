//! Tests that the engine can store and move the runs of all example and conformance files.

use std::path::Path;

use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, load};

use super::sim::*;
use tenon_engine::command::RunObject;
use tenon_engine::{Command, RunId, Submission};

/// Returns one submission for each run in a file. A file can contain several independent cases,
/// each of which starts with a line `#= NAME`.
pub(super) fn submissions(path: &Path) -> Vec<Submission> {
    let text = std::fs::read_to_string(path).expect("a file");
    let cases = text.split("\n#= ").enumerate();
    let cases = cases.map(|(index, case)| match index {
        0 => case,
        _ => case.split_once('\n').map_or("", |(_, case)| case),
    });
    cases.flat_map(|case| submissions_of(path, case)).collect()
}

fn submissions_of(path: &Path, text: &str) -> Vec<Submission> {
    let source = Source { name: path.display().to_string(), text: text.into() };
    let loaded = load(&[source], &FeatureFlags::default());
    let objects: Vec<&Object> = loaded.bundle.documents.iter().map(|d| &d.object).collect();
    let mut base = None;
    let mut runs = Vec::new();
    for object in &objects {
        match object {
            Object::PipelineRun(run) => runs.push(RunObject::PipelineRun(run.clone())),
            Object::TaskRun(run) => runs.push(RunObject::TaskRun(run.clone())),
            _ => {}
        }
    }
    let all = runs.into_iter().enumerate().map(|(number, run)| {
        let base = base.get_or_insert_with(|| with_references(&objects));
        let run_id = RunId(ulid::Ulid(number as u128 + 7));
        let mut submission = Submission { run_id, run, ..base.clone() };
        let metadata = match &mut submission.run {
            RunObject::PipelineRun(run) => &mut run.metadata,
            RunObject::TaskRun(run) => &mut run.metadata,
        };
        if metadata.name.is_empty() {
            metadata.name = run_id.generated_name(&metadata.generate_name);
        }
        submission
    });
    all.collect()
}

fn with_references(objects: &[&Object]) -> Submission {
    let mut base = task_run(serde_json::json!({}));
    for object in objects {
        match object {
            Object::Task(task) => {
                base.tasks.insert(task.metadata.name.clone(), (**task).clone());
            }
            Object::Pipeline(pipeline) => {
                base.pipelines.insert(pipeline.metadata.name.clone(), (**pipeline).clone());
            }
            Object::StepAction(action) => {
                base.step_actions.insert(action.metadata.name.clone(), (**action).clone());
            }
            _ => {}
        }
    }
    base
}

#[test]
fn all_example_runs_can_be_serialized() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut runs = 0;
    for folder in ["tests/conformance", "examples"] {
        for entry in std::fs::read_dir(root.join(folder)).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.extension().is_none_or(|extension| extension != "yaml") {
                continue;
            }
            println!("{}", path.display());
            for submission in submissions(&path) {
                let time = tenon_engine::Time(5);
                let command = Command::Submit { time, submission: Box::new(submission.clone()) };
                let stored = serde_json::to_string(&command).expect("JSON");
                let read: Command = serde_json::from_str(&stored).expect("a command");
                assert_eq!(read, command);
                let mut sim = Sim::with_export(submission);
                sim.finish();
                runs += 1;
            }
        }
    }
    assert!(runs > 60, "{runs} runs");
}
