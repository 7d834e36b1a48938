//! Tests which changes a watching client receives, and with which versions.

use serde_json::{Value, json};
use tenon_engine::{RunId, Time};
use tenon_kubernetes::ResourceVersion;
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::watch::WatchEventType;
use tenon_replica::replica::{ObjectKey, StoredObject};

use super::CachedObject;
use super::load::{convert_stored, load_stored};
use super::state::{CacheChange, CacheState, ObjectSource, SourceObjects};

fn run(number: u128) -> ObjectSource {
    ObjectSource::Run(RunId(ulid::Ulid(number)))
}

fn object(kind: &str, name: &str, uid: &str, content: &str) -> Value {
    let metadata = json!({"namespace": "default", "name": name, "uid": uid});
    json!({"kind": kind, "metadata": metadata, "status": content})
}

fn found(source: ObjectSource, newest_index: u64, objects: Vec<Value>) -> SourceObjects {
    SourceObjects { source, newest_index, objects, packed: None, is_over: false }
}

/// Returns the changes that a client receives if it knows everything up to the log index `after`:
/// the kind of change, the name of the object, and its content.
fn changes_after(state: &CacheState, after: u64) -> Vec<(char, String, String)> {
    let place = state.position_after(after).unwrap();
    let mut told = Vec::new();
    for kind in ["PipelineRun", "TaskRun"] {
        for (_, entry) in state.changes(place, kind, "default").unwrap() {
            let CacheChange { key, newest_index, before, after: now, .. } = &**entry;
            if *newest_index > after {
                let (sign, shown) = match (before, now) {
                    (None, Some(now)) => ('+', now),
                    (Some(_), Some(now)) => ('=', now),
                    (before, _) => ('-', before.as_ref().unwrap()),
                };
                let content = shown.value()["status"].as_str().unwrap().to_owned();
                told.push((sign, key.name.clone(), content));
            }
        }
    }
    told
}

fn change(sign: char, name: &str, content: &str) -> (char, String, String) {
    (sign, name.to_owned(), content.to_owned())
}

#[test]
fn a_returning_client_receives_exactly_the_changes_since_its_version() {
    let begun = vec![object("PipelineRun", "a", "1", "begun")];
    let mut state = CacheState::new(10, 0, vec![found(run(1), 8, begun)]);
    assert_eq!(changes_after(&state, 10), []);
    assert!(state.position_after(9).is_none(), "changes before the initial index are unknown");
    let same = || object("PipelineRun", "a", "1", "begun");
    let child = |content| object("TaskRun", "a-t", "2", content);
    state.apply(12, vec![found(run(1), 12, vec![same(), child("waits")])]);
    state.apply(15, vec![found(run(1), 14, vec![same(), child("runs")])]);
    assert_eq!(
        changes_after(&state, 10),
        [change('+', "a-t", "waits"), change('=', "a-t", "runs")]
    );
    assert_eq!(changes_after(&state, 12), [change('=', "a-t", "runs")]);
    assert_eq!(changes_after(&state, 15), []);
    // A client comes from another coordinator, which has read its objects at index 13. This
    // coordinator has read index 14 and 15 together, so the client needs the change.
    assert_eq!(changes_after(&state, 13), [change('=', "a-t", "runs")]);
    state.apply(20, vec![found(run(1), 20, Vec::new())]);
    assert_eq!(changes_after(&state, 15), [change('-', "a", "begun"), change('-', "a-t", "runs")]);
}

#[test]
fn versions_increase_and_the_last_change_completes_an_update() {
    let mut state = CacheState::new(1, 0, Vec::new());
    let objects = |content| {
        vec![object("PipelineRun", "a", "1", content), object("TaskRun", "t", "2", content)]
    };
    state.apply(5, vec![found(run(1), 5, objects("one"))]);
    state.apply(9, vec![found(run(1), 9, objects("two"))]);
    let place = state.position_after(1).unwrap();
    let mut versions: Vec<ResourceVersion> = ["PipelineRun", "TaskRun"]
        .iter()
        .flat_map(|kind| state.changes(place, kind, "").unwrap())
        .map(|(_, entry)| entry.version)
        .collect();
    versions.sort_unstable();
    let seen: Vec<u64> = versions.iter().map(|version| version.seen()).collect();
    assert_eq!(seen, [1, 5, 5, 9]);
    assert!(versions.windows(2).all(|pair| pair[0] < pair[1]), "{versions:?}");
    let key = ObjectKey::new("TaskRun", "default", "t");
    let shown = state.get(&key).unwrap();
    assert_eq!(
        shown.value()["metadata"]["resourceVersion"],
        ResourceVersion::complete(9).to_string()
    );
}

