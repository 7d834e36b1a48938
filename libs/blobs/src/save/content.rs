//! Reads files and splits them into chunks.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rustix::fs::FileType;
use rustix::io::Errno;

use super::chunking;
use super::plan::ReadJob;
use super::upload::ChunkBatch;
use super::walk::{self, Item, ItemKind};
use crate::chunk::looks_like_root;
use crate::manifest::{Part, Segment, Xattrs};
use crate::memory_budget::MemoryBudget;
use crate::{ChunkId, Error, Options, Result, sys};

/// The result of reading a file or a part of it.
pub(crate) struct ReadPart {
    pub item: usize,
    pub offset: u64,
    pub got: ReadResult,
}

pub(crate) enum ReadResult {
    /// The content of the file or part. `steady` is false if the file was changed while it was
    /// read.
    Content { segments: Vec<Segment>, xattrs: Xattrs, steady: bool },
    /// The file was removed or replaced by another entry.
    Gone,
    /// The current user has no permission to read the file.
    Unreadable,
}

/// Reads the files that a save assigns to a thread.
pub(crate) struct Reader<'a> {
    items: &'a [Item],
    root: &'a Path,
    top: &'a OwnedFd,
    batch: ChunkBatch<'a>,
    options: &'a Options,
    memory: &'a MemoryBudget,
    /// The cached directory handle of the previous file. The next file is usually in the same
    /// directory.
    dir: Option<(Arc<[u8]>, OwnedFd)>,
    pub read: Vec<ReadPart>,
    pub bytes: u64,
}

