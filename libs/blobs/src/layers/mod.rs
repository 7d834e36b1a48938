//! Layers, which let several copies of a directory be changed independently and merged afterwards.
//!
//! A *layer* is a snapshot that contains only the changes of one copy ([`save_layer`]). The content,
//! the mode, the owner and the time of an entry change separately. An attribute with a reserved name
//! says which of them a layer has changed, or that it has removed the entry. A layer for a directory
//! that started empty has no such attributes, and is therefore an ordinary snapshot too.
//!
//! [`merge`] applies layers to a snapshot. It reads only manifests.

mod caches;
mod git_index;
mod merge;
mod register;
mod save;
mod tree;

pub use merge::{Conflict, MergedSnapshot, merge};
pub use save::save_layer;

use crate::manifest::Meta;

/// The name of the attribute with the [`Marks`] of an entry. A file cannot have it, because Linux
/// has no namespace `tenon` for attributes.
const MARKS_ATTRIBUTE: &[u8] = b"tenon.marks";

/// How an entry of a layer differs from a new entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Marks(u8);

impl Marks {
    /// The content is unchanged, and the layer does not contain it.
    const SAME_CONTENT: Marks = Marks(1);
    /// The mode is unchanged.
    const SAME_MODE: Marks = Marks(2);
    /// The entry no longer exists.
    const REMOVED: Marks = Marks(4);
    /// The entry was a directory, and its whole content no longer exists.
    const CLEARED: Marks = Marks(8);
    /// The owner and the attributes are unchanged.
    const SAME_OWNER: Marks = Marks(16);

    fn has(self, mark: Marks) -> bool {
        self.0 & mark.0 != 0
    }

    #[must_use]
    fn with_if(self, mark: Marks, condition: bool) -> Marks {
        if condition { Marks(self.0 | mark.0) } else { self }
    }

    fn add_to(self, meta: &mut Meta) {
        if self != Marks::default() {
            meta.xattrs.push((MARKS_ATTRIBUTE.to_vec(), vec![self.0]));
            meta.xattrs.sort();
        }
    }

    fn take_from(meta: &mut Meta) -> Marks {
        let taken = meta.xattrs.extract_if(.., |(name, _)| name == MARKS_ATTRIBUTE).last();
        Marks(taken.and_then(|(_, value)| value.first().copied()).unwrap_or_default())
    }
}
