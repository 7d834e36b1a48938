//! The server side of `tenon login`, which follows the device authorization flow of RFC 8628.
//!
//! The command line generates the secret of its token and sends only the hash. The token becomes
//! valid when a signed-in person confirms the request in a browser. Pending requests are replicated,
//! because the command line and the browser can reach different coordinators.

use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{self as wire, BeginLoginRequest, BeginLoginResponse, LoginStatus};
use tenon_trust::{
    ChangeError, LOGIN_TIMEOUT_MS, NewSession, PendingLogin, PeopleChange, SecretHash, Token,
    TokenKind,
};

use crate::access::{Caller, network_of, now};
use crate::api::{Api, RequestContext};

/// The letters of a login code. Without vowels, a code cannot spell a word.
const CODE_LETTERS: &[u8; 16] = b"BCDFGHJKLMNPRSTX";
/// Maximum number of pending logins. Anonymous clients create them, so they need a limit.
const MAX_PENDING: usize = 500;
/// Maximum number of pending logins from one IP address or IPv6 /64 network.
const MAX_PENDING_PER_ADDRESS: usize = 50;
/// Maximum length of the host name that a command line reports, in bytes.
const MAX_HOST_BYTES: usize = 64;

impl Api {
    /// Stores a request of `tenon login`, and returns the code that the person must confirm.
    pub async fn begin_login(
        &self,
        request: BeginLoginRequest,
        context: RequestContext,
    ) -> Result<BeginLoginResponse> {
        let lifetime = self.require_sign_in()?.lifetimes.session;
        let hash = SecretHash::parse(&request.secret_hash).ok_or_else(|| {
            Fault::new(
                codes::INVALID_SECRET_HASH,
                "the hash of the secret must have 64 lowercase hexadecimal digits",
            )
            .field("secretHash")
        })?;
        let is_host_character = |it: &char| it.is_ascii_alphanumeric() || "-._".contains(*it);
        let host: String =
            request.host.chars().filter(is_host_character).take(MAX_HOST_BYTES).collect();
        let address = address_of(&context.caller);
        let lock = async { Ok(self.login_lock.lock().await) };
        let _lock = self.before_deadline(&context, lock).await?;
        self.check_pending_logins(&address)?;
        let authority = self.node.authority()?;
        let token_id = Token::random(TokenKind::Api, authority.fingerprint()?)?.id;
        let code = format_code(tenon_trust::random_bytes()?);
        context.caller.add_audit_detail(format!("login request for token {token_id} on {host}"));
        let session =
            NewSession { id: token_id.clone(), name: format!("login on {host}"), hash, lifetime };
        let login = PendingLogin { session, host, address, expires: now() + LOGIN_TIMEOUT_MS };
        self.change_people(PeopleChange::BeginLogin { code: code.clone(), login }, &context)
            .await?;
        let url = format!("{}/signin?code={code}", self.node.public_url());
        Ok(BeginLoginResponse {
            code,
            url,
            token_id,
            authority: authority.certificate().to_owned(),
        })
    }

    /// Returns whether the login for the token with this ID is pending, confirmed or has ended.
    pub async fn login_status(&self, token: &str, context: &RequestContext) -> Result<LoginStatus> {
        self.require_sign_in()?;
        self.barrier(context).await?;
        let trust = self.node.trust().borrow().clone();
        let is_pending =
            trust.logins.values().any(|it| it.session.id == token && it.expires > now());
        let state = match trust.tokens.get(token) {
            Some(token) if token.is_sign_in_session() => "confirmed",
            _ if is_pending => "pending",
            _ => "ended",
        };
        Ok(LoginStatus { state: state.to_owned() })
    }

    /// Describes a pending login, so that the person can check where it comes from.
    pub async fn get_login(
        &self,
        code: String,
        context: &RequestContext,
    ) -> Result<wire::PendingLogin> {
        self.signed_in_person(&context.caller)?;
        let PendingLogin { host, address, .. } = self.find_login(&code, context).await?;
        let is_same_address = address == address_of(&context.caller);
        Ok(wire::PendingLogin { code, host, address, is_same_address })
    }

    /// Confirms or rejects a pending login. A confirmation signs the command line in as the caller.
    pub async fn decide_login(
        &self,
        code: String,
        confirmed: bool,
        context: &RequestContext,
    ) -> Result<LoginStatus> {
        let person = self.signed_in_person(&context.caller)?;
        let PendingLogin { session, host, address, .. } = self.find_login(&code, context).await?;
        let token = session.id;
        let verb = if confirmed { "confirmed" } else { "rejected" };
        context.caller.add_audit_detail(format!("{verb} token {token} for {host} at {address}"));
        let (change, state) = if confirmed {
            // Otherwise, a session could prolong itself by confirming its own login.
            let not_after =
                self.token_of(&context.caller).ok_or(ChangeError::UnknownToken)?.expires;
            (PeopleChange::ConfirmLogin { code, token, person, not_after }, "confirmed")
        } else {
            (PeopleChange::RejectLogin { code }, "ended")
        };
        self.change_people(change, context).await?;
        Ok(LoginStatus { state: state.to_owned() })
    }

    async fn find_login(&self, code: &str, context: &RequestContext) -> Result<PendingLogin> {
        self.barrier(context).await?;
        let login = self.node.trust().borrow().logins.get(code).cloned();
        Ok(login.filter(|login| login.expires > now()).ok_or(ChangeError::UnknownLogin)?)
    }

    fn check_pending_logins(&self, address: &str) -> Result<()> {
        let trust = self.node.trust().borrow().clone();
        let pending: Vec<_> = trust.logins.values().filter(|login| login.expires > now()).collect();
        let network = |address: &str| address.parse().ok().map(network_of);
        let from_address =
            pending.iter().filter(|login| network(&login.address) == network(address)).count();
        if pending.len() >= MAX_PENDING || from_address >= MAX_PENDING_PER_ADDRESS {
            return Err(Fault::new(
                codes::OVERLOADED_LOGINS,
                "too many logins are waiting for confirmation",
            )
            .hint("try again in ten minutes"));
        }
        Ok(())
    }
}

fn address_of(caller: &Caller) -> String {
    caller.from.map(|from| from.ip().to_canonical().to_string()).unwrap_or_default()
}

/// Converts random bytes to a code such as `BCDFG-HJKLM`.
fn format_code(random: [u8; 10]) -> String {
    let letters =
        random.map(|byte| char::from(CODE_LETTERS[usize::from(byte) % CODE_LETTERS.len()]));
    letters.chunks(5).map(String::from_iter).collect::<Vec<_>>().join("-")
}
