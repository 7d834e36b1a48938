//! The command that submits a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::cluster_run::ConversionError;
use tenon_engine::{Rerun, Submission, Time};
use tenon_intake::PreparedRun;
use tenon_journal::bugs;

use super::{
    ApplyContext, BUILD_CACHES, CACHE, CLAIM_COPIES, COMMIT_DETAILS, EVENT_CONTEXT, LISTENERS,
    ORIGINS, REFERENCES, REQUIRED_OBJECTS, ReplicatedCommand, WARM_CACHES,
};
use crate::coordinator::RequestError;
use crate::error::Result;
use crate::history;
use crate::masking::SecretValues;
use crate::replica::index::RecentRun;
use crate::replica::ranges::Ranges;
use crate::replica::record::{KeyRecord, keys};
use crate::replica::{ObjectKey, Replica, Reply, RunRecord};
use crate::seal::{NonceSource, SealKey};

/// The store key that exists from the first run with a context on.
const HAS_CONTEXT_KEY: &[u8] = b"has-run-context";
/// The store key that exists from the first run that can use warm caches on.
const HAS_WARM_CACHES_KEY: &[u8] = b"has-warm-caches";
/// The store key that exists from the first run that can use build caches on.
const HAS_BUILD_CACHES_KEY: &[u8] = b"has-build-caches";
/// The store key that exists from the first run that can use copies of claims on.
const HAS_CLAIM_COPIES_KEY: &[u8] = b"has-claim-copies";
/// The store key that exists from the first run whose tasks require the objects that they name on.
const HAS_REQUIRED_OBJECTS_KEY: &[u8] = b"has-required-objects";

/// Submits a new run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Submit {
    /// The time at which the cluster accepted the run.
    pub time: Time,
    /// The complete definition of the run, including its Tasks and Pipelines.
    pub submission: Box<Submission>,
    /// The encrypted Secrets and ConfigMaps of the run. A log entry stores them as binary data
    /// after the JSON text of the command.
    #[serde(skip)]
    pub sealed: Vec<u8>,
    /// The idempotency key of the request, if the client has sent one.
    pub key: Option<IdempotencyKey>,
    /// True if the run must be refused when a run of the same kind, namespace and name already
    /// exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only: bool,
}

/// An idempotency key. If a client sends the same submission twice with the same key, only one run
/// starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The text that the client has chosen as its idempotency key.
    pub key: String,
    /// The hex-encoded SHA-256 hash of the submission request. It is used to detect and reject
    /// reuse of the key for a different request.
    pub request: String,
}

impl Submit {
    /// Creates the command that submits a validated run. `seal` is the key for encrypting the run's
    /// Secrets and ConfigMaps. Without a key, runs that contain either are rejected.
    pub fn new(
        time: Time,
        prepared: PreparedRun,
        key: Option<IdempotencyKey>,
        seal: Option<&SealKey>,
    ) -> Result<Submit, RequestError> {
        let PreparedRun { mut submission, mut materials } = prepared;
        materials.whole = match submission.delegated.then(|| submission.as_one_object()) {
            Some(Ok(object)) => Some(object),
            Some(Err(ConversionError::Impossible(why))) => {
                return Err(RequestError::Conversion(why));
            }
            // The engine rejects the run when it starts, unless its references are resolved first.
            Some(Err(ConversionError::Refused(_))) | None => None,
        };
        // Only a cluster of generation 15 gives its runs warm caches.
        let nonce =
            if submission.has_warm_caches() { NonceSource::Content } else { NonceSource::RunId };
        let sealed = match seal {
            Some(seal) => seal.seal(submission.run_id, &materials, nonce),
            None if materials.is_empty() => Vec::new(),
            None => return Err(RequestError::NoKey),
        };
        let secrets = SecretValues::irreversible(materials.values_to_mask());
        let budget = tenon_tekton::budget::Budget::new();
        submission.collect_labels_and_params(|text| secrets.mask(text, &budget));
        submission.finish_warnings(|text| secrets.mask(text, &budget));
        let behind_approval = SecretValues::irreversible(materials.values_behind_approval());
        // The documented memory of a run is up to five times its counted size.
        let index_share = (secrets.index_size() + behind_approval.index_size()) / 5;
        // The leader keeps the materials twice: encrypted and decrypted.
        let size = 2 * sealed.len() + materials.masker_size().max(index_share);
        submission.materials_size = (submission.origin.is_some() && size > 0).then_some(size);
        Ok(Submit { time, submission: Box::new(submission), sealed, key, only: false })
    }
}

