//! The lifecycle of one attempt between the main loop and a backend: it waits for a free slot,
//! runs, and ends with exactly one final report.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tenon_proto::agent::v1::{
    Ended, Infra, RunSpec, Started, Stopped, TaskInvocation, ended, report,
};
use tenon_task::backend::{Backend, Sink};
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::comparison::{self, Comparison};
use tenon_task::private_files::read_with_access;
use tenon_task::record::Mark;
use tokio::sync::Semaphore;

use crate::attempt_sink::{AttemptMessage, AttemptSink};
use crate::workspaces::{ClaimsInUse, Workspaces};

/// Returns the report that an attempt has ended with the given outcome.
pub(crate) fn end_report(outcome: ended::Outcome) -> report::What {
    report::What::Ended(Ended { outcome: Some(outcome), ..Ended::default() })
}

/// Waits until the agent has a free slot, and then runs one attempt until it has ended.
pub(crate) async fn run(
    backend: &dyn Backend,
    workspaces: &Workspaces,
    slots: &Arc<Semaphore>,
    run: &RunSpec,
    task: &TaskInvocation,
    sink: &AttemptSink,
    cancel: &Cancel,
) {
    sink.chunk_store.get_or_init(|| workspaces.chunk_store());
    // A comparison only reads the manifests of its claims, and needs neither directories nor a slot.
    let is_comparison = comparison::is_requested(task);
    sink.comparison.get_or_init(|| Comparison::of(task, workspaces.snapshot_store()));
    let _demand = (!is_comparison).then(|| workspaces.announce(task));
    let wait_for_slot = || {
        cancel.stop.run_until_cancelled(async {
            // Attempts that follow a Kubernetes cluster need no slot. Otherwise, the observers of
            // runs could take all slots, and wait for attempts that cannot start.
            if task.delegated.is_none() && !is_comparison {
                sink.slot.acquire(slots).await;
            }
            cancel.lease.wait().await;
        })
    };
    let outcome = if wait_for_slot().await.is_none() {
        ended::Outcome::Stopped(Stopped {})
    } else {
        let began = now_ms();
        sink.preparing.begin(began);
        sink.report(began, report::What::Started(Started {}), None).await;
        let ready = match backend.prepare(run).await {
            Ok(()) if is_comparison => Ok(ClaimsInUse::default()),
            Ok(()) => workspaces.prepare(backend, task, sink, cancel).await,
            Err(error) => Err(ended::Outcome::Infra(Infra {
                reason: error.code.to_owned(),
                message: error.message,
            })),
        };
        match ready {
            Ok(used) => {
                // The attempt may have given up its slot during a restore. The backend notices a stop.
                wait_for_slot().await;
                crate::local_claims::prepare(backend, task, sink).await;
                if let Some(caches) = &sink.caches {
                    caches.check_backend(sink).await;
                }
                let running = backend.run_task(task, sink, cancel);
                return end(backend, workspaces, used, running, sink, cancel).await;
            }
            Err(outcome) => outcome,
        }
    };
    end(backend, workspaces, ClaimsInUse::default(), async { outcome }, sink, cancel).await;
}

/// Waits for the outcome of an attempt, reports its end, and removes its files.
async fn end(
    backend: &dyn Backend,
    workspaces: &Workspaces,
    used: ClaimsInUse,
    running: impl Future<Output = ended::Outcome>,
    sink: &AttemptSink,
    cancel: &Cancel,
) {
    let mut running = pin!(running);
    tokio::select! {
        outcome = &mut running => report_end(backend, workspaces, used, outcome, sink, cancel).await,
        outcome = sink.early_outcome.wait() => {
            let _stopping = sink.stopping_sidecars.try_read();
            let reported = async {
                report_end(backend, workspaces, used, outcome.clone(), sink, cancel).await;
                sink.slot.release();
            };
            tokio::join!(running, reported);
        }
    }
    backend.forget(&sink.attempt).await;
    workspaces.forget(&sink.attempt);
}

/// Saves the workspaces of an attempt, and reports its end.
async fn report_end(
    backend: &dyn Backend,
    workspaces: &Workspaces,
    mut used: ClaimsInUse,
    outcome: ended::Outcome,
    sink: &AttemptSink,
    cancel: &Cancel,
) {
    used.take_back(backend).await;
    let mut uses = {
        let directories = used.directories_to_save();
        let save = workspaces.save(backend, &mut used, &outcome, sink, cancel);
        read_with_access(backend.cache_support(), &directories, save).await
    };
    uses.extend(sink.comparison().into_iter().flat_map(Comparison::take_uses));
    let inputs = sink.inputs_use();
    let (directory_caches, saves) = match &sink.caches {
        Some(caches) => caches.release(&sink.attempt, &outcome).await,
        None => (Vec::new(), None),
    };
    sink.end(Ended { outcome: Some(outcome), workspaces: uses, directory_caches, inputs }).await;
    if let Some(saves) = saves {
        // The main loop runs longer than the attempts, so the channel is open.
        let _ = sink.reports.send(AttemptMessage::Save(Box::new(saves))).await;
    }
    workspaces.release(backend, &sink.attempt.run_id, used).await;
}

/// Continues an attempt after a restart of the agent, until the attempt has ended.
pub(crate) async fn adopt(
    backend: &dyn Backend,
    workspaces: &Workspaces,
    (used, outcome): (ClaimsInUse, Option<ended::Outcome>),
    slots: &Arc<Semaphore>,
    marks: &BTreeMap<u32, Mark>,
    sink: &AttemptSink,
    cancel: &Cancel,
) {
    sink.chunk_store.get_or_init(|| workspaces.chunk_store());
    // The attempt is already running, so it does not wait for a free slot.
    sink.slot.try_acquire(slots);
    sink.report(now_ms(), report::What::Started(Started {}), None).await;
    if !cancel.kill.is_cancelled()
        && let Err(error) = backend.thaw(&sink.attempt).await
    {
        tracing::warn!(
            task_run = %sink.attempt.task_run, %error,
            "cannot resume the frozen steps of an attempt"
        );
    }
    let running = async {
        match outcome {
            // The steps had already ended. Only the workspaces must still be saved.
            Some(outcome) => outcome,
            None => backend.adopt(&sink.attempt, marks, sink, cancel).await,
        }
    };
    end(backend, workspaces, used, running, sink, cancel).await;
}

/// Kills an attempt after the grace period, unless it was already killed.
pub(crate) async fn kill_after(cancel: Cancel, grace: Duration) {
    tokio::select! {
        () = tokio::time::sleep(grace) => cancel.kill.cancel(),
        () = cancel.kill.cancelled() => {}
    }
}
