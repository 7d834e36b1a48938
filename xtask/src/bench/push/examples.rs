//! The measurements with the projects in `examples/` and their own pipelines.

use serde_json::{Value, json};

use super::cluster::{AGENTS, Cluster};
use super::local_checkout::{run_builder, run_script};
use super::project::Project;
use super::{Effort, compare};
use crate::bench::measure::{Measure, median};
use crate::command::{Result, repository};
use crate::files::read_file;
use crate::journeys::cases::Account;
use crate::journeys::testbed::address_in_steps;

const PIPELINE_FILE: &str = ".tekton/pipeline.yaml";
const CACHE_PATHS: &str = "tenon.dev/cache-paths";

struct Example {
    /// The directory in `examples/`.
    name: &'static str,
    title: &'static str,
    pipeline: &'static str,
    image: &'static str,
    /// The source file that is changed.
    file: &'static str,
    /// The changed line at the end of that file. `#` stands for a number.
    line: &'static str,
}

const PROGRAMS: [Example; 2] = [
    Example {
        name: "rust",
        title: "Rust",
        pipeline: "releases",
        image: "library/rust:1",
        file: "src/lib.rs",
        line: "pub const REVISION: u32 = #;",
    },
    Example {
        name: "node",
        title: "Node.js",
        pipeline: "slug",
        image: "library/node:24",
        file: "src/slug.ts",
        line: "export const revision = #;",
    },
];

const IMAGE: Example = Example {
    name: "image",
    title: "image",
    pipeline: "size",
    image: "quay.io/buildah/stable:v1",
    file: "size.py",
    line: "REVISION = #",
};

impl Example {
    fn read(&self, file: &str) -> Result<String> {
        read_file(&repository().join("examples").join(self.name).join(file))
    }

    fn create<'a>(&self, cluster: &'a Cluster<'a>, variant: &str) -> Result<Project<'a>> {
        self.create_with(cluster, variant, json!({"pipelineRef": {"name": self.pipeline}}))
    }

    fn create_with<'a>(
        &self,
        cluster: &'a Cluster<'a>,
        variant: &str,
        spec: Value,
    ) -> Result<Project<'a>> {
        let name = format!("{}-{variant}", self.name);
        let dir = cluster.testbed.copy_example(self.name, Account::Root, &name)?;
        Project::create(cluster, &name, dir, spec, true)
    }

    fn change(&self, project: &Project<'_>, revision: usize) -> Result {
        let line = self.line.replace('#', &revision.to_string());
        project.write(self.file, &format!("{}{line}\n", self.read(self.file)?))
    }

    /// Returns the scripts of all steps.
    fn script(&self) -> Result<String> {
        let pipeline = self.read(PIPELINE_FILE)?;
        let scripts = pipeline.lines().filter_map(|line| line.trim().strip_prefix("script: "));
        Ok(scripts.collect::<Vec<_>>().join("\n"))
    }

    /// Returns the median times of pushes and of local commands for the same changes. The first
    /// `warm_ups` changes are not measured. `prepare` is called with the number of each change.
    fn measure_changes(
        &self,
        project: &Project<'_>,
        warm_ups: usize,
        effort: Effort,
        run_locally: impl Fn() -> Result<f64>,
        prepare: impl Fn(usize) -> Result,
    ) -> Result<(f64, f64)> {
        let mut pushes = Vec::new();
        let mut local_runs = Vec::new();
        for revision in 0..warm_ups + effort.repetitions {
            prepare(revision)?;
            self.change(project, revision)?;
            let seconds = run_locally()?;
            eprintln!("the local checkout: {seconds:.2} s");
            local_runs.push(seconds);
            let purpose = if revision < warm_ups { "warm-up" } else { "one-line change" };
            pushes.push(project.push(purpose)?.seconds);
        }
        Ok((median(pushes.split_off(warm_ups)), median(local_runs.split_off(warm_ups))))
    }
}

/// Measures a one-line change. The scheduler chooses among all agents.
pub fn change_on_warm_agent(cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
    let measure = |example: &Example| {
        let project = example.create(cluster, "warm")?;
        let script = example.script()?;
        let run_locally = || run_script(cluster.testbed, &project, example.image, &script);
        let (pushed, local) =
            example.measure_changes(&project, 1, effort, run_locally, |_| Ok(()))?;
        let name = format!("one-line change in the {} example, on a warm agent", example.title);
        Ok(compare(name, pushed, ("local checkout", local), 1.15, 2.0))
    };
    PROGRAMS.iter().map(measure).collect()
}

