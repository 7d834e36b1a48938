//! A function that changes the attributes with which a save records entries.

use std::fmt;
use std::sync::Arc;

use crate::Meta;

/// Changes the attributes of each saved entry. The default changes nothing.
#[derive(Clone, Default)]
pub struct MetaEditor(Option<Arc<Edit>>);

type Edit = dyn Fn(&mut Meta, bool) + Send + Sync;

impl MetaEditor {
    /// Creates an editor from a function, whose second argument says whether the entry is a directory.
    pub fn new(edit: impl Fn(&mut Meta, bool) + Send + Sync + 'static) -> MetaEditor {
        MetaEditor(Some(Arc::new(edit)))
    }

    pub(crate) fn edit(&self, meta: &mut Meta, is_directory: bool) {
        if let Some(edit) = &self.0 {
            edit(meta, is_directory);
        }
    }
}

impl fmt::Debug for MetaEditor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetaEditor").finish_non_exhaustive()
    }
}
