//! The binary format of a record: a 20-byte header, followed by the payload.
//!
//! Fields of the header, in little endian:
//!
//! | field | type | content |
//! |---|---|---|
//! | `crc32c` | `u32` | Checksum of everything after this field. It starts from the salt of the journal. |
//! | `length` | `u32` | Size of the payload in bytes |
//! | `index` | `u64` | Index of the record |
//! | `behind` | `u32` | `index` minus the index of the last record that was synced when this record was appended |
//!
//! `behind` distinguishes an incomplete write from damage. If a later, valid record shows that an
//! invalid record had been synced, synced data is damaged. Otherwise, the invalid record was never
//! acknowledged, and can be removed.

/// Size limit for the payload of a record, in bytes.
pub const MAX_RECORD: usize = 64 << 20;

/// Size of a record header in bytes.
pub(crate) const HEADER_SIZE: usize = 20;

/// The decoded header of a record. Use [`RecordHeader::has_valid_checksum`] to check the whole
/// record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordHeader {
    crc: u32,
    pub length: usize,
    pub index: u64,
    behind: u32,
}

impl RecordHeader {
    /// Decodes a header. Returns `None` if `bytes` is shorter than a header.
    pub fn parse(bytes: &[u8]) -> Option<RecordHeader> {
        let bytes: &[u8; HEADER_SIZE] = bytes.first_chunk()?;
        let [a, b, c, d, length0, length1, length2, length3, rest @ ..] = *bytes;
        let [i0, i1, i2, i3, i4, i5, i6, i7, behind @ ..] = rest;
        Some(RecordHeader {
            crc: u32::from_le_bytes([a, b, c, d]),
            length: u32::from_le_bytes([length0, length1, length2, length3]) as usize,
            index: u64::from_le_bytes([i0, i1, i2, i3, i4, i5, i6, i7]),
            behind: u32::from_le_bytes(behind),
        })
    }

    /// Returns the size of the header and the payload in bytes.
    pub fn total_size(&self) -> usize {
        HEADER_SIZE + self.length
    }

    /// Returns how far the journal was synced when this record was appended, as a record index.
    /// `None` if the header does not store this.
    pub fn durable_index(&self) -> Option<u64> {
        if self.behind == u32::MAX { None } else { self.index.checked_sub(u64::from(self.behind)) }
    }

    /// Returns whether the checksum matches the header and the payload.
    pub fn has_valid_checksum(&self, record: &[u8], salt: u32) -> bool {
        record.len() == self.total_size() && crc32c::crc32c_append(salt, &record[4..]) == self.crc
    }
}

/// Appends the encoded record to `out`. `durable_index` is the index of the last synced
/// record.
pub(crate) fn encode_record(
    out: &mut Vec<u8>,
    salt: u32,
    index: u64,
    durable_index: u64,
    payload: &[u8],
) {
    let start = out.len();
    let behind = u32::try_from(index.saturating_sub(durable_index)).unwrap_or(u32::MAX);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    out.extend_from_slice(&index.to_le_bytes());
    out.extend_from_slice(&behind.to_le_bytes());
    out.extend_from_slice(payload);
    let crc = crc32c::crc32c_append(salt, &out[start + 4..]);
    out[start..start + 4].copy_from_slice(&crc.to_le_bytes());
}

/// Looks for proof that an invalid record is real corruption rather than a torn write. The proof is
/// a later valid record showing that the invalid record had already been synced. Returns the index
/// of that later record.
///
/// `rest` is the data from the invalid record onwards, and `invalid_index` is that record's
/// expected index.
pub(crate) fn find_proof_of_damage(rest: &[u8], salt: u32, invalid_index: u64) -> Option<u64> {
    let most = invalid_index.saturating_add((rest.len() / HEADER_SIZE) as u64);
    (1..rest.len().saturating_sub(HEADER_SIZE - 1)).find_map(|at| {
        let head = RecordHeader::parse(&rest[at..])?;
        // The cheap checks come first, because nearly every position fails them.
        let plausible = head.index > invalid_index
            && head.index <= most
            && head.length <= MAX_RECORD
            && head.total_size() <= rest.len() - at
            && head.durable_index().is_some_and(|durable_index| durable_index >= invalid_index);
        (plausible && head.has_valid_checksum(&rest[at..at + head.total_size()], salt))
            .then_some(head.index)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_detects_every_bit_flip() {
        let mut bytes = Vec::new();
        encode_record(&mut bytes, 7, 42, 40, b"payload");
        let head = RecordHeader::parse(&bytes).unwrap();
        assert_eq!((head.index, head.length, head.durable_index()), (42, 7, Some(40)));
        assert!(head.has_valid_checksum(&bytes, 7));
        assert!(!head.has_valid_checksum(&bytes, 8));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(!RecordHeader::parse(&bad).unwrap().has_valid_checksum(&bad, 7), "bit {bit}");
        }
    }

    #[test]
    fn later_record_proves_damage_only_if_appended_after_sync() {
        let mut later = Vec::new();
        encode_record(&mut later, 7, 10, 8, b"bad one");
        let second = later.len();
        encode_record(&mut later, 7, 11, 8, b"same batch");
        later[HEADER_SIZE] ^= 1;
        assert_eq!(find_proof_of_damage(&later, 7, 10), None);
        encode_record(&mut later, 7, 12, 11, b"next batch");
        assert_eq!(find_proof_of_damage(&later, 7, 10), Some(12));
        assert_eq!(find_proof_of_damage(&later[second..], 9, 10), None);
    }
}
