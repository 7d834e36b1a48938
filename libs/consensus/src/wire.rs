//! Checks protobuf messages before the protobuf library decodes them.
//!
//! The decoder of the library processes unknown nested groups recursively without a limit
//! (RUSTSEC-2024-0437). The messages of this crate contain no groups, so all messages with groups
//! are rejected. Known messages have at most four levels, and unknown fields are skipped.

/// The type of an encoded protobuf message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProtoType {
    Message,
    Entry,
    Snapshot,
    SnapshotMetadata,
    ConfState,
    ConfChange,
    ConfChangeSingle,
}

impl ProtoType {
    /// Returns the type of the message that a field contains, or `None` if the field contains no
    /// message.
    fn nested_type(self, field: u64) -> Option<ProtoType> {
        match (self, field) {
            (ProtoType::Message, 7) => Some(ProtoType::Entry),
            (ProtoType::Message, 9) => Some(ProtoType::Snapshot),
            (ProtoType::Snapshot, 2) => Some(ProtoType::SnapshotMetadata),
            (ProtoType::SnapshotMetadata, 1) => Some(ProtoType::ConfState),
            (ProtoType::ConfChange, 2) => Some(ProtoType::ConfChangeSingle),
            _ => None,
        }
    }
}

/// Returns `Ok` if the protobuf library can safely decode the bytes, or else a description of the
/// problem.
pub(crate) fn check(mut bytes: &[u8], kind: ProtoType) -> Result<(), &'static str> {
    while !bytes.is_empty() {
        let key = read_varint(&mut bytes)?;
        match key & 7 {
            0 => drop(read_varint(&mut bytes)?),
            1 => drop(take_bytes(&mut bytes, 8)?),
            2 => {
                let length = read_varint(&mut bytes)?;
                let content = take_bytes(&mut bytes, length)?;
                if let Some(inner) = kind.nested_type(key >> 3) {
                    check(content, inner)?;
                }
            }
            5 => drop(take_bytes(&mut bytes, 4)?),
            _ => return Err("it contains a field of an unsupported type"),
        }
    }
    Ok(())
}

fn read_varint(bytes: &mut &[u8]) -> Result<u64, &'static str> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = take_bytes(bytes, 1)?[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err("it contains an invalid number")
}

fn take_bytes<'a>(bytes: &mut &'a [u8], length: u64) -> Result<&'a [u8], &'static str> {
    let length = usize::try_from(length).map_err(|_| "it is incomplete")?;
    let (taken, rest) = bytes.split_at_checked(length).ok_or("it is incomplete")?;
    *bytes = rest;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_groups_are_rejected() {
        // Field 99 is a group that contains another group, and so on.
        let bytes = [0x9b, 0x06].repeat(200_000);
        assert!(check(&bytes, ProtoType::Message).is_err());
        let mut inside = vec![0x3a, 0x02, 0x9b, 0x06];
        assert!(check(&inside, ProtoType::Message).is_err());
        // The content of an unknown field is never decoded as a message, so it is accepted.
        inside[0] = 0x62;
        assert_eq!(check(&inside, ProtoType::Message), Ok(()));
    }

    #[test]
    fn incomplete_messages_are_rejected() {
        for bytes in [&[0x3a, 0x05, 0x08][..], &[0x08], &[0xff; 11], &[0x09, 1, 2]] {
            assert!(check(bytes, ProtoType::Message).is_err(), "{bytes:?}");
        }
        assert_eq!(check(&[], ProtoType::Message), Ok(()));
    }
}
