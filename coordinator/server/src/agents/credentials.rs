//! API operations with which agents get ID tokens and access to external secrets for their
//! attempts. The audit log records each of these calls.

use serde_json::Value;
use tenon_fault::{Fault, Result, codes};
use tenon_id_tokens::{AttemptIdentity, Error, Issuer, SignedToken};
use tenon_proto::agent::v1::{
    AttemptId, IssueTokenRequest, IssuedToken, SecretAuthorization, SecretRead, SecretReadRecorded,
};
use tenon_replica::attempt_from_wire;

use crate::api::{Api, RequestContext};
use crate::identity::id_tokens::{now_seconds, to_fault};

/// The audience of the token with which the agent's command reads external secrets.
const SECRETS_AUDIENCE: &str = "tenon-external-secrets";
const MAX_AUDIENCE_BYTES: usize = 1024;
/// Maximum number of characters of a text from an agent that an audit log entry contains.
const MAX_AUDIT_CHARACTERS: usize = 300;

impl Api {
    /// Signs an ID token for an attempt of the calling agent.
    pub async fn issue_token(
        &self,
        request: IssueTokenRequest,
        context: RequestContext,
    ) -> Result<IssuedToken> {
        if request.audience.len() > MAX_AUDIENCE_BYTES {
            let message = format!("the audience is longer than {MAX_AUDIENCE_BYTES} bytes");
            return Err(Fault::new(codes::INVALID_AUDIENCE, message));
        }
        let mut identity = self.find_own_attempt(request.attempt, &context).await?;
        let issuer = self.node.id_token_issuer().await?;
        if issuer.url.is_empty() {
            return Err(to_fault(Error::NoIssuer));
        }
        self.authorize_origin(&issuer, &mut identity, &context).await?;
        let (audience, lifetime) = (&request.audience, request.lifetime_seconds);
        let signed = self.sign_token(&issuer, &identity, audience, lifetime, &context).await?;
        Ok(IssuedToken { token: signed.token, lifetime_seconds: signed.lifetime.into() })
    }

    /// Returns the identity with which an attempt of the calling agent reads external secrets.
    pub async fn authorize_secrets(
        &self,
        attempt: AttemptId,
        context: RequestContext,
    ) -> Result<SecretAuthorization> {
        let mut identity = self.find_own_attempt(Some(attempt), &context).await?;
        let issuer = self.node.id_token_issuer().await?;
        self.authorize_origin(&issuer, &mut identity, &context).await?;
        let token = match issuer.url.is_empty() {
            true => String::new(),
            false => {
                self.sign_token(&issuer, &identity, SECRETS_AUDIENCE, 0, &context).await?.token
            }
        };
        Ok(SecretAuthorization { claims_json: Value::Object(identity.claims()).to_string(), token })
    }

    /// Adds the read of an external secret to the audit log.
    pub async fn record_secret_read(
        &self,
        read: SecretRead,
        context: RequestContext,
    ) -> Result<SecretReadRecorded> {
        let SecretRead { attempt, store, key, property, version, outcome } = read;
        self.find_own_attempt(attempt, &context).await?;
        add_audit_field(&context, "store", &store);
        add_audit_field(&context, "key", &key);
        add_audit_field(&context, "property", &property);
        add_audit_field(&context, "version", &version);
        add_audit_field(&context, "outcome", &outcome);
        Ok(SecretReadRecorded {})
    }

    /// Returns the identity of an attempt. Fails unless the attempt is running on the calling
    /// agent.
    async fn find_own_attempt(
        &self,
        attempt: Option<AttemptId>,
        context: &RequestContext,
    ) -> Result<AttemptIdentity> {
        let id = attempt_from_wire(attempt)
            .map_err(|error| Fault::new(codes::INVALID_ATTEMPT, error.to_string()))?;
        context.caller.add_audit_detail(format!("run {}", id.run));
        add_audit_field(context, "TaskRun", &id.task_run);
        // A stale read is never enough, because the attempt may have moved to another agent.
        self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
        let found = self.node.find_running_attempt(id).await?;
        found.filter(|it| context.caller.check_agent_name(&it.agent).is_ok()).ok_or_else(|| {
            Fault::new(
                codes::DENIED_ATTEMPT,
                "the attempt is not running on the agent that has asked",
            )
        })
    }

    /// Completes the identity of an attempt with the origin of its run. Fails if runs with this
    /// origin get no credentials.
    async fn authorize_origin(
        &self,
        issuer: &Issuer,
        identity: &mut AttemptIdentity,
        context: &RequestContext,
    ) -> Result<()> {
        self.node.add_run_origin(identity).await?;
        issuer.check_origin(identity).map_err(to_fault)?;
        // An ID token speaks for the repository, so a run gets none after a move or removal.
        let origin = identity.origin.as_ref();
        if let Some(origin) = origin.filter(|origin| origin.has_repository() || origin.from_fork) {
            self.git.check_repository_of(origin).await?;
        }
        self.before_deadline(context, self.node.add_repository_id(identity)).await?;
        add_audit_field(context, "subject", &identity.subject());
        Ok(())
    }

    /// Signs a token and adds its ID to the audit log. Also starts the rotation of an old key.
    async fn sign_token(
        &self,
        issuer: &Issuer,
        identity: &AttemptIdentity,
        audience: &str,
        lifetime: u64,
        context: &RequestContext,
    ) -> Result<SignedToken> {
        let now = now_seconds();
        let rotate = |issuer: &mut Issuer| match issuer.is_rotation_due(now) {
            true => issuer.rotate(None, false, now).map_err(to_fault),
            false => Ok(()),
        };
        if issuer.is_rotation_due(now)
            && let Err(error) = self.change_issuer(&rotate, context).await
        {
            tracing::warn!(%error, "cannot rotate the signing key for ID tokens; will retry");
        }
        let signed = issuer.issue(identity, audience, lifetime, now).map_err(to_fault)?;
        add_audit_field(context, "audience", audience);
        add_audit_field(context, "jti", &signed.id);
        Ok(signed)
    }
}

/// Adds a named value to the audit log entry of a request, unless the value is empty.
fn add_audit_field(context: &RequestContext, name: &str, value: &str) {
    if !value.is_empty() {
        let value: String = value.escape_debug().take(MAX_AUDIT_CHARACTERS).collect();
        context.caller.add_audit_detail(format!("{name} {value}"));
    }
}
