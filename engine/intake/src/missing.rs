//! Checks that a new run of a Pipeline or Task has all required params and workspaces. Because the
//! user wrote no run object, the error lists the missing command-line flags.

use tenon_engine::command::RunObject;
use tenon_tekton::v1::ParamSpec;

use super::error::{Error, Result};
use super::unused::{pipeline_of, task_of};
use super::workspace_hints::suggest_sources;
use super::{PreparedRun, RunRequest, unasked};
use crate::codes;

/// Returns an error if required params or workspaces have no value. The error lists all of them.
pub(super) fn check(request: &RunRequest, prepared: &PreparedRun) -> Result<()> {
    let submission = &prepared.submission;
    let (params, workspaces) = match &submission.run {
        RunObject::PipelineRun(run) => (&run.spec.params, &run.spec.workspaces),
        RunObject::TaskRun(run) => (&run.spec.params, &run.spec.workspaces),
    };
    let (kind, declared, required): (_, &[ParamSpec], Vec<&str>) =
        match (pipeline_of(submission), task_of(submission)) {
            (Some(spec), _) => {
                let required = spec.workspaces.iter().filter(|it| !it.optional);
                ("Pipeline", &spec.params, required.map(|it| it.name.as_str()).collect())
            }
            (_, Some(spec)) => {
                let required = spec.workspaces.iter().filter(|it| !it.optional);
                ("Task", &spec.params, required.map(|it| it.name.as_str()).collect())
            }
            (None, None) => return Ok(()),
        };
    let is_missing = |spec: &&ParamSpec| {
        spec.default.is_none() && !params.iter().any(|given| given.name == spec.name)
    };
    let missing_params =
        declared.iter().filter(is_missing).map(|spec| format!("-p {}=…", spec.name));
    let is_unbound = |name: &&str| !workspaces.iter().any(|it| it.name == *name);
    let unbound: Vec<&str> = required.into_iter().filter(is_unbound).collect();
    let first_unbound = unbound.first().copied();
    let flags: Vec<String> =
        missing_params.chain(unbound.iter().map(|name| format!("-w {name}=DIR"))).collect();
    if flags.is_empty() {
        return Ok(());
    }
    let message = format!("the {kind} needs {}", flags.join(" "));
    // An input can be missing because its name was misspelled.
    let unasked = unasked(request, std::slice::from_ref(prepared)).into_iter().next();
    let hint = match (unasked, first_unbound) {
        (Some(unasked), _) => unasked.message,
        (None, Some(name)) => suggest_sources(name),
        (None, None) => "`tenon list` with the same files shows their descriptions".to_owned(),
    };
    Err(Error::request("params", codes::INVALID_MISSING, message).hint(hint))
}
