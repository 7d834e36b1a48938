//! Recognizes the files of a Git repository, including those of its submodules and worktrees.

use super::tree::TreePath;

/// The lengths in bytes of object IDs with SHA-1 and SHA-256.
const ID_LENGTHS: [usize; 2] = [20, 32];
/// The flag of an entry that has two more bytes of flags, in the first byte of its flags.
const EXTENDED_FLAG: u8 = 0x40;

/// Returns the names that follow `.git`, or the name of a bare repository, in a path.
fn names_in_repository(path: &TreePath) -> Option<Vec<&[u8]>> {
    let mut names = path.names();
    names.find(|name| name.ends_with(b".git"))?;
    Some(names.collect())
}

pub(super) fn is_in_repository(path: &TreePath) -> bool {
    path.names().any(|name| name == b".git")
}

pub(super) fn is_index(path: &TreePath) -> bool {
    path.name() == b"index" && names_in_repository(path).is_some()
}

/// Returns whether a file is named after the hash of its uncompressed content.
pub(super) fn is_loose_object(path: &TreePath) -> bool {
    let is_hash = |name: &[u8]| ID_LENGTHS.contains(&(name.len() / 2 + 1));
    let names = names_in_repository(path).unwrap_or_default();
    matches!(names[..], [.., b"objects", [_, _], name] if is_hash(name))
}

/// Returns whether an entry only records which commands have run.
pub(super) fn is_record(path: &TreePath) -> bool {
    match &names_in_repository(path).unwrap_or_default()[..] {
        [b"logs", b"HEAD" | b"refs", ..] | [b"FETCH_HEAD" | b"ORIG_HEAD"] => true,
        // The name of a submodule can contain slashes.
        [b"modules" | b"worktrees", _, rest @ ..] => {
            matches!(rest, [.., b"FETCH_HEAD" | b"ORIG_HEAD"])
                || rest.windows(2).any(|pair| matches!(pair, [b"logs", b"HEAD" | b"refs"]))
        }
        _ => false,
    }
}

/// Returns the part of an index that describes the staged files, or `None` for another format.
///
/// An index also contains the inode numbers and times of the files, so it differs in each copy.
pub(super) fn staged_files(index: &[u8]) -> Option<Vec<u8>> {
    ID_LENGTHS.into_iter().find_map(|id_length| staged(index, id_length))
}

/// Returns the modes, object IDs, flags and paths in an index. `None` if it has another format.
fn staged(index: &[u8], id_length: usize) -> Option<Vec<u8>> {
    let mut rest = index.strip_prefix(b"DIRC")?;
    let mut read_number = || Some(u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?));
    let (version, count) = (read_number()?, read_number()?);
    let mut staged = Vec::new();
    for _ in 0..count {
        let before = rest.len();
        // The mode is between the times and the inode number, and the owner and the size.
        staged.extend(&rest.split_off(..40)?[24..28]);
        let id_and_flags = rest.split_off(..id_length + 2)?;
        staged.extend(id_and_flags);
        if id_and_flags[id_length] & EXTENDED_FLAG != 0 {
            staged.extend(rest.split_off(..2)?);
        }
        if version >= 4 {
            // The path begins with a number of variable length, which can contain a zero.
            staged.extend(rest.split_off(..=rest.iter().position(|byte| *byte < 0x80)?)?);
        }
        staged.extend(rest.split_off(..=rest.iter().position(|byte| *byte == 0)?)?);
        if version < 4 {
            let length = before - rest.len();
            let padding = rest.split_off(..length.next_multiple_of(8) - length)?;
            padding.iter().all(|byte| *byte == 0).then_some(())?;
        }
    }
    // The extensions must end at the checksum, or else the length of the IDs was wrong.
    while rest.len() > id_length {
        let header = rest.split_off(..8)?;
        let length = u32::from_be_bytes(header[4..].try_into().ok()?);
        let content = rest.split_off(..usize::try_from(length).ok()?)?;
        // Optional extensions, such as caches, begin with a capital letter.
        if !header[0].is_ascii_uppercase() {
            staged.extend(content);
        }
    }
    (rest.len() == id_length).then_some(staged)
}
