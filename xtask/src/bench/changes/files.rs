//! The cost of a project's files for uploads, jobs and cached tasks.

use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::compare;
use super::project::{COPY, Project, STATUS};
use super::site::{Events, Site, pipeline, seconds, task_with_files};
use crate::bench::http;
use crate::bench::measure::{Goal, Measure};
use crate::command::Result;
use crate::files::write_file;
use crate::journeys::process::Process;

const EDIT_SCRIPT: &str = "date >> src/package-0/module-0.js";

/// Returns a run with one job that has a clean copy, as in the pipeline of `tenon init`.
fn job_with_clean_copy() -> Value {
    let annotations = json!({"tenon.dev/clean-copy": "source"});
    let mut job = task_with_files("job", EDIT_SCRIPT, &annotations);
    job["taskSpec"]["workspaces"][0]["readOnly"] = json!(true);
    pipeline(&[job])
}

/// Measures the client for an unchanged project, and the agent for the upload of the next commit.
pub fn uploads(site: &Site, project: &Project<'_>) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(site, "containers")?;
    let (job, binding, files) = (job_with_clean_copy(), project.binding(), project.files);
    eprintln!("first run: {:.2} s", seconds(cluster.run(&job, &["-w", &binding])?)?);
    let mut count = 1;
    let submit = || {
        cluster.wait_until_idle()?;
        let duration = seconds(cluster.run(&job, &["-w", &binding, "--detach"])?)?;
        count += 1;
        cluster.wait_for_runs(count).and_then(|()| cluster.wait_until_idle()).map(|_| duration)
    };
    let name = format!("{files} files: submitting an unchanged project to a cluster");
    let client = compare(&name, submit, (STATUS, || project.time_status()), Goal::AtMost(3.0))?;
    let measure_job = |what: &str, job: &Value| {
        let run = || seconds(cluster.run(job, &["-w", &binding])?).map(drop);
        run()?;
        let next_commit = || project.commit().and_then(|()| cluster.measure_agent(run));
        let name = format!("{files} files: agent's processor time for {what} of the next upload");
        compare(&name, next_commit, (COPY, || project.time_copy()), Goal::AtMost(0.25))
    };
    let writer = pipeline(&[task_with_files("job", EDIT_SCRIPT, &json!({}))]);
    Ok(vec![client, measure_job("a clean copy", &job)?, measure_job("a writer", &writer)?])
}

/// Measures the agent for the next push to a connected repository, including the checkout.
pub fn checkouts(site: &Site, project: &Project<'_>) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(site, "host")?;
    let mut run = job_with_clean_copy();
    run["metadata"] = json!({"name": "ci", "annotations": {
        "pipelinesascode.tekton.dev/on-cel-expression": "event == 'push'",
        "tenon.dev/checkout": "{workspace: source}",
    }});
    run["spec"]["workspaces"] = json!([{"name": "source", "volumeClaimTemplate": {"spec": {}}}]);
    write_file(format!("{}/.tekton/ci.yaml", project.path).as_ref(), &run.to_string())?;
    project.commit()?;
    let (_server, url) = serve_repositories(site)?;
    let remote = format!("{}/app.git", site.dir.display());
    let mut connect = site.shell(&format!(
        r#"git clone -q --bare {} app.git; cd app.git
        printf secret-of-the-benchmark > hooks/secret
        "$0" repos add {url}/app.git --forge git --poll 0 --secret-file hooks/secret
        mv hooks/secret hooks/tenon-secret
        "$0" repos hook app > hooks/post-receive; chmod +x hooks/post-receive"#,
        project.path
    ));
    connect.env("TENON_SERVER", &cluster.server);
    seconds(connect)?;
    let mut count = 0;
    let mut push = || {
        project.commit()?;
        count += 1;
        cluster.measure_agent(|| {
            project.execute(&format!("git push -q {remote} main"))?;
            cluster.wait_for_runs(count)
        })
    };
    eprintln!("first push: {:.2} s", push()?);
    let name =
        format!("{} files: agent's processor time for a job on the next push", project.files);
    let measure = compare(&name, push, (COPY, || project.time_copy()), Goal::AtMost(0.25))?;
    Ok(vec![measure])
}

