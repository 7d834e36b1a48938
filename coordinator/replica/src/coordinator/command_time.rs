//! Correction of the time in requested commands. Their time comes from a wall clock, which may be
//! wrong.

use tenon_engine::Time;

use super::clock::CLOCK_TOLERANCE_MS;
use crate::command::Command;

/// Resets the timestamp of a client's command to the cluster time `now` if the two differ
/// significantly.
///
/// Deadlines and expiry times in the command are shifted by the same amount. For example, a join
/// token keeps its requested lifetime.
pub(super) fn correct_command_time(command: &mut Command, now: Time) {
    if (now.0 - command.time().0).abs() > CLOCK_TOLERANCE_MS {
        command.move_to(now);
    }
}

#[cfg(test)]
mod tests {
    use tenon_trust::{Change, JoinToken, SecretHash, Token, TokenKind};

    use super::*;
    use crate::command::{AgentChange, ChangeAgent, ChangeTrust};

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
        let change = Change::AddJoinToken("t".to_owned(), token);
        ChangeTrust { time: Time(created), change }.into()
    }

    #[test]
    fn a_join_token_is_good_for_an_hour_whatever_the_wall_clock_says() {
        let now = Time(1000 * HOUR);
        let mut wrong = join_token(0);
        correct_command_time(&mut wrong, now);
        assert_eq!(wrong, join_token(now.0));
    }

    #[test]
    fn a_drain_keeps_its_duration() {
        let drain = |time: Time| {
            let change = AgentChange::Drain { deadline: Some(time.plus_millis(HOUR)) };
            Command::from(ChangeAgent { time, agent: "a".to_owned(), change })
        };
        let mut command = drain(Time(1000 * HOUR));
        correct_command_time(&mut command, Time(HOUR));
        assert_eq!(command, drain(Time(HOUR)));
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
