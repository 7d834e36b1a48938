//! Looks for the cached result of a task in the manifests of its snapshots, without restoring them.
//!
//! The containers are planned as usual, but on empty directories. This shows which parts of the claims
//! they would mount, and which directories the agent would create there. [`crate::inputs`] then decides
//! about the listings of the snapshots as it does about directories. After a hit, the changes of the
//! result become a layer or a whole snapshot that refers to the existing chunks.
//!
//! A comparison changes no workspace. After any doubt, it ends without a result, and the coordinators
//! place the task again.

mod claim;
mod clean_copy;
mod edits;
mod search;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_blobs::ChunkStore;
use tenon_proto::agent::v1::{CachedInputs, TaskInvocation, WorkspaceUse};
use tenon_tekton::pod::Pod;

use self::search::Search;
use crate::clean_copy::CleanCopies;
use crate::containers::Containers;
use crate::failure::Failure;
use crate::inputs::lookup::Lookup;
use crate::inputs::owners::Owners;
use crate::inputs::state::State;
use crate::inputs::{find_changed_image, report_hit};
use crate::pod::{self, Claims, MachineContext, VisibleFiles};
use crate::transfers::{Patience, Purpose};

/// The subdirectories of an attempt with the empty directories for its claims and clean copies.
const CLAIMS_DIR: &str = "compared/runs";
const COPIES_DIR: &str = "compared/copies";
/// The reason with which a comparison ends if it has no result. Users never see it.
const NO_RESULT: &str = "NoCachedResult";

/// Opens the chunk store with the snapshots of claims for one transfer.
pub type OpenStore = Arc<dyn Fn(&Patience) -> Arc<dyn ChunkStore> + Send + Sync>;

/// The part of an attempt that only a comparison has.
pub struct Comparison {
    open_store: OpenStore,
    uses: Mutex<Vec<WorkspaceUse>>,
}

impl Comparison {
    /// Returns `None` unless the task asks for a comparison.
    pub fn of(task: &TaskInvocation, open_store: Option<OpenStore>) -> Option<Comparison> {
        let open_store = open_store.filter(|_| is_requested(task))?;
        Some(Comparison { open_store, uses: Mutex::default() })
    }

    /// Returns the value of `Ended.workspaces`.
    pub fn take_uses(&self) -> Vec<WorkspaceUse> {
        std::mem::take(&mut self.uses.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Returns whether an attempt must only look for a cached result, and never run its steps.
pub fn is_requested(task: &TaskInvocation) -> bool {
    task.inputs.as_ref().is_some_and(|inputs| inputs.comparison.is_some())
}

/// Returns [`Failure::Known`] after a hit, and another failure otherwise.
pub(crate) async fn run(
    containers: &impl Containers,
    task: &TaskInvocation,
    machine: MachineContext,
    pod: Pod,
) -> Failure {
    let found = find_hit(containers, task, machine, pod).await;
    containers.attempt().sink.progress("", 0, 0);
    match found {
        Ok(()) => Failure::Known,
        // The ordinary placement reports any problem that remains.
        Err(_) => Failure::Refused { reason: NO_RESULT.to_owned(), message: String::new() },
    }
}

async fn find_hit(
    containers: &impl Containers,
    task: &TaskInvocation,
    mut machine: MachineContext,
    mut pod: Pod,
) -> Result<(), Failure> {
    let attempt = containers.attempt();
    let is_supported = containers.has_images()
        && machine.visible_files != VisibleFiles::Copies
        && task.claims.is_empty();
    let request = task.inputs.as_ref().zip(attempt.sink.comparison()).filter(|_| is_supported);
    let (request, comparison) = request.ok_or_else(|| decline("the backend is unsuitable"))?;
    let claims_dir = attempt.dir.root().join(CLAIMS_DIR);
    machine.claims = Claims::new(&claims_dir, task);
    let copies =
        CleanCopies::create_empty(&attempt.dir.root().join(COPIES_DIR), &mut machine, &mut pod)?;
    let mut plan = pod::build(&attempt.dir, &machine, task, &copies.replace_volumes(&pod))?;
    if plan.fs_group.is_some() {
        return Err(decline("fsGroup changes the files").into());
    }
    plan.remembering = None;
    if let Some(caches) = attempt.sink.directory_caches() {
        caches.plan(attempt, task, &pod, &mut plan).await?;
    }
    attempt.sink.progress("reading the inputs", 0, 0);
    let patience = Patience::new(Purpose::RestoreCache, attempt.cancel);
    let mut state = State::new(request, task, &pod, &plan, attempt.dir.root());
    for workspace in &mut state.workspaces {
        workspace.is_discarded = !workspace.directory().starts_with(&claims_dir);
    }
    let lookup = Lookup {
        state,
        sources: Vec::new(),
        data_dir: attempt.options.data_dir.clone(),
        cluster_store: attempt.sink.chunk_store(&patience),
        artifacts: task.artifacts.clone(),
        owners: Owners::detect(containers.id_mapping(&plan)),
        cancel: attempt.cancel.stop.clone(),
    };
    let open_store = comparison.open_store.clone();
    let open_store = Box::new(move || open_store(&patience));
    let requests = claim::requests(task, &claims_dir)?;
    let originals = copies.originals().map(clean_copy::Original::new);
    let originals: Vec<_> = originals.collect::<io::Result<_>>()?;
    let search = blocking(move || Search::begin(lookup, requests, &originals, open_store)).await?;
    let mut candidates: Vec<CachedInputs> = search.candidates();
    if candidates.is_empty() {
        return Err(decline("no result has these inputs").into());
    }
    let images = containers.image_ids(&plan).await?;
    candidates.retain(|candidate| find_changed_image(&plan, &images, candidate).is_none());
    attempt.sink.progress("restoring the cached result", 0, 0);
    let hit = blocking(move || search.finish(candidates)).await?;
    *comparison.uses.lock().unwrap_or_else(PoisonError::into_inner) = hit.uses;
    report_hit(attempt, &hit.candidate, &hit.effects).await;
    Ok(())
}

/// Returns the error that leaves a task to its ordinary placement.
fn decline(why: &'static str) -> io::Error {
    tracing::debug!(why, "a comparison of inputs has no result");
    io::Error::other(why)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
