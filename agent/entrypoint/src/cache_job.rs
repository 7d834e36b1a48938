//! The instructions for the command `cache`, which changes cached directories with the rights of
//! the root user of containers.
//!
//! An agent that is not root can neither read all files of steps nor restore their owners. The
//! command therefore lists the owners in a file that is saved with the directory. This list has the
//! IDs that steps see, so it is valid on every agent and backend.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use crate::wire::{DecodeError, Decoder, Encoder};

/// The name of the subdirectory of a cache that steps mount.
pub const FILES_DIR: &str = "files";
/// The name of the file in a cache that lists the [`FileOwner`] of each file.
pub const OWNERS_FILE: &str = "owners";
const OWNERS_MAGIC: &[u8; 8] = b"TENOWNR1";
const SECOND_NS: i64 = 1_000_000_000;

/// A user ID and a group ID.
pub type Ids = (u32, u32);

/// One call of the command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheJob {
    /// Whether the files of steps can belong to others than the agent's user.
    pub has_owners: bool,
    /// The ID that the command sees for the root user and the root group of steps.
    pub id_offset: u32,
    /// The actions, each with its directory relative to the directory of the agent.
    pub actions: Vec<(PathBuf, CacheAction)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheAction {
    /// Records the owner of each file in [`OWNERS_FILE`]. With `true`, also makes all files
    /// readable for the agent.
    Record(bool),
    /// Gives all files to the agent, so that it can restore a snapshot over them.
    Take,
    /// Gives each file of a cache the owner and permissions that [`OWNERS_FILE`] records for it.
    Apply(Adaptation),
    /// Sets the modification times of files in a workspace, in nanoseconds since the Unix epoch.
    SetTimes(Vec<(PathBuf, i64)>),
    /// Sets the owners of files in a workspace that no step mounts, with the IDs that steps see.
    SetOwners(Vec<(PathBuf, Ids)>),
}

/// The differences between the attempt that has saved a cache and the attempt that uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adaptation {
    /// The owner of the files that [`OWNERS_FILE`] does not list.
    pub default_owner: Ids,
    /// For each user of the steps that saved the cache, the current user who gets that user's
    /// files.
    pub users: Vec<(Ids, Ids)>,
    pub times: TimeShift,
}

/// Makes the files of a cache older than `limit`, and keeps the order of their modification times.
/// Times are in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeShift {
    /// The time at which the cache was saved. Files that a tool has dated later keep their times.
    pub saved: i64,
    pub limit: i64,
}

impl TimeShift {
    /// Returns whether any time changes.
    #[must_use]
    pub fn is_needed(self) -> bool {
        self.saved >= self.limit && self != TimeShift::default()
    }

    /// Returns the new value of a time. The affected times are compressed into the second before
    /// the limit, so that older files can keep theirs.
    #[must_use]
    pub fn apply(self, time: i64) -> i64 {
        let start = self.limit.saturating_sub(SECOND_NS);
        if !self.is_needed() || time <= start || time > self.saved {
            return time;
        }
        let since_start = |time: i64| i128::from(time) - i128::from(start);
        let range = i128::from(SECOND_NS - SECOND_NS / 1000);
        let offset = since_start(time) * range / since_start(self.saved);
        start.saturating_add(i64::try_from(offset).unwrap_or_default())
    }
}

/// The attributes of a file that only root can restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOwner {
    /// The path relative to [`FILES_DIR`].
    pub path: PathBuf,
    pub owner: Ids,
    pub mode: u32,
    /// The extended attribute `security.capability`. Empty if the file has none.
    pub capability: Vec<u8>,
    /// Whether the file is the device 0:0, with which overlayfs marks a deleted file.
    pub is_whiteout: bool,
}

impl FileOwner {
    /// Encodes the content of [`OWNERS_FILE`].
    #[must_use]
    pub fn encode_all(files: &[FileOwner]) -> Vec<u8> {
        let mut e = Encoder::default();
        e.bytes.extend_from_slice(OWNERS_MAGIC);
        e.list(files, |e, file| {
            encode_path(e, &file.path);
            encode_ids(e, file.owner);
            e.u32(file.mode);
            e.bytes(&file.capability);
            e.bool(file.is_whiteout);
        });
        e.bytes
    }

