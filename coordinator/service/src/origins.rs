//! Checks the verified origin of a new run, and reads that of an existing run.

use tenon_engine::origin::{Starter, StarterKind};
use tenon_engine::{RunId, Submission, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::RunMaterials;
use tenon_replica::replica::RunRecord;

use crate::ClusterState;

/// The maximum length of a run's namespace in bytes. Each event of the run repeats it.
const MAX_NAMESPACE_BYTES: usize = 253;

/// Fails if the files of a run request another namespace than the one that its starter may use.
pub fn check_namespace(requested: &str, allowed: &str) -> Result<()> {
    if requested.len() > MAX_NAMESPACE_BYTES {
        let message =
            format!("metadata.namespace exceeds the limit of {MAX_NAMESPACE_BYTES} bytes");
        return Err(Fault::new(codes::INVALID_NAMESPACE, message).hint("use a shorter name"));
    }
    if requested == allowed {
        return Ok(());
    }
    let message = format!(
        "metadata.namespace is {requested}, but the runs of this repository or schedule must be in {allowed}"
    );
    let hint = format!("remove it, or add the repository or schedule with -n {requested}");
    Err(Fault::new(codes::INVALID_NAMESPACE, message).hint(hint))
}

/// Fails if a Kubernetes cluster would execute the code of a fork. There, a run can mount the Secrets
/// of all concurrent runs, including the token of its repository.
pub fn check_backend(submission: &Submission, origin: &VerifiedOrigin) -> Result<()> {
    if !(submission.delegated && origin.from_fork) {
        return Ok(());
    }
    let message = "a fork cannot run on Kubernetes, where it could read the tokens of other runs";
    Err(Fault::new(codes::INVALID_FOR_CLUSTER, message)
        .hint("use another backend, or push the reviewed commit to a branch of the repository"))
}

/// Returns the origin of a stored run, for decisions that grant access.
///
/// Older releases stored only the Git event, or nothing. Labels then only add details to a verified
/// event, or restrict the run.
pub fn trusted_origin(
    submission: &Submission,
    materials: &RunMaterials,
    record: &RunRecord,
) -> VerifiedOrigin {
    let mut origin = stored_origin(submission, materials, record);
    if origin.has_repository() && origin.registered_ms.is_none() {
        // Older runs lack this time. Their ID contains one at which the repository existed.
        origin.registered_ms = i64::try_from(submission.run_id.0.timestamp_ms()).ok();
    }
    origin
}

fn stored_origin(
    submission: &Submission,
    materials: &RunMaterials,
    record: &RunRecord,
) -> VerifiedOrigin {
    if let Some(origin) = &submission.origin {
        return (**origin).clone();
    }
    let estimate = record.origin().into_owned();
    let Some(event) = materials.origin.clone() else {
        let manual = VerifiedOrigin::manual(&estimate.namespace, Starter::default());
        return VerifiedOrigin { from_fork: estimate.pull_request.is_some(), ..manual };
    };
    if event.starter.kind != StarterKind::Unknown {
        return event;
    }
    VerifiedOrigin {
        // Only nested runs have a Git event without its labels.
        is_nested: !estimate.has_repository(),
        is_main_branch: estimate.is_main_branch && estimate.git_ref == event.git_ref,
        namespace: estimate.namespace,
        source_branch: estimate.source_branch,
        ..event
    }
}

impl ClusterState {
    /// Returns the origin of a run, for decisions that grant access. Blocks the thread.
    pub fn run_origin(&self, run: RunId) -> Result<VerifiedOrigin> {
        let (submission, materials, record) = self.submission(run)?;
        Ok(trusted_origin(&submission, &materials, &record))
    }

    /// Returns the origin under which a run is listed, or `None` if the run does not exist. Blocks
    /// the thread.
    pub fn listed_origin(&self, run: RunId) -> Result<Option<VerifiedOrigin>> {
        let record = self.index.get(run)?;
        Ok(record.map(|record| record.origin().into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_of_a_run_has_a_limited_length() {
        let check = |length| check_namespace(&"x".repeat(length), &"x".repeat(length));
        assert!(check(MAX_NAMESPACE_BYTES).is_ok());
        assert_eq!(check(MAX_NAMESPACE_BYTES + 1).unwrap_err().code(), codes::INVALID_NAMESPACE);
    }
}
