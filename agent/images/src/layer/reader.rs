//! Reads the entries of a layer's tar archive, and accepts the same archives as Go's reader, which
//! Docker uses.
//!
//! The crate `tar` only decodes single headers here. Its own reader misreads PAX records that
//! contain a line break, and rejects a last file without padding.

use std::io::{self, Read};

use tar::{EntryType, Header};

use super::attributes::{Attributes, ExtendedAttributes, select_extended};
use super::pax::PaxRecords;
use super::sparse::Layout;
use super::stream::{MAX_HEADER_SIZE, read_error};
use crate::{Error, Result};

/// The size of a header in bytes. The content of each entry is padded to a multiple of it.
pub(super) const BLOCK_SIZE: u64 = 512;
/// The position of the checksum in a header.
const CHECKSUM_FIELD: std::ops::Range<usize> = 148..156;

/// A file, directory or link in an archive.
pub(super) struct Entry {
    pub(super) kind: EntryType,
    pub(super) path: Vec<u8>,
    pub(super) link_target: Vec<u8>,
    pub(super) attributes: Attributes,
    pub(super) extended: ExtendedAttributes,
    pub(super) layout: Layout,
}

/// A reader for the entries of an archive. `read` returns the content of the current entry.
pub(super) struct TarReader<R> {
    /// The archive, limited to the unread content of the current entry.
    input: io::Take<R>,
    /// The number of bytes between the content of the current entry and the next header.
    padding: u64,
}

impl<R: Read> TarReader<R> {
    pub(super) fn new(input: R) -> TarReader<R> {
        TarReader { input: input.take(0), padding: 0 }
    }

    /// Skips the rest of the current entry, and returns the next one.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>> {
        let (mut long_path, mut long_link, mut records) = (None, None, PaxRecords::default());
        while let Some(header) = self.read_header()? {
            match header.entry_type() {
                EntryType::GNULongName => long_path = Some(self.read_long_name(&header)?),
                EntryType::GNULongLink => long_link = Some(self.read_long_name(&header)?),
                EntryType::XHeader => records = PaxRecords::parse(&self.read_extension(&header)?)?,
                EntryType::XGlobalHeader => _ = self.read_extension(&header)?,
                kind => {
                    let path = (records.get("GNU.sparse.name").map(<[u8]>::to_vec))
                        .or(long_path)
                        .or_else(|| records.get("path").map(<[u8]>::to_vec))
                        .unwrap_or_else(|| header.path_bytes().into_owned());
                    let link_target = long_link
                        .or_else(|| records.get("linkpath").map(<[u8]>::to_vec))
                        .unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into());
                    return Ok(Some(Entry {
                        kind,
                        path,
                        link_target,
                        attributes: Attributes::from_header(&header, &records)?,
                        extended: select_extended(&records),
                        layout: self.start_file(&header, &records)?,
                    }));
                }
            }
        }
        Ok(None)
    }

    fn start_file(&mut self, header: &Header, records: &PaxRecords) -> Result<Layout> {
        use EntryType::{Block, Char, Directory, Fifo, GNUSparse, Link, Symlink};
        // These entries have no content, even if their header has a size.
        if matches!(header.entry_type(), Block | Char | Directory | Fifo | Link | Symlink) {
            return Ok(Layout::dense(0));
        }
        let size = match records.number("size")? {
            Some(size) => size,
            None => header.entry_size().map_err(read_error)?,
        };
        self.start_content(size);
        if header.entry_type() == GNUSparse {
            return Layout::from_gnu_header(header, self.input.get_mut(), size);
        }
        Layout::from_pax(records, &mut self.input)
    }

    fn start_content(&mut self, size: u64) {
        self.input.set_limit(size);
        self.padding = (BLOCK_SIZE - size % BLOCK_SIZE) % BLOCK_SIZE;
    }

    /// Returns the next header, or `None` at the end of the archive.
    fn read_header(&mut self) -> Result<Option<Header>> {
        io::copy(&mut self.input, &mut io::sink()).map_err(read_error)?;
        if self.input.limit() > 0 {
            return Err(malformed("an entry is incomplete"));
        }
        let padding = std::mem::take(&mut self.padding);
        let mut bytes = Vec::with_capacity(2 * BLOCK_SIZE as usize);
        let mut input = self.input.get_mut().take(padding + BLOCK_SIZE);
        input.read_to_end(&mut bytes).map_err(read_error)?;
        // The padding of the last file can be missing. The digest of the layer reveals truncation.
        let block = bytes.get(padding as usize..).unwrap_or_default();
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if block.len() as u64 != BLOCK_SIZE {
            return Err(malformed("a header is incomplete"));
        }
        let header = Header::from_byte_slice(block);
        if !has_valid_checksum(header) {
            return Err(malformed("a header has a wrong checksum"));
        }
        Ok(Some(header.clone()))
    }

    /// Reads the content of an entry that describes the next entry.
    fn read_extension(&mut self, header: &Header) -> Result<Vec<u8>> {
        let size = header.entry_size().map_err(read_error)?;
        if size > MAX_HEADER_SIZE {
            return Err(header_too_large());
        }
        self.start_content(size);
        let mut content = vec![0; size as usize];
        self.input.read_exact(&mut content).map_err(read_error)?;
        Ok(content)
    }

    fn read_long_name(&mut self, header: &Header) -> Result<Vec<u8>> {
        let mut name = self.read_extension(header)?;
        name.truncate(name.iter().position(|byte| *byte == 0).unwrap_or(name.len()));
        Ok(name)
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

/// Checks the sum of a header's bytes. Some old programs add them as signed numbers.
fn has_valid_checksum(header: &Header) -> bool {
    let mut bytes = *header.as_bytes();
    bytes[CHECKSUM_FIELD].fill(b' ');
    let unsigned: i64 = bytes.iter().map(|byte| i64::from(*byte)).sum();
    let signed = || bytes.iter().map(|byte| i64::from(byte.cast_signed())).sum::<i64>();
    header.cksum().map(i64::from).is_ok_and(|sum| sum == unsigned || sum == signed())
}

/// Creates the error for an archive that violates the tar format.
pub(super) fn malformed(reason: &str) -> Error {
    read_error(io::Error::other(reason))
}

pub(super) fn header_too_large() -> Error {
    Error::invalid("a header in the tar archive is larger than 1 MiB")
}
