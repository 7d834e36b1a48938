//! Generates `docs/reference/metrics.md` from the metrics of a real coordinator and agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use regex_lite::Regex;
use tenon_tests::process::Process;
use tenon_tests::{Tenon, http_get, wait_until};

use super::{assert_page_is_current, repository};
use crate::support::secured::SecuredCluster;

const INTRODUCTION: &str = "# Metrics

Each coordinator serves these metrics at `/metrics`. A metric with labels appears after its first measurement.
[Monitor a cluster](../operate/monitoring.md) explains how to collect them.
";

const AGENT_INTRODUCTION: &str = "
## Agents

An agent serves these metrics at the address of its option `--metrics-listen`.
";

const RUNS: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: pipeline}
spec: {pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{image: x, script: 'true'}]}}]}}
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: task}
spec: {taskSpec: {steps: [{image: x, script: 'true'}]}}
";

/// A row of the page.
#[derive(Debug, Default)]
pub struct Metric {
    pub kind: String,
    pub labels: BTreeSet<String>,
    description: String,
}

/// Returns the metrics of coordinators in the committed page by their names.
pub fn read_documented() -> BTreeMap<String, Metric> {
    let page = fs::read_to_string(repository().join("docs/reference/metrics.md")).unwrap();
    let (page, _) = page.split_once(AGENT_INTRODUCTION).unwrap();
    let row = Regex::new(r"(?m)^\| `(\w+)` \| (\w+) \| (.*) \| (.*) \|$").unwrap();
    let rows = row.captures_iter(page).map(|cells| {
        let labels = cells[3].split('`').skip(1).step_by(2).map(str::to_owned).collect();
        let metric = Metric { kind: cells[2].to_owned(), labels, description: cells[4].to_owned() };
        (cells[1].to_owned(), metric)
    });
    rows.collect()
}

/// Returns the names of all metrics in the source code of coordinators.
fn find_declared_names() -> BTreeSet<String> {
    let mut grep = Command::new("git");
    grep.args(["grep", "--untracked", "-ohE", r#""(tenon|tekton_pipelines)_[a-z0-9_]+""#]);
    let output = grep.arg("coordinator/replica/src").current_dir(repository()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let literals = String::from_utf8(output.stdout).unwrap().replace('"', "");
    // Unit tests also name the sample `_count` of a histogram.
    literals.lines().map(|name| name.replace("_seconds_count", "_seconds")).collect()
}

/// Parses the OpenMetrics text format. Omits metrics without samples, whose labels are unknown.
fn parse_metrics(text: &str) -> BTreeMap<String, Metric> {
    let label = Regex::new(r#"[{,](\w+)=""#).unwrap();
    let mut metrics = BTreeMap::new();
    for family in text.split("# HELP ").skip(1) {
        let (name, description) = family.lines().next().unwrap().split_once(' ').unwrap();
        let kind = family.lines().find_map(|line| line.strip_prefix("# TYPE "));
        let kind = kind.unwrap().rsplit(' ').next().unwrap();
        if !family.lines().skip(1).any(|line| line.starts_with(name)) {
            continue;
        }
        let labels = label.captures_iter(family).map(|found| found[1].to_owned());
        let metric = Metric {
            kind: kind.to_owned(),
            labels: labels.filter(|label| label != "le").collect(),
            description: description.to_owned(),
        };
        let suffix = if kind == "counter" { "_total" } else { "" };
        metrics.insert(format!("{name}{suffix}"), metric);
    }
    metrics
}

#[test]
fn the_page_of_metrics_is_current() {
    // This cluster uses every feature that has metrics.
    let cluster = SecuredCluster::start(Tenon::host());
    let dir = cluster.tenon.dir();
    cluster.ask(&["quotas", "set", "default", "--cpu", "100"]).expect(0);
    let pool_token =
        cluster.ask(&["pools", "create", "spot", "--max-agents", "1"]).expect(0).stdout;
    // The sink gets no events, because no run has this namespace.
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", receiver.local_addr().unwrap());
    cluster.ask(&["sinks", "add", "hook", "--url", &url, "--namespace", "unused"]).expect(0);
    let mut agent = cluster.command(&["agent", "--name", "a1", "--backend", "host"]);
    agent.args(["--disk-floor-mib", "0", "--metrics-listen", "127.0.0.1:0"]);
    agent.env("TENON_AGENT_JOIN", pool_token.trim()).env_remove("TENON_TOKEN");
    let _agent = Process::start(agent, "a1", &dir.join("a1.log")).unwrap();
    cluster.tenon.file("runs.yaml", RUNS);
    cluster.ask(&["run", "-f", "runs.yaml"]).expect(0);

    let token = cluster.ask(&["tokens", "create", "scraper", "--role", "metrics"]).expect(0).stdout;
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--cacert"]);
    curl.arg(dir.join("c1/tls/ca.crt")).args(["--oauth2-bearer", token.trim()]);
    curl.arg(format!("{}/metrics", cluster.node.url));
    let declared = find_declared_names();
    let mut metrics = BTreeMap::new();
    wait_until("a sample of each metric in the source code", || {
        let output = curl.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        metrics.extend(parse_metrics(&String::from_utf8_lossy(&output.stdout)));
        let missing: Vec<_> = declared.iter().filter(|name| !metrics.contains_key(*name)).collect();
        println!("metrics without a sample: {missing:?}");
        missing.is_empty()
    });

    let log = fs::read_to_string(dir.join("a1.log")).unwrap();
    let of_agent = parse_metrics(&http_get(metrics_address(&log), "/metrics").unwrap());
    let page = [INTRODUCTION, &format_table(metrics), AGENT_INTRODUCTION, &format_table(of_agent)];
    assert_page_is_current("metrics.md", &page.concat());
}

/// Returns the address at which an agent serves its metrics, given its log.
pub fn metrics_address(log: &str) -> &str {
    let (_, rest) = log.split_once("serving metrics at http://").unwrap();
    rest.split_once('/').unwrap().0
}

fn format_table(metrics: BTreeMap<String, Metric>) -> String {
    let mut page = "\n| name | type | labels | description |\n|---|---|---|---|\n".to_owned();
    for (name, Metric { kind, labels, description }) in metrics {
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        let labels = if labels.is_empty() { "–".to_owned() } else { labels.join(", ") };
        page += &format!("| `{name}` | {kind} | {labels} | {description} |\n");
    }
    page
}
