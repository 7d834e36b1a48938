//! The command `cache`, which executes a [`CacheJob`].
//!
//! The agent first runs it with its own rights. If a cache then needs a change that requires root,
//! the command fails before it changes that cache, and the agent repeats it as root.

use std::collections::{HashMap, HashSet};
use std::ffi::{CStr, CString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown,
};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};
use tenon_entrypoint::cache_job::{
    Adaptation, CacheAction, CacheJob, FILES_DIR, FileOwner, Ids, OWNERS_FILE, modified_ns,
};

const CAPABILITY: &CStr = c"security.capability";
const WALK_LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 10_000_000 };
/// The maximum memory for the list of the files in one cache, in bytes.
const MAX_LIST_BYTES: usize = 256 << 20;
const MAX_OWNERS_BYTES: u64 = 2 * MAX_LIST_BYTES as u64;

/// Executes the job in the file `job`, which belongs to the agent's user. `data_dir` is the
/// directory of the agent.
pub fn run(data_dir: &Path, job: &Path) -> ExitCode {
    match run_job(data_dir, job) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenon-entrypoint: cannot prepare a cached directory: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run_job(data_dir: &Path, job: &Path) -> io::Result<()> {
    let agent = owner_of(&fs::metadata(job)?);
    let job = CacheJob::decode(&fs::read(job)?).map_err(io::Error::other)?;
    let data_dir = ConfinedDir::open(data_dir)?;
    for (directory, action) in &job.actions {
        let cache = Cache { directory: data_dir.subdirectory(directory)?, job: &job, agent };
        match action {
            CacheAction::Record(opens) => cache.record(*opens)?,
            CacheAction::Take => cache.take()?,
            CacheAction::Apply(adaptation) => cache.apply(adaptation)?,
            CacheAction::SetTimes(times) => set_times(&cache.directory, times)?,
            CacheAction::SetOwners(owners) => cache.set_owners(owners)?,
        }
    }
    Ok(())
}

/// A cached directory that no step mounts. Another task can still hold it open and change it, so no
/// call may follow a link in the last part of a path.
struct Cache<'a> {
    directory: ConfinedDir,
    job: &'a CacheJob,
    agent: Ids,
}

