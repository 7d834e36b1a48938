//! Measures files with holes.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Returns whether a file with holes has at least `bytes` of data. This can move its position.
///
/// Its blocks alone do not tell, because XFS reserves further ones after the end of a growing file.
pub fn has_data_of_size(file: &File, bytes: u64) -> bool {
    if !file.metadata().is_ok_and(|found| found.blocks() * 512 >= bytes) {
        return false;
    }
    let (mut total, mut offset) = (0, 0);
    while total < bytes {
        let range = seek(file, SeekFrom::Data(offset))
            .and_then(|start| Ok(start..seek(file, SeekFrom::Hole(start))?));
        match range {
            Ok(data) if !data.is_empty() => {
                total += data.end - data.start;
                offset = data.end;
            }
            Err(Errno::NXIO) => return false,
            Ok(_) | Err(_) => break,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use rustix::fs::{FallocateFlags, fallocate};

    use super::*;

    #[test]
    fn neither_holes_nor_reserved_blocks_are_data() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![1; 2 << 20]).unwrap();
        let keep_size = FallocateFlags::KEEP_SIZE;
        fallocate(&file, keep_size, 2 << 20, 2 << 20).unwrap();
        fallocate(&file, keep_size | FallocateFlags::PUNCH_HOLE, 0, 1 << 20).unwrap();
        assert!(has_data_of_size(&file, 1 << 20));
        assert!(!has_data_of_size(&file, 2 << 20));
    }
}
