//! Tests that the records of all released formats are read and written without loss. The README of
//! `tests/stored-formats` describes the data.

#[path = "../../../../tests/stored-formats/check.rs"]
mod check;
mod extract;

use check::{Rewrite, rewrite};
use tenon_engine::Engine;
use tenon_engine::task_cache::CachedResult;
use tenon_replica::artifacts::ArtifactRecord;
use tenon_replica::history::{objects_from_json, objects_to_json};
use tenon_replica::replica::{Meta, ObjectRecord, RunRecord};

/// The kinds of records, each with the code that reads and writes it.
const KINDS: &[(&str, Rewrite)] = &[
    ("artifact", rewrite::<ArtifactRecord>),
    ("audit", rewrite::<tenon_node::audit::AuditLogEntry>),
    ("claims", rewrite_claims),
    ("command", rewrite::<tenon_replica::command::Command>),
    ("engine", rewrite_active_run),
    ("event", rewrite::<tenon_engine::Event>),
    ("final-object", |json| objects_to_json(&objects_from_json(json).unwrap())),
    ("identity", rewrite::<tenon_node::identity::Identity>),
    ("key", rewrite::<tenon_replica::replica::KeyRecord>),
    ("local-artifacts", rewrite::<Vec<ArtifactRecord>>),
    ("local-run", rewrite::<tenon_history::Summary>),
    ("materials", rewrite::<tenon_intake::RunMaterials>),
    ("meta", rewrite::<Meta>),
    ("object", rewrite::<ObjectRecord>),
    ("object-IdTokenIssuer", rewrite::<tenon_id_tokens::Issuer>),
    ("object-Repository", rewrite::<tenon_forge::Repository>),
    ("object-Schedule", rewrite::<tenon_schedule::Schedule>),
    ("object-Sink", rewrite::<tenon_sinks::Sink>),
    ("remembered", rewrite::<Vec<CachedResult>>),
    ("run", rewrite::<RunRecord>),
    ("trust", rewrite::<tenon_trust::Trust>),
];

/// The kinds of records that this test skips. Their types are private to `tenon-commands`, so that
/// crate tests them.
const KINDS_OF_COMMAND_LINE: [&str; 2] = ["local-request", "local-saved-directories"];

fn rewrite_active_run(json: &[u8]) -> Vec<u8> {
    let mut engine = Engine::new();
    let run = engine.import(&[&[extract::ENGINE_VERSION], json].concat()).unwrap();
    engine.export(run).unwrap().split_off(1)
}

fn rewrite_claims(json: &[u8]) -> Vec<u8> {
    let mut engine = Engine::new();
    engine.import_claims(json).unwrap();
    // The engine only exports its claims after a change. Creating an existing claim counts as one.
    let key = engine.shared_claims().next().unwrap().0.to_owned();
    let (namespace, name) = key.split_once('/').unwrap();
    engine.make_claim(tenon_engine::Time(0), namespace, name, None);
    engine.export_claims().unwrap()
}

#[test]
fn records_of_released_formats_lose_nothing() {
    check::assert_nothing_is_lost(KINDS);
}

#[test]
fn every_kind_of_record_is_tested() {
    for (kind, file) in check::files() {
        let is_known = KINDS.iter().any(|(known, _)| *known == kind);
        assert!(is_known || KINDS_OF_COMMAND_LINE.contains(&&*kind), "{}", file.display());
    }
}