impl ReplicatedCommand for Submit {
    fn content_generation(&self) -> u32 {
        match &*self.submission {
            // An older coordinator would apply other rules to the run.
            run if run.generation() >= Some(REQUIRED_OBJECTS) => REQUIRED_OBJECTS,
            run if run.rerun.iter().any(|rerun| rerun.identity.is_some()) => REQUIRED_OBJECTS,
            // An older coordinator could not read this flag.
            run if run.flags.require_git_ssh_secret_known_hosts => REQUIRED_OBJECTS,
            run if run.generation() >= Some(CLAIM_COPIES) => CLAIM_COPIES,
            run if run.rerun.as_ref().is_some_and(Rerun::has_kept_rows) => CLAIM_COPIES,
            run if run.origin.iter().any(|origin| !origin.trigger_with_secrets.is_empty()) => {
                CLAIM_COPIES
            }
            run if !run.flags.coschedule.allows_only_one_claim() => CLAIM_COPIES,
            run if run.generation() >= Some(BUILD_CACHES) => BUILD_CACHES,
            run if has_new_credential_rules(run) => BUILD_CACHES,
            // An older coordinator could not read the origin.
            run if run.origin.as_ref().is_some_and(|origin| origin.has_listener()) => LISTENERS,
            // An older coordinator would ignore the annotations for inputs and cached directories.
            run if run.has_warm_caches() => WARM_CACHES,
            // An older coordinator would store other events.
            run if run.context.is_some() => EVENT_CONTEXT,
            // An older coordinator would let the run use the cache and the claims of all others.
            run if run.origin.is_some() => ORIGINS,
            // An older coordinator would store a different summary of the run.
            run if !history::commit_details_of(run).is_empty() => COMMIT_DETAILS,
            // An older coordinator would run the task instead of using its cached result.
            run if run.is_remembered() => CACHE,
            // An older coordinator would start the run without its remote references.
            run if run.to_resolve => REFERENCES,
            // An older coordinator would ignore `only`, or place the tasks on agents instead of the
            // Kubernetes cluster.
            run if self.only || run.delegated => 2,
            // An older leader would start the run with an empty workspace.
            run if run.snapshots().next().is_some() => 1,
            _ => 0,
        }
    }

    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        self.add_run(context, false)
    }
}

impl Replica {
    /// Returns whether the cluster has ever accepted a run whose events show its context.
    pub fn has_runs_with_context(&self) -> Result<bool> {
        Ok(self.values.get(HAS_CONTEXT_KEY)?.is_some())
    }

    /// Returns whether the cluster has ever accepted a run that can use warm caches.
    pub fn has_runs_with_warm_caches(&self) -> Result<bool> {
        Ok(self.values.get(HAS_WARM_CACHES_KEY)?.is_some())
    }

    /// Returns whether the cluster has ever accepted a run that can use build caches.
    pub fn has_runs_with_build_caches(&self) -> Result<bool> {
        Ok(self.values.get(HAS_BUILD_CACHES_KEY)?.is_some())
    }

    /// Returns whether the cluster has ever accepted a run that can use copies of claims.
    pub fn has_runs_with_claim_copies(&self) -> Result<bool> {
        Ok(self.values.get(HAS_CLAIM_COPIES_KEY)?.is_some())
    }

    /// Returns whether the cluster has ever accepted a run whose tasks require the objects that they
    /// name.
    pub fn has_runs_with_required_objects(&self) -> Result<bool> {
        Ok(self.values.get(HAS_REQUIRED_OBJECTS_KEY)?.is_some())
    }
}

