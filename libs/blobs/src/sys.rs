//! File operations that are relative to an open directory. They never follow symbolic links, and
//! never leave the directory.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::{Errno, Result};
use rustix::ioctl::{Opcode, Updater, ioctl};
use rustix::time::{ClockId, clock_gettime};
use tenon_confined::{ConfinedDir, descriptor_path};

use crate::index::FileState;
use crate::manifest::{Meta, Xattrs};

/// Flags for opening all files and directories. With `NONBLOCK`, opening a FIFO does not wait for a
/// writer.
const COMMON_FLAGS: OFlags =
    OFlags::NOFOLLOW.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);

/// An extended attribute that is not saved, because it belongs to the security policy of the
/// machine.
const UNSAVED_XATTR: &[u8] = b"security.selinux";

/// Opens the directory that is saved, or from which entries are removed.
///
/// With `refuses_links`, `dir` must be an absolute path without symbolic links.
pub fn open_top(dir: &Path, refuses_links: bool) -> std::io::Result<OwnedFd> {
    let found = match refuses_links {
        true => tenon_confined::ConfinedDir::open_without_links(dir)?,
        false => tenon_confined::ConfinedDir::open(dir)?,
    };
    Ok(open_dir(found, b".")?)
}

/// Opens a subdirectory.
pub fn open_dir(at: impl AsFd, name: &[u8]) -> Result<OwnedFd> {
    fs::openat(at, name, COMMON_FLAGS | OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())
}

/// Opens a file for reading.
pub fn open_file(at: impl AsFd, name: &[u8]) -> Result<File> {
    fs::openat(at, name, COMMON_FLAGS | OFlags::RDONLY, Mode::empty()).map(File::from)
}

/// Opens a file for reading and writing.
pub fn open_to_change(at: impl AsFd, name: &[u8]) -> Result<File> {
    fs::openat(at, name, COMMON_FLAGS | OFlags::RDWR, Mode::empty()).map(File::from)
}

/// Creates a new file that only its owner can access.
pub fn create(at: impl AsFd, name: &[u8]) -> Result<File> {
    let flags = COMMON_FLAGS | OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
    fs::openat(at, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
}

/// Opens the directory `path` below another directory. An empty path refers to `root` itself.
pub fn open_beneath(root: impl AsFd, path: &[u8]) -> Result<OwnedFd> {
    let flags = COMMON_FLAGS | OFlags::RDONLY | OFlags::DIRECTORY;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let whole = if path.is_empty() { b"." } else { path };
    match fs::openat2(&root, whole, flags, Mode::empty(), resolve) {
        Ok(dir) => return Ok(dir),
        // The kernel is old, a sandbox forbids the call, or the path is too long for a single call.
        Err(Errno::NOSYS | Errno::PERM | Errno::NAMETOOLONG) => {}
        Err(error) => return Err(error),
    }
    let mut dir = open_dir(&root, b".")?;
    for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
        dir = open_dir(&dir, name)?;
    }
    Ok(dir)
}

/// Returns whether opening an entry has failed because it was removed, or replaced by another type.
pub fn is_gone(error: Errno) -> bool {
    matches!(error, Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO | Errno::NODEV)
}

/// Returns the metadata of an entry.
pub fn stat(at: impl AsFd, name: &[u8]) -> Result<Stat> {
    fs::statat(at, name, AtFlags::SYMLINK_NOFOLLOW)
}

/// Returns the extended attributes of an open file or directory, skipping any that the current user
/// cannot read.
pub fn xattrs(file: impl AsFd) -> Result<Xattrs> {
    let length = match fs::flistxattr_query(&file) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Ok(length) => length,
        Err(error) => return Err(error),
    };
    let mut list = vec![0; length + 256];
    let length = fs::flistxattr(&file, &mut list[..])?;
    let mut xattrs = Vec::new();
    let names = list[..length].split(|byte| *byte == 0);
    for name in names.filter(|name| !name.is_empty() && *name != UNSAVED_XATTR) {
        let mut value = vec![0; 256];
        let got = match fs::fgetxattr(&file, name, &mut value[..]) {
            Err(Errno::RANGE) => {
                value.resize(65536, 0);
                fs::fgetxattr(&file, name, &mut value[..])
            }
            got => got,
        };
        match got {
            // A copy does not keep the capacity of the buffer.
            Ok(length) => xattrs.push((name.to_vec(), value[..length].to_vec())),
            // The attribute was removed meanwhile, or this user may not read it.
            Err(Errno::NODATA | Errno::NOTSUP | Errno::PERM | Errno::ACCESS) => {}
            Err(error) => return Err(error),
        }
    }
    xattrs.sort_unstable();
    Ok(xattrs)
}

