//! Measures how much an agent downloads for a checkout of 200 MB if it has read the previous commit.
//! The baseline is its download for that commit. Another agent clones the repository.

use serde_json::json;

use crate::Result;
use crate::figure::{Figure, Goal};
use crate::files::write_files;
use crate::project::{FleetSize, Project, PushedRun, push_run, script_task};
use crate::setting::Setting;

const CHECKOUT_BYTES: usize = 200_000_000;
/// The sizes of the files in bytes. Small files share chunks, so that a change costs more.
const FILE_SIZES: [usize; 2] = [50_000, 10_000];

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for file_bytes in FILE_SIZES {
        figures.extend(measure_checkout(setting, file_bytes).await?);
    }
    Ok(figures)
}

async fn measure_checkout(setting: &Setting, file_bytes: usize) -> Result<[Figure; 2]> {
    let count = setting.scale(CHECKOUT_BYTES / file_bytes);
    let name = format!("commit{file_bytes}");
    let mut project = Project::start(setting, &name, FleetSize { agents: 2, slots: 1 }).await?;
    let mut reader = script_task("read", "test -f 0/0");
    reader["taskSpec"]["workspaces"][0]["readOnly"] = json!(true);
    let mut run = push_run(&[reader]);
    run["spec"]["taskRunSpecs"] = json!([("checkout", 1), ("read", 2)].map(|(task, number)| {
        let selector = json!({"kubernetes.io/hostname": format!("{name}-agent-{number}")});
        json!({"pipelineTaskName": task, "podTemplate": {"nodeSelector": selector}})
    }));
    project.write(".tekton/ci.yaml", &run)?;
    write_files(&project.files, 0..count, file_bytes, 1)?;
    project.connect()?;

    let first = push_and_count(&mut project).await?;
    write_files(&project.files, (0..count).step_by(100), file_bytes, 2)?;
    let next = push_and_count(&mut project).await?;
    let subject = format!("{} MB in {count} files, 1 % changed", count * file_bytes / 1_000_000);
    let goal = Goal::AtMost(0.05 * first.snapshot);
    Ok([
        Figure::new(format!("{subject}: download of a reader"), next.snapshot, "MB", goal)
            .beside("first commit", first.snapshot),
        Figure::new(format!("{subject}: download of the clone"), next.git, "MB", Goal::None)
            .beside("first commit", first.git),
    ])
}

/// The downloads for one commit, in MB.
struct Downloads {
    /// The chunks that the agent of the reader has fetched.
    snapshot: f64,
    /// The responses of the Git server.
    git: f64,
}

async fn push_and_count(project: &mut Project) -> Result<Downloads> {
    let sent_before = project.server.sent_bytes();
    let PushedRun { tasks, .. } = project.push().await?;
    let reader = tasks.iter().find(|task| task["task"] == "read");
    let bytes = reader.and_then(|task| task["workspaces"][0]["restored"]["newBytes"].as_f64());
    Ok(Downloads {
        snapshot: bytes.ok_or("the reader has restored no workspace")? / 1e6,
        git: (project.server.sent_bytes() - sent_before) as f64 / 1e6,
    })
}
