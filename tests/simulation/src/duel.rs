//! Simulates an election in which two candidates need the vote of the same node. The node loses
//! power after it has voted for one of them, and gets the request of the other one after its
//! restart. It must remember its vote.
//!
//! This rarely happens by chance. Therefore, all three voters lose power at the same time. The two
//! candidates cannot communicate with each other, the third node does not become a candidate, and
//! it gets the requests of both at the same time. Everything else in the simulation continues.

use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

use crate::queue::{MS, Micros, SECOND};
use crate::settings::pick;
use crate::world::{Event, World};

/// The maximum duration of a duel.
const LENGTH: Micros = 4 * SECOND;

/// An election in which two candidates need the vote of the same node.
pub struct Duel {
    voter: u64,
    until: Micros,
    /// The pre-vote requests of the candidates. They are held back until both have sent one.
    asked: Vec<(u64, Vec<u8>)>,
    both_asked: bool,
    /// The candidate that has requested the vote first, and its term.
    first: Option<(u64, u64)>,
    /// Whether the first candidate has got the vote.
    voted: bool,
    /// The vote request of the other candidate, which is held back until the voter has restarted.
    second: Option<(u64, Vec<u8>)>,
}

impl World {
    /// Starts a duel if there are exactly three voters and all of them are running.
    pub fn begin_duel(&mut self) {
        let voters = self.oracle.configuration.voters.clone();
        if voters.len() != 3 || voters.iter().any(|node| self.life(*node).is_none()) {
            return;
        }
        let voter = pick(&mut self.random, &voters);
        self.say(|| format!("the vote of node {voter} decides"));
        self.duel = Some(Duel {
            voter,
            until: self.now() + LENGTH,
            asked: Vec::new(),
            both_asked: false,
            first: None,
            voted: false,
            second: None,
        });
        voters.into_iter().for_each(|node| self.blink(node));
    }

    /// Cuts the power of a node, and starts it again immediately.
    fn blink(&mut self, node: u64) {
        self.power_cut(node);
        let pause = 1 + self.random.below(5 * MS);
        self.queue.after(pause, Event::Start(node));
    }

    /// Checks a Raft message between two nodes. Returns `false` if it must not be delivered, or not
    /// yet.
    pub fn passes_duel(&mut self, from: u64, to: u64, bytes: &[u8]) -> bool {
        let now = self.now();
        let Some(duel) = self.duel.as_mut().filter(|duel| now < duel.until) else {
            self.duel = None;
            return true;
        };
        let voter = duel.voter;
        if from != voter && to != voter {
            return false;
        }
        let Ok(message) = Message::parse_from_bytes(bytes) else { return true };
        match message.msg_type {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote if from == voter => false,
            MessageType::MsgRequestPreVote if !duel.both_asked => {
                duel.asked.retain(|(asker, _)| *asker != from);
                duel.asked.push((from, bytes.to_vec()));
                if duel.asked.len() > 1 {
                    duel.both_asked = true;
                    for (asker, bytes) in std::mem::take(&mut duel.asked) {
                        self.queue.after(50, Event::Peer(asker, voter, bytes));
                    }
                }
                false
            }
            MessageType::MsgRequestVote => match duel.first {
                Some((first, term)) if first != from && term == message.term => {
                    if duel.voted {
                        self.asks_second(from, bytes.to_vec());
                    } else {
                        duel.second = Some((from, bytes.to_vec()));
                    }
                    false
                }
                _ => {
                    (duel.first, duel.voted, duel.second) =
                        (Some((from, message.term)), false, None);
                    true
                }
            },
            MessageType::MsgRequestVoteResponse
                if duel.first == Some((to, message.term)) && !message.reject && !duel.voted =>
            {
                duel.voted = true;
                let second = duel.second.take();
                self.queue.after(50, Event::Peer(from, to, bytes.to_vec()));
                self.blink(voter);
                if let Some((second, bytes)) = second {
                    self.asks_second(second, bytes);
                }
                false
            }
            // The voter must not hear from the node that it has elected.
            _ => !(duel.voted && duel.first.is_some_and(|(first, _)| first == from)),
        }
    }

    /// Delivers the vote request of the second candidate after the voter has restarted.
    fn asks_second(&mut self, from: u64, bytes: Vec<u8>) {
        let Some(duel) = &self.duel else { return };
        let (voter, pause) = (duel.voter, 10 * MS + self.random.below(50 * MS));
        self.queue.after(pause, Event::Peer(from, voter, bytes));
    }
}
