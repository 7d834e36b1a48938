//! The replicated record of people who use single sign-on, and of pending `tenon login` requests.

use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::api_token::{ApiToken, TokenOwner};
use crate::grants::Grants;
use crate::state::{ChangeError, Trust};
use crate::token::SecretHash;

/// The time that a person has to confirm a `tenon login` request, in milliseconds.
pub const LOGIN_TIMEOUT_MS: Millis = 10 * 60_000;
/// Maximum number of sessions per person, and per API token. A further sign-in ends the oldest
/// session.
pub(crate) const MAX_SESSIONS: usize = 50;

/// A person who has signed in through an identity provider. The record is deleted together with
/// the person's last token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    /// The name that the audit log and approvals show, usually an e-mail address.
    pub name: String,
    /// The `iss` claim of the person's ID tokens, which identifies the provider.
    pub issuer: String,
    /// The `sub` claim of the person's ID tokens, which identifies the person at the provider.
    pub subject: String,
    /// The groups that the provider reported most recently.
    pub groups: Vec<String>,
    /// The permissions that the configured rules give to the person's groups.
    pub grants: Grants,
    /// The provider's refresh token, encrypted with the cluster's secrets key.
    pub sealed_refresh_token: Option<String>,
    /// The time of the last sign-in or refresh.
    pub refreshed: Millis,
    /// The time at which the person's tokens are suspended. Each sign-in and each successful refresh
    /// extends it. `None` in records of older releases, until the leader has checked the person.
    pub active_until: Option<Millis>,
}

impl Person {
    /// Returns true if the person's tokens can be used at `now`.
    pub fn is_active(&self, now: Millis) -> bool {
        self.active_until.is_none_or(|until| until > now)
    }
}

/// The token of a new session. The command line or the browser has the corresponding secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSession {
    /// The ID of the token.
    pub id: String,
    /// The name of the token in lists, such as `browser`.
    pub name: String,
    /// The hash of the token's secret.
    pub hash: SecretHash,
    /// The lifetime of the token in milliseconds.
    pub lifetime: Millis,
}

/// A request of `tenon login` that waits for a person's confirmation in the browser.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingLogin {
    /// The session that starts when a person confirms the request.
    pub session: NewSession,
    /// The host name that the command line has reported. The cluster cannot verify it.
    pub host: String,
    /// The IP address from which the request came.
    pub address: String,
    /// The time at which the request expires.
    pub expires: Millis,
}

/// A replicated change of people or of pending logins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleChange {
    /// Adds or replaces the person with this ID, and starts a session for the person.
    SignIn { id: String, person: Box<Person>, session: NewSession },
    /// Stores the result of a refresh. `None` ends the person's access. The change has no effect if
    /// the person's `refreshed` time is no longer `previous`, because the result is then outdated.
    Refresh { id: String, previous: Millis, person: Option<Box<Person>> },
    /// Deletes the person with this ID, and all of the person's tokens.
    Revoke { id: String },
    /// Adds a pending login with the code that the command line shows.
    BeginLogin { code: String, login: PendingLogin },
    /// Starts the session of a pending login for a person. `token` is the ID of the session's token.
    ConfirmLogin {
        code: String,
        token: String,
        person: String,
        /// The expiry of the confirming session, which the new session must not outlive.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        not_after: Option<Millis>,
    },
    /// Deletes a pending login without starting its session.
    RejectLogin { code: String },
}

