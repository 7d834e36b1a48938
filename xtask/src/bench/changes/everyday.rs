//! Benchmarks for common commands whose time depends on the number of files in a project.

use serde_json::json;

use super::cluster::Cluster;
use super::compare;
use super::project::{COPY, Project, STATUS};
use super::site::{Site, pipeline, seconds, task_with_files};
use crate::bench::measure::{Goal, Measure};
use crate::command::Result;

/// Measures `tenon run` with the project as its workspace, `tenon run` with `:copy`, and
/// `tenon runs files --to`.
pub fn measure(site: &Site, project: &Project<'_>) -> Result<Vec<Measure>> {
    let (run, files) = (pipeline(&[task_with_files("step", "true", &json!({}))]), project.files);
    let run_locally = |binding: &str| seconds(site.run(&run, &["-w", binding])?);
    let (direct, copied) = (project.binding(), format!("{}:copy", project.binding()));
    run_locally(&direct)?;
    let name = format!("{files} files: local run in the project");
    let status = (STATUS, || project.time_status());
    let in_place = compare(&name, || run_locally(&direct), status, Goal::None)?;
    let name = format!("{files} files: local run with `:copy`");
    let copy = (COPY, || project.time_copy());
    let in_copy = compare(&name, || run_locally(&copied), copy, Goal::None)?;

    let cluster = Cluster::start(site, "containers")?;
    seconds(cluster.run(&run, &["-w", &direct])?)?;
    cluster.wait_until_idle()?;
    seconds(site.shell(&format!("tar --zstd -cf files.tar.zst -C {} .", project.path)))?;
    let fill_directory = |script: &str| {
        let duration = seconds(site.shell(script))?;
        seconds(site.shell("rm -r out")).map(|_| duration)
    };
    let download = format!(r#""$0" runs files latest source --to out --server {}"#, cluster.server);
    let unpack =
        ("`tar --zstd -x`", || fill_directory("mkdir out; tar --zstd -xf files.tar.zst -C out"));
    let name = format!("{files} files: `tenon runs files --to`");
    Ok(vec![in_place, in_copy, compare(&name, || fill_directory(&download), unpack, Goal::None)?])
}
