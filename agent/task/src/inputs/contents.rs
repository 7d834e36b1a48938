//! The content of the files that the changes of a task write: the files in its view, or the data of a
//! cached result. Holes stay holes, so that a copy has the hash of its original.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use tenon_blobs::{ContentReader, Scan, ScanEntry};
use tenon_confined::ConfinedDir;
use tokio_util::sync::CancellationToken;

use super::listing::{Change, Entry};
use super::node::at;
use super::result::{CachedResult, changes_name};
use super::scan::{check_cancelled, to_io_error};
use crate::directories::make_dir;

/// The size in bytes of the buffer for writing a download.
const BUFFER_BYTES: usize = 1 << 20;

/// The content of the new and changed files in one workspace.
pub struct Contents {
    /// The originals with their hashes.
    files: Scan,
    download: Option<Download>,
}

/// The data of many files in a single one, because creating a file costs more than copying it.
struct Download {
    data: File,
    /// The parts of each file, by its hash.
    parts: HashMap<Vec<u8>, Vec<Part>>,
}

struct Part {
    offset_in_file: u64,
    offset_in_data: u64,
    length: usize,
}

impl Contents {
    /// Refers to the scanned files of a view.
    pub fn of_view(files: Scan) -> Contents {
        Contents { files, download: None }
    }

    pub fn none() -> Contents {
        Contents::of_view(Scan::from_entries(Vec::new()))
    }

    /// Fetches and verifies the content that the changes of a cached result need in the workspace with
    /// this index. `dir` is a directory of the agent.
    pub fn download(
        result: &CachedResult,
        workspace: usize,
        changes: &[Change],
        dir: &Path,
        cancel: &CancellationToken,
    ) -> io::Result<Contents> {
        let changed = changes.iter().filter(|change| !change.keeps_content());
        let mut needed: Vec<&Entry> = changed.filter_map(Change::file).collect();
        let mut hashes = HashSet::new();
        needed.retain(|&file| hashes.insert(&file.content));
        if needed.is_empty() {
            return Ok(Contents::none());
        }
        let name = changes_name(workspace);
        let snapshot = result.snapshot(&name)?;
        let files = Scan::of_snapshot(snapshot, &*result.store).map_err(to_io_error)?;
        make_dir(dir, 0o700)?;
        let dir = ConfinedDir::open(dir)?;
        dir.remove_tree(&name)?;
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, dir.create_new(&name, 0o600)?);
        let (mut reader, mut parts, mut end) =
            (ContentReader::new(&*result.store), HashMap::new(), 0);
        for file in needed {
            let original = find_original(&files, file);
            let original =
                original.ok_or_else(|| at(file.path())(ErrorKind::InvalidData.into()))?;
            let mut of_file = Vec::new();
            for piece in reader.read_data(snapshot, original) {
                check_cancelled(cancel)?;
                let (offset_in_file, bytes) = piece.map_err(to_io_error)?;
                writer.write_all(&bytes)?;
                of_file.push(Part { offset_in_file, offset_in_data: end, length: bytes.len() });
                end += bytes.len() as u64;
            }
            parts.insert(file.content.clone(), of_file);
        }
        writer.flush()?;
        let download = Download { data: dir.open_file(&name)?, parts };
        Ok(Contents { files, download: Some(download) })
    }

    /// Returns the file that has the path and the content of a change.
    pub fn original(&self, file: &Entry) -> Option<&ScanEntry> {
        find_original(&self.files, file)
    }

    /// Writes the content of `file` to an empty file.
    pub fn write(&self, file: &Entry, target: &File) -> io::Result<()> {
        let Some(Download { data, parts }) = &self.download else {
            return copy_file(&self.original(file).ok_or(ErrorKind::NotFound)?.open()?, target);
        };
        let (mut buffer, mut end) = (Vec::new(), 0);
        for part in parts.get(&file.content).ok_or(ErrorKind::NotFound)? {
            buffer.resize(part.length, 0);
            data.read_exact_at(&mut buffer, part.offset_in_data)?;
            target.write_all_at(&buffer, part.offset_in_file)?;
            end = part.offset_in_file + part.length as u64;
        }
        if end < file.size { target.set_len(file.size) } else { Ok(()) }
    }
}

fn find_original<'a>(files: &'a Scan, file: &Entry) -> Option<&'a ScanEntry> {
    let has_content = |found: &&ScanEntry| {
        found.state.size == file.size && found.hash().is_some_and(|it| it.0[..] == file.content[..])
    };
    files.get(file.path()).filter(has_content)
}

/// Copies a file to an empty one, with a reflink if the file system supports this.
pub fn copy_file(mut source: &File, mut target: &File) -> io::Result<()> {
    let metadata = source.metadata()?;
    if metadata.blocks().saturating_mul(512) >= metadata.len() {
        return io::copy(&mut source, &mut target).map(drop);
    }
    let mut end = 0;
    while end < metadata.len() {
        let start = match seek(source, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        end = seek(source, SeekFrom::Hole(start))?.max(start + 1);
        source.seek(io::SeekFrom::Start(start))?;
        target.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut source.take(end - start), &mut target)?;
    }
    target.set_len(metadata.len())
}