/// Starts a Git server for the repositories of a site, and returns it with its URL.
fn serve_repositories(site: &Site) -> Result<(Process, String)> {
    let address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let address = address.map_err(|error| format!("cannot find a free port: {error}"))?;
    let httpd = site.shell(&format!(
        r"mkdir cgi-bin
        printf '#!/bin/sh\nGIT_PROJECT_ROOT=.. GIT_HTTP_EXPORT_ALL=1 git http-backend' > cgi-bin/git
        chmod +x cgi-bin/git; exec busybox httpd -f -p {address}"
    ));
    let server = Process::start(httpd, &site.dir.join("git.log"))?;
    http::poll("the Git server", Duration::from_secs(30), || Ok(TcpStream::connect(address).ok()))?;
    Ok((server, format!("http://{address}/cgi-bin/git")))
}

/// Measures a whole local run whose only task is skipped, because its inputs are unchanged.
pub fn unchanged_inputs(site: &Site, project: &Project<'_>) -> Result<Vec<Measure>> {
    let annotations = json!({"tenon.dev/inputs": "src"});
    let build = pipeline(&[task_with_files("build", "date > app", &annotations)]);
    let run = || site.run(&build, &["-w", &project.binding()]);
    eprintln!("miss: {:.2} s", seconds(run()?)?);
    check_hit(&Events::printed_by(run()?)?, "build")?;
    let name = format!("{} files: local run with a hit of declared inputs", project.files);
    let status = (STATUS, || project.time_status());
    let measure = compare(&name, || seconds(run()?), status, Goal::AtMost(3.0));
    project.execute("rm app")?;
    Ok(vec![measure?])
}

/// Measures a cached task on a cluster that unpacks all files of the project as `node_modules`. The
/// baseline is the same task without the cache.
pub fn restored_outputs(site: &Site, project: &Project<'_>) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(site, "containers")?;
    seconds(
        site.shell(&format!("mkdir web; tar -czf web/packages.tgz -C {}/src .", project.path)),
    )?;
    let time = |annotations: Value, first: (&str, &str), last: (&str, &str)| {
        let script = "mkdir node_modules; tar -xzf packages.tgz -C node_modules";
        let mut test = task_with_files("test", "test -d node_modules/package-0", &json!({}));
        test["runAfter"] = json!(["install"]);
        let mut run = pipeline(&[task_with_files("install", script, &annotations), test]);
        run["metadata"]["annotations"] = json!({"tenon.dev/separate-workspaces": "true"});
        // Each run has other sources.
        seconds(site.shell("date +%N > web/index.js"))?;
        cluster.wait_until_idle()?;
        let events = Events::printed_by(cluster.run(&run, &["-w", "source=web"])?)?;
        Ok::<_, String>((events.seconds_between(first, last)?, events))
    };
    let inputs = || json!({"tenon.dev/inputs": "packages.tgz"});
    let start = ("run-start", "");
    eprintln!("miss: {:.2} s", time(inputs(), start, ("run-end", ""))?.0);
    let measure = |what: &str, end: (&str, &str), goal: Goal| {
        let hit = || {
            let (duration, events) = time(inputs(), start, end)?;
            check_hit(&events, "install").map(|()| duration)
        };
        let plain = ("without the cache", || Ok(time(json!({}), start, end)?.0));
        compare(&format!("{} files: {what}", project.files), hit, plain, goal)
    };
    Ok(vec![
        measure("a hit that restores `node_modules`", ("task-end", "install"), Goal::AtMost(0.1))?,
        measure("the same with a next task that reads it", ("run-end", ""), Goal::None)?,
    ])
}

fn check_hit(events: &Events, task: &str) -> Result {
    match &events.find("task-end", task)?["cache"] {
        cache if cache["status"] == "hit" => Ok(()),
        cache => Err(format!("task {task} was not skipped: {cache}")),
    }
}
