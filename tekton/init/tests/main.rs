//! The tests of the pipelines that `tenon init` creates, and the helpers that they share.

#![allow(clippy::unwrap_used)]

mod accept;
mod caches;
mod calls;
mod concurrency;
mod conditions;
mod detection;
mod events;
mod gaps;
mod github;
mod gitlab;
mod gitlab_events;
mod installers;
mod limits;
mod reuse;
mod runner_tools;
mod schedules;
mod steps;
mod triggers;

use std::process::Command;

use serde_json::Value;
use tenon_init::{Note, Origin, Plan, Project};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Severity, Source, load, parse_tree};
use tenon_tekton::{references, validate};

/// A plan whose pipeline has passed Tekton's validation.
struct Created {
    plan: Plan,
    tasks: Vec<Value>,
}

fn try_create(files: &[(&str, &str)], origin: Origin<'_>) -> Result<Created, Vec<Note>> {
    let read = |path: &str| {
        let file = files.iter().find(|(name, _)| *name == path);
        file.map(|(_, text)| (*text).to_owned()).ok_or_else(|| "not found".to_owned())
    };
    let paths: Vec<String> = files.iter().map(|(name, _)| (*name).to_owned()).collect();
    let project = Project::new(paths.clone(), &read).with_source_files(paths);
    let plan = tenon_init::plan(&project, origin)?;
    let flags = FeatureFlags::default();
    let source =
        Source { name: ".tekton/pipeline.yaml".into(), text: plan.pipeline.as_str().into() };
    let mut loaded = load(&[source], &flags);
    loaded.diagnostics.extend(validate::check(&loaded.bundle.documents, &flags));
    loaded.diagnostics.extend(references::check(&loaded.bundle));
    let error = loaded.diagnostics.iter().find(|it| it.severity == Severity::Error);
    assert!(error.is_none(), "{}\n{}", error.unwrap().render(false), plan.pipeline);
    let tasks_of =
        |text: &str| parse_tree(text).unwrap()["spec"]["tasks"].as_array().unwrap().clone();
    let tasks = plan.pipeline.split("\n---\n").flat_map(tasks_of).collect();
    Ok(Created { plan, tasks })
}

fn create(files: &[(&str, &str)]) -> Created {
    try_create(files, Origin::Automatic).unwrap()
}

/// Returns the message with which the import of a single CI file fails.
fn import_error(name: &str, text: &str) -> String {
    let errors = try_create(&[(name, text)], Origin::CiFiles(&[name.to_owned()])).err().unwrap();
    errors.iter().map(|note| format!("{note}\n")).collect()
}

impl Created {
    fn names(&self) -> Vec<&str> {
        self.tasks.iter().map(|task| task["name"].as_str().unwrap()).collect()
    }

    /// Returns the names of the tasks that `tenon run` starts without options.
    fn enabled(&self) -> Vec<&str> {
        let holds =
            |when: &Value| when["input"].as_str().unwrap().starts_with("$(params.trigger-runs-");
        let runs =
            |name: &&str| self.task(name)["when"].as_array().into_iter().flatten().all(holds);
        self.names().into_iter().filter(runs).collect()
    }

    #[track_caller]
    fn task(&self, name: &str) -> &Value {
        let task = self.tasks.iter().find(|task| task["name"] == name);
        task.unwrap_or_else(|| panic!("no task {name} in\n{}", self.plan.pipeline))
    }

    /// Returns the PipelineRuns.
    fn runs(&self) -> Vec<Value> {
        self.plan.triggers.split("\n---\n").map(|text| parse_tree(text).unwrap()).collect()
    }

    fn image(&self, task: &str) -> &str {
        self.task(task)["taskSpec"]["stepTemplate"]["image"].as_str().unwrap()
    }

    fn annotation(&self, task: &str, name: &str) -> &str {
        self.task(task)["taskSpec"]["metadata"]["annotations"][name].as_str().unwrap_or_default()
    }

    fn cache_paths(&self, task: &str) -> Vec<&str> {
        self.annotation(task, "tenon.dev/cache-paths").split_terminator(", ").collect()
    }

    fn steps(&self, task: &str) -> &[Value] {
        self.task(task)["taskSpec"]["steps"].as_array().unwrap()
    }

    /// Returns the script of a step, or an empty string if the task has no such step.
    fn script(&self, task: &str, step: &str) -> &str {
        let found = self.steps(task).iter().find(|other| other["name"] == step);
        found.map_or("", |step| step["script"].as_str().unwrap())
    }

    /// Returns the scripts of all steps of a task.
    fn commands(&self, task: &str) -> String {
        let scripts = self.steps(task).iter().map(|step| step["script"].as_str().unwrap());
        scripts.flat_map(|script| [script.trim_end(), "\n"]).collect()
    }

    #[track_caller]
    fn assert_note(&self, start: &str, part: &str) {
        let mut notes = self.plan.notes.iter().map(Note::to_string);
        assert!(
            notes.any(|it| it.starts_with(start) && it.contains(part)),
            "{:#?}",
            self.plan.notes
        );
    }

    /// Executes the steps of an imported job in an empty directory, as if its gaps were accepted.
    /// Returns its exit code and the lines that it has printed, without those of skipped steps.
    fn execute(&self, task: &str, env: &[(&str, &str)]) -> (i32, Vec<String>) {
        let [directory, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [shell, script] = ["shell", "step"].map(|name| state.path().join(name));
        std::fs::write(&shell, tenon_job_shell::SHELL).unwrap();
        let variables = self.task(task)["taskSpec"]["stepTemplate"]["env"].as_array();
        let (mut code, mut lines) = (0, Vec::new());
        for step in self.steps(task).iter().skip_while(|step| step["name"] != "prepare") {
            let mut always = self.annotation(task, "tenon.dev/always-run").split(", ");
            if step["name"] == "not-imported"
                || code != 0 && !always.any(|name| step["name"] == name)
            {
                continue;
            }
            std::fs::write(&script, step["script"].as_str().unwrap()).unwrap();
            let mut command = Command::new("bash");
            command.args([&shell, &script]).current_dir(&directory).env("TMPDIR", directory.path());
            for variable in variables.into_iter().flatten() {
                let value =
                    variable["value"].as_str().filter(|text| !text.contains("$(params.trigger-"));
                command.env(variable["name"].as_str().unwrap(), value.unwrap_or_default());
            }
            command.env("TENON_JOB_STATE", state.path());
            command.env("TENON_JOB_FAILED", if code == 0 { "" } else { "true" });
            let output = command.envs(env.iter().copied()).output().unwrap();
            if std::fs::remove_file(state.path().join("skipped")).is_err() {
                lines.extend(String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned));
            }
            if code == 0 && step["onError"].is_null() {
                code = output.status.code().unwrap();
            }
        }
        (code, lines)
    }
}