/// Replaces the extended attributes of an open file or directory. Changes that the current user is
/// not permitted to make are skipped.
pub fn set_xattrs(file: impl AsFd, wanted: &Xattrs, is_new: bool) -> Result<()> {
    if is_new && wanted.is_empty() {
        return Ok(());
    }
    let may_not = |error: &Errno| matches!(*error, Errno::NOTSUP | Errno::PERM | Errno::ACCESS);
    let present = xattrs(&file)?;
    for (name, _) in
        present.iter().filter(|(name, _)| wanted.iter().all(|(other, _)| other != name))
    {
        fs::fremovexattr(&file, &name[..])
            .or_else(|e| if may_not(&e) { Ok(()) } else { Err(e) })?;
    }
    for (name, value) in wanted.iter().filter(|xattr| !present.contains(xattr)) {
        let set = fs::fsetxattr(&file, &name[..], value, fs::XattrFlags::empty());
        set.or_else(|error| if may_not(&error) { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

/// Sets the owner, extended attributes, permissions and modification time of an open file or
/// directory. The owner comes first, because changing it removes set-ID bits and capabilities.
pub fn set_meta(file: impl AsFd, meta: &Meta, is_new: bool) -> Result<()> {
    if is_root() {
        let now = fs::fstat(&file)?;
        if (now.st_uid, now.st_gid) != (meta.uid, meta.gid) {
            fs::fchown(
                &file,
                Some(fs::Uid::from_raw(meta.uid)),
                Some(fs::Gid::from_raw(meta.gid)),
            )?;
        }
    }
    set_xattrs(&file, &meta.xattrs, is_new)?;
    fs::fchmod(&file, Mode::from_raw_mode(u32::from(meta.mode)))?;
    fs::futimens(&file, &times(meta))
}

/// Returns the times to set for a restored file. The access time is not changed.
pub fn times(meta: &Meta) -> fs::Timestamps {
    let last_modification =
        fs::Timespec { tv_sec: meta.mtime.0, tv_nsec: i64::from(meta.mtime.1) as _ };
    let last_access = fs::Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT };
    fs::Timestamps { last_access, last_modification }
}

/// Converts the result of `stat` to the metadata of an entry, without extended attributes.
pub fn meta(stat: &Stat) -> Meta {
    Meta {
        mode: (stat.st_mode & 0o7777) as u16,
        uid: stat.st_uid,
        gid: stat.st_gid,
        mtime: (stat.st_mtime, stat.st_mtime_nsec as u32),
        xattrs: Vec::new(),
    }
}

/// Returns the attributes that show whether a file was changed.
pub fn file_state(stat: &Stat) -> FileState {
    FileState {
        size: stat.st_size as u64,
        inode: stat.st_ino,
        mtime: (stat.st_mtime, stat.st_mtime_nsec as u32),
        ctime: (stat.st_ctime, stat.st_ctime_nsec as u32),
    }
}

/// Returns whether the files in a directory can change without getting another [`FileState`]. A file
/// system in memory does not notice writes through a memory map.
pub fn hides_changes(dir: impl AsFd) -> bool {
    /// The magic numbers of tmpfs and ramfs.
    const MEMORY_FILE_SYSTEMS: [i128; 2] = [0x0102_1994, 0x8584_58f6];
    fs::fstatfs(dir).is_ok_and(|found| MEMORY_FILE_SYSTEMS.contains(&i128::from(found.f_type)))
}

/// Removes an entry. Removes a directory with its content.
pub fn remove(at: impl AsFd, name: &[u8]) -> Result<()> {
    match fs::unlinkat(&at, name, AtFlags::empty()) {
        Err(Errno::ISDIR) => {}
        Err(Errno::NOENT) => return Ok(()),
        done => return done,
    }
    let removed = ConfinedDir::open(&descriptor_path(&at))
        .and_then(|parent| parent.remove_tree(std::ffi::OsStr::from_bytes(name)));
    removed.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::INVAL))
}

/// Sets the permissions of an entry without opening its content. Fails for a symbolic link.
pub fn set_mode(at: impl AsFd, name: &[u8], mode: Mode) -> Result<()> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let entry = fs::openat(at, name, flags, Mode::empty())?;
    if fs::FileType::from_raw_mode(fs::fstat(&entry)?.st_mode) == fs::FileType::Symlink {
        return Err(Errno::LOOP);
    }
    fs::chmod(descriptor_path(&entry), mode)
}

