//! The replicated record of tokens and certificates. All coordinators apply the same [`Change`]s in
//! the order of the Raft log.
//!
//! Applying a change a second time has no effect and returns the same result. A coordinator can
//! therefore propose a change again if the first response was lost.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::api_token::ApiToken;
use crate::certificate::Subject;
use crate::people::{PendingLogin, PeopleChange, Person};
use crate::pools::{PoolChange, Pools, is_pool_serial};
use crate::token::SecretHash;
use crate::{Millis, codes};

/// How long expired and used tokens are retained, in milliseconds. Keeping them lets error messages
/// explain why a token is invalid.
const TOKEN_RETENTION_MS: Millis = 7 * 24 * 3_600_000;

/// The replicated record of the cluster's certificate authority, tokens and agent certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The certificate authority of the cluster. If it is `None`, the cluster has no access
    /// control.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<AuthorityRecord>,
    /// The API tokens of users and programs, by token ID.
    #[serde(default)]
    pub tokens: BTreeMap<String, ApiToken>,
    /// The people who have signed in through an identity provider, by person ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub people: BTreeMap<String, Person>,
    /// The requests of `tenon login` that wait for confirmation, by their code.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub logins: BTreeMap<String, PendingLogin>,
    /// The join tokens for agents and coordinators, by token ID.
    #[serde(default)]
    pub join_tokens: BTreeMap<String, JoinToken>,
    /// Coordinators that have used a join token but are not members of the Raft group yet. The key
    /// is the Raft ID, and the value is the time at which the token was used.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub joining: BTreeMap<u64, Millis>,
    /// The reusable join tokens of agent pools, and the agents that have joined with them.
    #[serde(default, skip_serializing_if = "Pools::is_empty")]
    pub pools: Pools,
    /// The valid and revoked certificates of each agent, by agent name.
    #[serde(default)]
    pub agents: BTreeMap<String, AgentCertificates>,
}

/// The certificate and the encrypted private key of the cluster's certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRecord {
    /// The certificate of the authority in PEM format.
    pub certificate: String,
    /// The private key of the authority, encrypted with the cluster key and written in hexadecimal.
    pub sealed_key: String,
}

/// A join token as the cluster stores it, with a hash instead of the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// True if the token is for a coordinator, and false if it is for an agent.
    pub node: bool,
    /// The only agent name that may join with this token, or `None` to allow any unused name.
    /// Taking over a name that is already in use requires a token for that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The hash of the token's secret.
    pub hash: SecretHash,
    /// The time at which the token was created.
    pub created: Millis,
    /// The time at which the token expires.
    pub expires: Millis,
    /// The name of the user who created the token.
    pub created_by: String,
    /// Who used the token, and when. `None` if the token is unused. Each join token can be used
    /// only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<JoinTokenUse>,
}

/// A record of who used a join token, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenUse {
    /// The time at which the token was used.
    pub at: Millis,
    /// The ID of the request that used the token. A retry carries the same ID, so it is not
    /// rejected as a second use.
    pub by: String,
    /// The Raft ID that was assigned to the joining coordinator, or `None` if an agent has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
}

/// The valid and revoked certificates of one agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentCertificates {
    /// The valid certificates: their serial numbers and expiry times.
    pub serials: BTreeMap<String, Millis>,
    /// The revoked certificates: their serial numbers and expiry times.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revoked: BTreeMap<String, Millis>,
    /// Whether all of the agent's certificates are revoked until it joins again. This also covers
    /// certificates that are missing from this record, as can happen after restoring an older
    /// backup.
    #[serde(default)]
    pub shut_out: bool,
}

/// A replicated change of the cluster's authority, tokens or agent certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the certificate authority of a cluster that has none.
    Found(AuthorityRecord),
    /// Adds an API token with this ID.
    AddToken(String, ApiToken),
    /// Changes the people who use single sign-on, or their pending logins.
    People(PeopleChange),
    /// Revokes the API token or join token with this ID.
    RemoveToken(String),
    /// Adds a join token with this ID.
    AddJoinToken(String, JoinToken),
    /// Adds an agent that has sent a join token, and registers its first certificate.
    JoinAgent {
        /// The ID of the join token.
        token: String,
        /// The hash of the secret in the join token that the agent sent.
        hash: String,
        /// The name of the agent.
        agent: String,
        /// The serial number of the new certificate.
        serial: String,
        /// The time at which the new certificate expires.
        until: Millis,
    },
    /// Assigns a Raft ID to a new coordinator that has sent a join token.
    JoinNode {
        /// The ID of the join token.
        token: String,
        /// The hash of the secret in the join token that the coordinator sent.
        hash: String,
        /// An identifier of the request. A retry has the same identifier, so that it is not
        /// rejected as a second use of the token.
        by: String,
    },
    /// Registers another certificate for an agent, before its current certificate expires.
    Renew {
        /// The name of the agent.
        agent: String,
        /// The serial number of the current certificate, with which the agent authenticated itself.
        with: String,
        /// The serial number of the new certificate.
        serial: String,
        /// The time at which the new certificate expires.
        until: Millis,
    },
    /// Changes the tokens or agents of a pool.
    Pool(PoolChange),
    /// Revokes all certificates of an agent, so that it loses access to the cluster.
    Revoke {
        /// The name of the agent.
        agent: String,
    },
}

