//! Tests of shared claims whose files are lost.

use std::collections::BTreeSet;

use tenon_engine::claims::Files;
use tenon_engine::shared::ClaimDirectory;

use super::ClaimTest;

fn first_snapshot() -> BTreeSet<String> {
    ["s1".to_owned()].into()
}

/// Creates a claim that agent `x` has saved in a snapshot, and loses this snapshot.
fn lose_claim() -> ClaimTest {
    let mut test = ClaimTest::default();
    test.make();
    test.submit(1);
    assert!(test.place(1, "x"));
    test.ends(1, Some("s1"));
    test.engine.mark_snapshots_lost(&first_snapshot());
    test.engine.bind_lost_claims(|_| true);
    test.submit(2);
    test
}

#[test]
fn a_lost_claim_stays_on_its_agent_until_it_is_saved_again() {
    let mut test = lose_claim();
    assert_eq!(test.claim().latest_snapshot(), Some("s1"));
    test.engine.bind_lost_claims(|_| false);
    test.engine.bind_lost_claims(|_| true);
    assert!(!test.place(2, "y"), "x is back, and may have the only copy");
    assert!(test.place(2, "x"));
    assert_eq!((test.uses(2).files, test.uses(2).moves), (Files::AtHome, 1));
    test.ends(2, Some("s2"));
    test.engine.mark_snapshots_found(&first_snapshot());
    assert_eq!((test.claim().latest_snapshot(), test.claim().lost), (Some("s2"), None));
    assert!(test.engine.take_unused_directories().is_empty());
}

#[test]
fn a_lost_claim_starts_empty_in_generation_17_if_its_agent_is_down() {
    let mut test = lose_claim();
    test.submit_with_previous_rules(3);
    test.engine.bind_lost_claims(|agent| agent != "x");
    assert!(!test.place(2, "y") && test.place(3, "y"));
    test.engine.bind_lost_claims(|_| true);
    assert_eq!(test.uses(3).files, Files::None);
    let warning = test.engine.emptied_claim_warning(&test.attempt(3));
    assert_eq!(warning.as_deref(), Some("claim cache starts empty, because its files are lost"));
    test.engine.mark_snapshots_found(&first_snapshot());
    assert!(test.claim().lost.is_some(), "a task is using the empty directory");
}

#[test]
fn a_snapshot_that_returns_replaces_the_empty_directory() {
    let mut test = lose_claim();
    assert!(test.place(2, "x"));
    let before = test.uses(2);
    test.interrupts(2, "infra/workspace-lost");
    let (name, owner, moves) = (before.name, before.owner, before.moves);
    test.engine.mark_directory_lost(&ClaimDirectory { name, owner, moves });
    assert_eq!(test.claim().place.map(|place| place.files), Some(Files::None));

    test.engine.mark_snapshots_found(&first_snapshot());
    assert!(test.place(2, "x"));
    let after = test.uses(2);
    assert_eq!(after.files, Files::Saved("s1".to_owned()));
    assert_ne!(after.owner, owner, "the agent restores the snapshot into a new directory");
}
