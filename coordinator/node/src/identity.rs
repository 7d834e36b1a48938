//! The identity of a node, which is stored when the node creates or joins a cluster.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tenon_journal::disk::Disk;
use tenon_replica::replica::Member;
use tenon_replica::{Error, Result};

/// The name of the file with the node's identity in the data directory.
const IDENTITY_FILE: &str = "node.json";

/// The identity of a coordinator, which is stored in the file `node.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The ID of the cluster.
    pub cluster: String,
    /// The Raft ID of the node. No other node ever gets the same ID. If the node loses its data, it
    /// gets a new one.
    pub node: u64,
    /// The name of the node.
    pub name: String,
    /// Whether the node is the first member of the cluster, and creates its initial state.
    pub first: bool,
    /// The cluster's members at the time this node joined. The node uses their URLs until it has
    /// received the replicated state.
    pub peers: BTreeMap<u64, Member>,
}

impl Identity {
    /// Reads the identity from a data directory. `None` if the node belongs to no cluster yet.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>> {
        let path = dir.join(IDENTITY_FILE);
        if !disk.exists(&path) {
            return Ok(None);
        }
        let bytes = disk.read(&path).map_err(Error::io("read", &path))?;
        let identity = serde_json::from_slice(&bytes);
        identity.map(Some).map_err(|error| Error::Record(format!("{}: {error}", path.display())))
    }

    /// Durably writes the identity to a data directory.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<()> {
        disk.create_dir_all(dir).map_err(Error::io("create", dir))?;
        let path = dir.join(IDENTITY_FILE);
        let bytes = serde_json::to_vec_pretty(self)
            .expect("an identity has string keys only, so it is always valid JSON");
        disk.write_atomically(&path, &bytes).map_err(Error::io("write", &path))
    }
}
