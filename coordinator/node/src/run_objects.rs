//! Access to the objects of runs.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_common::children;
use tenon_engine::RunId;
use tenon_engine::cancellation::{CancelCause, Canceller};
use tenon_engine::command::CancelMode;
use tenon_fault::{Result, codes};
use tenon_replica::command::{Cancel, MetadataChange};
use tenon_replica::coordinator::Coordinator;
use tenon_replica::event_log::DocumentKind;
use tenon_replica::history;
use tenon_replica::replica::RunRecord;
use tenon_replica::wall_clock::now;
use tenon_service::RunObjects;
use tenon_service::documents::{document, objects_of};
use tenon_tekton::Object;
use tokio::time::Instant;

use super::Handle;
use super::membership::stopping_error;

/// The objects of a run, either from the current state or from the event log.
enum RunObjectsSource {
    /// The current objects of a run in progress.
    Live(Vec<Object>),
    /// The final objects of an ended run, as stored in the event log.
    Stored(Vec<u8>),
}

impl Handle {
    /// Returns a run with its current objects. `None` if the run does not exist.
    fn read_objects(&self, run: RunId) -> Result<Option<(RunRecord, RunObjectsSource)>> {
        let member = self.require_member()?;
        let Some(mut record) = member.index.get(run)? else { return Ok(None) };
        if record.objects.is_none() {
            let look = move |it: &Coordinator| {
                let replica = it.replica();
                (replica.engine().objects(run), replica.index().get(run))
            };
            let (objects, now) = self.query_blocking(look).ok_or_else(stopping_error)?;
            // The run may have ended meanwhile, and may already be deleted.
            let Some(now) = now? else { return Ok(None) };
            if now.objects.is_none() {
                return Ok(Some((now, RunObjectsSource::Live(objects))));
            }
            record = now;
        }
        let at = objects_of(&record)?;
        if at > member.events.visible() {
            // The run is just ending. When the apply thread responds, the objects can be read.
            self.query_blocking(|_| ()).ok_or_else(stopping_error)?;
        }
        let content = document(&member.events, at, DocumentKind::Objects)?;
        Ok(Some((record, RunObjectsSource::Stored(content))))
    }

    /// Returns the results of an ended nested run with their secret values, or `None` if its parent
    /// must not get these values. Blocks the thread.
    pub(crate) fn reveal_results(&self, run: RunId) -> Result<Option<BTreeMap<String, String>>> {
        let Some((record, RunObjectsSource::Stored(stored))) = self.read_objects(run)? else {
            return Ok(None);
        };
        let Some(parent) = record.origin().parent() else { return Ok(None) };
        let objects = history::objects_from_json(&stored)?;
        let (of_child, of_parent) = (self.submission(run)?.1, self.submission(parent)?.1);
        Ok(children::reveal_results(&objects, &of_child, &of_parent))
    }

    /// Returns the Kubernetes objects of a run, or `None` if the run does not exist. Blocks the
    /// thread.
    pub fn run_objects(&self, run: RunId) -> Result<Option<RunObjects>> {
        let Some((record, objects)) = self.read_objects(run)? else { return Ok(None) };
        let mut objects = match objects {
            RunObjectsSource::Live(objects) => objects,
            RunObjectsSource::Stored(stored) => history::objects_from_json(&stored)?,
        };
        let changes = self.require_member()?.objects.metadata_changes(run)?;
        history::change_metadata(&mut objects, &changes, &record.origin());
        Ok(Some(to_run_objects(&record, history::shown(objects))))
    }

    /// Returns the Kubernetes objects of a run as JSON, or `None` if the run does not exist. If
    /// `only` is set, returns only objects of this kind, which is faster. Blocks the thread.
    pub fn run_objects_as_json(
        &self,
        run: RunId,
        only: Option<&str>,
    ) -> Result<Option<RunObjects<Value>>> {
        let Some((record, objects)) = self.read_objects(run)? else { return Ok(None) };
        let mut objects: Vec<Value> = match objects {
            RunObjectsSource::Live(mut objects) => {
                objects.retain(|object| only.is_none_or(|only| only == object.kind()));
                history::shown(objects).iter().filter_map(history::object_to_json).collect()
            }
            RunObjectsSource::Stored(stored) => history::shown_from_json(&stored, only)?,
        };
        let changes = self.require_member()?.objects.metadata_changes(run)?;
        history::change_json_metadata(&mut objects, &changes, &record.origin());
        Ok(Some(to_run_objects(&record, objects)))
    }

    /// Returns the changes that clients have made to the metadata of one object of a run. Blocks
    /// the thread.
    pub fn metadata_change_of(
        &self,
        run: RunId,
        kind: &str,
        name: &str,
    ) -> Result<Option<MetadataChange>> {
        Ok(self.require_member()?.objects.metadata_change_of(run, kind, name)?)
    }

    /// Deletes a run, even if its workspaces could still be used to resume it. An active run is
    /// cancelled first, in the name of the user `by`, and deleted once it has ended.
    ///
    /// Fails with `not-found/run` if the run does not exist, or with `conflict/run-in-use` if
    /// another active run uses its workspaces.
    pub async fn discard_run(&self, run: RunId, by: &str, deadline: Instant) -> Result<()> {
        let removed = self.remove_run(run, true, deadline).await;
        if !removed.as_ref().is_err_and(|fault| fault.code() == codes::CONFLICT_RUN_ACTIVE) {
            return removed;
        }
        let cancel = Cancel::with_finally(now(), run, Canceller::user(CancelCause::Deletion, by));
        let cancel = Cancel { mode: CancelMode::Cancelled, forget: true, ..cancel };
        match self.perform(cancel.into(), deadline).await {
            // The run has ended meanwhile.
            Err(fault) if fault.code() == codes::CONFLICT_RUN_ENDED => {
                self.remove_run(run, true, deadline).await
            }
            cancelled => cancelled,
        }
    }
}

fn to_run_objects<T>(record: &RunRecord, objects: Vec<T>) -> RunObjects<T> {
    RunObjects { version: record.changed, deletion_requested_at: record.unwanted, objects }
}
