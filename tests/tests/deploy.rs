//! Tests that the files in `deploy/` match the behaviour of the programs.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use regex_lite::Regex;
use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::wait_until;

const RUN: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: counted}
spec:
  pipelineSpec:
    tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'true'}]}}]
";

fn deploy(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(file)
}

/// Returns the names of the metrics that a coordinator exports.
fn families(url: &str) -> BTreeSet<String> {
    let mut stream = TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let named = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    named.filter_map(|line| Some(line.split(' ').next()?.to_owned())).collect()
}

#[test]
fn dashboard_and_alerts_ask_for_figures_that_nodes_have() {
    let fleet = Fleet::start(1);
    // A metric with labels only appears after its first observation.
    fleet.run(RUN, &[]).expect(0);
    let families = || families(&fleet.coordinators[0].url);
    wait_until("the run to be counted", || families().contains("tenon_run_wait_seconds"));
    let families = families();
    assert!(families.len() > 20, "{families:?}");
    let dashboard = fs::read_to_string(deploy("grafana/tenon.json")).unwrap();
    let parsed: Value = serde_json::from_str(&dashboard).unwrap();
    assert!(parsed["panels"].as_array().unwrap().len() > 10);
    let alerts = fs::read_to_string(deploy("prometheus/alerts.yml")).unwrap();
    let name = Regex::new("(tenon|tekton)_[a-z_]+").unwrap();
    // Some metrics only appear in secured clusters, or some seconds after the start.
    let documented = crate::reference::metrics::read_documented();
    let mut asked = 0;
    for (file, text) in [("dashboard", &dashboard), ("alerts", &alerts)] {
        for found in name.find_iter(text) {
            let full = found.as_str();
            let family = ["_total", "_bucket", "_sum", "_count"]
                .iter()
                .find_map(|suffix| full.strip_suffix(suffix))
                .unwrap_or(full);
            let is_known = families.contains(family) || documented.contains_key(family);
            assert!(is_known, "{file}: no node has {full}");
            asked += 1;
        }
    }
    assert!(asked > 30, "only {asked} figures are asked for");
}

#[test]
fn prometheus_takes_its_configuration_and_the_alerts() {
    let checks = [
        (["check", "rules"], "alerts.yml"),
        (["check", "config"], "prometheus.yml"),
        (["test", "rules"], "alerts_test.yml"),
    ];
    for (what, file) in checks {
        let mut promtool = Command::new(crate::metrics::program("promtool"));
        promtool.args(what);
        // The files with the token and the CA certificate only exist on the target machine.
        promtool.args((what == ["check", "config"]).then_some("--syntax-only"));
        let said = promtool.arg(deploy("prometheus").join(file)).output().unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    }
}

#[test]
fn an_upgrade_of_the_package_restarts_only_a_machine_that_works_for_itself() {
    let dir = tempfile::tempdir().unwrap();
    let (root, bin, calls) =
        (dir.path().join("root"), dir.path().join("bin"), dir.path().join("calls"));
    fs::create_dir_all(root.join("run/systemd/system")).unwrap();
    fs::create_dir(&bin).unwrap();
    let program = |name: &str, text: &str| {
        let path = bin.join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    program("deb-systemd-invoke", &format!("echo \"$*\" >> {}", calls.display()));
    let upgrade = |settings: &[(&str, &str)], previous: &str| -> (String, String) {
        let _ = fs::remove_file(&calls);
        // This process replaces a running coordinator, whose environment the script reads.
        let mut service = Command::new("sleep");
        let service = service.arg("600").env_clear().envs(settings.iter().copied());
        let mut service = service.env("PATH", "/usr/bin:/bin").spawn().unwrap();
        program("systemctl", &format!("[ \"$1\" = show ] && echo {} || true", service.id()));
        let mut script = Command::new("sh");
        script.arg(deploy("debian/postinst")).args(["configure", previous]);
        let path = format!("{}:/usr/bin:/bin", bin.display());
        let said = script.env("PATH", path).env("DPKG_ROOT", &root).output().unwrap();
        service.kill().unwrap();
        service.wait().unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
        let restarted = fs::read_to_string(&calls).unwrap_or_default();
        (restarted, String::from_utf8(said.stdout).unwrap())
    };
    let alone = [("TENON_SERVER", "https://127.0.0.1:7070")];
    let (restarted, _) = upgrade(&alone, "0.1.0");
    assert!(restarted.starts_with("try-restart tenon-coordinator.service"), "{restarted}");
    assert_eq!(
        upgrade(&alone, ""),
        (String::new(), String::new()),
        "an installation starts nothing"
    );
    for settings in [
        ("TENON_COORDINATOR_LISTEN", "0.0.0.0:7070"),
        ("TENON_SERVER", "https://c1:7070,https://c2:7070"),
    ] {
        let (restarted, said) = upgrade(&[settings], "0.1.0");
        assert_eq!(restarted, "", "{settings:?}");
        assert!(said.contains("Restart the coordinators one at a time"), "{said}");
    }
}
