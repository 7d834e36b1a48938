//! Tests for the replicated state: acknowledged reports, lost agents and the record of tokens.

use std::sync::Arc;

use tenon_engine::Time;
use tenon_store::MemoryStore;
use tenon_trust::{AuthorityRecord, Change};

use super::{ApplyEffects, Replica};
use crate::command::{ChangeTrust, Command};
use crate::entry::{RequestId, encode_proposal, join};
use crate::recorder::{Recorder, RunDirectories};

fn replica() -> Replica {
    replica_on(Arc::new(MemoryStore::new()))
}

fn replica_on(store: Arc<MemoryStore>) -> Replica {
    let runs = tenon_history::Store::new(std::path::Path::new("unused"));
    let recorder = Recorder::Directories(RunDirectories::new(runs, false));
    Replica::open(store, |_| Ok(recorder)).unwrap()
}

/// Applies a command and returns the acknowledged reports.
fn apply(replica: &mut Replica, command: &Command) -> Vec<(String, String, u64)> {
    let index = replica.meta().applied + 1;
    let id = RequestId { node: 1, number: index };
    let mut effects = ApplyEffects::default();
    let entry = join([encode_proposal(id, command).as_slice()]);
    replica.apply(index, 1, &entry, &mut effects).unwrap();
    effects.reports
}

fn agent_process(incarnation: &str) -> Command {
    Command::Agent {
        time: Time(1),
        agent: "a".to_owned(),
        incarnation: incarnation.to_owned(),
        running: Vec::new(),
        offer: Box::default(),
        lease_ms: 30_000,
        term: 1,
    }
}

fn skip(incarnation: &str, number: u64) -> Command {
    let (agent, incarnation) = ("a".to_owned(), incarnation.to_owned());
    Command::Skip { time: Time(1), agent, incarnation, number }
}

#[test]
fn only_applied_reports_are_acknowledged() {
    let mut replica = replica();
    let said = |incarnation: &str, last| vec![("a".to_owned(), incarnation.to_owned(), last)];
    apply(&mut replica, &agent_process("x"));
    assert_eq!(apply(&mut replica, &skip("x", 1)), said("x", 1));
    // A report that arrives before an earlier one is not applied. The agent sends it again.
    assert_eq!(apply(&mut replica, &skip("x", 3)), said("x", 1));
    assert_eq!(apply(&mut replica, &skip("x", 2)), said("x", 2));
    // Reports from an earlier process of the agent are not acknowledged.
    apply(&mut replica, &agent_process("y"));
    assert_eq!(apply(&mut replica, &skip("y", 1)), said("y", 1));
    assert_eq!(apply(&mut replica, &skip("x", 3)), []);
}

#[test]
fn the_trust_record_survives_a_restart() {
    let store = Arc::new(MemoryStore::new());
    let mut replica = replica_on(store.clone());
    let readers = replica.trust().watch();
    let authority = AuthorityRecord { certificate: "c".to_owned(), sealed_key: "k".to_owned() };
    let change = Change::Found(authority.clone());
    apply(&mut replica, &ChangeTrust { time: Time(1), change }.into());
    assert_eq!(readers.borrow().authority, Some(authority.clone()));
    replica.persist().unwrap();
    // The record is not written again if nothing in it has changed.
    apply(&mut replica, &agent_process("x"));
    replica.persist().unwrap();
    drop(replica);
    assert_eq!(replica_on(store).trust().newest().authority, Some(authority));
}

#[test]
fn agents_are_lost_only_once_and_in_the_same_term() {
    let mut replica = replica();
    let lost = |incarnation: &str, term| Command::Lost {
        time: Time(1),
        agent: "a".to_owned(),
        incarnation: incarnation.to_owned(),
        silent_ms: 40_000,
        stopped: false,
        term,
    };
    let is_up = |replica: &Replica| replica.is_up("a");
    assert!(!is_up(&replica));
    apply(&mut replica, &agent_process("x"));
    apply(&mut replica, &skip("x", 1));
    // These commands have no effect: the first is from an earlier leader, and the second is about
    // an earlier process.
    apply(&mut replica, &lost("x", 0));
    apply(&mut replica, &lost("w", 1));
    assert!(is_up(&replica));
    let before = replica.meta().next_seq;
    apply(&mut replica, &lost("x", 1));
    apply(&mut replica, &lost("x", 1));
    assert!(!is_up(&replica));
    assert_eq!(replica.meta().next_seq, before + 1, "one event says so");
    // If the same process of the agent connects again, the numbers of its reports continue.
    apply(&mut replica, &agent_process("x"));
    assert!(is_up(&replica));
    assert_eq!(apply(&mut replica, &skip("x", 2)), [("a".to_owned(), "x".to_owned(), 2)]);
    assert_eq!(replica.meta().next_seq, before + 2);
}
