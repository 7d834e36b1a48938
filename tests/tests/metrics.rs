//! Tests that a real Prometheus can scrape a coordinator, and finds all documented metrics.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{http_get, wait_until};

use crate::reference::metrics::{Metric, read_documented};

const RUN: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec:\n  \
    taskSpec: {steps: [{name: s, image: x, script: 'echo one'}]}\n";

/// Returns the path of a Prometheus program. Prefers the one that `cargo xtask test --system` has unpacked
/// to the one in `PATH`.
pub fn program(name: &str) -> PathBuf {
    std::env::var_os("TENON_PROMETHEUS")
        .map_or_else(|| name.into(), |dir| PathBuf::from(dir).join(name))
}

/// A Prometheus process and its address. The process is killed when this value is dropped.
struct Prometheus(Child, String);

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Prometheus {
    /// Starts Prometheus, which scrapes this coordinator twice a second.
    fn start(fleet: &Fleet, node: &str) -> Prometheus {
        let config = format!(
            "global: {{scrape_interval: 500ms}}\nscrape_configs:\n- job_name: tenon\n  \
             static_configs: [{{targets: [\"{node}\"]}}]\n"
        );
        let config = fleet.tenon.file("prometheus.yaml", &config);
        // Prometheus does not support port 0. The test fails if another process takes this port
        // first.
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let child = Command::new(program("prometheus"))
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", fleet.tenon.dir().join("tsdb").display()))
            .arg(format!("--web.listen-address={free}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("prometheus is there: `cargo xtask test --system` fetches it");
        let prometheus = Prometheus(child, free);
        wait_until("Prometheus", || http_get(&prometheus.1, "/-/ready").is_some());
        prometheus
    }

    /// Returns the results of a query, which can be empty.
    fn query(&self, text: &str) -> Vec<Value> {
        let answer = http_get(&self.1, &format!("/api/v1/query?query={text}")).unwrap_or_default();
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        answer["data"]["result"].as_array().cloned().unwrap_or_default()
    }

    /// Returns the type and help text that Prometheus has stored for a metric.
    fn metadata(&self, name: &str) -> Value {
        let answer =
            http_get(&self.1, &format!("/api/v1/metadata?metric={name}")).unwrap_or_default();
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        answer["data"][name][0].clone()
    }
}

/// Converts OpenMetrics to the older text format that `promtool check` reads. It has no end marker,
/// and names counters like their samples.
fn in_prometheus_own_format(metrics: &str) -> String {
    let counters: Vec<&str> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    let lines = metrics.lines().filter(|line| *line != "# EOF").map(|line| {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some(what), Some(name), Some(rest)) if counters.contains(&name) => {
                format!("# {what} {name}_total {rest}\n")
            }
            _ => format!("{line}\n"),
        }
    });
    lines.collect()
}

#[test]
fn every_alert_is_tested_firing_and_silent() {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus");
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap();
    let (alerts, tests) = (read("alerts.yml"), read("alerts_test.yml"));
    let names: Vec<_> =
        alerts.lines().filter_map(|it| it.trim().strip_prefix("- alert: ")).collect();
    assert!(names.len() > 20, "{names:?}");
    for name in names {
        let selector = format!("alertname=\"{name}\"");
        let checks = tests.lines().filter(|line| line.contains(&selector));
        let fires: Vec<bool> = checks.map(|line| line.contains("exp_samples")).collect();
        assert!(fires.contains(&true), "no test in which {name} fires");
        assert!(fires.contains(&false), "no test in which {name} is silent");
    }
}

#[test]
fn everything_that_is_documented_is_in_a_real_prometheus() {
    let fleet = Fleet::start(1);
    fleet.run(RUN, &[]).expect(0);
    let node = fleet.coordinators[0].url.strip_prefix("http://").unwrap().to_owned();
    let metrics = http_get(&node, "/metrics").unwrap();
    let mut promtool = Command::new(program("promtool"));
    let mut promtool = promtool
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool comes with prometheus");
    let text = in_prometheus_own_format(&metrics);
    promtool.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let checked = promtool.wait_with_output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));

    let prometheus = Prometheus::start(&fleet, &node);
    wait_until("a scrape after the run", || !prometheus.query("tenon_events_total>0").is_empty());
    let documented = read_documented();
    assert!(documented.len() > 30, "{documented:?}");
    // The coordinator measures its disk in the background.
    wait_until("the size of the disk", || !prometheus.query("tenon_disk_size_bytes").is_empty());
    for (name, Metric { kind, labels, .. }) in documented {
        let has_labels = !labels.is_empty();
        let base = name.strip_suffix("_total").unwrap_or(&name);
        let known = [prometheus.metadata(&name), prometheus.metadata(base)];
        let known = known.into_iter().find(|known| !known.is_null());
        let Some(known) = known else {
            // A metric with labels only appears after its first observation.
            assert!(has_labels, "Prometheus knows no {name}");
            continue;
        };
        assert_eq!(known["type"], *kind, "{name}");
        assert!(!known["help"].as_str().unwrap_or_default().is_empty(), "{name} has no help");
        let series = if kind == "histogram" { format!("{name}_count") } else { name.clone() };
        assert!(has_labels || prometheus.query(&series).len() == 1, "no value of {name}");
    }
    assert_eq!(prometheus.query("up{job=%22tenon%22}==1").len(), 1);
}
