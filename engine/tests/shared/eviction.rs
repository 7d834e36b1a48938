//! Tests of the homes that an agent may delete when it lacks disk space.

use serde_json::json;

use super::ClaimTest;
use crate::claims::{sharing, writer};
use crate::sim::*;
use tenon_engine::eviction::HomeState;
use tenon_engine::report::Outcome;

#[test]
fn only_an_idle_home_with_a_snapshot_can_be_deleted() {
    let after = |name: &str, earlier: &str| writer(name, &["w"], json!({"runAfter": [earlier]}));
    let first = writer("a", &["w"], json!({}));
    let tasks = vec![first, after("b", "a"), after("c", "b"), after("d", "c")];
    let mut sim = Sim::new(sharing(tasks, vec![]));
    sim.place("pr-a", "x");
    let name = sim.uses("a").remove(0).name;
    let states =
        |sim: &Sim| ["x", "y"].map(|agent| sim.engine.homes_on(agent).state(RUN, &name).unwrap());
    let saved = |id: &str| HomeState::Saved(id.to_owned());
    assert_eq!(states(&sim), [HomeState::Needed, HomeState::Obsolete]);
    sim.begins("a");
    sim.ends("a", Outcome::Ran, Some("s1"));
    assert_eq!(states(&sim), [saved("s1"), HomeState::Obsolete]);
    sim.place("pr-b", "y");
    assert_eq!(states(&sim), [HomeState::Needed, HomeState::Needed], "the move is unconfirmed");
    sim.begins("b");
    sim.ends("b", Outcome::Ran, None);
    assert_eq!(states(&sim), [HomeState::Obsolete, HomeState::Needed], "there is no snapshot");
    sim.place("pr-c", "y");
    sim.begins("c");
    sim.ends("c", Outcome::Ran, Some("s2"));
    assert_eq!(states(&sim), [HomeState::Obsolete, saved("s2")]);
}

#[test]
fn the_home_of_a_shared_claim_stays_while_it_is_used_or_its_snapshot_is_lost() {
    let mut fleet = ClaimTest::default();
    fleet.make();
    fleet.submit(1);
    fleet.place(1, "x");
    let owner = fleet.uses(1).owner;
    let state = |fleet: &ClaimTest| fleet.engine.homes_on("x").state(owner, "cache");
    assert_eq!(state(&fleet), Some(HomeState::Needed));
    fleet.ends(1, Some("s1"));
    assert_eq!(state(&fleet), Some(HomeState::SavedShared("s1".to_owned())));
    assert_eq!(fleet.engine.homes_on("y").state(owner, "cache"), None);
    fleet.engine.mark_snapshots_lost(&["s1".to_owned()].into());
    for is_up in [true, false] {
        fleet.engine.bind_lost_claims(|_| is_up);
        assert_eq!(state(&fleet), Some(HomeState::Needed));
    }
}
