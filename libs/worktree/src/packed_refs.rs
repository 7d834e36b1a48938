//! Merges the references of a repository into one file `packed-refs`, as `git clone` leaves them.

use std::collections::BTreeMap;

/// Without the trait `peeled`, Git resolves the tags that have no line with `^` itself.
const HEADER: &[u8] = b"# pack-refs with: sorted \n";
/// References with these prefixes belong to one working tree. Git ignores them in `packed-refs`.
const UNPACKED_PREFIXES: [&[u8]; 3] = [b"refs/bisect/", b"refs/rewritten/", b"refs/worktree/"];

/// The lines of `packed-refs`, by the name of the reference.
#[derive(Default)]
pub struct PackedRefs(BTreeMap<Vec<u8>, Vec<u8>>);

impl PackedRefs {
    /// Adds the reference in a file. Returns false if it cannot be packed, for example because it is
    /// symbolic. `id_digits` is the length of the repository's object IDs.
    pub fn add_loose(&mut self, name: &[u8], content: &[u8], id_digits: usize) -> bool {
        let id = content.trim_ascii_end();
        let can_pack = id.len() == id_digits
            && id.iter().all(u8::is_ascii_hexdigit)
            && name.iter().all(|byte| *byte > b' ')
            && !UNPACKED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if can_pack {
            self.0.insert(name.to_vec(), [id, b" ", name, b"\n"].concat());
        }
        can_pack
    }

    /// Adds the references in an existing `packed-refs` that have no newer value.
    pub fn add_packed(&mut self, text: &[u8]) {
        let mut lines = text.split(|byte| *byte == b'\n').peekable();
        while let Some(line) = lines.next() {
            let peeled = lines.next_if(|next| next.starts_with(b"^"));
            let space = line.iter().position(|byte| *byte == b' ');
            let Some(space) = space.filter(|_| !line.starts_with(b"#")) else { continue };
            self.0.entry(line[space + 1..].to_vec()).or_insert_with(|| {
                peeled.map_or_else(
                    || [line, b"\n"].concat(),
                    |peeled| [line, b"\n", peeled, b"\n"].concat(),
                )
            });
        }
    }

    pub fn remove(&mut self, name: &[u8]) {
        self.0.remove(name);
    }

    /// Returns the content of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut text = HEADER.to_vec();
        self.0.values().for_each(|lines| text.extend_from_slice(lines));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loose_references_replace_packed_ones_with_their_peeled_values() {
        let mut packed = PackedRefs::default();
        assert!(packed.add_loose(b"refs/tags/b", b"cc\n", 2));
        for (name, content) in [
            ("refs/a", "ref: refs/b\n"),
            ("refs/a", ""),
            ("refs/a\nb", "cc"),
            ("refs/bisect/a", "cc"),
        ] {
            assert!(!packed.add_loose(name.as_bytes(), content.as_bytes(), 2), "{name}");
        }
        packed.add_packed(b"# pack-refs with: peeled\naa refs/tags/b\n^bb\n11 refs/tags/a\n^22\n");
        assert_eq!(packed.encode(), [HEADER, b"11 refs/tags/a\n^22\ncc refs/tags/b\n"].concat());
    }
}