/// Opens a directory for modification. Grants its owner write permission if that is missing.
pub fn open_own_dir(at: impl AsFd, name: &[u8]) -> Result<OwnedFd> {
    let opened = open_dir(&at, name);
    if is_root() {
        return opened;
    }
    match opened {
        Ok(dir) => {
            let mode = fs::fstat(&dir)?.st_mode & 0o7777;
            if mode & 0o700 != 0o700 {
                fs::fchmod(&dir, Mode::from_raw_mode(mode | 0o700))?;
            }
            Ok(dir)
        }
        Err(Errno::ACCESS) => {
            set_mode(&at, name, Mode::RWXU)?;
            open_dir(&at, name)
        }
        Err(error) => Err(error),
    }
}

/// Returns whether this process runs as root, and can therefore change owners.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the current time according to the clock that the kernel uses for file timestamps.
pub fn file_clock() -> (i64, u32) {
    let time = clock_gettime(ClockId::RealtimeCoarse);
    (time.tv_sec, time.tv_nsec as u32)
}

/// Returns the number of bytes in a file whose disk blocks are shared with other files.
#[expect(unsafe_code, reason = "rustix has no wrapper for FIEMAP")]
pub fn shared_bytes(file: &File) -> u64 {
    /// The struct `fiemap_extent` of `linux/fiemap.h`.
    #[repr(C)]
    #[derive(Clone, Copy, Default)]
    struct Extent {
        logical: u64,
        physical: u64,
        length: u64,
        reserved: [u64; 2],
        flags: u32,
        more_reserved: [u32; 3],
    }
    /// The struct `fiemap` of `linux/fiemap.h`.
    #[repr(C)]
    struct Map {
        start: u64,
        length: u64,
        flags: u32,
        mapped: u32,
        count: u32,
        reserved: u32,
        extents: [Extent; EXTENTS],
    }
    const EXTENTS: usize = 64;
    const FS_IOC_FIEMAP: Opcode = 0xc020_660b;
    const IS_SHARED: u32 = 0x2000;
    let (mut start, mut shared) = (0, 0);
    loop {
        let mut map = Map {
            start,
            length: u64::MAX - start,
            // FIEMAP_FLAG_SYNC: data that was not written yet has no disk blocks.
            flags: 1,
            mapped: 0,
            count: EXTENTS as u32,
            reserved: 0,
            extents: [Extent::default(); EXTENTS],
        };
        // SAFETY: the kernel writes at most `count` extents, and the map has room for them.
        let done = unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, Map>::new(&mut map)) };
        let extents = &map.extents[..(map.mapped as usize).min(EXTENTS)];
        shared += extents
            .iter()
            .filter(|extent| extent.flags & IS_SHARED != 0)
            .map(|extent| extent.length)
            .sum::<u64>();
        match extents.last() {
            Some(last) if done.is_ok() && extents.len() == EXTENTS => {
                start = last.logical + last.length;
            }
            // The file system does not support the call, and therefore shares no blocks.
            _ => return shared,
        }
    }
}

/// Returns the full path of an entry, for messages.
pub fn path_of(root: &Path, path: &[u8]) -> PathBuf {
    root.join(std::ffi::OsStr::from_bytes(path))
}