impl Submit {
    /// Adds the run to the state, unless it exists or is refused. Only a new run uses up a number.
    pub(super) fn add_run(self, context: ApplyContext<'_>, is_numbered: bool) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let Submit { mut submission, sealed, key, only, .. } = self;
        let run = submission.run_id;
        if replica.is_recently_removed(run, time)? {
            return Ok(Reply::Submitted { run, existing: true });
        }
        let summary = history::summary_of(&submission, time);
        let mut name = None;
        if let Some(key) = key {
            let id = keys::idempotency(&summary.namespace, &key.key);
            if let Some(known) = replica.idempotency_record(&id)?
                && (replica.is_recently_removed(known.run, time)?
                    || replica.index.get(known.run)?.is_some())
            {
                return Ok(if known.request == key.request {
                    Reply::Submitted { run: known.run, existing: true }
                } else {
                    Reply::KeyConflict { run: known.run }
                });
            }
            name = Some((id, key));
        }
        if replica.index.get(run)?.is_some() {
            return Ok(Reply::Submitted { run, existing: true });
        }
        let key = ObjectKey::new(&summary.kind, &summary.namespace, &summary.name);
        if only && let Some(other) = replica.names.of(&key)?.first() {
            return Ok(Reply::RunExists { key, run: *other });
        }
        if let Some(fault) = replica.check_run_quota(&summary.namespace, &submission)? {
            return Ok(Reply::Refused(fault));
        }
        if let Some((id, key)) = &name {
            let record = KeyRecord { run, request: key.request.clone() };
            replica.values.put(id.clone(), record.encode());
        }
        if bugs::is_on(bugs::Bug::DropAcknowledged) && index.is_multiple_of(4) {
            return Ok(Reply::Submitted { run, existing: false });
        }
        replica.engine.mark_overtaken_rerun(&mut submission);
        if is_numbered {
            replica.assign_run_number(&mut submission)?;
        }
        if submission.context.is_some() && !replica.has_runs_with_context()? {
            replica.values.put(HAS_CONTEXT_KEY.to_vec(), b"true".to_vec());
        }
        if submission.has_warm_caches() && !replica.has_runs_with_warm_caches()? {
            replica.values.put(HAS_WARM_CACHES_KEY.to_vec(), b"true".to_vec());
        }
        if submission.generation() >= Some(BUILD_CACHES) && !replica.has_runs_with_build_caches()? {
            replica.values.put(HAS_BUILD_CACHES_KEY.to_vec(), b"true".to_vec());
        }
        if submission.generation() >= Some(CLAIM_COPIES) && !replica.has_runs_with_claim_copies()? {
            replica.values.put(HAS_CLAIM_COPIES_KEY.to_vec(), b"true".to_vec());
        }
        if submission.generation() >= Some(REQUIRED_OBJECTS)
            && !replica.has_runs_with_required_objects()?
        {
            replica.values.put(HAS_REQUIRED_OBJECTS_KEY.to_vec(), b"true".to_vec());
        }
        let mut record = RunRecord {
            submission: replica.recorder.begin(&submission, time, &sealed)?,
            changed: index,
            resolved: 0,
            objects: None,
            children: None,
            rerun_of: submission.rerun.as_ref().map(|rerun| rerun.of),
            key: name.map(|(_, key)| key.key),
            unwanted: None,
            labels: history::labels_of(&submission),
            homes: BTreeMap::new(),
            snapshots: submission.snapshots().map(str::to_owned).collect(),
            branch: history::branch_of(&submission),
            stored_origin: submission.origin.clone(),
            bytes: 0,
            output_bytes: 0,
            last_seq: 0,
            summary,
        };
        record.limit_labels();
        replica.names.add(&record);
        let sealed = sealed.into();
        let (ranges, milestones) = <(Ranges, Ranges)>::default();
        let recent = RecentRun { record: record.into(), ranges, milestones, sealed, over: false };
        replica.index.recent().insert(run, recent);
        submission.origin.take_if(|_| bugs::is_on(bugs::Bug::IgnoreOrigin));
        if bugs::is_on(bugs::Bug::KeepInterruptedChanges) {
            submission.context.get_or_insert_default().generation = Some(CLAIM_COPIES);
        }
        replica.apply_to_engine(
            index,
            tenon_engine::Command::Submit { time, submission },
            effects,
        )?;
        Ok(Reply::Submitted { run, existing: false })
    }
}

/// Returns whether the run has `disable-creds-init`, which older coordinators cannot read, or the
/// connection of a ServiceAccount, which they would mask differently.
pub(super) fn has_new_credential_rules(run: &Submission) -> bool {
    let mut secrets = run.service_accounts.values().flat_map(|account| &account.secrets);
    run.flags.disable_creds_init
        || secrets.any(|secret| tenon_tekton::connection::account_name(&secret.name).is_some())
}

#[cfg(test)]
mod tests {
    use tenon_engine::{Rerun, VerifiedOrigin};

    use crate::command::Command;
    use crate::replica::forget_tests::{TestMember, id, submit};

    #[test]
    fn a_rerun_is_outdated_if_a_newer_commit_has_reached_the_log_before_it() {
        let mut member = TestMember::new();
        let mut start = |run, commit: &str, rerun_of: Option<_>| {
            let Command::Submit(mut command) = submit(id(run), 10, None) else { panic!() };
            let namespace = crate::history::namespace_of(&command.submission);
            let (repository, commit) = ("app".to_owned(), commit.to_owned());
            let push = VerifiedOrigin { namespace, repository, commit, ..Default::default() };
            let origin = if rerun_of.is_some() { push.for_rerun("ada") } else { push };
            command.submission.context.get_or_insert_default().has_warm_caches = true;
            command.submission.origin = Some(origin.into());
            command.submission.rerun = rerun_of.map(|of| Rerun::whole(id(of)));
            member.apply(&Command::Submit(command));
            member.replica.index().get(id(run)).unwrap().unwrap().origin().is_outdated
        };
        assert!(!start(1, "old", None) && !start(2, "old", Some(1)));
        assert!(!start(3, "new", None));
        assert!(start(4, "old", Some(1)) && !start(5, "new", Some(3)));
    }
}
