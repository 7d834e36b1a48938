//! Agent pools: reusable join tokens, and the agents that have joined with them.
//!
//! The certificate of a pool agent is only valid while the record contains its serial number. The
//! cluster can therefore delete everything about an agent that has left, and needs no list of
//! revoked certificates. A prefix of the serial number identifies these certificates.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::state::{Change, ChangeError, Trust};
use crate::token::{SecretHash, Token};

/// The label that contains the name of an agent's pool.
pub const POOL_LABEL: &str = "tenon.dev/pool";
/// The first bytes of the serial number in the certificate of a pool agent. The serial numbers of
/// all other certificates are shorter.
pub(crate) const POOL_SERIAL_PREFIX: &[u8] = b"pool";
/// The length of the serial number in the certificate of a pool agent, in hexadecimal digits.
const POOL_SERIAL_DIGITS: usize = 2 * (POOL_SERIAL_PREFIX.len() + 16);
/// The maximum number of valid certificates of one pool agent. A renewal beyond this limit
/// invalidates the oldest certificate.
const MAX_CERTIFICATES: usize = 16;
/// How long an expired pool token without agents stays in the list, in milliseconds.
const EXPIRED_TOKEN_RETENTION_MS: Millis = 7 * 24 * 3_600_000;

/// Returns whether a certificate with this serial number was issued to a pool agent.
pub fn is_pool_serial(serial: &str) -> bool {
    serial.len() == POOL_SERIAL_DIGITS && serial.starts_with(&hex::encode(POOL_SERIAL_PREFIX))
}

/// Parses an IP address or a network in CIDR notation, such as `10.0.0.0/8`.
pub fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// The replicated record of all pool tokens and pool agents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pools {
    /// The pool tokens by token ID. A pool has several tokens while its token is being rotated.
    pub tokens: BTreeMap<String, PoolToken>,
    /// The agents that have joined with a pool token and have not left, by agent name.
    pub agents: BTreeMap<String, PoolAgent>,
}

/// The stored record of a pool's reusable join token. It contains a hash of the token's secret, but
/// not the secret itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolToken {
    /// The name of the pool that agents join with this token.
    pub pool: String,
    /// The hash of the token's secret.
    pub hash: SecretHash,
    /// The limits for agents that join with this token.
    pub limits: PoolLimits,
    /// The time at which the token was created.
    pub created: Millis,
    /// The time after which no more agents can join with this token.
    pub expires: Millis,
    /// The name of the user who created the token.
    pub created_by: String,
    /// Whether the token was revoked. The record remains until the token's last agent has left.
    pub revoked: bool,
}

/// The limits that a pool token imposes on its agents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolLimits {
    /// The maximum number of agents in the pool at the same time.
    pub max_agents: u32,
    /// The maximum number of tasks that each agent runs at the same time. 0 means no limit.
    pub slots: u32,
    /// The labels of each agent, including [`POOL_LABEL`]. Agents cannot add other labels.
    pub labels: BTreeMap<String, String>,
    /// The taints of each agent, as `KEY[=VALUE]:EFFECT`.
    pub taints: Vec<String>,
    /// The text with which the name of each agent must start.
    pub name_prefix: String,
    /// The networks from which agents may connect. An empty list allows all networks.
    pub networks: Vec<String>,
    /// The lifetime of the agents' certificates in seconds.
    pub certificate_seconds: u64,
    /// The time in seconds after which the cluster removes an agent that is down.
    pub remove_after_seconds: u64,
}

/// An agent that has joined with a pool token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolAgent {
    /// The ID of the pool token with which the agent joined.
    pub token: String,
    /// The ID of the join request. A retry has the same ID, so it is not rejected as a second agent
    /// with the same name.
    pub request: String,
    /// The time at which the agent joined.
    pub joined: Millis,
    /// The serial numbers and expiry times of the agent's valid certificates. The map is empty if
    /// the certificates were revoked.
    pub serials: BTreeMap<String, Millis>,
}

/// A replicated change of the pool tokens or pool agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolChange {
    /// Adds a pool token with this ID.
    AddToken(String, Box<PoolToken>),
    /// Revokes pool tokens, so that no more agents can join with them.
    RevokeTokens {
        /// The IDs of the tokens.
        ids: Vec<String>,
        /// Whether to also revoke the certificates of all agents that joined with these tokens.
        disconnect: bool,
    },
    /// Adds an agent to a pool.
    Join(PoolJoin),
    /// Deletes the agents with these names, which invalidates their certificates.
    RemoveAgents(Vec<String>),
}

/// The request of an agent to join a pool, with the agent's first certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolJoin {
    /// The ID of the pool token. The coordinator has checked the token's secret.
    pub token: String,
    /// The name of the agent.
    pub agent: String,
    /// The ID of the join request, which is the same for each retry.
    pub request: String,
    /// The serial number of the new certificate.
    pub serial: String,
    /// The time at which the new certificate expires.
    pub until: Millis,
}

impl PoolLimits {
    /// Returns whether an agent may connect from this IP address. An unknown address is only
    /// allowed if the token allows all networks.
    pub fn allows_address(&self, address: Option<IpAddr>) -> bool {
        let mut networks = self.networks.iter().filter_map(|network| parse_network(network));
        self.networks.is_empty()
            || address.is_some_and(|it| networks.any(|net| net.contains(&it.to_canonical())))
    }
}

impl PoolToken {
    /// Returns whether agents can join with this token at the time `now`.
    pub fn is_usable(&self, now: Millis) -> bool {
        !self.revoked && self.expires > now
    }
}

