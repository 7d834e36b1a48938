//! Asks the members for the state of their files, for the cluster's status and before a removal.
//!
//! A voter is only removed when a majority of the remaining voters has confirmed all files that
//! existed at the first request. Later files were written to a majority of the present voters, so
//! one removal cannot lose them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tenon_engine::plan::StoreState;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{Member, MemberFiles};
use tenon_proto::raft::v1::{ChunksRequest, FilesQuery};
use tokio::time::{Instant, sleep, timeout};

use super::copy_progress::{ANY_CHECK, COMPLETE, COPYING, FAILED};
use crate::node::create_unique_number;
use crate::{Handle, MemberNode};

/// The timeout for asking another member for the state of its files.
const QUERY_TIMEOUT: Duration = Duration::from_millis(800);
/// The interval at which the members are asked while a removal waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time within which a client must repeat a removal, so that the members' checks stay valid.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(600);

/// A removal that waits for copies of the files.
pub(crate) struct PendingRemoval {
    /// The leader's Raft term, and the voters. While they stay the same, removals share the check.
    cluster: (u64, BTreeSet<u64>),
    /// The number of the check that the remaining voters must complete.
    check: u64,
    requested: Instant,
}

/// The progress of a remaining voter. The texts describe it for the user.
enum Confirmation {
    Given,
    Pending(String),
    Impossible(String),
}

impl Handle {
    /// Adds the state of their files to the members of a cluster status.
    pub(crate) async fn add_member_files(&self, members: &mut [Member], own: u64, is_leader: bool) {
        let mut queries = Vec::new();
        for member in members {
            if member.id == own || (is_leader && (member.active || !member.unreachable)) {
                queries.push(async move {
                    member.files = self.query_files(member.id, ANY_CHECK).await.ok();
                });
            }
        }
        join_all(queries).await;
    }

    /// Returns the state of this node's files. A status also shows a store that fails now.
    pub(super) fn report_own_files(&self, check: u64) -> MemberFiles {
        let files = self.shared.copy_progress.report(check);
        let store = self.shared.store_health.current();
        if check != ANY_CHECK || store.state == StoreState::Available {
            return files;
        }
        // The message of a failed check also says what to do.
        let problem = if files.state == FAILED { files.problem } else { store.problem };
        MemberFiles { state: FAILED.to_owned(), problem, store_fails: true, ..Default::default() }
    }

    /// Returns `false` if so many voters report a failing store that no majority is left.
    pub(super) async fn can_majority_store_files(&self) -> bool {
        let Ok((_, voters)) = self.voters() else { return true };
        let replies =
            join_all(voters.iter().map(|voter| self.query_files(*voter, ANY_CHECK))).await;
        let failing = replies.into_iter().flatten().filter(|files| files.store_fails);
        failing.count() * 2 < voters.len().max(1)
    }

