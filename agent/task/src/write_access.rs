//! Lets the users of containers write to files with ordinary modes, such as clones and clean copies.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Mode, Uid};
use tenon_confined::{ConfinedDir, Entry, Visit, Visitor, WalkEntry, WalkLimits, descriptor_path};
use tenon_entrypoint::cache_job::Ids;

use crate::cache_support::CacheSupport;
use crate::failure::Failure;
use crate::image_resolution::common_pull_policy;
use crate::pod::{ContainerPlan, PodPlan};
use crate::running_attempt::Attempt;

pub const WALK_LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 10_000_000 };
/// `chown` takes the next ID to mean "do not change".
const MAX_USER_ID: u32 = u32::MAX - 1;
/// The capabilities with which root can use the files of any owner.
const ROOT_CAPABILITIES: [&str; 3] = ["CHOWN", "DAC_OVERRIDE", "FOWNER"];

/// The source of the users that containers run as.
#[derive(Clone, Copy)]
pub enum UserSource<'a> {
    /// The containers have no images, so only their security contexts count.
    Plan,
    Images(&'a dyn CacheSupport),
    /// The containers run on another machine.
    Unknown,
}

/// The users who must be able to write to some files. Root with its usual capabilities never counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    Nobody,
    One(Ids),
    /// There are several users. The value is the first one.
    Several(Ids),
    Unknown,
}

/// A change that lets other users write to a file.
#[derive(Clone, Copy)]
pub enum Grant {
    Owner(u32),
    Everybody,
}

/// Finds the users of the containers for which `uses_files` is true. Fails if their images are
/// unavailable.
pub async fn find_writers(
    attempt: &Attempt<'_>,
    source: UserSource<'_>,
    plan: &PodPlan,
    uses_files: impl Fn(&ContainerPlan) -> bool,
) -> Result<Writers, Failure> {
    let mut steps: Vec<ContainerPlan> =
        plan.containers().filter(|container| uses_files(container)).cloned().collect();
    for step in &mut steps {
        step.pull_policy = common_pull_policy(plan, step);
    }
    let lookup = PodPlan { steps, sidecars: Vec::new(), ..plan.clone() };
    let users: Vec<Ids> = match source {
        UserSource::Unknown => return Ok(Writers::Unknown),
        UserSource::Plan => {
            let ids = lookup.steps.iter().map(|step| step.identity.user.unwrap_or(0));
            ids.map(|id| (u32::try_from(id).unwrap_or(u32::MAX), 0)).collect()
        }
        UserSource::Images(backend) => {
            let users = backend.step_users(attempt, &lookup, &[]).await?;
            users.iter().map(|user| (user.uid, user.gid)).collect()
        }
    };
    let mut writers = Writers::Nobody;
    for (container, user) in lookup.steps.iter().zip(users) {
        writers = match writers {
            _ if user.0 > MAX_USER_ID => return Ok(Writers::Unknown),
            _ if user.0 == 0 && has_root_rights(container) => writers,
            Writers::Nobody => Writers::One(user),
            Writers::One(first) if first.0 != user.0 => Writers::Several(first),
            _ => writers,
        };
    }
    Ok(writers)
}

fn has_root_rights(container: &ContainerPlan) -> bool {
    let rights = &container.rights;
    rights.privileged || ROOT_CAPABILITIES.iter().all(|name| rights.capabilities.has(name))
}

/// A visitor that skips unreadable directories, and entries that are removed during the walk.
pub struct ReadableEntries<F>(pub F);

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

impl Grant {
    /// Changes a directory, and the files in it that have the same owner.
    pub fn apply_to_tree(self, root: &Entry) -> io::Result<()> {
        let visit = |entry: &WalkEntry<'_>| {
            let entry = entry.open()?;
            let found = &entry.metadata;
            // Git creates no private files, special files or hard links.
            let is_plain = found.is_dir() || found.is_file() && found.nlink() == 1;
            let is_public = found.mode() & 0o4004 == 0o004;
            if !is_plain || !is_public || found.uid() != root.metadata.uid() {
                return Ok(Visit::Skip);
            }
            self.apply(&entry).map(|()| Visit::Enter)
        };
        ConfinedDir::from_handle(root)?.walk(WALK_LIMITS, &mut ReadableEntries(visit))?;
        // The directory is changed last, because it tells later attempts that nothing is left to do.
        self.apply(root)
    }

    fn apply(self, entry: &Entry) -> io::Result<()> {
        let mode = entry.metadata.mode() & 0o7777;
        match self {
            Grant::Owner(id) => {
                let owner = Some(Uid::from_raw(id));
                rustix::fs::chownat(entry.as_fd(), "", owner, None, AtFlags::EMPTY_PATH)?;
            }
            Grant::Everybody if mode & 0o200 != 0 => {
                rustix::fs::chmod(descriptor_path(entry), Mode::from_raw_mode(mode | 0o022))?;
            }
            Grant::Everybody => {}
        }
        Ok(())
    }
}
