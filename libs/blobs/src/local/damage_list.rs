//! Remembers damaged chunks across restarts, because the trailers of their packs still list them.
//!
//! The file `damaged` contains the IDs of these chunks. It is only a hint: when the store is opened,
//! it reads each of them again. A chunk that was stored again, or whose pack was copied back from a
//! backup, is therefore available.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use super::LocalStore;
use crate::{ChunkId, ChunkStore as _, Error, Result};

const FILE_NAME: &str = "damaged";

impl LocalStore {
    /// Adds a chunk to the list.
    pub(super) fn remember_damage(&self, id: ChunkId) -> io::Result<()> {
        let path = self.dir.join(FILE_NAME);
        let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
        file.write_all(&id.0)?;
        file.sync_data()
    }

    /// Removes the listed chunks from the index if they are still damaged, and the others from the list.
    pub(super) fn recheck_damage(&self) -> Result<()> {
        let path = self.dir.join(FILE_NAME);
        let content = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            content => content.map_err(Error::io("read", &path))?,
        };
        std::fs::remove_file(&path).map_err(Error::io("remove", &path))?;
        let ids: BTreeSet<ChunkId> =
            content.chunks(size_of::<ChunkId>()).filter_map(ChunkId::from_bytes).collect();
        // Reading a damaged chunk adds it to a new list. Other errors are left to its next reader.
        ids.into_iter().for_each(|id| _ = self.get(&[id]));
        Ok(())
    }
}
