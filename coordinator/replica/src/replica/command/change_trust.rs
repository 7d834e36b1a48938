//! The command that changes the tokens and certificates of the cluster.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_trust::{Change, PoolChange};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::Reply;

/// Changes the certificate authority, the tokens or the agent certificates of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChangeTrust {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The change of the authority, a token or a certificate.
    pub change: Change,
}

impl ReplicatedCommand for ChangeTrust {
    fn shift_times(&mut self, offset_ms: i64) {
        let shift = |time: i64| time.saturating_add(offset_ms);
        match &mut self.change {
            Change::AddJoinToken(_, token) => {
                (token.created, token.expires) = (shift(token.created), shift(token.expires));
            }
            Change::Pool(PoolChange::AddToken(_, token)) => {
                (token.created, token.expires) = (shift(token.created), shift(token.expires));
            }
            // Coordinators compare this expiry time with their wall clocks. It is only moved to an
            // earlier time, never to a later one.
            Change::AddToken(_, token) if offset_ms < 0 => {
                (token.created, token.expires) = (shift(token.created), token.expires.map(shift));
            }
            _ => {}
        }
    }

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, time, effects, .. } = context;
        Ok(Reply::Trust(match self.change {
            Change::Pool(change) => replica.change_pools(change, time, effects),
            change => replica.change_trust(change, time),
        }))
    }
}
