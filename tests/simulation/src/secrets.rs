//! Simulated runs with a Secret. Each leader must build a search index for it, which takes time.

use serde_json::json;
use tenon_engine::RunId;
use tenon_replica::seal::SealKey;

use crate::queue::{Micros, SECOND};

/// The longest time for building an index. Agents often reach a new leader sooner.
pub const MAX_INDEX_TIME: Micros = SECOND;

/// Returns the key with which all nodes encrypt Secrets.
pub fn cluster_key() -> SealKey {
    SealKey::new([7; 32])
}

/// Returns the encrypted materials of a run. Every eighth run has a Secret of its own.
pub fn sealed_materials(run: RunId) -> Vec<u8> {
    if !crate::trace::hash_of(run.to_string()).is_multiple_of(8) {
        return Vec::new();
    }
    let secret = json!({"metadata": {"name": "key"}, "stringData": {"key": format!("key{run}")}});
    let materials = json!({"config_maps": {}, "secrets": {"key": secret}});
    let materials = serde_json::from_value(materials).expect("the materials are valid");
    cluster_key().seal(run, &materials)
}