impl Trust {
    pub(crate) fn change_people(
        &mut self,
        change: PeopleChange,
        now: Millis,
    ) -> Result<(), ChangeError> {
        match change {
            PeopleChange::SignIn { id, person, session } => {
                self.sign_in(&id, *person, session, now)?;
            }
            PeopleChange::Refresh { id, previous, person } => {
                let known = self.people.get_mut(&id).filter(|known| known.refreshed == previous);
                match (known, person) {
                    (Some(known), Some(person)) => *known = *person,
                    (Some(_), None) => self.remove_person(&id),
                    (None, _) => {}
                }
            }
            PeopleChange::Revoke { id } => self.remove_person(&id),
            PeopleChange::BeginLogin { code, login } => {
                self.logins.entry(code).or_insert(login);
            }
            PeopleChange::ConfirmLogin { code, token, person, not_after } => {
                if !self.tokens.get(&token).is_some_and(|known| known.belongs_to(&person)) {
                    let login = self.logins.remove(&code).filter(|login| login.session.id == token);
                    let mut session = login.ok_or(ChangeError::UnknownLogin)?.session;
                    if let Some(end) = not_after {
                        session.lifetime = session.lifetime.min(end.saturating_sub(now));
                    }
                    self.start_session(&person, session, now)?;
                }
            }
            PeopleChange::RejectLogin { code } => {
                self.logins.remove(&code);
            }
        }
        Ok(())
    }

    fn sign_in(
        &mut self,
        id: &str,
        person: Person,
        session: NewSession,
        now: Millis,
    ) -> Result<(), ChangeError> {
        if self.tokens.contains_key(&session.id) {
            return Ok(());
        }
        // Approvals identify people by name, so two people must not share one.
        if self.people.iter().any(|(other, known)| other != id && known.name == person.name) {
            return Err(ChangeError::PersonNameTaken);
        }
        self.people.insert(id.to_owned(), person);
        self.start_session(id, session, now)
    }

    fn start_session(
        &mut self,
        id: &str,
        session: NewSession,
        now: Millis,
    ) -> Result<(), ChangeError> {
        let person = self.people.get(id).ok_or(ChangeError::UnknownPerson)?;
        let grant = person.grants.strongest().ok_or(ChangeError::UnknownPerson)?.clone();
        let token = ApiToken {
            expires: Some(now.saturating_add(session.lifetime)),
            owner: Some(TokenOwner { person: id.to_owned(), is_personal: false }),
            ..ApiToken::new(session.name, session.hash, grant, now, person.name.clone())
        };
        self.remove_old_sessions(id, now);
        self.tokens.entry(session.id).or_insert(token);
        Ok(())
    }

    /// Makes room for a new session of a person. Sessions that expired a day ago are also deleted,
    /// because daily sign-ins would otherwise fill the record.
    fn remove_old_sessions(&mut self, person: &str, now: Millis) {
        let sessions = self.tokens_of(person).filter(|(_, token)| token.is_sign_in_session());
        let mut sessions: Vec<_> =
            sessions.map(|(id, token)| (token.expires, id.clone())).collect();
        sessions.sort();
        let yesterday = Some(now - 24 * 3_600_000);
        let excess = (sessions.len() + 1).saturating_sub(MAX_SESSIONS);
        for (index, (expires, id)) in sessions.iter().enumerate() {
            if index < excess || *expires < yesterday {
                self.remove_api_token(id);
            }
        }
    }

    fn remove_person(&mut self, id: &str) {
        self.people.remove(id);
        self.tokens.retain(|_, token| !token.belongs_to(id));
    }

    /// Deletes expired logins, and people who have no tokens left.
    pub(crate) fn remove_unused_people(&mut self, now: Millis) {
        self.logins.retain(|_, login| login.expires > now);
        let owners = self.tokens.values().filter_map(|token| Some(&token.owner.as_ref()?.person));
        let owners: std::collections::BTreeSet<&String> = owners.collect();
        self.people.retain(|id, _| owners.contains(id));
    }

    /// Returns the sessions and personal tokens of a person with their IDs, including expired ones.
    pub fn tokens_of<'a>(
        &'a self,
        person: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a ApiToken)> {
        self.tokens.iter().filter(move |(_, token)| token.belongs_to(person))
    }

    /// Returns the person to whom a token belongs, or `None` if the token has no owner.
    pub fn owner_of(&self, token: &ApiToken) -> Option<&Person> {
        self.people.get(&token.owner.as_ref()?.person)
    }
}