impl PoolAgent {
    fn add_certificate(&mut self, serial: &str, until: Millis, now: Millis) {
        self.serials.retain(|_, until| *until > now);
        let oldest = self.serials.iter().min_by_key(|(_, until)| **until);
        if let Some((oldest, _)) = oldest.filter(|_| self.serials.len() >= MAX_CERTIFICATES) {
            self.serials.remove(&oldest.clone());
        }
        self.serials.insert(serial.to_owned(), until);
    }
}

impl Pools {
    /// Returns whether the cluster has neither pool tokens nor pool agents.
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.agents.is_empty()
    }

    /// Looks up the pool token that an agent presented. Returns `None` if the token is unknown or
    /// revoked, or if its secret is wrong.
    pub fn authenticate(&self, token: &Token) -> Option<&PoolToken> {
        self.tokens.get(&token.id).filter(|it| !it.revoked && it.hash.is(&token.secret.hash()))
    }

    /// Returns the token with which an agent joined, or `None` if the agent belongs to no pool.
    pub fn token_of(&self, agent: &str) -> Option<&PoolToken> {
        self.tokens.get(&self.agents.get(agent)?.token)
    }

    /// Returns the token that defines the current limits of a pool: its newest token, preferably
    /// one that is not revoked.
    pub fn current_token(&self, pool: &str) -> Option<&PoolToken> {
        let tokens = self.tokens.values().filter(|token| token.pool == pool);
        tokens.max_by_key(|token| (!token.revoked, token.created))
    }

    /// Returns the number of agents in a pool, including those that are not connected.
    pub fn agent_count(&self, pool: &str) -> usize {
        let tokens = self.agents.values().filter_map(|agent| self.tokens.get(&agent.token));
        tokens.filter(|token| token.pool == pool).count()
    }

    /// Returns whether the certificate with this serial number belongs to a current pool agent.
    pub(crate) fn trusts(&self, agent: &str, serial: &str) -> bool {
        self.agents.get(agent).is_some_and(|agent| agent.serials.contains_key(serial))
    }

    fn revoke_tokens(&mut self, ids: &[String], disconnect: bool) {
        for (_, token) in self.tokens.iter_mut().filter(|(id, _)| ids.contains(id)) {
            token.revoked = true;
        }
        for agent in self.agents.values_mut().filter(|it| disconnect && ids.contains(&it.token)) {
            agent.serials.clear();
        }
    }

    /// Adds an agent. `is_name_taken` is true if an agent outside the pools has the same name.
    fn join(
        &mut self,
        join: &PoolJoin,
        is_name_taken: bool,
        now: Millis,
    ) -> Result<(), ChangeError> {
        let token = self.tokens.get(&join.token).filter(|token| !token.revoked);
        let token = token.ok_or(ChangeError::UnknownToken)?;
        match self.agents.get(&join.agent) {
            Some(known) if known.request != join.request || known.token != join.token => {
                return Err(ChangeError::NameTaken);
            }
            Some(known) if known.serials.is_empty() => return Err(ChangeError::Revoked),
            Some(_) => {}
            None if token.expires <= now => return Err(ChangeError::Expired),
            None if is_name_taken => return Err(ChangeError::NameTaken),
            None if self.agent_count(&token.pool) >= token.limits.max_agents as usize => {
                return Err(ChangeError::PoolFull);
            }
            None => {}
        }
        let agent = self.agents.entry(join.agent.clone()).or_insert_with(|| PoolAgent {
            token: join.token.clone(),
            request: join.request.clone(),
            joined: now,
            serials: BTreeMap::new(),
        });
        agent.add_certificate(&join.serial, join.until, now);
        Ok(())
    }

    /// Deletes the tokens without agents that are revoked or expired long ago.
    fn remove_unused_tokens(&mut self, now: Millis) {
        self.tokens.retain(|id, token| {
            token.is_usable(now.saturating_sub(EXPIRED_TOKEN_RETENTION_MS))
                || self.agents.values().any(|agent| agent.token == *id)
        });
    }
}

impl Trust {
    /// Applies a change of the pool tokens or pool agents at the time `now`.
    pub(crate) fn change_pools(
        &mut self,
        change: PoolChange,
        now: Millis,
    ) -> Result<(), ChangeError> {
        match change {
            PoolChange::AddToken(id, token) => {
                self.pools.tokens.entry(id).or_insert(*token);
            }
            PoolChange::RevokeTokens { ids, disconnect } => {
                self.pools.revoke_tokens(&ids, disconnect);
            }
            PoolChange::Join(join) => {
                let other = self.agents.get(&join.agent);
                let is_name_taken = other.is_some_and(|other| !other.serials.is_empty());
                self.pools.join(&join, is_name_taken, now)?;
            }
            PoolChange::RemoveAgents(names) => {
                for name in &names {
                    self.pools.agents.remove(name);
                }
            }
        }
        self.pools.remove_unused_tokens(now);
        Ok(())
    }

    /// Renews or revokes the certificates of a pool agent. Returns `None` if the change is not
    /// about the certificates of a pool agent.
    pub(crate) fn change_pool_certificates(
        &mut self,
        change: &Change,
        now: Millis,
    ) -> Option<Result<(), ChangeError>> {
        match change {
            Change::Renew { agent, with, serial, until } if is_pool_serial(with) => {
                let agent = self.pools.agents.get_mut(agent);
                let agent = agent.filter(|agent| agent.serials.contains_key(with));
                let renewed = agent.map(|agent| agent.add_certificate(serial, *until, now));
                Some(renewed.ok_or(ChangeError::Revoked))
            }
            Change::Revoke { agent } => {
                self.pools.agents.get_mut(agent)?.serials.clear();
                Some(Ok(()))
            }
            _ => None,
        }
    }
}
