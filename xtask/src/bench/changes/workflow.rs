//! Runs a workflow of GitHub Actions with Tenon and with act, on the same Docker and image.

use serde_json::{Map, Value, json};

use super::compare;
use super::project::Project;
use super::site::{Site, seconds};
use crate::bench::measure::{Goal, Measure};
use crate::command::Result;
use crate::conda_packages::ACT;
use crate::files::write_file;

const IMAGE: &str = "tenon-test/ubuntu";
const JOBS: usize = 6;

pub fn beside_act(site: &Site, project: &Project<'_>) -> Result<Vec<Measure>> {
    let act = ACT.prepare_program(site.ask)?.display().to_string();
    let job = |number: usize| {
        let script = format!("wc -c src/package-{number}/module-0.js > size; test -s size");
        let steps = json!([{"uses": "actions/checkout@v4"}, {"run": script}]);
        (
            format!("job{number}"),
            json!({"runs-on": "ubuntu-latest", "container": IMAGE, "steps": steps}),
        )
    };
    let jobs: Map<String, Value> = (0..JOBS).map(job).collect();
    let workflow = json!({"on": ["push"], "jobs": jobs}).to_string();
    write_file(format!("{}/.github/workflows/ci.yml", project.path).as_ref(), &workflow)?;
    project.execute(
        r#"rm -rf .tekton; git add -A; "$0" init; git add -A; git commit -q -m workflow"#,
    )?;
    let in_project = |mut command: std::process::Command| {
        command.current_dir(&project.path);
        seconds(command)
    };
    let run_tenon = || in_project(site.tenon(&["run", "--backend", "docker"]));
    let run_act = || {
        // Without a network, act cannot look for updates.
        let mut command = site.command("unshare", &["--net", &act, "push", "--pull=false"]);
        command.args(["--action-offline-mode", "--no-cache-server"]);
        command.args(["--platform", &format!("ubuntu-latest={IMAGE}")]);
        in_project(command)
    };
    let files = project.files;
    let first = run_tenon()?;
    let name = format!("{files} files: six imported jobs after a commit (first run: {first:.1} s)");
    let next = || project.commit().and_then(|()| run_tenon());
    Ok(vec![compare(&name, next, ("act", run_act), Goal::AtMost(0.1))?])
}