impl Cache<'_> {
    fn record(&self, opens: bool) -> io::Result<()> {
        let mut files = Vec::new();
        let (mut is_readable, mut bytes) = (true, 0);
        walk(&self.directory, &mut |path, handle, found| {
            bytes += path.as_os_str().len() + size_of::<FileOwner>();
            if bytes > MAX_LIST_BYTES {
                return Err(io::Error::other("it has too many files, or their paths are too long"));
            }
            is_readable &= self.is_readable(found);
            let is_program = found.is_file() && found.mode() & 0o111 != 0;
            let unshift = |id: u32| id.saturating_sub(self.job.id_offset);
            files.push(FileOwner {
                path: path.to_owned(),
                owner: (unshift(found.uid()), unshift(found.gid())),
                mode: found.mode() & 0o7777,
                capability: if is_program { read_capability(handle)? } else { Vec::new() },
                is_whiteout: found.file_type().is_char_device() && found.rdev() == 0,
            });
            Ok(())
        })?;
        let must_open = opens && !is_readable;
        if must_open {
            self.require_root()?;
        }
        // A stable order lets successive snapshots share the chunks of the list.
        files.sort_unstable_by(|a, b| a.path.as_os_str().cmp(b.path.as_os_str()));
        self.directory.write(OWNERS_FILE, &FileOwner::encode_all(&files), 0o644)?;
        let list = descriptor_path(&self.directory).join(OWNERS_FILE);
        lchown(list, Some(self.agent.0), Some(self.agent.1))?;
        if must_open {
            walk(&self.directory, &mut |_, handle, found| {
                if self.is_readable(found) { Ok(()) } else { self.give_to_agent(handle, found) }
            })?;
        }
        Ok(())
    }

    fn take(&self) -> io::Result<()> {
        walk(&self.directory, &mut |_, handle, found| {
            if found.uid() == self.agent.0 { Ok(()) } else { self.give_to_agent(handle, found) }
        })
    }

    fn set_owners(&self, owners: &[(PathBuf, Ids)]) -> io::Result<()> {
        self.require_root()?;
        let shift = |id: u32| Some(id.saturating_add(self.job.id_offset));
        owners.iter().try_for_each(|(path, (user, group))| {
            with_handle(&self.directory, path, |handle| lchown(handle, shift(*user), shift(*group)))
        })
    }

    fn is_readable(&self, found: &Metadata) -> bool {
        let needed = if found.is_dir() { 0o5 } else { 0o4 };
        let needed = if found.uid() == self.agent.0 { needed * 0o100 } else { needed * 0o11 };
        !(found.is_dir() || found.is_file()) || found.mode() & needed == needed
    }

    fn give_to_agent(&self, handle: &Path, found: &Metadata) -> io::Result<()> {
        lchown(handle, Some(self.agent.0), Some(self.agent.1))?;
        if found.is_symlink() {
            return Ok(());
        }
        let needed = if found.is_dir() { 0o700 } else { 0o600 };
        set_mode(handle, found.mode() & 0o1777 | needed)
    }

    fn apply(&self, adaptation: &Adaptation) -> io::Result<()> {
        let listed = match self.directory.read(OWNERS_FILE, MAX_OWNERS_BYTES) {
            Ok(_) if !self.job.has_owners => Vec::new(),
            Ok(bytes) => FileOwner::decode_all(&bytes).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let top = self.directory.subdirectory(FILES_DIR)?;
        for file in listed.iter().filter(|file| file.is_whiteout) {
            if top.metadata(&file.path).is_err() {
                self.require_root()?;
                with_handle(&top, &file.path, create_whiteout)?;
            }
        }
        let listed: HashMap<_, _> =
            listed.iter().map(|file| (file.path.as_os_str(), file)).collect();
        if adaptation.times.is_needed() {
            self.require_root()?;
        }
        let mut linked = HashSet::new();
        walk(&self.directory, &mut |path, handle, found| {
            let time = adaptation.times.apply(modified_ns(found));
            let is_first_name = found.is_dir() || found.nlink() == 1 || linked.insert(found.ino());
            if is_first_name && time != modified_ns(found) {
                set_time(handle, time)?;
            }
            if !self.job.has_owners {
                return Ok(());
            }
            self.restore_owner(handle, found, listed.get(path.as_os_str()).copied(), adaptation)
        })
    }

    fn restore_owner(
        &self,
        handle: &Path,
        found: &Metadata,
        listed: Option<&FileOwner>,
        adaptation: &Adaptation,
    ) -> io::Result<()> {
        let (user, group) = listed.map_or(adaptation.default_owner, |file| {
            let (user, group) = file.owner;
            match adaptation.users.iter().find(|(from, _)| from.0 == user) {
                Some((from, to)) => (to.0, if group == from.1 { to.1 } else { group }),
                None => file.owner,
            }
        });
        let owner = [user, group].map(|id| id.saturating_add(self.job.id_offset));
        let is_changed = owner_of(found) != (owner[0], owner[1]);
        if is_changed {
            self.require_root()?;
            lchown(handle, Some(owner[0]), Some(owner[1]))?;
        }
        let Some(file) = listed.filter(|_| !found.is_symlink()) else { return Ok(()) };
        // A change of the owner removes set-ID bits and capabilities.
        if is_changed || found.mode() & 0o7777 != file.mode {
            set_mode(handle, file.mode)?;
        }
        if !file.capability.is_empty() && read_capability(handle)? != file.capability {
            write_capability(handle, &file.capability)?;
        }
        Ok(())
    }

    fn require_root(&self) -> io::Result<()> {
        // SAFETY: geteuid always succeeds and does not access memory.
        let is_root = unsafe { libc::geteuid() == 0 };
        if is_root || !self.job.has_owners {
            return Ok(());
        }
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

/// Receives the path of a file in the cache, a path for system calls, and the file's metadata.
type Visitor<'a> = dyn FnMut(&Path, &Path, &Metadata) -> io::Result<()> + 'a;

/// Visits the mounted directory of a cache and all files below it, and follows no links.
fn walk(cache: &ConfinedDir, visit: &mut Visitor<'_>) -> io::Result<()> {
    let top = cache.entry(FILES_DIR.as_ref())?;
    visit(Path::new(""), &descriptor_path(cache).join(FILES_DIR), &top.metadata)?;
    top.into_directory()?.walk(WALK_LIMITS, &mut |entry: &WalkEntry<'_>| {
        let handle = descriptor_path(entry.parent).join(entry.name);
        visit(entry.path, &handle, entry.metadata).map(|()| Visit::Enter)
    })
}

/// Sets the times of files in a directory that steps may be changing.
fn set_times(directory: &ConfinedDir, times: &[(PathBuf, i64)]) -> io::Result<()> {
    for (path, time) in times {
        match with_handle(directory, path, |handle| set_time(handle, *time)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            done => done?,
        }
    }
    Ok(())
}

/// Calls `change` with a path to a file in which only the last part can be a link.
fn with_handle(
    directory: &ConfinedDir,
    path: &Path,
    change: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let parent = directory.subdirectory(path.parent().unwrap_or(Path::new("")))?;
    change(&descriptor_path(&parent).join(path.file_name().unwrap_or(".".as_ref())))
}

fn open_unless_link(handle: &Path) -> io::Result<File> {
    let flags = libc::O_PATH | libc::O_NOFOLLOW;
    let file = File::options().read(true).custom_flags(flags).open(handle)?;
    if file.metadata()?.is_symlink() {
        return Err(io::Error::other("a task has replaced one of its files with a link"));
    }
    Ok(file)
}

fn set_mode(handle: &Path, mode: u32) -> io::Result<()> {
    let file = open_unless_link(handle)?;
    fs::set_permissions(descriptor_path(&file), Permissions::from_mode(mode))
}

fn owner_of(found: &Metadata) -> Ids {
    (found.uid(), found.gid())
}

fn to_c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn set_time(handle: &Path, time_ns: i64) -> io::Result<()> {
    let path = to_c_path(handle)?;
    // SAFETY: a timespec only consists of integers.
    let mut times: [libc::timespec; 2] = unsafe { std::mem::zeroed() };
    times[0].tv_nsec = libc::UTIME_OMIT;
    times[1].tv_sec = time_ns.div_euclid(1_000_000_000) as _;
    times[1].tv_nsec = time_ns.rem_euclid(1_000_000_000) as _;
    // SAFETY: the path ends with a null byte, and the array has the two required elements.
    check(unsafe {
        libc::utimensat(libc::AT_FDCWD, path.as_ptr(), times.as_ptr(), libc::AT_SYMLINK_NOFOLLOW)
    })
}

fn create_whiteout(handle: &Path) -> io::Result<()> {
    let path = to_c_path(handle)?;
    // SAFETY: the path ends with a null byte.
    check(unsafe { libc::mknod(path.as_ptr(), libc::S_IFCHR, 0) })
}

fn read_capability(handle: &Path) -> io::Result<Vec<u8>> {
    let (path, mut value) = (to_c_path(handle)?, [0_u8; 64]);
    // SAFETY: both strings end with a null byte, and the length is that of the buffer.
    let length = unsafe {
        libc::lgetxattr(path.as_ptr(), CAPABILITY.as_ptr(), value.as_mut_ptr().cast(), value.len())
    };
    Ok(value[..usize::try_from(length).unwrap_or(0)].to_vec())
}

fn write_capability(handle: &Path, value: &[u8]) -> io::Result<()> {
    let path = to_c_path(handle)?;
    // SAFETY: both strings end with a null byte, and the length is that of the value.
    check(unsafe {
        libc::lsetxattr(path.as_ptr(), CAPABILITY.as_ptr(), value.as_ptr().cast(), value.len(), 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_replaces_a_directory_during_the_walk_is_not_followed() {
        let base = tempfile::tempdir().unwrap();
        let (cache, outside) = (base.path().join(FILES_DIR), base.path().join("outside"));
        for directory in [&cache, &outside] {
            fs::create_dir_all(directory.join("inner")).unwrap();
        }
        let before = fs::metadata(&outside).unwrap().mode();
        let mut visited = Vec::new();
        let walked = walk(&ConfinedDir::open(base.path()).unwrap(), &mut |path, handle, _| {
            visited.push(path.to_owned());
            if path == Path::new("inner") {
                fs::remove_dir(handle).unwrap();
                std::os::unix::fs::symlink(&outside, handle).unwrap();
                assert!(set_mode(handle, 0o1777).is_err());
            }
            Ok(())
        });
        assert!(walked.is_err());
        assert_eq!(visited, [Path::new(""), Path::new("inner")]);
        assert_eq!(fs::metadata(&outside).unwrap().mode(), before);
    }
}
