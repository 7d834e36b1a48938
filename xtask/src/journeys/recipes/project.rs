//! A project with a generated pipeline and warm caches, to which edits are applied one at a time.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::Recipe;
use super::edit::{Edit, add_param, change_images};
use crate::command::{Result, repository};
use crate::files::{create_dir, read_file, write_file};
use crate::journeys::cases::{Account, Backend};
use crate::journeys::process::{Process, Progress};
use crate::journeys::session::{RUN_TIMEOUT, TASK_FAILED, last_lines};
use crate::journeys::testbed::{PIPELINE_FILE, Testbed};
use crate::journeys::toolchain::{commit_all, git, run_script};
use crate::release_package::remove_dir;

const SCRIPTS: &str = "xtask/src/journeys/recipes/projects";
/// The tag of the commit whose run has filled the caches.
const WARM_TAG: &str = "warm";

pub struct Project<'a> {
    testbed: &'a Testbed,
    recipe: Recipe,
    dir: PathBuf,
}

impl<'a> Project<'a> {
    /// Creates the project and its pipeline, and fills the caches with a successful run.
    pub fn create(testbed: &'a Testbed, recipe: Recipe) -> Result<Project<'a>> {
        let dir = testbed.path(&recipe.name());
        let project = Project { testbed, recipe, dir: dir.clone() };
        create_dir(&dir)?;
        project.call("create")?;
        let pipeline = add_param(&testbed.generate_pipeline(&dir)?)
            .ok_or("cannot add a param, because the generated pipeline has no `stepTemplate`")?;
        write_file(&dir.join(PIPELINE_FILE), &pipeline)?;
        commit_all(&dir, "Add a pipeline")?;
        git(&dir, &["tag", WARM_TAG])?;
        project.run(&dir, "first", &[], None)?;
        Ok(project)
    }

    /// Applies an edit to the first commit. Both a warm run and a fresh clone must notice it. Failed
    /// runs save no caches, so each edit starts with those of the first commit.
    pub fn check(&self, edit: Edit) -> Result {
        git(&self.dir, &["reset", "--quiet", "--hard", WARM_TAG])?;
        let pipeline = read_file(&self.dir.join(PIPELINE_FILE))?;
        let mut options = Vec::new();
        match edit {
            Edit::Image => write_file(&self.dir.join(PIPELINE_FILE), &change_images(&pipeline))?,
            Edit::Param => options.push("--param=flavor=changed"),
            _ => self.call(&format!("edit_{}", edit.name()))?,
        }
        commit_all(&self.dir, edit.name())?;
        let state = Some(edit.expected_state());

        let clone = self.dir.with_extension("clone");
        remove_dir(&clone)?;
        git(&self.dir, &["clone", "--quiet", ".", &clone.to_string_lossy()])?;
        let uncached = [&options[..], &["--no-cache"]].concat();
        self.run(&clone, &format!("{}-fresh", edit.name()), &uncached, state)?;

        let events = self.run(&self.dir, &format!("{}-warm", edit.name()), &options, state)?;
        let caches = events.iter().filter_map(|event| event["directoryCaches"].as_array());
        let has_hit = caches.flatten().any(|cache| cache["status"] == "hit");
        let changes_key = matches!(edit, Edit::Image | Edit::Param);
        if pipeline.contains("cache-paths") && !has_hit && !changes_key {
            return Err("the warm run has not used any cache".to_owned());
        }
        Ok(())
    }

    /// Calls a function of the project's script.
    fn call(&self, function: &str) -> Result {
        let Recipe { language, tool, image } = self.recipe;
        let script = read_file(&repository().join(format!("{SCRIPTS}/{language}.sh")))?;
        let script = format!("TOOL={tool}\n{script}\n{function}");
        run_script(self.testbed, &self.dir, image, &script).map(drop)
    }

    /// Runs the pipeline in `dir`, judges the result, and returns the events.
    fn run(
        &self,
        dir: &Path,
        name: &str,
        options: &[&str],
        state: Option<&str>,
    ) -> Result<Vec<Value>> {
        // Tenon creates the schema for editors in each new clone.
        let list_changes = || git(dir, &["status", "--porcelain", "--ignored", ":!.tekton"]);
        let changes_before = list_changes()?;
        let mut run = self.testbed.tenon(Account::Root, Backend::Containers);
        run.current_dir(dir).args(["run", "--backend=containers", "--output=json"]).args(options);
        let log = self.testbed.log_file(&format!("{}/{name}", self.recipe.name()));
        let Progress { output, status } =
            Process::start(run, &log)?.wait(RUN_TIMEOUT, |_| false)?;
        let events: Vec<Value> =
            output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let lines: Vec<&str> = events.iter().filter_map(|event| event["line"].as_str()).collect();
        let printed = if lines.is_empty() { output } else { lines.join("\n") };
        judge(state, status.and_then(|status| status.code()), &printed).map_err(|problem| {
            format!("the run `{name}` {problem}; see {}:\n{}", log.display(), last_lines(&printed))
        })?;
        let changes = list_changes()?;
        if changes != changes_before {
            return Err(format!("the run `{name}` has changed the user's files:\n{changes}"));
        }
        Ok(events)
    }
}

/// Checks that a run has failed and printed `state`. Without a state, the run must succeed.
fn judge(state: Option<&str>, code: Option<i32>, printed: &str) -> Result {
    match (state, code) {
        (None, Some(0)) => Ok(()),
        (None, _) => Err("has failed without an edit".to_owned()),
        (Some(_), Some(0)) => Err("has succeeded, although the edit breaks the test".to_owned()),
        (Some(state), Some(TASK_FAILED)) if printed.contains(state) => Ok(()),
        (Some(state), _) => Err(format!("has not failed with \"{state}\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::{Edit, TASK_FAILED, judge};

    #[test]
    fn a_run_must_fail_because_of_its_own_edit() {
        for edit in Edit::ALL {
            let state = Some(edit.expected_state());
            assert!(judge(state, Some(0), edit.expected_state()).is_err());
            for printed in Edit::ALL {
                let result = judge(state, Some(TASK_FAILED), printed.expected_state());
                assert_eq!(result.is_ok(), printed == edit);
            }
        }
    }
}
