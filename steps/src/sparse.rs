//! Unpacks sparse files from archives of GNU tar. The archive does not contain the holes of such a
//! file, and the unpacked file uses no disk space for them.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek as _, SeekFrom, Write as _};

use tar::Entry;

/// The block size for detecting runs of zeros, which can be stored as holes in a sparse file.
const BLOCK_SIZE: usize = 64 << 10;
/// The maximum number of data regions in one sparse file.
const MAX_DATA_SECTIONS: usize = 1 << 20;

/// The layout of a sparse file, as described by its tar headers.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SparseFile {
    /// The real path of the file in the archive. The normal header only contains a placeholder.
    pub name: Option<String>,
    size: u64,
    /// The offset and length of each data region. Empty if the archive stores the region list in
    /// front of the file's data instead of in the headers.
    sections: Vec<(u64, u64)>,
    has_list: bool,
}

impl SparseFile {
    /// Returns the description of the sparse file in an entry of a tar archive. Returns `None` if
    /// the entry is not a sparse file.
    pub fn find<R: Read>(entry: &mut Entry<'_, R>) -> io::Result<Option<SparseFile>> {
        let Some(extensions) = entry.pax_extensions()? else { return Ok(None) };
        let mut sparse = SparseFile::default();
        let mut is_sparse = false;
        let mut offset = 0;
        for extension in extensions {
            let extension = extension?;
            let (Ok(key), Ok(value)) = (extension.key(), extension.value()) else { continue };
            let Some(key) = key.strip_prefix("GNU.sparse.") else { continue };
            is_sparse = true;
            match key {
                "name" => sparse.name = Some(value.to_owned()),
                "size" | "realsize" => sparse.size = number(value)?,
                "major" => sparse.has_list = value == "1",
                "offset" => offset = number(value)?,
                "numbytes" => sparse.sections.push((offset, number(value)?)),
                "map" => {
                    let numbers: Vec<u64> =
                        value.split(',').map(number).collect::<Result<_, _>>()?;
                    sparse.sections = numbers
                        .as_chunks()
                        .0
                        .iter()
                        .map(|&[start, length]| (start, length))
                        .collect();
                }
                _ => {}
            }
        }
        Ok(is_sparse.then_some(sparse))
    }

    /// Writes the sparse file to `to`. `from` supplies only the data regions; the gaps between them
    /// become holes.
    pub fn copy(mut self, from: impl Read, to: &mut File) -> io::Result<()> {
        let mut from = BufReader::new(from);
        if self.has_list {
            self.sections = read_list(&mut from)?;
        }
        for (offset, length) in self.sections {
            to.seek(SeekFrom::Start(offset))?;
            if io::copy(&mut (&mut from).take(length), to)? != length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        to.set_len(self.size)
    }
}

/// Reads the list of data regions that precedes a sparse file's data in a tar archive. The list has
/// one decimal number per line and is padded to a multiple of 512 bytes.
fn read_list(from: &mut impl BufRead) -> io::Result<Vec<(u64, u64)>> {
    let mut length = 0;
    let mut next = || {
        let mut line = String::new();
        length += (&mut *from).take(32).read_line(&mut line)?;
        number(line.trim_end())
    };
    let count = usize::try_from(next()?).unwrap_or(usize::MAX);
    if count > MAX_DATA_SECTIONS {
        return Err(io::Error::other("a sparse file has more than 1048576 data sections"));
    }
    let sections = (0..count).map(|_| Ok((next()?, next()?))).collect::<io::Result<_>>()?;
    let padding = length.next_multiple_of(512) - length;
    io::copy(&mut from.take(padding as u64), &mut io::sink())?;
    Ok(sections)
}

fn number(text: &str) -> io::Result<u64> {
    text.parse().map_err(|_| io::Error::other("invalid header of a sparse file"))
}

/// Copies a file. Blocks that only contain zeros become holes, which need no disk space.
pub fn copy_with_holes(mut from: impl Read, to: &mut File) -> io::Result<()> {
    let mut block = Vec::with_capacity(BLOCK_SIZE);
    let mut size = 0;
    loop {
        block.clear();
        (&mut from).take(BLOCK_SIZE as u64).read_to_end(&mut block)?;
        if block.is_empty() {
            return to.set_len(size);
        }
        size += block.len() as u64;
        match block.iter().all(|byte| *byte == 0) {
            true => drop(to.seek(SeekFrom::Start(size))?),
            false => to.write_all(&block)?,
        }
    }
}