impl<'a> Reader<'a> {
    pub fn new(
        items: &'a [Item],
        root: &'a Path,
        top: &'a OwnedFd,
        batch: ChunkBatch<'a>,
        options: &'a Options,
        memory: &'a MemoryBudget,
    ) -> Reader<'a> {
        Reader { items, root, top, batch, options, memory, dir: None, read: Vec::new(), bytes: 0 }
    }

    /// Reads the files, or the part of a file, that a job contains.
    pub fn run_job(&mut self, job: &ReadJob) -> Result<()> {
        let before = self.bytes;
        match job {
            ReadJob::Together(items) => self.read_together(items)?,
            ReadJob::Slice { item, offset, length } => self.read_slice(*item, *offset, *length)?,
        }
        self.options.progress.read.fetch_add(self.bytes - before, Ordering::Relaxed);
        Ok(())
    }

    /// Uploads the remaining chunks. Returns the file parts that this thread has read, and their
    /// total size in bytes.
    pub fn finish(mut self) -> Result<(Vec<ReadPart>, u64)> {
        self.batch.flush()?;
        Ok((self.read, self.bytes))
    }

    fn read_slice(&mut self, item: usize, offset: u64, length: u64) -> Result<()> {
        let got = self.with_file(item, |reader, file| {
            let mut content = Vec::with_capacity(length as usize);
            append(file, &mut content, offset, length)?;
            reader.bytes += content.len() as u64;
            Ok(content)
        })?;
        let is_shared =
            matches!(&self.items[item].what, ItemKind::File(file) if file.shared.is_some());
        let got = match got {
            Ok((content, xattrs, steady)) => {
                let content = Bytes::from(content);
                let chunks =
                    chunking::split_named_file(&self.items[item].name, &content).into_iter();
                let segments = chunks
                    .map(|range| {
                        let length = range.len() as u32;
                        let chunk = content.slice(range);
                        let id =
                            if is_shared { ChunkId::of(&chunk) } else { self.batch.add(chunk)? };
                        Ok(Segment::Chunk { id, length })
                    })
                    .collect::<Result<_>>()?;
                ReadResult::Content { segments, xattrs, steady }
            }
            Err(got) => got,
        };
        self.read.push(ReadPart { item, offset, got });
        Ok(())
    }

    fn read_together(&mut self, items: &[usize]) -> Result<()> {
        let mut content = Vec::new();
        let mut parts = Vec::new();
        for item in items {
            let start = content.len();
            let size = match &self.items[*item].what {
                ItemKind::File(file) => file.seen.size,
                _ => 0,
            };
            let got = self.with_file(*item, |_, file| append(file, &mut content, 0, size))?;
            match got {
                Ok(((), xattrs, steady)) => {
                    parts.push((*item, start..content.len(), xattrs, steady));
                }
                Err(got) => self.read.push(ReadPart { item: *item, offset: 0, got }),
            }
        }
        self.bytes += content.len() as u64;
        // An unused first byte distinguishes the chunk from the root of a snapshot.
        let padding = usize::from(looks_like_root(&content));
        if padding > 0 {
            content.insert(0, 0);
        }
        let content = Bytes::from(content);
        let of = content.len() as u32;
        let id = if of == 0 { None } else { Some(self.batch.add(content.clone())?) };
        for (item, range, xattrs, steady) in parts {
            let range = range.start + padding..range.end + padding;
            let length = range.len() as u32;
            let segment = id.filter(|_| length > 0).map(|id| match length == of {
                true => Segment::Chunk { id, length },
                false => Segment::Part(Box::new(Part {
                    id,
                    of,
                    offset: range.start as u32,
                    length,
                    hash: ChunkId::of(&content[range]),
                })),
            });
            let segments = segment.into_iter().collect();
            self.read.push(ReadPart {
                item,
                offset: 0,
                got: ReadResult::Content { segments, xattrs, steady },
            });
        }
        Ok(())
    }

    /// Opens a file and passes it to `read`. The `bool` in the result is `false` if the file
    /// changed while it was being read.
    fn with_file<T>(
        &mut self,
        at: usize,
        read: impl FnOnce(&mut Self, &File) -> std::io::Result<T>,
    ) -> Result<std::result::Result<(T, Xattrs, bool), ReadResult>> {
        let item = &self.items[at];
        let ItemKind::File(wanted) = &item.what else { return Ok(Err(ReadResult::Gone)) };
        let path = || sys::path_of(self.root, &walk::join_path(&wanted.dir, &item.name));
        let opened = self.open(&wanted.dir, &item.name);
        let file = match opened {
            Ok(file) => file,
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO | Errno::NODEV) => {
                return Ok(Err(ReadResult::Gone));
            }
            Err(Errno::ACCESS | Errno::PERM) if !self.options.shared => {
                return Ok(Err(ReadResult::Unreadable));
            }
            Err(error) => return Err(Error::io("open", &path())(error)),
        };
        let look =
            |file: &File| rustix::fs::fstat(file).map_err(Error::io("read the metadata", &path()));
        let before = look(&file)?;
        if FileType::from_raw_mode(before.st_mode) != FileType::RegularFile {
            return Ok(Err(ReadResult::Gone));
        }
        let xattrs =
            sys::xattrs(&file).map_err(Error::io("read the extended attributes", &path()))?;
        self.memory.charge_attributes(&xattrs)?;
        let content = wanted.shared.as_ref().map_or(&file, |shared| &shared.file);
        let done = read(self, content).map_err(Error::io("read", &path()))?;
        let after = look(&file)?;
        let steady =
            sys::file_state(&before) == wanted.seen && sys::file_state(&after) == wanted.seen;
        Ok(Ok((done, xattrs, steady)))
    }

    fn open(&mut self, dir: &Arc<[u8]>, name: &[u8]) -> rustix::io::Result<File> {
        match &self.dir {
            Some((path, opened)) if Arc::ptr_eq(path, dir) => sys::open_file(opened, name),
            _ => {
                let opened = sys::open_beneath(self.top.as_fd(), dir)?;
                let file = sys::open_file(&opened, name);
                self.dir = Some((dir.clone(), opened));
                file
            }
        }
    }
}

/// Reads at most `left` bytes from a file and appends them to `content`.
#[expect(unsafe_code, reason = "avoids filling the buffer with zeros first")]
fn append(
    file: &File,
    content: &mut Vec<u8>,
    mut offset: u64,
    mut left: u64,
) -> std::io::Result<()> {
    content.reserve(left as usize);
    while left > 0 {
        let before = content.len();
        content.reserve(left as usize);
        // The free capacity can be larger than the number of bytes to read.
        let room = &mut content.spare_capacity_mut()[..left as usize];
        let got = match rustix::io::pread(file, room, offset) {
            Ok((got, _)) => got.len(),
            Err(Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        };
        if got == 0 {
            break;
        }
        // SAFETY: `pread` has just initialised `got` bytes after the old length.
        unsafe { content.set_len(before + got) };
        offset += got as u64;
        left -= got as u64;
    }
    Ok(())
}