/// Measures a one-line change on each agent that has not built the project, with and without caches.
pub fn change_on_new_agent(cluster: &Cluster<'_>, _: Effort) -> Result<Vec<Measure>> {
    let measure = |example: &Example| {
        let cached = example.create(cluster, "cached")?;
        let uncached = example.create(cluster, "uncached")?;
        let pipeline = example.read(PIPELINE_FILE)?.replace(CACHE_PATHS, "example.com/ignored");
        uncached.write(PIPELINE_FILE, &pipeline)?;
        let mut with_caches = Vec::new();
        let mut without_caches = Vec::new();
        for (revision, agent) in AGENTS.into_iter().enumerate() {
            cluster.use_agents(&[agent])?;
            for (project, times) in [(&uncached, &mut without_caches), (&cached, &mut with_caches)]
            {
                example.change(project, revision)?;
                let purpose = if revision == 0 { "warm-up" } else { "one-line change" };
                times.push(project.push(purpose)?.seconds);
            }
        }
        let name = format!("one-line change in the {} example, on a new agent", example.title);
        let rival = ("without caches", median(without_caches.split_off(1)));
        Ok(compare(name, median(with_caches.split_off(1)), rival, 0.5, 0.0))
    };
    PROGRAMS.iter().map(measure).collect()
}

/// Measures the task `build` of the image example on two agents in turn.
pub fn image_rebuild(cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
    let (cache_paths, script) = find_build_task(&IMAGE.read(PIPELINE_FILE)?)
        .ok_or("the image example has no task `build` with a script and cached directories")?;
    let registry = address_in_steps(&cluster.registry);
    // The builds push to different repositories, so that neither profits from the other.
    let step = |repository: &str| {
        json!({
            "name": "build-and-push",
            "image": IMAGE.image,
            "workingDir": "$(workspaces.source.path)",
            "securityContext": {"privileged": true},
            "env": [
                {"name": "IMAGE", "value": format!("{registry}/{repository}")},
                {"name": "MIRROR", "value": registry},
            ],
            "script": script,
        })
    };
    let workspaces = json!([{"name": "source"}]);
    let task = json!({"name": "build", "workspaces": workspaces, "taskSpec": {
        "metadata": {"annotations": {CACHE_PATHS: cache_paths}},
        "workspaces": workspaces,
        "steps": [step("pushed")],
    }});
    let spec = json!({"pipelineSpec": {"workspaces": workspaces, "tasks": [task]}});
    let project = IMAGE.create_with(cluster, "rebuild", spec)?;

    let storage = cache_paths.split(',').next().unwrap_or_default();
    let run_locally = || run_builder(cluster, &project, &step("local"), storage);
    let switch_agent = |revision: usize| cluster.use_agents(&[AGENTS[revision % 2]]);
    let (pushed, local) = IMAGE.measure_changes(&project, 2, effort, run_locally, switch_agent)?;
    let name = "image rebuild after a one-line change, on another warm agent".to_owned();
    Ok(vec![compare(name, pushed, ("local rebuild", local), 1.2, 2.0)])
}

/// Returns the cached paths and the script of the task `build`, without the lines that write
/// results.
fn find_build_task(pipeline: &str) -> Option<(String, String)> {
    let (_, task) = pipeline.split_once("- name: build\n")?;
    let (_, paths) = task.split_once(&format!("{CACHE_PATHS}: "))?;
    let (_, script) = task.split_once("script: |\n")?;
    let lines = script.lines().take_while(|line| !line.is_empty()).map(str::trim);
    let lines: Vec<&str> = lines.filter(|line| !line.contains("$(results.")).collect();
    Some((paths.lines().next()?.to_owned(), lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_and_caches_of_the_examples_are_found() {
        for example in &PROGRAMS {
            let pipeline = example.read(PIPELINE_FILE).unwrap();
            assert!(pipeline.contains(&format!("  name: {}\n", example.pipeline)));
            assert!(pipeline.contains(CACHE_PATHS), "{}", example.name);
            let script = example.script().unwrap();
            assert!(script.contains(" test") && !script.contains('|'), "{script}");
        }
        let (paths, script) = find_build_task(&IMAGE.read(PIPELINE_FILE).unwrap()).unwrap();
        assert!(paths.starts_with('/'), "{paths}");
        assert!(script.contains(" build ") && script.contains(" push "), "{script}");
    }
}
