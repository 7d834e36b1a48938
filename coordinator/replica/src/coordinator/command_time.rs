//! Correction of the time in requested commands. Their time comes from a wall clock, which may be
//! wrong.

use tenon_engine::Time;
use tenon_trust::Change;

use super::clock::CLOCK_TOLERANCE_MS;
use crate::command::{
    AgentChange, Cancel, CancelTask, ChangeAgent, ChangeClaim, ChangeMetadata, ChangeObject,
    ClearCache, Command, Decide, Deliver, Forget, Release, ReportDisk, Resolve, Retain, Submit,
};

/// Resets the timestamp of a client's command to the cluster time `now` if the two differ
/// significantly.
///
/// Deadlines and expiry times in the command are shifted by the same amount. For example, a join
/// token keeps its requested lifetime.
pub(super) fn correct_command_time(command: &mut Command, now: Time) {
    let offset = now.0 - command.time().0;
    let Some(time) = request_time(command).filter(|_| offset.abs() > CLOCK_TOLERANCE_MS) else {
        return;
    };
    *time = now;
    match command {
        Command::Trust { change: Change::AddJoinToken(_, token), .. } => {
            token.created = token.created.saturating_add(offset);
            token.expires = token.expires.saturating_add(offset);
        }
        Command::Trust {
            change: Change::Pool(tenon_trust::PoolChange::AddToken(_, token)),
            ..
        } => {
            token.created = token.created.saturating_add(offset);
            token.expires = token.expires.saturating_add(offset);
        }
        // Coordinators compare this expiry time with their wall clocks. It is only moved to an
        // earlier time, never to a later one.
        Command::Trust { change: Change::AddToken(_, token), .. } if offset < 0 => {
            token.created = token.created.saturating_add(offset);
            token.expires = token.expires.map(|at| at.saturating_add(offset));
        }
        Command::ChangeAgent(ChangeAgent {
            change: AgentChange::Drain { deadline: Some(deadline) },
            ..
        }) => *deadline = deadline.plus_millis(offset),
        _ => {}
    }
}

/// Returns a mutable reference to the timestamp of a client's command. Returns `None` for commands
/// that only the leader proposes, since they already use the cluster time.
fn request_time(command: &mut Command) -> Option<&mut Time> {
    match command {
        Command::Submit(Submit { time, .. })
        | Command::ChangeAgent(ChangeAgent { time, .. })
        | Command::ChangeClaim(ChangeClaim { time, .. })
        | Command::SaveClaims(crate::command::SaveClaims { time, .. })
        | Command::ChangeObject(ChangeObject { time, .. })
        | Command::Decide(Decide { time, .. })
        | Command::Cancel(Cancel { time, .. })
        | Command::CancelTask(CancelTask { time, .. })
        | Command::ChangeMetadata(ChangeMetadata { time, .. })
        | Command::Release(Release { time, .. })
        | Command::ReportDisk(ReportDisk { time, .. })
        | Command::Resolve(Resolve { time, .. })
        | Command::Unresolved { time, .. }
        | Command::Abandon { time, .. }
        | Command::Reject { time, .. }
        | Command::NewNode { time }
        | Command::Move { time, .. }
        | Command::Trust { time, .. }
        | Command::Traced { time, .. }
        | Command::Logged { time, .. }
        | Command::Deliver(Deliver { time, .. })
        | Command::ChangeArtifacts(crate::command::ChangeArtifacts { time, .. })
        | Command::ClearCache(ClearCache { time, .. })
        | Command::Forget(Forget { time, .. })
        | Command::Retain(Retain { time, .. })
        | Command::Probe { time, .. } => Some(time),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tenon_trust::{JoinToken, SecretHash, Token, TokenKind};

    use super::*;

    const HOUR: i64 = 3_600_000;

    fn join_token(created: i64) -> Command {
        let authority = "00".repeat(32);
        let text = format!("tnj_{}_{}_{authority}", "0".repeat(12), "0".repeat(40));
        let secret = Token::parse(TokenKind::Join, &text).unwrap().secret;
        let token = JoinToken {
            node: true,
            agent: None,
            hash: SecretHash::of(&secret),
            created,
            expires: created + HOUR,
            created_by: "somebody".to_owned(),
            used: None,
        };
        Command::Trust { time: Time(created), change: Change::AddJoinToken("t".to_owned(), token) }
    }

    #[test]
    fn a_join_token_is_good_for_an_hour_whatever_the_wall_clock_says() {
        let now = Time(1000 * HOUR);
        let mut wrong = join_token(0);
        correct_command_time(&mut wrong, now);
        assert_eq!(wrong, join_token(now.0));
    }

    #[test]
    fn a_clock_that_is_nearly_right_is_left_alone() {
        let mut command = Command::NewNode { time: Time(5000) };
        correct_command_time(&mut command, Time(6000));
        assert_eq!(command.time(), Time(5000));
        correct_command_time(&mut command, Time(20_000));
        assert_eq!(command.time(), Time(20_000));
    }
}
