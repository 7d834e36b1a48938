//! The membership of a Raft group, and its changes.

use protobuf::Message as _;
use raft::eraftpb;

use crate::{Error, NodeId};

/// The membership of a Raft group. All lists are sorted, so that equal memberships have the same
/// encoding on every node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfState {
    /// The nodes that vote in elections and on new entries.
    pub voters: Vec<NodeId>,
    /// The nodes that receive all entries but do not vote.
    pub learners: Vec<NodeId>,
    /// The old set of voters during joint consensus (a change of several voters at once). Until the
    /// change completes, decisions need a majority of both the old and the new set.
    pub voters_outgoing: Vec<NodeId>,
    /// The previous voters that will stop voting and become learners at the end of the change.
    pub learners_next: Vec<NodeId>,
    /// Whether the group leaves joint consensus automatically. This is true for all membership
    /// changes that this crate makes.
    pub auto_leave: bool,
}

impl ConfState {
    /// Creates a membership in which all nodes vote.
    pub fn of_voters(voters: impl IntoIterator<Item = NodeId>) -> ConfState {
        ConfState { voters: sorted(voters), ..ConfState::default() }
    }

    /// Returns whether the group has no members. This is the membership of a node that has not
    /// joined a group yet.
    pub fn is_empty(&self) -> bool {
        *self == ConfState::default()
    }

    /// Returns whether a change of several voters is in progress (joint consensus).
    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    /// Returns whether a node is a member of the group.
    pub fn contains(&self, id: NodeId) -> bool {
        self.everyone().any(|member| member == id)
    }

    /// Returns whether a node votes. While a change is in progress, this includes the previous
    /// voters.
    pub fn votes(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.voters_outgoing.contains(&id)
    }

    /// Returns all members of the group, sorted by ID.
    pub fn members(&self) -> Vec<NodeId> {
        let mut members = sorted(self.everyone());
        members.dedup();
        members
    }

    fn everyone(&self) -> impl Iterator<Item = NodeId> + '_ {
        let voters = self.voters.iter().chain(&self.voters_outgoing);
        voters.chain(&self.learners).chain(&self.learners_next).copied()
    }

    /// Encodes the membership for storage. Equal memberships have the same encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        // Serialising cannot fail, because the message has no required fields.
        self.to_raft().write_to_bytes().unwrap_or_default()
    }

    /// Decodes the result of [`ConfState::to_bytes`].
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the bytes are invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<ConfState, Error> {
        crate::wire::check(bytes, crate::wire::ProtoType::ConfState).map_err(|problem| {
            Error::Invalid(format!("the stored membership is invalid: {problem}"))
        })?;
        let mut state = eraftpb::ConfState::default();
        state.merge_from_bytes(bytes).map_err(|error| {
            Error::Invalid(format!("the stored membership is invalid: {error}"))
        })?;
        Ok(ConfState::from_raft(&state))
    }

    pub(crate) fn from_raft(state: &eraftpb::ConfState) -> ConfState {
        ConfState {
            voters: sorted(state.voters.iter().copied()),
            learners: sorted(state.learners.iter().copied()),
            voters_outgoing: sorted(state.voters_outgoing.iter().copied()),
            learners_next: sorted(state.learners_next.iter().copied()),
            auto_leave: state.auto_leave,
        }
    }

    pub(crate) fn to_raft(&self) -> eraftpb::ConfState {
        eraftpb::ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..eraftpb::ConfState::default()
        }
    }

    /// Returns a description of the first problem in the membership, or `None` if it is valid. An
    /// invalid membership would make raft-rs panic.
    pub(crate) fn find_problem(&self) -> Option<&'static str> {
        let any = |of: &[NodeId], other: &[NodeId]| of.iter().any(|id| other.contains(id));
        let twice = |of: &[NodeId]| of.windows(2).any(|pair| pair[0] == pair[1]);
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        if lists.iter().any(|list| list.contains(&0)) {
            Some("it contains the node ID 0")
        } else if lists.iter().any(|list| twice(list)) {
            Some("it contains a node twice")
        } else if self.voters.is_empty() {
            Some("it has no voters")
        } else if any(&self.learners, &self.voters) || any(&self.learners, &self.voters_outgoing) {
            Some("a node is both learner and voter")
        } else if any(&self.learners_next, &self.voters) || any(&self.learners_next, &self.learners)
        {
            Some("a future learner has another role")
        } else if !self.learners_next.iter().all(|id| self.voters_outgoing.contains(id)) {
            Some("a future learner is not one of the previous voters")
        } else if self.auto_leave && !self.is_joint() {
            Some("it ends a joint consensus that was not started")
        } else {
            None
        }
    }
}