    /// Waits until a majority of the other `voters` has all files, so that the member `leaving`
    /// can be removed. Fails with the progress after half of the time until `deadline`, in which
    /// case `pending` lets the next call continue.
    pub(crate) async fn wait_for_copies(
        &self,
        pending: &mut Option<PendingRemoval>,
        leaving: u64,
        voters: &[u64],
        deadline: Instant,
    ) -> Result<()> {
        let member = self.require_member()?;
        let remaining: Vec<u64> =
            voters.iter().copied().filter(|voter| *voter != leaving).collect();
        let cluster = (member.standing.raft().term, BTreeSet::from_iter(voters.iter().copied()));
        let check = pending
            .take()
            .filter(|earlier| {
                earlier.cluster == cluster && earlier.requested.elapsed() < REPEAT_TIMEOUT
            })
            .map_or_else(create_unique_number, |earlier| earlier.check);
        let until = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        loop {
            let queries: Vec<_> = remaining
                .iter()
                .map(|voter| self.request_confirmation(&member, *voter, check))
                .collect();
            match check_majority(&name_of(&member, leaving), &join_all(queries).await) {
                Err(fault) if fault.code() == codes::CONFLICT_FILES_COPYING => {
                    if Instant::now() >= until {
                        *pending =
                            Some(PendingRemoval { cluster, check, requested: Instant::now() });
                        return Err(fault);
                    }
                }
                result => return result,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn request_confirmation(
        &self,
        member: &MemberNode,
        voter: u64,
        check: u64,
    ) -> Confirmation {
        let name = name_of(member, voter);
        match self.query_files(voter, check).await {
            Ok(files) => match files.state.as_str() {
                COMPLETE => Confirmation::Given,
                FAILED => Confirmation::Impossible(format!("{name}: {}", files.problem)),
                COPYING => Confirmation::Pending(format!(
                    "{name} has copied {} of {} chunks",
                    files.copied_chunks, files.total_chunks
                )),
                _ => Confirmation::Pending(format!("{name} is checking its files")),
            },
            Err(_) if member.is_unreachable(voter) => {
                Confirmation::Impossible(format!("{name} does not respond"))
            }
            Err(_) => Confirmation::Pending(format!("{name} has not responded yet")),
        }
    }

    /// Returns the state of a member's files.
    async fn query_files(&self, node: u64, check: u64) -> Result<MemberFiles> {
        if node == self.require_member()?.identity.node {
            return Ok(self.report_own_files(check));
        }
        let request =
            ChunksRequest { files: Some(FilesQuery { check }), ..ChunksRequest::default() };
        let reply = timeout(QUERY_TIMEOUT, self.send_chunk_request(node, request)).await;
        let files = reply.map_err(|_| Fault::deadline())??.files;
        files.ok_or_else(|| Fault::internal("the response does not describe the files"))
    }
}

fn name_of(member: &MemberNode, id: u64) -> String {
    member.members.borrow().get(&id).map_or_else(|| id.to_string(), |known| known.name.clone())
}

/// Fails unless a majority of the remaining voters has confirmed its files.
fn check_majority(leaving: &str, confirmations: &[Confirmation]) -> Result<()> {
    let mut pending = Vec::new();
    let mut impossible = Vec::new();
    for confirmation in confirmations {
        match confirmation {
            Confirmation::Given => {}
            Confirmation::Pending(progress) => pending.push(progress.as_str()),
            Confirmation::Impossible(reason) => impossible.push(reason.as_str()),
        }
    }
    let is_minority = |count: usize| count * 2 < confirmations.len();
    if is_minority(pending.len() + impossible.len()) {
        return Ok(());
    }
    if is_minority(impossible.len()) {
        let message = format!("{leaving} is still needed: {}", pending.join(", "));
        return Err(Fault::new(codes::CONFLICT_FILES_COPYING, message)
            .hint("the copy continues; keep the coordinator running, and repeat the request"));
    }
    let message = format!(
        "cannot remove {leaving}, because too few of the other coordinators have all files: {}",
        impossible.join("; ")
    );
    Err(Fault::new(codes::CONFLICT_FILES_NOT_COPIED, message).hint(format!(
        "solve this problem and try again, or use --force and lose the files that only {leaving} has"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_needs_the_files_on_a_majority_of_the_remaining_voters() {
        let (waits, fails) = (Some("conflict/files-copying"), Some("conflict/files-not-copied"));
        for (voters, expected) in [
            ("complete", None),
            ("copying", waits),
            ("failed", fails),
            ("complete copying", waits),
            ("complete failed", fails),
            ("complete complete failed", None),
            ("complete copying failed", waits),
            ("copying failed failed", fails),
        ] {
            let confirmations = voters.split(' ').map(|state| match state {
                COMPLETE => Confirmation::Given,
                COPYING => Confirmation::Pending(String::new()),
                _ => Confirmation::Impossible(String::new()),
            });
            let result = check_majority("c1", &Vec::from_iter(confirmations));
            assert_eq!(result.as_ref().err().map(Fault::code), expected, "{voters}");
        }
    }
}