/// The result of a successful [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeResult {
    /// The change was applied, either now or by an earlier call.
    Done,
    /// A coordinator is joining the cluster and was given this Raft ID.
    Node(u64),
}

/// The reason why a [`Change`] was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The cluster already has another certificate authority.
    #[error("the cluster already has a certificate authority")]
    Founded,
    /// The token does not exist, or its secret is wrong.
    #[error("unknown token: it was revoked, or belongs to another cluster")]
    UnknownToken,
    /// The person's access has ended.
    #[error("your access has ended; sign in again")]
    UnknownPerson,
    /// Another person already has the name of the person who signs in.
    #[error(
        "another person with the same name has access to this cluster; an administrator can remove that person with `tenon people revoke`"
    )]
    PersonNameTaken,
    /// No pending login has this code.
    #[error("this code is unknown, has expired or was already used; run `tenon login` again")]
    UnknownLogin,
    /// The join token has expired.
    #[error("the join token has expired")]
    Expired,
    /// The join token was already used by another request.
    #[error("the join token was already used")]
    Used,
    /// The join token is for a coordinator but was used by an agent, or vice versa. The value says
    /// what the token is for.
    #[error("the join token is for {0}")]
    Purpose(&'static str),
    /// The join token was issued for a different agent name.
    #[error("the join token is for an agent with a different name")]
    OtherName,
    /// The name belongs to another agent, which has a valid certificate.
    #[error("another agent with this name has a valid certificate")]
    NameTaken,
    /// The pool already has the maximum number of agents that its token allows.
    #[error("the pool already has its maximum number of agents")]
    PoolFull,
    /// The certificate with which the agent authenticated itself was revoked.
    #[error("the certificate was revoked")]
    Revoked,
    /// No agent with this name has a certificate.
    #[error("no agent with this name has a certificate")]
    UnknownAgent,
}

impl ChangeError {
    /// Returns the stable error code for programs, such as `denied/token`.
    pub fn code(self) -> &'static str {
        match self {
            ChangeError::Founded => codes::CONFLICT_AUTHORITY,
            ChangeError::UnknownToken => codes::DENIED_TOKEN,
            ChangeError::UnknownPerson => codes::UNAUTHENTICATED_PERSON,
            ChangeError::PersonNameTaken => codes::CONFLICT_PERSON_NAME,
            ChangeError::UnknownLogin => codes::NOT_FOUND_LOGIN,
            ChangeError::Expired => codes::DENIED_EXPIRED,
            ChangeError::Used => codes::DENIED_USED,
            ChangeError::Purpose(_) => codes::DENIED_TOKEN_PURPOSE,
            ChangeError::OtherName => codes::DENIED_AGENT_NAME,
            ChangeError::NameTaken => codes::CONFLICT_AGENT_NAME,
            ChangeError::PoolFull => codes::DENIED_POOL_FULL,
            ChangeError::Revoked => codes::DENIED_REVOKED,
            ChangeError::UnknownAgent => codes::NOT_FOUND_AGENT,
        }
    }
}

impl Trust {
    /// Applies a change at the time `now`. A coordinator that joins gets the Raft ID `next_node`,
    /// and `next_node` is then incremented.
    pub fn apply(
        &mut self,
        change: Change,
        now: Millis,
        next_node: &mut u64,
    ) -> Result<ChangeResult, ChangeError> {
        self.remove_expired(now);
        if let Some(result) = self.change_pool_certificates(&change, now) {
            return result.map(|()| ChangeResult::Done);
        }
        match change {
            Change::Found(record) => match &self.authority {
                None => self.authority = Some(record),
                Some(known) if *known == record => {}
                Some(_) => return Err(ChangeError::Founded),
            },
            Change::AddToken(id, token) => {
                if token.parent.as_ref().is_some_and(|parent| !self.tokens.contains_key(parent)) {
                    return Err(ChangeError::UnknownToken);
                }
                if token.owner.is_some() && self.owner_of(&token).is_none() {
                    return Err(ChangeError::UnknownPerson);
                }
                self.tokens.entry(id).or_insert(token);
            }
            Change::People(change) => self.change_people(change, now)?,
            Change::RemoveToken(id) => {
                self.remove_api_token(&id);
                self.remove_unused_people(now);
                self.join_tokens.remove(&id);
            }
            Change::AddJoinToken(id, token) => {
                self.join_tokens.entry(id).or_insert(token);
            }
            Change::JoinAgent { token, hash, agent, serial, until } => {
                return self.join_agent(&token, &hash, agent, serial, until, now);
            }
            Change::JoinNode { token, hash, by } => {
                let token = self.find_usable_join_token(&token, &hash, true, &by, now)?;
                let id = match token.used.take().and_then(|used| used.node) {
                    Some(id) => id,
                    None => {
                        let id = *next_node;
                        *next_node += 1;
                        id
                    }
                };
                token.used = Some(JoinTokenUse { at: now, by, node: Some(id) });
                self.joining.insert(id, now);
                return Ok(ChangeResult::Node(id));
            }
            Change::Renew { agent, with, serial, until } => {
                if !self.trusts_agent(&agent, &with) {
                    return Err(ChangeError::Revoked);
                }
                self.agents.entry(agent).or_default().serials.insert(serial, until);
            }
            Change::Pool(change) => self.change_pools(change, now)?,
            Change::Revoke { agent } => {
                let record = self.agents.get_mut(&agent).ok_or(ChangeError::UnknownAgent)?;
                record.revoked.append(&mut record.serials);
                record.shut_out = true;
            }
        }
        Ok(ChangeResult::Done)
    }

