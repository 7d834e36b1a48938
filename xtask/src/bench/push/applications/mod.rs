//! The measurements with applications that have many dependencies and a pipeline from `tenon init`.
//!
//! The scripts in this folder create the applications, and list their packages in `dependencies.txt`.

use super::cluster::{AGENTS, Cluster};
use super::project::{Project, Push};
use super::{Effort, compare};
use crate::bench::measure::{Goal, Measure, median};
use crate::command::{Result, repository};
use crate::files::{create_dir, read_file};
use crate::journeys::testbed::{PIPELINE_FILE, Testbed};
use crate::journeys::toolchain::{git, run_script};
use crate::release_package::remove_dir;

const SCRIPTS: &str = "xtask/src/bench/push/applications";
const MIN_DEPENDENCIES: usize = 100;

pub struct Application {
    /// The name of the script, and of the image's stage.
    name: &'static str,
    title: &'static str,
    /// The source file that is changed.
    file: &'static str,
    /// The changed line at the end of that file. `#` stands for a number.
    line: &'static str,
    /// The commands of the baseline. The generated pipeline must contain them.
    commands: &'static [&'static str],
    /// The environment variables of the baseline.
    variables: &'static str,
    /// Removes the application's own output from the caches of the baseline. It is not measured.
    clean: &'static str,
    /// The longest acceptable time on a new agent, as a fraction of the time without caches.
    new_agent_share: Option<f64>,
}

pub const RUST: Application = Application {
    name: "rust",
    title: "Rust",
    file: "src/lib.rs",
    line: "pub const REVISION: u32 = #;",
    commands: &["cargo build", "cargo test"],
    variables: "CARGO_TARGET_DIR=/root/target CARGO_INCREMENTAL=0",
    clean: "cargo clean --package app",
    new_agent_share: Some(1.0 / 3.0),
};

pub const NODE: Application = Application {
    name: "node",
    title: "Node.js",
    file: "src/app.ts",
    line: "export const revision = #;",
    commands: &["npm ci --prefer-offline --no-audit --no-fund", "npm run build", "npm run test"],
    variables: "CI=true",
    clean: "true",
    new_agent_share: None,
};

impl Application {
    /// Measures one-line changes on a warm agent, on agents that have never seen the project, and
    /// without caches.
    pub fn measure(&self, cluster: &Cluster<'_>, effort: Effort) -> Result<Vec<Measure>> {
        let (project, dependencies) = self.create(cluster)?;
        let source = read_file(&project.dir.join(self.file))?;
        let mut revision = 0;
        let mut push_change = |purpose: &str| -> Result<Push> {
            revision += 1;
            let line = self.line.replace('#', &revision.to_string());
            project.write(self.file, &format!("{source}{line}\n"))?;
            project.push(purpose)
        };

        cluster.use_agents(&AGENTS[..1])?;
        push_change("warm-up")?;
        self.run_in_fresh_clone(cluster.testbed, &project)?;
        let mut warm = Vec::new();
        let mut local = Vec::new();
        for _ in 0..effort.repetitions {
            warm.push(push_change("warm agent")?);
            local.push(self.run_in_fresh_clone(cluster.testbed, &project)?);
        }
        let mut new = Vec::new();
        for agent in AGENTS.into_iter().skip(1).take(effort.repetitions) {
            cluster.use_agents(&[agent])?;
            new.push(push_change("new agent")?.seconds);
        }
        let pipeline = read_file(&project.dir.join(PIPELINE_FILE))?
            .replace("tenon.dev/cache-paths", "example.com/cache-paths")
            .replace("tenon.dev/build-cache-paths", "example.com/build-cache-paths");
        project.write(PIPELINE_FILE, &pipeline)?;
        let uncached = ("without caches", push_change("without caches")?.seconds);

        let name = |agent: &str| {
            format!("one-line change, {} with {dependencies} dependencies, {agent}", self.title)
        };
        let local = ("fresh local clone", median(local));
        let share = self.new_agent_share.unwrap_or(1.0);
        let mut on_new_agent = compare(name("new agent"), median(new), uncached, share, 0.0);
        if self.new_agent_share.is_none() {
            on_new_agent.goal = Goal::None;
        }
        let in_total = median(warm.iter().map(|push| push.seconds).collect());
        let after_webhook =
            median(warm.iter().map(|push| push.seconds - push.webhook_seconds).collect());
        let mut after_webhook =
            compare(name("warm agent, after the webhook"), after_webhook, local, 1.0, 0.0);
        after_webhook.goal = Goal::None;
        Ok(vec![
            compare(name("warm agent"), in_total, local, 1.15, 1.0),
            after_webhook,
            on_new_agent,
        ])
    }

    /// Creates the application and its pipeline. Also returns the number of its dependencies.
    fn create<'a>(&self, cluster: &'a Cluster<'a>) -> Result<(Project<'a>, usize)> {
        let dir = cluster.testbed.path(self.name);
        create_dir(&dir)?;
        let script = read_file(&repository().join(format!("{SCRIPTS}/{}.sh", self.name)))?;
        run_script(cluster.testbed, &dir, self.name, &script)?;
        let dependencies = read_file(&dir.join("dependencies.txt"))?.lines().count();
        if dependencies < MIN_DEPENDENCIES {
            return Err(format!("the application has only {dependencies} dependencies"));
        }
        let pipeline = cluster.testbed.generate_pipeline(&dir)?;
        if let Some(missing) = self.commands.iter().find(|command| !pipeline.contains(**command)) {
            return Err(format!("the baseline runs `{missing}`, unlike the pipeline:\n{pipeline}"));
        }
        Ok((Project::connect(cluster, self.name, dir)?, dependencies))
    }

    /// Returns the seconds that the commands take in a new clone, without the time for cloning. Only
    /// downloaded and compiled dependencies remain from earlier calls.
    fn run_in_fresh_clone(&self, testbed: &Testbed, project: &Project<'_>) -> Result<f64> {
        let clone = project.dir.with_extension("clone");
        remove_dir(&clone)?;
        git(&project.dir, &["clone", "--quiet", ".", &clone.to_string_lossy()])?;
        let run = |script: &str| {
            run_script(testbed, &clone, self.name, &format!("export {}\n{script}", self.variables))
        };
        let seconds = run(&self.commands.join("\n"))?;
        run(self.clean)?;
        eprintln!("{}, fresh local clone: {seconds:.2} s", self.name);
        Ok(seconds)
    }
}
