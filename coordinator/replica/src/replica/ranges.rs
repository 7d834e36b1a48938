//! The positions of a run's records in the event log. They are stored as ranges, because many
//! records of a run follow each other directly.

/// A sorted list of non-overlapping ranges of event log indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<(u64, u64)>);

impl Ranges {
    /// Adds the index of an event log record. It must be higher than all previous ones.
    pub fn push(&mut self, index: u64) {
        match self.0.last_mut() {
            Some((_, end)) if *end == index => *end += 1,
            _ => self.0.push((index, index + 1)),
        }
    }

    /// Adds a record index like [`Ranges::push`], but bridges small gaps. If the gap after the last
    /// range is shorter than `near` records, that range is extended to `index`.
    pub fn push_with_gap(&mut self, index: u64, near: u64) {
        match self.0.last_mut() {
            // All indexes are 0 in `tenon run`, which has no event log.
            Some((_, end)) if index < *end => {}
            Some((_, end)) if index - *end < near => *end = index + 1,
            _ => self.0.push((index, index + 1)),
        }
    }

    /// Returns the number of records in all ranges.
    pub fn records(&self) -> u64 {
        self.0.iter().map(|(first, end)| end - first).sum()
    }

    /// Returns the ranges as half-open `(start, end)` pairs, omitting indexes below `from`.
    pub fn from(&self, from: u64) -> Vec<(u64, u64)> {
        let after = self.0.partition_point(|(_, end)| *end <= from);
        self.0[after..].iter().map(|(first, end)| ((*first).max(from), *end)).collect()
    }

    /// Encodes the ranges in a compact binary form. Ranges that lie close together take the least
    /// space.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.len() * 3);
        let mut last = 0;
        for (first, end) in &self.0 {
            write_varint(first - last, &mut out);
            write_varint(end - first, &mut out);
            last = *end;
        }
        out
    }

    /// Decodes ranges that [`Ranges::encode`] has encoded. Returns `None` if the data is damaged.
    pub fn decode(mut bytes: &[u8]) -> Option<Ranges> {
        let mut ranges = Vec::new();
        let mut last = 0u64;
        while !bytes.is_empty() {
            let first = last.checked_add(read_varint(&mut bytes)?)?;
            last = first.checked_add(read_varint(&mut bytes)?)?;
            ranges.push((first, last));
        }
        Some(Ranges(ranges))
    }
}

fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0u64;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_can_be_decoded_and_searched() {
        let mut ranges = Ranges::default();
        for index in [3, 4, 5, 900, 901, 70_000_000_000] {
            ranges.push(index);
        }
        let bytes = ranges.encode();
        assert_eq!(Ranges::decode(&bytes), Some(ranges.clone()));
        assert_eq!(Ranges::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(ranges.from(4), [(4, 6), (900, 902), (70_000_000_000, 70_000_000_001)]);
        assert_eq!(ranges.from(902), [(70_000_000_000, 70_000_000_001)]);
        let mut near = Ranges::default();
        for index in [3, 4, 12, 23, 24] {
            near.push_with_gap(index, 8);
        }
        assert_eq!(near.from(0), [(3, 13), (23, 25)]);
        near.push_with_gap(24, 8);
        assert_eq!(near.from(0), [(3, 13), (23, 25)]);
    }
}