#[test]
fn a_new_run_replaces_an_older_one_with_the_same_name() {
    let of = |uid, content, child| {
        vec![object("PipelineRun", "a", uid, content), object("TaskRun", child, uid, content)]
    };
    let mut state = CacheState::new(1, 0, vec![found(run(1), 1, of("1", "old", "a-x"))]);
    state.apply(3, vec![found(run(2), 3, of("2", "new", "a-y"))]);
    let changes = changes_after(&state, 1);
    let wanted = [
        change('-', "a", "old"),
        change('+', "a", "new"),
        change('-', "a-x", "old"),
        change('+', "a-y", "new"),
    ];
    assert_eq!(changes, wanted);
    assert_eq!(state.list("TaskRun", "").count(), 1);
}

#[test]
fn objects_that_are_newer_than_the_initial_index_are_sent_as_changes() {
    let state =
        CacheState::new(10, 7, vec![found(run(1), 12, vec![object("PipelineRun", "a", "1", "x")])]);
    assert_eq!(changes_after(&state, 10), [change('=', "a", "x")]);
    assert_eq!(changes_after(&state, 12), []);
    assert_eq!(state.end(), 8);
    assert!(
        state.changes(6, "PipelineRun", "").is_none(),
        "changes before the first position are missing"
    );
}

#[test]
fn large_ended_runs_are_evicted_early() {
    let mut state = CacheState::new(1, 0, Vec::new());
    for number in 1..=4_u8 {
        let name = number.to_string();
        let objects = vec![object("PipelineRun", &name, &name, &"x".repeat(10 << 20))];
        let ended = SourceObjects { is_over: true, ..found(run(number.into()), 2, objects) };
        state.apply(2, vec![ended]);
        state.remove_old_runs();
    }
    assert_eq!(state.runs().map(ObjectSource::Run).collect::<Vec<_>>(), [run(2), run(3), run(4)]);
}

#[test]
fn the_size_of_an_object_includes_the_memory_of_its_small_maps() {
    let size =
        |item: Value| CachedObject::new(vec![item; 1000].into(), ResourceVersion::complete(1)).size;
    // The first node of a map has room for eleven entries.
    let node_bytes = 11 * (size_of::<String>() + size_of::<Value>());
    assert!(size(json!({"a": 0})) - size(json!(0)) >= 1000 * node_bytes);
}

#[test]
fn an_event_text_that_is_much_larger_than_its_object_is_not_cached() {
    for (content, expected_writes) in [("x", 1), ("\u{1}", 2)] {
        let value = object("TaskRun", "a", "1", &content.repeat(10_000));
        let cached = CachedObject::new(value, ResourceVersion::complete(1));
        let mut writes = 0;
        for _ in 0..2 {
            cached.event_text((WatchEventType::Added, "v1", ResponseFormat::Json), || {
                writes += 1;
                cached.value().to_string().into()
            });
        }
        assert_eq!(writes, expected_writes, "{content:?}");
    }
}

#[test]
fn a_definition_is_kept_as_text_and_keeps_its_content_and_versions() {
    let key = ObjectKey::new("Pipeline", "default", "p");
    let stored = |version: u64| {
        let params = vec![json!({"name": "PARAMETER", "value": version}); 100];
        let metadata = json!({"labels": {"a": "b"}, "annotations": {"c": "d"}});
        let content = json!({"metadata": metadata, "spec": {"params": params}}).into();
        StoredObject { key: key.clone(), uid: "1".to_owned(), created: Time(0), version, content }
    };
    let whole = |version| convert_stored(stored(version), "").objects.remove(0);
    let with_version = |value, index| CachedObject::new(value, ResourceVersion::complete(index));
    let mut state = CacheState::new(1, 0, vec![load_stored(stored(1), "")]);
    let first = state.get(&key).unwrap().clone();
    assert_eq!(first.value(), with_version(whole(1), 1).value());
    assert_eq!(first.outline()["metadata"]["labels"]["a"], "b");
    assert!(first.kept_bytes() * 10 < first.size, "{} {}", first.kept_bytes(), first.size);
    assert!(first.equals(&whole(1)) && !first.equals(&whole(2)));

    state.apply(2, vec![load_stored(stored(2), "")]);
    state.apply(3, vec![load_stored(stored(2), "")]);
    state.apply(4, vec![found(ObjectSource::Stored(key.clone()), 4, Vec::new())]);
    let changes: Vec<_> = state.changes(0, "Pipeline", "").unwrap().collect();
    let [(_, modified), (_, deleted)] = changes[..] else { panic!("{changes:?}") };
    assert_eq!(modified.after.as_ref().unwrap().value(), with_version(whole(2), 2).value());
    assert_eq!(deleted.deleted_object().unwrap().value(), with_version(whole(2), 4).value());
}