    /// Decodes the content of [`OWNERS_FILE`].
    ///
    /// # Errors
    /// Fails if the bytes are incomplete, damaged, or from another version.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<FileOwner>, DecodeError> {
        let mut d = Decoder::new(bytes);
        if d.take(OWNERS_MAGIC.len())? != OWNERS_MAGIC {
            return Err(DecodeError("the list of owners has an unsupported version"));
        }
        let files = d.list(|d| {
            Ok(FileOwner {
                path: decode_path(d)?,
                owner: decode_ids(d)?,
                mode: d.u32()?,
                capability: d.bytes()?.to_vec(),
                is_whiteout: d.bool()?,
            })
        })?;
        d.end()?;
        Ok(files)
    }
}

impl CacheJob {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::default();
        e.bool(self.has_owners);
        e.u32(self.id_offset);
        e.list(&self.actions, |e, (directory, action)| {
            encode_path(e, directory);
            action.encode(e);
        });
        e.bytes
    }

    /// # Errors
    /// Fails if the bytes are incomplete or damaged.
    pub fn decode(bytes: &[u8]) -> Result<CacheJob, DecodeError> {
        let mut d = Decoder::new(bytes);
        let job = CacheJob {
            has_owners: d.bool()?,
            id_offset: d.u32()?,
            actions: d.list(|d| Ok((decode_path(d)?, CacheAction::decode(d)?)))?,
        };
        d.end()?;
        Ok(job)
    }
}

impl CacheAction {
    fn encode(&self, e: &mut Encoder) {
        match self {
            CacheAction::Record(opens) => {
                e.u8(0);
                e.bool(*opens);
            }
            CacheAction::Take => e.u8(1),
            CacheAction::Apply(Adaptation { default_owner, users, times }) => {
                e.u8(2);
                encode_ids(e, *default_owner);
                e.list(users, |e, (from, to)| {
                    encode_ids(e, *from);
                    encode_ids(e, *to);
                });
                e.i64(times.saved);
                e.i64(times.limit);
            }
            CacheAction::SetTimes(times) => {
                e.u8(3);
                e.list(times, |e, (path, time)| {
                    encode_path(e, path);
                    e.i64(*time);
                });
            }
            CacheAction::SetOwners(owners) => {
                e.u8(4);
                e.list(owners, |e, (path, ids)| {
                    encode_path(e, path);
                    encode_ids(e, *ids);
                });
            }
        }
    }

    fn decode(d: &mut Decoder<'_>) -> Result<CacheAction, DecodeError> {
        Ok(match d.u8()? {
            0 => CacheAction::Record(d.bool()?),
            1 => CacheAction::Take,
            2 => CacheAction::Apply(Adaptation {
                default_owner: decode_ids(d)?,
                users: d.list(|d| Ok((decode_ids(d)?, decode_ids(d)?)))?,
                times: TimeShift { saved: d.i64()?, limit: d.i64()? },
            }),
            3 => CacheAction::SetTimes(d.list(|d| Ok((decode_path(d)?, d.i64()?)))?),
            4 => CacheAction::SetOwners(d.list(|d| Ok((decode_path(d)?, decode_ids(d)?)))?),
            _ => return Err(DecodeError("unknown action")),
        })
    }
}

/// Returns the modification time of a file in nanoseconds since the Unix epoch.
#[must_use]
pub fn modified_ns(file: &std::fs::Metadata) -> i64 {
    use std::os::unix::fs::MetadataExt as _;
    file.mtime().saturating_mul(SECOND_NS).saturating_add(file.mtime_nsec())
}

fn encode_path(e: &mut Encoder, path: &Path) {
    e.bytes(path.as_os_str().as_bytes());
}

fn decode_path(d: &mut Decoder<'_>) -> Result<PathBuf, DecodeError> {
    Ok(PathBuf::from(OsStr::from_bytes(d.bytes()?)))
}

fn encode_ids(e: &mut Encoder, (user, group): Ids) {
    e.u32(user);
    e.u32(group);
}

fn decode_ids(d: &mut Decoder<'_>) -> Result<Ids, DecodeError> {
    Ok((d.u32()?, d.u32()?))
}
