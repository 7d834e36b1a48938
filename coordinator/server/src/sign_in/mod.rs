//! Single sign-on with OpenID Connect. The coordinator is the only client of the identity provider.
//! Each sign-in results in an ordinary API token that belongs to a person.

mod browser;
mod command_line;
mod people;
mod refresh;
mod reload;

use tenon_fault::{Fault, Result, codes};
use tenon_signin::SignIn;
use tenon_trust::{ApiToken, Change, PeopleChange};

use crate::access::{Caller, CallerIdentity};
use crate::api::{Api, RequestContext};

pub use browser::{ATTEMPT_SECONDS, ProviderRedirect};
pub use refresh::refresh_people;
pub use reload::watch_rules;

/// The purpose label for encrypting refresh tokens. It must never change.
const REFRESH_TOKEN_PURPOSE: &str = "refresh token";

impl Api {
    /// Returns the configuration of single sign-on, or an error if this coordinator has none.
    fn require_sign_in(&self) -> Result<&SignIn> {
        self.sign_in.as_deref().ok_or_else(|| {
            Fault::new(codes::CONFLICT_NO_SIGN_IN, "single sign-on is not configured on this coordinator")
                .hint("use an API token, or ask an administrator to start the coordinators with --sign-in-config")
        })
    }

    /// Returns the stored record of the caller's API token, or `None` if the caller has no token.
    pub(crate) fn token_of(&self, caller: &Caller) -> Option<ApiToken> {
        let CallerIdentity::User { id, .. } = &caller.identity else { return None };
        self.node.trust().borrow().tokens.get(id).cloned()
    }

    /// Returns the ID of the person who has signed in. Personal tokens are refused, so that a limited
    /// token cannot be used to obtain a stronger one.
    fn signed_in_person(&self, caller: &Caller) -> Result<String> {
        let owner = self.token_of(caller).and_then(|token| token.owner);
        owner.filter(|owner| !owner.is_personal).map(|owner| owner.person).ok_or_else(|| {
            Fault::new(
                codes::CONFLICT_NOT_SIGNED_IN,
                "this operation requires a sign-in through an identity provider, not an API token",
            )
            .hint("sign in with `tenon login URL`, or with a provider's button on the web page")
        })
    }

    async fn change_people(&self, change: PeopleChange, context: &RequestContext) -> Result<()> {
        self.change_trust(Change::People(change), context).await.map(drop)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn to_fault(error: tenon_signin::Error) -> Fault {
    Fault::new(error.code(), error.to_string()).hint(error.hint())
}