    fn join_agent(
        &mut self,
        token: &str,
        hash: &str,
        agent: String,
        serial: String,
        until: Millis,
        now: Millis,
    ) -> Result<ChangeResult, ChangeError> {
        let taken = self.agents.get(&agent).is_some_and(|known| {
            !known.shut_out
                && known.serials.iter().any(|(known, until)| *until > now && *known != serial)
        });
        let is_in_pool = self.pools.agents.contains_key(&agent);
        let token = self.find_usable_join_token(token, hash, false, &serial, now)?;
        match &token.agent {
            Some(only) if *only != agent => return Err(ChangeError::OtherName),
            _ if is_in_pool => return Err(ChangeError::NameTaken),
            None if taken => return Err(ChangeError::NameTaken),
            _ => {}
        }
        token.used = Some(JoinTokenUse { at: now, by: serial.clone(), node: None });
        let record = self.agents.entry(agent).or_default();
        // The new agent takes over the name, so all previous certificates of this name are revoked.
        record.serials.remove(&serial);
        record.revoked.append(&mut record.serials);
        record.serials.insert(serial, until);
        record.shut_out = false;
        Ok(ChangeResult::Done)
    }

    /// Looks up a join token and checks that the request `by` may use it at the time `now`. The
    /// token's secret and kind must match, and no other request may have used it.
    fn find_usable_join_token(
        &mut self,
        id: &str,
        hash: &str,
        node: bool,
        by: &str,
        now: Millis,
    ) -> Result<&mut JoinToken, ChangeError> {
        let token = self.join_tokens.get_mut(id).filter(|token| token.hash.is(hash));
        let token = token.ok_or(ChangeError::UnknownToken)?;
        match &token.used {
            Some(used) if used.by != by => return Err(ChangeError::Used),
            None if token.expires <= now => return Err(ChangeError::Expired),
            _ => {}
        }
        match (token.node, node) {
            (true, false) => Err(ChangeError::Purpose("a coordinator")),
            (false, true) => Err(ChangeError::Purpose("an agent")),
            _ => Ok(token),
        }
    }

    /// Deletes expired certificates, and API and join tokens that expired or were used long ago.
    fn remove_expired(&mut self, now: Millis) {
        self.tokens.retain(|_, token| token.expires.is_none_or(|at| at + TOKEN_RETENTION_MS > now));
        self.remove_unused_people(now);
        self.join_tokens.retain(|_, token| {
            token.used.as_ref().map_or(token.expires, |used| used.at) + TOKEN_RETENTION_MS > now
        });
        self.joining.retain(|_, since| *since + TOKEN_RETENTION_MS > now);
        for record in self.agents.values_mut() {
            record.serials.retain(|_, until| *until > now);
            record.revoked.retain(|_, until| *until > now);
        }
    }

    /// Records that a joining coordinator has become a member of the Raft group. Returns false if
    /// no coordinator with this ID was joining.
    pub fn finish_joining(&mut self, id: u64) -> bool {
        self.joining.remove(&id).is_some()
    }

    /// Returns who joined with this token: an agent's name or a coordinator's Raft ID. `None` if
    /// the token is unused or the agent is no longer known.
    pub fn joined_with(&self, token: &JoinToken) -> Option<String> {
        let used = token.used.as_ref()?;
        if let Some(node) = used.node {
            return Some(node.to_string());
        }
        let mut agents = self.agents.iter();
        let holder = agents.find(|(_, agent)| {
            agent.serials.contains_key(&used.by) || agent.revoked.contains_key(&used.by)
        });
        token.agent.clone().or_else(|| holder.map(|(name, _)| name.clone()))
    }

    /// Returns true if the certificate of an agent has not been revoked. The caller must have
    /// checked the signature of the certificate before.
    pub fn trusts_agent(&self, agent: &str, serial: &str) -> bool {
        if is_pool_serial(serial) {
            return self.pools.trusts(agent, serial);
        }
        match self.agents.get(agent) {
            Some(record) => !record.shut_out && !record.revoked.contains_key(serial),
            // An agent without a record may have joined after the backup from which the record was
            // restored.
            None => true,
        }
    }

    /// Returns true unless the certificate with this serial number was revoked. Coordinator
    /// certificates always pass this check, because Raft group membership controls their access.
    pub fn is_certificate_valid(&self, subject: &Subject, serial: &str) -> bool {
        match subject {
            Subject::Agent(name) => self.trusts_agent(name, serial),
            Subject::Node(_) => true,
        }
    }
}
