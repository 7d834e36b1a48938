//! Operations that must not grow with the history, and waits between tasks.

use std::time::Instant;

use serde_json::json;

use super::cluster::Cluster;
use super::compare;
use super::project::Project;
use super::site::{Events, Site, pipeline, seconds, task};
use crate::bench::measure::{Goal, Measure};
use crate::command::Result;

const STORED_RUNS: usize = 4000;
const SUBMITTERS: usize = 8;

/// Measures lists without a match, beside the equal CEL filter.
pub fn lists(site: &Site) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(site, "host")?;
    let mut skipped = task("never", "true");
    skipped["when"] = json!([{"input": "a", "operator": "in", "values": ["b"]}]);
    let mut run = pipeline(&[skipped]);
    run["metadata"]["labels"] = json!({"team": "web"});
    let path = "POST /apis/tekton.dev/v1/namespaces/default/pipelineruns";
    let submit =
        || (0..STORED_RUNS / SUBMITTERS).try_for_each(|_| cluster.send(path, "", &run).map(drop));
    std::thread::scope(|scope| {
        let submitters: Vec<_> = (0..SUBMITTERS).map(|_| scope.spawn(submit)).collect();
        submitters.into_iter().try_for_each(|it| it.join().map_err(|_| "a thread has panicked")?)
    })?;
    let time = |path: &str| {
        let start = Instant::now();
        cluster.get(path).map(|_| start.elapsed().as_secs_f64())
    };
    let filter = || time("/v1/runs?filter=data.metadata.labels.team%3D%3D'nobody'");
    filter()?;
    let lists = [
        ("by status", "/v1/runs?status=failed"),
        ("by label", "/v1/runs?labels=team%3Dnobody"),
        ("with `kubectl get -l`", "/apis/tekton.dev/v1/pipelineruns?labelSelector=team%3Dnobody"),
    ];
    let measure = |(how, path): (&str, &str)| {
        let name = format!("listing {STORED_RUNS} runs {how}");
        compare(&name, || time(path), ("CEL filter", filter), Goal::AtMost(3.0))
    };
    lists.into_iter().map(measure).collect()
}

/// Measures the delay of the next task after a slow sidecar, and after a nested run.
pub fn waits(site: &Site) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(site, "containers")?;
    let mut next = task("next", "true");
    next["runAfter"] = json!(["first"]);
    let run = |first| Events::printed_by(cluster.run(&pipeline(&[first, next.clone()]), &[])?);
    let after_sidecar = || {
        let script = "trap 'sleep 10; exit' TERM; while true; do sleep 0.1; done";
        let mut first = task("first", "true");
        first["taskSpec"]["sidecars"] =
            json!([{"name": "db", "image": "busybox", "script": script}]);
        run(first)?.seconds_between(("step-end", "first"), ("step-start", "next"))
    };
    let shutdown = ("its shutdown", || Ok(10.0));
    let sidecar =
        compare("delay after a slow sidecar", after_sidecar, shutdown, Goal::AtMost(0.2))?;
    let until_next = |first| run(first)?.seconds_between(("run-start", ""), ("step-start", "next"));
    let spec = json!({"pipelineSpec": {"tasks": [task("work", "sleep 5")]}});
    let nested = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
    let as_run = || until_next(json!({"name": "first", "taskSpec": nested}));
    let as_task = ("an ordinary task", || until_next(task("first", "sleep 5")));
    Ok(vec![sidecar, compare("a nested run of 5 s", as_run, as_task, Goal::AtMost(1.05))?])
}

/// Measures `tenon logs` for 20 MB on a cluster, beside the same local run.
pub fn logs(site: &Site) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(site, "containers")?;
    let script = r#"awk 'BEGIN { for (i = 0; i < 200000; i++) printf "%099d\n", i * 7919 }'"#;
    let run = pipeline(&[task("print", script)]);
    seconds(site.run(&run, &[])?)?;
    seconds(cluster.run(&run, &[])?)?;
    let remote = || seconds(site.tenon(&["logs", "latest", "--server", &cluster.server]));
    let local = ("a local run", || seconds(site.tenon(&["logs", "latest"])));
    Ok(vec![compare("`tenon logs` for 20 MB on a cluster", remote, local, Goal::AtMost(3.0))?])
}

/// Measures `tenon validate` in a project of `tenon init` that has many branches.
pub fn validate(site: &Site) -> Result<Vec<Measure>> {
    let project = Project::create(site, 25)?;
    project.execute(
        r#"echo '{"name": "app", "scripts": {"test": "true"}}' > package.json; git add -A; "$0" init
        seq 2000 | sed 's|.*|create refs/remotes/origin/topic-& HEAD|' | git update-ref --stdin
        cp -a . ../plain; rm ../plain/.tekton/triggers.yaml"#,
    )?;
    let with_triggers = || project.execute(r#""$0" validate"#);
    let without = ("without `triggers.yaml`", || project.execute(r#"cd ../plain; "$0" validate"#));
    let name = "`tenon validate` with 2,000 branches";
    Ok(vec![compare(name, with_triggers, without, Goal::AtMost(5.0))?])
}
