//! The command `tenon doctor`: checks whether this machine can run pipelines, and explains how to
//! fix problems.

use std::fs;
use std::path::Path;

use serde::Serialize;
use tenon_process::exit::{Exit, Failure};
use tenon_process::{runtime, terminal};
use tenon_protect::{ProtectionStore, disk_usage};
use tenon_reporter::pretty::{Paint, format_size};
use tenon_task::backend::BackendOptions;

use crate::args::{DoctorArgs, KubeArgs};
use crate::output::print_output;
use crate::remote::check_connections;

/// The column of the output in which the message of each check starts.
const MESSAGE_COLUMN: usize = 20;

/// The result of one check of `tenon doctor`, such as whether Docker works.
#[derive(Serialize)]
struct CheckResult {
    name: String,
    ok: bool,
    message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    hint: String,
}

impl From<tenon_task::doctor::Check> for CheckResult {
    fn from(check: tenon_task::doctor::Check) -> CheckResult {
        let (name, message) = (check.name.to_owned(), check.detail);
        CheckResult { name, ok: check.ok, message, hint: check.hint }
    }
}

/// Executes the command `tenon doctor`.
pub fn doctor(args: &DoctorArgs, server: Option<&str>, state_dir: &Path) -> Result<Exit, Failure> {
    let data_dir = state_dir.join("agent");
    let state = check_state_directory(state_dir);
    let options = BackendOptions {
        data_dir: data_dir.clone(),
        images_dir: Some(tenon_images::store_directory(state_dir)),
        ..BackendOptions::default()
    };
    let diagnosis = runtime()?.block_on(tenon_agent::doctor::diagnose(&options, &args.resolve));
    let works = state.ok && diagnosis.works;
    let mut findings = vec![state, report_disk_usage(state_dir)];
    findings.extend(diagnosis.checks.into_iter().map(CheckResult::from));
    findings.extend(check_kubernetes(&data_dir, &args.kube)?);
    findings.extend(check_connections(server)?.into_iter().map(CheckResult::from));
    let value = serde_json::json!({"ok": works, "checks": findings});
    print_output(args.output, &value, || {
        let style = terminal::stdout_style();
        let mut text = String::new();
        for finding in &findings {
            let sign = match finding.ok {
                true => style.paint(Paint::GOOD, "✓"),
                false => style.paint(Paint::WARN, "✗"),
            };
            let mut words = terminal::indent_text(&finding.message, MESSAGE_COLUMN);
            if !finding.hint.is_empty() {
                words.push_str(&terminal::indent_text(
                    &format!("hint: {}", finding.hint),
                    MESSAGE_COLUMN,
                ));
            }
            text.push_str(&format!("{sign} {:<17} {}\n", finding.name, words.trim()));
        }
        text.push_str(match works {
            true => "This machine can run pipelines.\n",
            false => "This machine cannot run pipelines yet.\n",
        });
        text
    })?;
    Ok(if works { Exit::Success } else { Exit::Environment })
}

/// Checks whether steps can run on the Kubernetes cluster that `--backend cluster` would use.
fn check_kubernetes(data_dir: &Path, kube: &KubeArgs) -> Result<Vec<CheckResult>, Failure> {
    let options = kube.options();
    let checks = runtime()?.block_on(tenon_kubernetes_backend::checks(data_dir, &options));
    let finding = |check: tenon_task::doctor::Check| {
        const ONLY: &str = "only needed for --backend cluster";
        let hint = match (check.ok, check.hint.is_empty()) {
            (true, _) => check.hint,
            (false, true) => ONLY.to_owned(),
            (false, false) => format!("{}; {ONLY}", check.hint),
        };
        CheckResult { name: check.name.to_owned(), ok: check.ok, message: check.detail, hint }
    };
    Ok(checks.into_iter().map(finding).collect())
}

/// Reports how much disk space the stored runs and other files of Tenon take.
fn report_disk_usage(state_dir: &Path) -> CheckResult {
    let saved = ProtectionStore::new(state_dir).usage();
    let all = disk_usage(state_dir);
    let message = format!(
        "{} in the state directory, of which {} are directories that were saved before runs",
        format_size(all),
        format_size(saved)
    );
    // Below 1 GB, no hint is needed.
    let hint = match all {
        1_000_000_000.. => {
            "`tenon runs prune --keep 20` deletes all but the newest 20 runs with their data"
        }
        _ => "",
    };
    CheckResult { name: "disk usage".to_owned(), ok: true, message, hint: hint.to_owned() }
}

/// Checks whether Tenon can write to its state directory.
fn check_state_directory(dir: &Path) -> CheckResult {
    let probe = dir.join(format!(".doctor-{}", std::process::id()));
    let written = fs::create_dir_all(dir)
        .and_then(|()| fs::write(&probe, b"probe"))
        .and_then(|()| fs::remove_file(&probe));
    let (ok, message, hint) = match written {
        Ok(()) => (true, format!("runs are stored in {}", dir.display()), ""),
        Err(error) => (
            false,
            format!("cannot write in {}: {error}", dir.display()),
            "--state-dir or TENON_STATE_DIR selects another directory",
        ),
    };
    CheckResult { name: "state".to_owned(), ok, message, hint: hint.to_owned() }
}
