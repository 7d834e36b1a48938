//! Marks runs that a Kubernetes cluster with Tekton executes as a whole. An annotation of the run
//! or an option of the request selects this.

use serde_json::Value;
use tenon_engine::cluster_run::ConversionError;
use tenon_engine::{Submission, artifacts};

use super::RequestNotice;
use super::error::{Error, Result};
use super::workspaces::copy_directories;
use crate::codes;

/// The annotation of a job as JSON. A script cannot match, because its quotes are escaped.
const JOB_ANNOTATION: &str = r#""tenon.dev/job":"true""#;
/// The annotations that name files which an agent must read.
const FILE_ANNOTATIONS: [&str; 2] = [artifacts::ANNOTATION, "tenon.dev/test-reports"];

/// Marks the run for execution on a Kubernetes cluster, if required. Returns an error if the run
/// cannot be executed there. The engine rejects a run that is invalid on every backend.
pub(super) fn mark_for_cluster(
    submission: &mut Submission,
    remark: &mut dyn FnMut(RequestNotice),
) -> Result<()> {
    submission.delegated = submission.run.is_for_cluster();
    if !submission.delegated {
        return Ok(());
    }
    if submission.limits_hosts() {
        let why = "a Kubernetes cluster can neither enforce nor record a list of hosts: use another \
                   backend, or replace tenon.dev/allowed-hosts with a NetworkPolicy";
        return Err(Error::request("backend", codes::INVALID_FOR_CLUSTER, why.to_owned()));
    }
    crate::job_steps::merge_job_steps(submission)?;
    crate::copy_steps::add_copy_steps(submission)?;
    copy_directories(&mut submission.run);
    let object = submission.as_one_object();
    if object.as_ref().is_ok_and(|json| json.contains(JOB_ANNOTATION)) {
        let why = "the steps of a task with tenon.dev/job cannot be merged for Tekton: put the \
                   annotation on the Task and move the settings of its steps to stepTemplate, or \
                   use another backend";
        return Err(Error::request("backend", codes::INVALID_FOR_CLUSTER, why.to_owned()));
    }
    let run = object.as_ref().ok().and_then(|json| serde_json::from_str::<Value>(json).ok());
    if let Some(name) = run.as_ref().and_then(find_declared_files) {
        let why = format!(
            "Tenon cannot read artifacts and test reports on a Kubernetes cluster: use another \
             backend, or remove {name} and let a step upload the files"
        );
        return Err(Error::request("backend", codes::INVALID_FOR_CLUSTER, why));
    }
    if let Err(ConversionError::Impossible(why)) = object {
        return Err(Error::request("backend", codes::INVALID_FOR_CLUSTER, why));
    }
    for name in submission.service_accounts.keys() {
        remark(RequestNotice::Note(format!(
            "ServiceAccount {name} is not copied to the Kubernetes cluster: it must exist there"
        )));
    }
    Ok(())
}

/// Returns the name of an annotation or param with which a part of a run declares artifacts or test
/// reports.
fn find_declared_files(part: &Value) -> Option<&'static str> {
    let is_set = |value: &Value| match value {
        Value::String(text) => !text.is_empty(),
        Value::Array(paths) => !paths.is_empty(),
        _ => false,
    };
    match part {
        Value::Array(items) => items.iter().find_map(find_declared_files),
        Value::Object(_) if part["name"] == artifacts::PARAM => {
            (is_set(&part["value"]) || is_set(&part["default"])).then_some(artifacts::PARAM)
        }
        Value::Object(fields) => {
            let own = FILE_ANNOTATIONS.into_iter().find(|key| is_set(&part["annotations"][*key]));
            own.or_else(|| fields.values().find_map(find_declared_files))
        }
        _ => None,
    }
}
