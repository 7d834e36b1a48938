//! Determines where the stored content of a tar entry belongs in its file. A sparse file has holes,
//! which the archive omits. GNU tar has four formats for such files.

use std::io::{self, Read};

use tar::{GnuExtSparseHeader, GnuSparseHeader, Header};

use super::pax::{PaxRecords, parse_number};
use super::reader::{BLOCK_SIZE, header_too_large, malformed};
use super::stream::{MAX_HEADER_SIZE, read_error};
use crate::Result;

/// The size of a file and the position of its data.
pub(super) struct Layout {
    pub(super) size: u64,
    /// The offset and length of each part with data, in ascending order and within `size`.
    pub(super) segments: Vec<(u64, u64)>,
}

impl Layout {
    /// Returns the layout of a file without holes.
    pub(super) fn dense(size: u64) -> Layout {
        Layout { size, segments: vec![(0, size)] }
    }

    /// Reads the layout from an old GNU header, and from the blocks in `input` that continue it.
    pub(super) fn from_gnu_header(
        header: &Header,
        input: &mut impl Read,
        stored_size: u64,
    ) -> Result<Layout> {
        let header = header.as_gnu().ok_or_else(|| malformed("a sparse file has no GNU header"))?;
        let mut numbers = Vec::new();
        let mut add = |parts: &[GnuSparseHeader]| -> io::Result<()> {
            for part in parts.iter().take_while(|part| !part.is_empty()) {
                numbers.extend([part.offset()?, part.length()?]);
            }
            Ok(())
        };
        add(&header.sparse).map_err(read_error)?;
        let mut input = input.take(MAX_HEADER_SIZE);
        let mut is_extended = header.is_extended();
        while is_extended {
            let mut block = GnuExtSparseHeader::new();
            read_block(&mut input, block.as_mut_bytes())?;
            add(block.sparse()).map_err(read_error)?;
            is_extended = block.is_extended();
        }
        Layout::checked(header.real_size().map_err(read_error)?, &numbers, stored_size)
    }

    /// Reads the layout of a file that is not in the old GNU sparse format. `content` is limited to
    /// the entry's content. Version 1.0 of the sparse format stores the layout at the start of
    /// `content`.
    pub(super) fn from_pax(
        records: &PaxRecords,
        content: &mut io::Take<impl Read>,
    ) -> Result<Layout> {
        let size = records.number("GNU.sparse.realsize")?.or(records.number("GNU.sparse.size")?);
        let Some(size) = size else { return Ok(Layout::dense(content.limit())) };
        let numbers = if records.get("GNU.sparse.major") == Some(b"1") {
            read_map(content)?
        } else if let Some(map) = records.get("GNU.sparse.map") {
            map.split(|byte| *byte == b',').map(parse_number).collect::<Result<_>>()?
        } else {
            let keys = ["GNU.sparse.offset", "GNU.sparse.numbytes"];
            let pairs = records.0.iter().filter(|(key, _)| keys.contains(&key.as_str()));
            pairs.map(|(_, value)| parse_number(value)).collect::<Result<_>>()?
        };
        Layout::checked(size, &numbers, content.limit())
    }

    /// Creates a layout from alternating offsets and lengths.
    fn checked(size: u64, numbers: &[u64], stored_size: u64) -> Result<Layout> {
        let invalid = || malformed("the map of a sparse file is invalid");
        let (pairs, []) = numbers.as_chunks::<2>() else { return Err(invalid()) };
        let (mut end, mut total) = (0, 0);
        for &[offset, length] in pairs {
            let next = offset.checked_add(length).filter(|next| offset >= end && *next <= size);
            end = next.ok_or_else(invalid)?;
            total += length;
        }
        let segments = pairs.iter().map(|&[offset, length]| (offset, length)).collect();
        (total == stored_size).then_some(Layout { size, segments }).ok_or_else(invalid)
    }
}

/// Reads the number of segments, and then their offsets and lengths. Each number is on its own
/// line, and the last block is padded.
fn read_map(content: &mut impl Read) -> Result<Vec<u64>> {
    let mut input = content.take(MAX_HEADER_SIZE);
    let (mut numbers, mut line) = (Vec::<u64>::new(), Vec::new());
    loop {
        let mut block = [0; BLOCK_SIZE as usize];
        read_block(&mut input, &mut block)?;
        for byte in block {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }
            numbers.push(parse_number(&std::mem::take(&mut line))?);
            if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                return Ok(numbers.split_off(1));
            }
        }
    }
}

fn read_block(input: &mut io::Take<impl Read>, block: &mut [u8]) -> Result<()> {
    if input.limit() == 0 {
        return Err(header_too_large());
    }
    input.read_exact(block).map_err(read_error)
}
