//! Measures how well the parallel tasks of one run use many agents, although they share a checkout.
//! Each time is taken from `git push` to the end of the run, on a new cluster whose agents have no
//! files yet.

use std::collections::BTreeSet;

use serde_json::json;

use crate::Result;
use crate::figure::{Figure, Goal};
use crate::files::write_files;
use crate::project::{FleetSize, Project, PushedRun, push_run, script_task};
use crate::setting::Setting;

const LARGE_FLEET: FleetSize = FleetSize { agents: 8, slots: 4 };
/// The number of files in the checkout on the large fleet.
const FILES: usize = 2_000;
const FILE_BYTES: usize = 10_000;

/// Compares six jobs of `tenon init` on three agents with the same jobs on one large agent.
pub async fn measure_jobs(setting: &Setting) -> Result<Vec<Figure>> {
    let seconds = setting.count(8, 2);
    let measure = async |agents: usize| {
        let name = format!("jobs{agents}");
        let size = FleetSize { agents, slots: 6 / agents };
        let mut project = Project::start(setting, &name, size).await?;
        write_files(&project.files, 0..1, FILE_BYTES, 1)?;
        project.import_matrix(6, &format!("test -f 0/0; sleep {seconds}"))?;
        push_and_describe(&mut project, &name, 6).await
    };
    let (baseline, spread) = (measure(1).await?, measure(3).await?);
    let name = format!("6 jobs of {seconds} s after a push, on 3 agents with 2 slots");
    let figure = Figure::new(name, spread, "s", Goal::AtMost(1.1 * baseline));
    Ok(vec![figure.beside("1 agent with 6 slots", baseline)])
}

/// Compares 32 jobs of `tenon init`, which get clean copies of the checkout, with one such job.
pub async fn measure_readers(setting: &Setting) -> Result<Vec<Figure>> {
    let add_pipeline = |project: &Project, rows: usize, seconds: usize| {
        project.import_matrix(rows, &format!("test -f 0/0; sleep {seconds}"))
    };
    compare_with_one_row(setting, "readers", 1.25, add_pipeline).await
}

/// Compares 32 rows that write to separate workspaces with one such row. A last task reads the files
/// of all rows.
pub async fn measure_writers(setting: &Setting) -> Result<Vec<Figure>> {
    let add_pipeline = |project: &Project, rows: usize, seconds: usize| {
        let script = format!("test -f 0/0; sleep {seconds}; echo ok > result-$(params.row)");
        let mut matrix = script_task("test", &script);
        let values = Vec::from_iter((1..=rows).map(|row| row.to_string()));
        matrix["matrix"] = json!({"params": [{"name": "row", "value": values}]});
        matrix["taskSpec"]["params"] = json!([{"name": "row"}]);
        let mut last = script_task("report", &format!("test $(cat result-* | wc -l) = {rows}"));
        last["runAfter"] = json!(["test"]);
        let mut run = push_run(&[matrix, last]);
        run["metadata"]["annotations"]["tenon.dev/separate-workspaces"] = json!("true");
        project.write(".tekton/ci.yaml", &run)
    };
    compare_with_one_row(setting, "writers", 1.3, add_pipeline).await
}

/// Measures a matrix that fills the large fleet. `add_pipeline` gets the number of rows, and the
/// seconds that each sleeps.
async fn compare_with_one_row(
    setting: &Setting,
    name: &str,
    max_ratio: f64,
    add_pipeline: impl Fn(&Project, usize, usize) -> Result<()>,
) -> Result<Vec<Figure>> {
    let (files, seconds) = (setting.scale(FILES), setting.count(20, 2));
    let measure = async |rows: usize| {
        let name = format!("{name}{rows}");
        let mut project = Project::start(setting, &name, LARGE_FLEET).await?;
        write_files(&project.files, 0..files, FILE_BYTES, 1)?;
        add_pipeline(&project, rows, seconds)?;
        push_and_describe(&mut project, &name, rows).await
    };
    let rows = LARGE_FLEET.agents * LARGE_FLEET.slots;
    let (baseline, spread) = (measure(1).await?, measure(rows).await?);
    let name = format!("{rows} {name} of {seconds} s with {files} files, on 8 agents with 4 slots");
    let figure = Figure::new(name, spread, "s", Goal::AtMost(max_ratio * baseline));
    Ok(vec![figure.beside("1 row", baseline)])
}

/// Returns the seconds of the repository's first run, and prints where it has spent them.
async fn push_and_describe(project: &mut Project, name: &str, rows: usize) -> Result<f64> {
    project.connect()?;
    let PushedRun { seconds, tasks } = project.push().await?;
    let ended_rows = tasks.iter().filter(|task| task["task"] == "test").count();
    if ended_rows != rows {
        return Err(format!("{name}: {ended_rows} rows have run instead of {rows}"));
    }
    let agents: BTreeSet<_> = tasks.iter().filter_map(|task| task["agent"].as_str()).collect();
    let longest = |pointer: &str| {
        let millis = tasks.iter().filter_map(|task| task.pointer(pointer)?.as_f64());
        millis.fold(0.0, f64::max) / 1e3
    };
    eprintln!(
        "{name}: {seconds:.2} s on {} agents; longest task {:.2} s, restore {:.2} s, save {:.2} s",
        agents.len(),
        longest("/durationMs"),
        longest("/workspaces/0/restored/durationMs"),
        longest("/workspaces/0/saved/durationMs"),
    );
    Ok(seconds)
}
