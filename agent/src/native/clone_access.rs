//! Lets the steps of a task write to the clones of earlier tasks, which have ordinary file modes.
//!
//! Root needs no change. The first other user becomes the owner of a clone. The clone only becomes
//! world-writable if several users need it, or if the agent cannot change owners. No user ever
//! loses access, because tasks can run at the same time.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{AtFlags, Mode, Uid};
use tenon_confined::{ConfinedDir, Entry, Visit, Visitor, WalkEntry, WalkLimits, descriptor_path};
use tenon_proto::agent::v1::TaskInvocation;
use tokio::task::spawn_blocking;

use super::git_modes::{CloneMounts, MARKER_ATTRIBUTE, MARKER_FILE, MOUNTS_VARIABLE};
use super::plan::{is_clone, set_variable};
use crate::cache_support::CacheSupport;
use crate::directories::user;
use crate::failure::Failure;
use crate::pod::{Bind, ContainerPlan, PodPlan, PullPolicy, runs_dir};
use crate::running_attempt::Attempt;

/// The number of directory levels of a claim in which the agent looks for clones.
const SEARCH_DEPTH: usize = 3;
const WALK_LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 10_000_000 };
/// `chown` takes the next ID to mean "do not change".
const MAX_USER_ID: u32 = u32::MAX - 1;
/// The capabilities with which root can use the files of any owner.
const ROOT_CAPABILITIES: [&str; 3] = ["CHOWN", "DAC_OVERRIDE", "FOWNER"];

/// Prevents two attempts from both becoming the owner of a clone.
static CHANGE_LOCK: Mutex<()> = Mutex::new(());

/// The source of the users that containers run as.
#[derive(Clone, Copy)]
pub enum UserSource<'a> {
    /// The containers have no images, so only their security contexts count.
    Plan,
    Images(&'a dyn CacheSupport),
    /// The containers run on another machine.
    Unknown,
}

/// The users who must be able to write to a clone, besides root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writers {
    Nobody,
    User(u32),
    Everybody,
}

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
    let writers = find_writers(attempt, users, plan).await?;
    if writers != Writers::Nobody {
        let change = move || clones.iter().try_for_each(|clone| clone.grant_access(writers));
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

async fn find_writers(
    attempt: &Attempt<'_>,
    users: UserSource<'_>,
    plan: &PodPlan,
) -> Result<Writers, Failure> {
    let (ids, has_machine_ids): (Vec<i64>, bool) = match users {
        UserSource::Plan => {
            let ids = plan.containers().map(|container| container.identity.user.unwrap_or(0));
            (ids.collect(), true)
        }
        UserSource::Images(backend) if backend.id_mapping(plan).offset == 0 => {
            let mut lookup = PodPlan { remembering: None, ..plan.clone() };
            lookup.steps.append(&mut lookup.sidecars);
            for container in &mut lookup.steps {
                if container.pull_policy == PullPolicy::Always {
                    container.pull_policy = PullPolicy::IfNotPresent;
                }
            }
            let users = backend.step_users(attempt, &lookup, &[]).await?;
            let ids = users.iter().map(|user| i64::from(user.uid));
            (ids.collect(), backend.id_mapping(plan).has_machine_ids)
        }
        UserSource::Images(_) | UserSource::Unknown => return Ok(Writers::Everybody),
    };
    let can_set_owner = has_machine_ids && user() == 0;
    let mut writers = Writers::Nobody;
    for (container, id) in plan.containers().zip(ids) {
        let mounts_claim =
            container.binds.iter().any(|bind| writable_claim(attempt, bind).is_some());
        let uses_clone = mounts_claim || plan.steps.iter().any(is_clone);
        writers = match (u32::try_from(id), writers) {
            _ if !uses_clone => writers,
            (Ok(0), _) if has_root_rights(container) => writers,
            (Ok(id @ 1..=MAX_USER_ID), Writers::Nobody) if can_set_owner => Writers::User(id),
            (Ok(id), Writers::User(known)) if id == known => writers,
            _ => Writers::Everybody,
        };
    }
    Ok(writers)
}

fn has_root_rights(container: &ContainerPlan) -> bool {
    let rights = &container.rights;
    rights.privileged || ROOT_CAPABILITIES.iter().all(|name| rights.capabilities.has(name))
}

/// The location of a clone that is not world-writable.
struct ClonePath {
    claim: PathBuf,
    /// The path inside the claim.
    path: PathBuf,
}

/// A visitor that ignores the directories that steps have made private.
struct ReadableEntries<F>(F);

impl<F: FnMut(&WalkEntry<'_>) -> io::Result<Visit>> Visitor for ReadableEntries<F> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        match self.0(entry) {
            // Another task has removed the entry.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Visit::Skip),
            result => result,
        }
    }

    fn unreadable(&mut self, _path: &Path, _error: io::Error) -> io::Result<()> {
        Ok(())
    }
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
    fn grant_access(&self, writers: Writers) -> io::Result<()> {
        let _lock = CHANGE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let root = ConfinedDir::open(&self.claim)?.find_without_links(&self.path)?;
        let owner = root.metadata.uid();
        let new_owner = match writers {
            Writers::User(id) if id == owner => return Ok(()),
            Writers::User(id) if owner == 0 => Some(id),
            _ => None,
        };
        let visit = |entry: &WalkEntry<'_>| {
            let entry = entry.open()?;
            let found = &entry.metadata;
            // Git creates no private files, special files or hard links.
            let is_plain = found.is_dir() || found.is_file() && found.nlink() == 1;
            let is_public = found.mode() & 0o4004 == 0o004;
            if !is_plain || !is_public || found.uid() != owner {
                return Ok(Visit::Skip);
            }
            change_entry(&entry, new_owner).map(|()| Visit::Enter)
        };
        ConfinedDir::from_handle(&root)?.walk(WALK_LIMITS, &mut ReadableEntries(visit))?;
        // The directory is changed last, because it tells later attempts that nothing is left to do.
        change_entry(&root, new_owner)
    }
}

/// Changes the owner of an entry. With `None`, lets everybody write to it if its owner can.
fn change_entry(entry: &Entry, new_owner: Option<u32>) -> io::Result<()> {
    let mode = entry.metadata.mode() & 0o7777;
    if let Some(id) = new_owner {
        rustix::fs::chownat(entry.as_fd(), "", Some(Uid::from_raw(id)), None, AtFlags::EMPTY_PATH)?;
    } else if mode & 0o200 != 0 {
        rustix::fs::chmod(descriptor_path(entry), Mode::from_raw_mode(mode | 0o022))?;
    }
    Ok(())
}
