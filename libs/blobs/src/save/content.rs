//! Reads files and splits them into chunks.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rustix::fs::FileType;
use rustix::io::Errno;

use super::chunking;
use super::plan::{ReadJob, UnreadFile};
use super::upload::ChunkBatch;
use crate::chunk::looks_like_root;
use crate::manifest::{Part, Segment, Xattrs};
use crate::scan::{Source, SourceDirectory};
use crate::{ChunkId, Error, Options, Result, Scan, ScanEntry, sys};

/// The result of reading a file or a part of it.
pub(crate) struct ReadPart {
    /// The position in the list of unread files.
    pub file: usize,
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
    scan: &'a Scan,
    files: &'a [UnreadFile],
    batch: ChunkBatch<'a>,
    options: &'a Options,
    /// The cached directory handle of the previous file. The next file is usually in the same
    /// directory.
    dir: Option<(Arc<SourceDirectory>, OwnedFd)>,
    pub read: Vec<ReadPart>,
    pub bytes: u64,
}

impl<'a> Reader<'a> {
    pub fn new(
        scan: &'a Scan,
        files: &'a [UnreadFile],
        batch: ChunkBatch<'a>,
        options: &'a Options,
    ) -> Reader<'a> {
        Reader { scan, files, batch, options, dir: None, read: Vec::new(), bytes: 0 }
    }

    fn entry(&self, file: usize) -> &'a ScanEntry {
        &self.scan.entries[self.files[file].entry]
    }

    /// Reads the files, or the part of a file, that a job contains.
    pub fn run_job(&mut self, job: &ReadJob) -> Result<()> {
        let before = self.bytes;
        match job {
            ReadJob::Together(files) => self.read_together(files)?,
            ReadJob::Slice { file, offset, length } => self.read_slice(*file, *offset, *length)?,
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

    fn read_slice(&mut self, file: usize, offset: u64, length: u64) -> Result<()> {
        let mut content = Vec::new();
        let is_shared = self.files[file].shared.is_some();
        let got = match self.read_range(file, offset, length, &mut content)? {
            Ok((xattrs, steady)) => {
                self.bytes += content.len() as u64;
                let (content, name) = (Bytes::from(content), self.entry(file).name().as_bytes());
                let chunks = chunking::split_named_file(name, &content).into_iter();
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
        self.read.push(ReadPart { file, offset, got });
        Ok(())
    }

    fn read_together(&mut self, files: &[usize]) -> Result<()> {
        let mut content = Vec::new();
        let mut parts = Vec::new();
        for &file in files {
            let start = content.len();
            match self.read_range(file, 0, self.entry(file).state.size, &mut content)? {
                Ok((xattrs, steady)) => parts.push((file, start..content.len(), xattrs, steady)),
                Err(got) => self.read.push(ReadPart { file, offset: 0, got }),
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
        for (file, range, xattrs, steady) in parts {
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
                file,
                offset: 0,
                got: ReadResult::Content { segments, xattrs, steady },
            });
        }
        Ok(())
    }

    /// Appends a range of a file to `content`. The `bool` in the result is `false` if the file
    /// changed while it was being read.
    fn read_range(
        &mut self,
        at: usize,
        offset: u64,
        length: u64,
        content: &mut Vec<u8>,
    ) -> Result<std::result::Result<(Xattrs, bool), ReadResult>> {
        let entry = self.entry(at);
        let name = entry.name().as_bytes();
        let path = || entry.source.path_of(name);
        let opened = match &entry.source {
            Source::Directory(dir) => self.open(dir, name),
            Source::Generated(bytes) => {
                let range = offset as usize..(offset + length) as usize;
                content.extend_from_slice(bytes.get(range).unwrap_or_default());
                return Ok(Ok((Vec::new(), true)));
            }
            Source::None | Source::Stored => {
                return Err(Error::io("open", &entry.path)(Errno::NOENT));
            }
        };
        let file = match opened {
            Ok(file) => file,
            Err(error) if sys::is_gone(error) => return Ok(Err(ReadResult::Gone)),
            Err(Errno::ACCESS | Errno::PERM) if !self.options.shared => {
                return Ok(Err(ReadResult::Unreadable));
            }
            Err(error) => return Err(Error::io("open", &path())(error)),
        };
        let failed = |action| move |error: std::io::Error| Error::io(action, &path())(error);
        let look = || rustix::fs::fstat(&file).map_err(|it| failed("read the metadata")(it.into()));
        let before = look()?;
        if FileType::from_raw_mode(before.st_mode) != FileType::RegularFile {
            return Ok(Err(ReadResult::Gone));
        }
        let xattrs = sys::xattrs(&file).map_err(std::io::Error::from);
        let xattrs = xattrs.map_err(failed("read the extended attributes"))?;
        self.scan.memory.charge_attributes(&xattrs)?;
        let source = self.files[at].shared.as_ref().map_or(&file, |shared| &shared.file);
        append(source, content, offset, length).map_err(failed("read"))?;
        let steady = [before, look()?].iter().all(|stat| sys::file_state(stat) == entry.state);
        Ok(Ok((xattrs, steady)))
    }

    fn open(&mut self, dir: &Arc<SourceDirectory>, name: &[u8]) -> rustix::io::Result<File> {
        match &self.dir {
            Some((known, opened)) if Arc::ptr_eq(known, dir) => sys::open_file(opened, name),
            _ => {
                let opened = dir.open()?;
                let file = sys::open_file(&opened, name);
                self.dir = Some((dir.clone(), opened));
                file
            }
        }
    }
}

/// Reads at most `left` bytes from a file and appends them to `content`.
#[expect(unsafe_code, reason = "avoids filling the buffer with zeros first")]
pub(super) fn append(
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
