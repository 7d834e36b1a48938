//! The command that submits a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::cluster_run::ConversionError;
use tenon_engine::{Rules, Submission, Time};
use tenon_intake::PreparedRun;
use tenon_journal::bugs;

use super::{ApplyContext, ReplicatedCommand};
use crate::coordinator::RequestError;
use crate::error::Result;
use crate::history;
use crate::masking::SecretValues;
use crate::replica::index::RecentRun;
use crate::replica::ranges::Ranges;
use crate::replica::record::{KeyRecord, keys};
use crate::replica::{ObjectKey, Reply, RunRecord};
use crate::seal::SealKey;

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
        let sealed = match seal {
            Some(seal) => seal.seal(submission.run_id, &materials),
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
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        self.add_run(context, false)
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
            submission.context.get_or_insert_default().set_rules(Rules::Previous);
        }
        replica.apply_to_engine(
            index,
            tenon_engine::Command::Submit { time, submission },
            effects,
        )?;
        Ok(Reply::Submitted { run, existing: false })
    }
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