fn sorted(ids: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut ids: Vec<_> = ids.into_iter().collect();
    ids.sort_unstable();
    ids
}

/// The kind of a change to the members of the Raft group, such as adding or removing a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The node becomes a learner, which receives all entries but does not vote. If the node is a
    /// voter, it stops voting.
    AddLearner,
    /// The node becomes a voter, either as a new member or because it was a learner.
    AddVoter,
    /// The node is removed from the group. Its ID must never be used again.
    Remove,
}

/// A change of the group's membership. If it affects several nodes, it uses joint consensus, which
/// ends automatically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipChange {
    /// An ID that lets the proposing node recognise this change when it is committed.
    pub id: Vec<u8>,
    /// The affected nodes, each with the kind of change. The list is empty only in the entry that
    /// ends joint consensus.
    pub changes: Vec<(ChangeKind, NodeId)>,
    /// Application-defined data attached to the change, such as the address of a new node.
    pub context: Vec<u8>,
}

impl MembershipChange {
    pub(crate) fn to_raft(&self) -> eraftpb::ConfChangeV2 {
        let single = |(kind, node): &(ChangeKind, NodeId)| eraftpb::ConfChangeSingle {
            change_type: match kind {
                ChangeKind::AddLearner => eraftpb::ConfChangeType::AddLearnerNode,
                ChangeKind::AddVoter => eraftpb::ConfChangeType::AddNode,
                ChangeKind::Remove => eraftpb::ConfChangeType::RemoveNode,
            },
            node_id: *node,
            ..eraftpb::ConfChangeSingle::default()
        };
        eraftpb::ConfChangeV2 {
            changes: self.changes.iter().map(single).collect::<Vec<_>>().into(),
            context: self.context.clone().into(),
            ..eraftpb::ConfChangeV2::default()
        }
    }

    pub(crate) fn from_raft(id: &[u8], change: &eraftpb::ConfChangeV2) -> MembershipChange {
        let single = |single: &eraftpb::ConfChangeSingle| {
            let kind = match single.change_type {
                eraftpb::ConfChangeType::AddLearnerNode => ChangeKind::AddLearner,
                eraftpb::ConfChangeType::AddNode => ChangeKind::AddVoter,
                eraftpb::ConfChangeType::RemoveNode => ChangeKind::Remove,
            };
            (kind, single.node_id)
        };
        MembershipChange {
            id: id.to_vec(),
            changes: change.changes.iter().map(single).collect(),
            context: change.context.to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_can_be_encoded_and_decoded() {
        let state = ConfState {
            voters: vec![1, 2, 3],
            learners: vec![7],
            voters_outgoing: vec![1, 4],
            learners_next: vec![4],
            auto_leave: true,
        };
        assert_eq!(state.find_problem(), None);
        assert_eq!(ConfState::from_bytes(&state.to_bytes()).unwrap(), state);
        assert_eq!(state.members(), [1, 2, 3, 4, 7]);
        assert!(ConfState::from_bytes(&[0xff, 0xff]).is_err());
    }

    #[test]
    fn inconsistent_membership_is_detected() {
        let good = ConfState::of_voters([3, 1, 2]);
        assert_eq!(good.find_problem(), None);
        for (learners, outgoing, next) in
            [(vec![1], vec![], vec![]), (vec![0], vec![], vec![]), (vec![], vec![], vec![4])]
        {
            let bad = ConfState {
                learners,
                voters_outgoing: outgoing,
                learners_next: next,
                ..good.clone()
            };
            assert!(bad.find_problem().is_some(), "{bad:?}");
        }
        assert!(ConfState::of_voters([1, 1]).find_problem().is_some());
        assert!(ConfState::of_voters([]).find_problem().is_some());
    }
}
