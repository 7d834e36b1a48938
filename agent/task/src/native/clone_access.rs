//! Lets the steps of a task write to the clones of earlier tasks, which have ordinary file modes.
//!
//! Root needs no change. The first other user becomes the owner of a clone. The clone only becomes
//! world-writable if several users need it, or if the agent cannot change owners. No user ever
//! loses access, because tasks can run at the same time.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use tenon_blobs::AccessGrant;
use tenon_confined::{ConfinedDir, Entry, Visit, WalkEntry, descriptor_path};
use tenon_proto::agent::v1::TaskInvocation;
use tokio::task::spawn_blocking;

use super::git_modes::{CloneMounts, MARKER_ATTRIBUTE, MARKER_FILE, MOUNTS_VARIABLE};
use super::plan::{is_clone, set_variable};
use crate::access_grants;
use crate::directories::user;
use crate::failure::Failure;
use crate::pod::{Bind, ContainerPlan, PodPlan, runs_dir};
use crate::running_attempt::Attempt;
use crate::write_access::{Grant, ReadableEntries, UserSource, WALK_LIMITS, Writers, find_writers};

/// The number of directory levels of a claim in which the agent looks for clones.
const SEARCH_DEPTH: usize = 3;

/// Prevents two attempts from both becoming the owner of a clone.
static CHANGE_LOCK: Mutex<()> = Mutex::new(());

/// Gives the containers of an attempt access to existing clones, and tells its steps `git-clone`
/// where they may use ordinary modes. Fails if the images are unavailable.
pub(crate) async fn prepare(
    attempt: &Attempt<'_>,
    task: &TaskInvocation,
    users: UserSource<'_>,
    plan: &mut PodPlan,
) -> Result<(), Failure> {
    let binds = plan.containers().flat_map(|container| &container.binds);
    let claims: BTreeSet<PathBuf> =
        binds.filter_map(|bind| writable_claim(attempt, bind)).map(Path::to_owned).collect();
    let search = move || claims.iter().flat_map(|claim| find_clones(claim)).collect();
    let clones: Vec<ClonePath> = spawn_blocking(search).await.map_err(io::Error::other)?;
    if clones.is_empty() && !plan.steps.iter().any(is_clone) {
        return Ok(());
    }
    if let Some(grant) = select_grant(attempt, users, plan).await? {
        let change = move || clones.iter().try_for_each(|clone| clone.grant_access(grant));
        if let Err(error) = spawn_blocking(change).await.map_err(io::Error::other)? {
            plan.warnings.push(format!("steps may be unable to write to the checkout: {error}"));
        }
    } else if task.inputs.is_none() && task.directory_caches.is_empty() {
        // Inputs and caches would replace the mounts that are listed here.
        for step in plan.steps.iter_mut().filter(|step| is_clone(step)) {
            let describe = |bind: &Bind| (bind.target.clone(), max_clone_depth(attempt, bind));
            let mounts: CloneMounts = step.binds.iter().map(describe).collect();
            set_variable(step, MOUNTS_VARIABLE, &serde_json::json!(mounts).to_string());
        }
    }
    Ok(())
}

/// Returns the directory of the agent's claim that a writable mount belongs to.
fn writable_claim<'a>(attempt: &Attempt<'_>, bind: &'a Bind) -> Option<&'a Path> {
    let root = bind.confinement.as_ref().map_or(&bind.source, |confinement| &confinement.root);
    let is_claim = root.starts_with(runs_dir(&attempt.options.data_dir)) && !bind.on_host;
    (is_claim && !bind.read_only).then_some(root.as_path())
}

fn max_clone_depth(attempt: &Attempt<'_>, bind: &Bind) -> Option<usize> {
    if bind.source.starts_with(attempt.dir.root()) {
        // No later task sees these files.
        return Some(WALK_LIMITS.depth);
    }
    let sub_path = bind.source.strip_prefix(writable_claim(attempt, bind)?).ok()?;
    SEARCH_DEPTH.checked_sub(sub_path.components().count())
}

/// Returns the change that the containers need for a clone of root, or `None` if they need none.
async fn select_grant(
    attempt: &Attempt<'_>,
    users: UserSource<'_>,
    plan: &PodPlan,
) -> Result<Option<Grant>, Failure> {
    let has_machine_ids = match users {
        UserSource::Plan => true,
        UserSource::Images(backend) if backend.id_mapping(plan).offset == 0 => {
            backend.id_mapping(plan).has_machine_ids
        }
        UserSource::Images(_) | UserSource::Unknown => return Ok(Some(Grant::Everybody)),
    };
    let creates_clone = plan.steps.iter().any(is_clone);
    let uses_clone = |container: &ContainerPlan| {
        creates_clone || container.binds.iter().any(|bind| writable_claim(attempt, bind).is_some())
    };
    Ok(match find_writers(attempt, users, plan, uses_clone).await? {
        Writers::Nobody => None,
        Writers::One((id, _)) if id != 0 && has_machine_ids && user() == 0 => {
            Some(Grant::Owner(id))
        }
        _ => Some(Grant::Everybody),
    })
}

/// The location of a clone that is not world-writable.
struct ClonePath {
    claim: PathBuf,
    /// The path inside the claim.
    path: PathBuf,
}

fn find_clones(claim: &Path) -> Vec<ClonePath> {
    let Ok(root) = ConfinedDir::open(claim) else { return Vec::new() };
    let locate = |path: &Path| ClonePath { claim: claim.to_owned(), path: path.to_owned() };
    if root.find(".").is_ok_and(is_closed_clone) {
        return vec![locate(Path::new("."))];
    }
    let mut clones = Vec::new();
    let visit = |entry: &WalkEntry<'_>| {
        // A clone in another directory has ordinary modes in any case, like the files of a script.
        if entry.metadata.mode() & 0o002 != 0 && entry.depth + 1 < SEARCH_DEPTH {
            return Ok(Visit::Enter);
        }
        if entry.metadata.is_dir() && entry.open().is_ok_and(is_closed_clone) {
            clones.push(locate(entry.path));
        }
        Ok(Visit::Skip)
    };
    if let Err(error) = root.walk(WALK_LIMITS, &mut ReadableEntries(visit)) {
        tracing::warn!(%error, claim = %claim.display(), "cannot search for clones");
    }
    clones
}

fn is_closed_clone(entry: Entry) -> bool {
    if entry.metadata.mode() & 0o002 != 0 || !entry.metadata.is_dir() {
        return false;
    }
    rustix::fs::getxattr(descriptor_path(&entry), MARKER_ATTRIBUTE, &mut [0_u8; 1][..]).is_ok()
        || entry.into_directory().and_then(|clone| clone.find_without_links(MARKER_FILE)).is_ok()
}

impl ClonePath {
    fn grant_access(&self, grant: Grant) -> io::Result<()> {
        let _lock = CHANGE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let root = ConfinedDir::open(&self.claim)?.find_without_links(&self.path)?;
        let owner = root.metadata.uid();
        let grant = match grant {
            Grant::Owner(id) if id == owner => return Ok(()),
            _ if owner == 0 => grant,
            _ => Grant::Everybody,
        };
        let (user, mode) = match grant {
            Grant::Owner(id) => (Some(id), 0),
            Grant::Everybody => (None, 0o022),
        };
        let recorded = AccessGrant {
            directory: self.path.strip_prefix(".").unwrap_or(&self.path).to_owned(),
            only_owner: Some(owner),
            file_mode: mode,
            directory_mode: mode,
            user,
            group: None,
        };
        access_grants::record(&self.claim, recorded)?;
        grant.apply_to_tree(&root)
    }
}
