//! Tests that the records of all released formats are read and written without loss. The README of
//! `tests/stored-formats` describes the data.

#[path = "../../../../tests/stored-formats/check.rs"]
mod check;
mod extract;

use std::collections::BTreeSet;
use std::fs;

use check::{Rewrite, rewrite};
use tenon_engine::Engine;
use tenon_engine::task_cache::CachedResult;
use tenon_replica::artifacts::ArtifactRecord;
use tenon_replica::command::Command;
use tenon_replica::history::{objects_from_json, objects_to_json};
use tenon_replica::replica::{Meta, ObjectRecord, RunRecord};

/// The kinds of records, each with the code that reads and writes it.
const KINDS: &[(&str, Rewrite)] = &[
    ("artifact", rewrite::<ArtifactRecord>),
    ("audit", rewrite::<tenon_node::audit::AuditLogEntry>),
    ("cached-task", rewrite::<CachedResult>),
    ("claims", rewrite_claims),
    ("command", rewrite::<Command>),
    ("directory-cache", rewrite::<tenon_replica::directory_caches::CacheRecord>),
    ("directory-cache-grant", rewrite::<tenon_replica::directory_caches::CacheGrant>),
    ("directory-cache-limits", rewrite::<tenon_replica::directory_caches::CacheLimits>),
    ("engine", rewrite_active_run),
    ("event", rewrite::<tenon_engine::Event>),
    ("external-secret", rewrite::<tenon_tekton::external_secret::ExternalSecret>),
    ("field-owners", rewrite::<tenon_kubernetes::apply::FieldOwners>),
    ("final-object", |json| objects_to_json(&objects_from_json(json).unwrap())),
    ("identity", rewrite::<tenon_node::identity::Identity>),
    ("key", rewrite::<tenon_replica::replica::KeyRecord>),
    ("kubernetes-access", rewrite::<tenon_tekton::connection::Connection>),
    ("listener-event", rewrite::<tenon_triggers::Event>),
    ("local-artifacts", rewrite::<Vec<ArtifactRecord>>),
    ("local-directory-caches", rewrite::<tenon_replica::directory_caches::LocalState>),
    ("local-run", rewrite::<tenon_history::Summary>),
    ("materials", rewrite::<tenon_intake::RunMaterials>),
    ("meta", rewrite::<Meta>),
    ("object", rewrite::<ObjectRecord>),
    ("object-AppWebhook", rewrite::<tenon_forge::AppWebhook>),
    ("object-Branches", rewrite::<tenon_forge::BranchSnapshot>),
    ("object-CommitChecks", rewrite::<tenon_checks::CommitChecks>),
    ("object-Connection", rewrite::<tenon_forge::Connection>),
    ("object-ConnectionState", rewrite::<tenon_forge::ConnectionState>),
    ("object-Contributor", rewrite::<tenon_forge::Contributor>),
    ("object-Delivery", rewrite::<tenon_forge::Delivery>),
    ("object-Head", rewrite::<tenon_checks::Head>),
    ("object-HeldRequest", rewrite::<tenon_forge::HeldRequest>),
    ("object-IdTokenIssuer", rewrite::<tenon_id_tokens::Issuer>),
    ("object-ListenerDelivery", rewrite::<tenon_git::listeners::ListenerDelivery>),
    ("object-ListenerPermissions", rewrite::<tenon_git::listeners::ListenerPermissions>),
    ("object-Repository", rewrite::<tenon_forge::Repository>),
    ("object-Schedule", rewrite::<tenon_schedule::Schedule>),
    ("object-ScheduledCommit", rewrite::<tenon_git::schedules::ScheduledCommit>),
    ("object-Sink", rewrite::<tenon_sinks::Sink>),
    ("object-SkippedTime", rewrite::<tenon_replica::retention::skipped::SkippedTime>),
    ("object-StatusRejection", rewrite::<tenon_git::repositories::StatusRejection>),
    ("remembered", rewrite::<Vec<CachedResult>>),
    ("resolved-reference", rewrite::<tenon_resolve::CacheEntry>),
    ("run", rewrite::<RunRecord>),
    ("trust", rewrite::<tenon_trust::Trust>),
];

/// The kinds of records whose types are private. A unit test in the crate of each type reads them.
const KINDS_OF_UNIT_TESTS: &[&str] = &[
    "agent-docker-attempt",
    "agent-image-uses",
    "agent-kubernetes-attempt",
    "agent-kubernetes-position",
    "agent-kubernetes-run",
    "agent-linux-attempt",
    "backup-header",
    "backup-manifest",
    "dev-cluster",
    "image",
    "image-name",
    "local-cancel",
    "local-decision",
    "local-request",
    "local-saved-directories",
    "object-Backup",
    "object-Badge",
    "run-number-scope",
    "token-uses",
];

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
        assert!(is_known || KINDS_OF_UNIT_TESTS.contains(&&*kind), "{}", file.display());
    }
}

#[test]
fn every_command_has_a_record() {
    let mut recorded = BTreeSet::new();
    for (_, file) in check::files().iter().filter(|(kind, _)| kind == "command") {
        for line in fs::read_to_string(file).unwrap().lines() {
            let record: serde_json::Map<_, _> = serde_json::from_str(line).unwrap();
            recorded.extend(record.into_iter().map(|(name, _)| name));
        }
    }

    // The error for an unknown variant lists the names of all variants, each between backticks.
    let error = serde_json::from_str::<Command>(r#""?""#).unwrap_err().to_string();
    let names: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
    assert!(names.contains(&"Submit"), "cannot find the names of the commands in: {error}");
    for name in names {
        assert!(
            recorded.contains(name),
            "the command {name} has no record, so no test protects the names of its fields; add \
             the line {{\"{name}\":{{\"time\":\"2026-01-02T03:04:05.678Z\",...}}}} to \
             tests/stored-formats/unreleased/command.ndjson (create the file if necessary), with \
             a value other than the default for every field"
        );
    }
}
