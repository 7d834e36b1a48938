//! Tests of the limits of the cache.

use super::*;
use crate::RunId;
use crate::task_cache::cached_result::{MAX_UNUSED_MS, SnapshotBase};
use crate::task_cache::{InputsKey, Snapshot, TaskTraits};

/// Creates a result that is stored at the time `number`, with the snapshot `s<number>`.
fn result(namespace: &str, number: i64, bytes: u64) -> CachedResult {
    let snapshot = Snapshot { id: format!("s{number}"), bytes };
    CachedResult {
        key: format!("{number:04}"),
        namespace: namespace.to_owned(),
        task: "t".to_owned(),
        run: RunId::default(),
        task_run: "r-t".to_owned(),
        stored: Time(number),
        used: Time(number),
        hits: 0,
        placed: Time(number),
        fingerprints: Default::default(),
        images: BTreeMap::new(),
        steps: Vec::new(),
        bytes: 1,
        workspaces: [("w".to_owned(), snapshot)].into(),
        artifacts: Vec::new(),
        tests: None,
        bases: BTreeMap::new(),
        has_namespace_limits: true,
        lost: BTreeSet::new(),
        inputs: None,
        duration_ms: None,
        traits: None,
    }
}

/// Creates a result whose task has changed the snapshot `s<base>` into `s<snapshot>`.
fn continuing(number: i64, [base, snapshot]: [i64; 2], bytes: u64, new_bytes: u64) -> CachedResult {
    let base = SnapshotBase { id: format!("s{base}"), new_bytes };
    CachedResult {
        workspaces: result("a", snapshot, bytes).workspaces,
        bases: [("w".to_owned(), base)].into(),
        ..result("a", number, 0)
    }
}

fn of_main_branch(result: CachedResult) -> CachedResult {
    let scope = Some("main".to_owned());
    let main = TaskTraits { main_scope: scope.clone(), scope, ..TaskTraits::default() };
    CachedResult { traits: Some(Box::new(main)), ..result }
}

fn table(namespace_tasks: u64, total_tasks: u64) -> ResultTable {
    let (namespace_bytes, total_bytes) = (10_000, 15_000);
    ResultTable::new(TaskLimits { namespace_tasks, total_tasks, namespace_bytes, total_bytes }, [])
}

fn numbers(table: &ResultTable) -> Vec<i64> {
    table.values().map(|result| result.stored.0).collect()
}

/// Returns the counted size of all files, and checks that a reloaded table counts the same.
fn file_bytes(table: &ResultTable) -> u128 {
    let reloaded = ResultTable::new(table.limits, table.values().cloned());
    assert_eq!((reloaded.totals, &reloaded.rankings), (table.totals, &table.rankings));
    table.totals[2]
}

#[test]
fn a_namespace_only_evicts_its_own_least_recently_used_results() {
    let mut table = table(3, 100);
    table.add(result("b", 0, 1));
    (1..4).for_each(|number| table.add(result("a", number, 1)));
    table.change("0001", |result| result.record_use(Time(4)));
    table.add(result("a", 5, 1));
    assert_eq!(numbers(&table), [0, 1, 3, 5]);
    table.add(result("a", 6, 10_001));
    assert_eq!(numbers(&table), [0, 1, 3, 5], "a result that cannot fit evicts nothing");
    table.add(result("a", 7, 9_999));
    assert_eq!(numbers(&table), [0, 5, 7]);
    table.add(result("c", 6 + MAX_UNUSED_MS, 1));
    assert_eq!(numbers(&table), [7, 6 + MAX_UNUSED_MS]);
}

#[test]
fn the_fullest_namespace_gives_way_in_a_full_cluster() {
    let mut table = table(5, 5);
    table.add(result("large", 0, 9_000));
    (1..5).for_each(|number| table.add(result("many", number, 1)));
    table.add(result("new", 5, 1));
    assert_eq!(numbers(&table), [0, 2, 3, 4, 5]);
    table.add(result("new", 6, 7_000));
    assert_eq!(numbers(&table), [3, 4, 5, 6]);
}

#[test]
fn main_branches_keep_their_results_and_leave_room_for_others() {
    let mut table = table(4, 100);
    (0..5).for_each(|number| table.add(of_main_branch(result("a", number, 1))));
    (5..9).for_each(|number| table.add(result("a", number, 1)));
    assert_eq!(numbers(&table), [2, 3, 4, 8]);
}

#[test]
fn shared_files_count_once_and_still_count_after_an_eviction() {
    let mut table = table(100, 100);
    table.add(result("a", 0, 1_000));
    (1..22).for_each(|number| table.add(continuing(number, [0, 0], 1_000, 0)));
    assert_eq!(file_bytes(&table), 1_000);
    table.add(continuing(30, [0, 30], 1_100, 100));
    table.add(continuing(31, [0, 31], 1_200, 200));
    table.add(continuing(32, [30, 32], 1_150, 50));
    assert_eq!(file_bytes(&table), 1_350);
    (0..22).for_each(|number| drop(table.remove(&format!("{number:04}"))));
    assert_eq!(file_bytes(&table), 1_350);
    table.remove("0030");
    table.remove("0031");
    assert_eq!(file_bytes(&table), 1_150);
    table.remove("0032");
    assert!(file_bytes(&table) == 0 && table.namespaces.is_empty());
}

#[test]
fn files_that_were_not_uploaded_again_still_count() {
    let mut table = table(100, 100);
    table.add(continuing(1, [2, 1], 1_000, 0));
    table.add(continuing(2, [1, 2], 1_000, 0));
    assert!(file_bytes(&table) >= 1_000, "two snapshots continue each other");
    table.add(continuing(3, [1, 3], 5_000, 0));
    assert!(file_bytes(&table) >= 5_000);
}

#[test]
fn each_base_key_keeps_its_latest_results() {
    let mut table = table(100, 100);
    for number in 0..20 {
        let inputs = Some(InputsKey { base_key: "base".to_owned(), digest: number.to_string() });
        table.add(CachedResult { inputs, ..result("a", number, 1) });
    }
    assert_eq!(numbers(&table), Vec::from_iter(4..20));
    assert_eq!((table.with_base_key("base").count(), table.with_base_key("bas").count()), (16, 0));
}

#[test]
fn merged_lists_keep_the_latest_use_and_the_limits() {
    let used = CachedResult { used: Time(9), ..result("a", 0, 1) };
    let known = (0..3).map(|number| result("a", number, 1)).collect();
    let merged = merge(known, vec![used], table(2, 2).limits, Time(9));
    assert_eq!(merged.iter().map(|result| result.used.0).collect::<Vec<_>>(), [9, 2]);
}
