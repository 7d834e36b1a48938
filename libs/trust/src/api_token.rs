//! Stored API tokens, and the permissions that they currently give.

use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::grants::Grants;
use crate::people::MAX_SESSIONS;
use crate::role::{Grant, Role};
use crate::state::Trust;
use crate::token::{SecretHash, Token, TokenKind};

/// The stored record of an API token. It contains a hash of the token's secret, but not the secret
/// itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// The name of the token. For tokens without an [`owner`](ApiToken::owner), this name
    /// identifies the caller in the audit log.
    pub name: String,
    /// The hash of the token's secret.
    pub hash: SecretHash,
    /// The strongest role of the token, and the namespaces in which this role applies.
    #[serde(flatten)]
    pub grant: Grant,
    /// The other roles of the token, with their namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additional_grants: Vec<Grant>,
    /// The time at which the token was created.
    pub created: Millis,
    /// The time at which the token expires, or `None` if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Millis>,
    /// The name of the user who created the token.
    pub created_by: String,
    /// The ID of the API token that opened this browser session. Revoking that API token also
    /// invalidates the session. `None` if the token was not created from another token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The person to whom the token belongs, or `None` if the token does not depend on single
    /// sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<TokenOwner>,
}

/// The link from an API token to a person who uses single sign-on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenOwner {
    /// The ID of the person.
    pub person: String,
    /// True for a personal token, which is also limited by its own grants. False for a session,
    /// which has all current permissions of the person.
    pub is_personal: bool,
}

impl ApiToken {
    /// Creates a token that never expires, and has neither a parent nor an owner.
    pub fn new(
        name: String,
        hash: SecretHash,
        grant: Grant,
        created: Millis,
        created_by: String,
    ) -> ApiToken {
        let (additional_grants, expires, parent, owner) = (Vec::new(), None, None, None);
        ApiToken {
            name,
            hash,
            grant,
            additional_grants,
            created,
            expires,
            created_by,
            parent,
            owner,
        }
    }

    /// Returns the grants with which the token was created. [`Trust::current_grants`] also
    /// considers the permissions of the token's owner.
    pub fn grants(&self) -> Grants {
        std::iter::once(&self.grant).chain(&self.additional_grants).cloned().collect()
    }

    /// Returns true if the token's lifetime has ended at `now`.
    pub fn is_expired(&self, now: Millis) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Returns true if the token belongs to the person with this ID.
    pub fn belongs_to(&self, person: &str) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.person == person)
    }

    /// Returns true if the token was issued for a sign-in through an identity provider.
    pub fn is_sign_in_session(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| !owner.is_personal)
    }

    /// Returns true for a personal token, but false for a browser session that was opened with one.
    pub fn is_personal(&self) -> bool {
        self.parent.is_none() && self.owner.as_ref().is_some_and(|owner| owner.is_personal)
    }

    /// Returns true if the token has the role `admin` in all namespaces, and works without an
    /// identity provider.
    pub fn is_emergency_admin(&self) -> bool {
        self.owner.is_none() && self.grant == Grant::everywhere(Role::Admin)
    }
}

impl Trust {
    /// Looks up the API token that a client presented. Returns `None` if the token is unknown or its
    /// secret is wrong. The returned token may have expired.
    pub fn api_token(&self, shown: &Token) -> Option<&ApiToken> {
        let known = self.tokens.get(&shown.id).filter(|_| shown.kind == TokenKind::Api)?;
        known.hash.is(&shown.secret.hash()).then_some(known)
    }

    /// Returns true if the API token with this ID exists and gives any permission at `now`. The
    /// caller must have checked the secret of the token before.
    pub fn is_token_valid(&self, id: &str, now: Millis) -> bool {
        self.tokens.get(id).is_some_and(|token| self.current_grants(token, now).is_some())
    }

    /// Returns the IDs of the oldest browser sessions of a token, which must end to make room for a
    /// new session.
    pub fn sessions_to_replace(&self, parent: &str) -> Vec<String> {
        let sessions =
            self.tokens.iter().filter(|(_, token)| token.parent.as_deref() == Some(parent));
        let mut sessions: Vec<_> = sessions.map(|(id, token)| (token.created, id)).collect();
        sessions.sort();
        sessions.truncate((sessions.len() + 1).saturating_sub(MAX_SESSIONS));
        sessions.into_iter().map(|(_, id)| id.clone()).collect()
    }

    /// Deletes an API token, and the browser sessions that were opened with it.
    pub(crate) fn remove_api_token(&mut self, id: &str) {
        self.tokens.retain(|known, token| known != id && token.parent.as_deref() != Some(id));
    }

    /// Returns the permissions that a token gives at `now`. Returns `None` if the token has expired,
    /// or if its owner no longer has any of its permissions.
    pub fn current_grants(&self, token: &ApiToken, now: Millis) -> Option<Grants> {
        if token.is_expired(now) {
            return None;
        }
        let Some(owner) = &token.owner else { return Some(token.grants()) };
        let person = self.people.get(&owner.person).filter(|person| person.is_active(now))?;
        let grants = match owner.is_personal {
            true => token.grants().intersection(&person.grants),
            false => person.grants.clone(),
        };
        grants.strongest().is_some().then_some(grants)
    }

    /// Returns true if the token with this ID is the only admin token that neither expires nor
    /// depends on an identity provider.
    pub fn is_last_emergency_token(&self, id: &str) -> bool {
        let permanent = self
            .tokens
            .iter()
            .filter(|(_, token)| token.is_emergency_admin() && token.expires.is_none());
        permanent.map(|(id, _)| id.as_str()).eq([id])
    }
}
