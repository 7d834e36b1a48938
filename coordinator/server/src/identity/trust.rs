//! API operations for tokens and certificates. [`tenon_trust::Trust`] decides whether a change is
//! allowed, with the same result on every coordinator. Random numbers and signatures are therefore
//! created here, before the change is proposed.

use std::collections::BTreeMap;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_node::{NODE_CERTIFICATE, add_seconds, certificate_hosts};
use tenon_proto::control::v1::{
    AgentCertificates, AuditRequest, CreateJoinTokenRequest, CreateJoinTokenResponse,
    CreateTokenRequest, CreateTokenResponse, JoinRequest, JoinResponse, ListCertificatesRequest,
    ListCertificatesResponse, ListTokensRequest, ListTokensResponse, RenewRequest, RenewResponse,
    RevokeCertificateRequest, RevokeCertificateResponse, RevokeTokenRequest, RevokeTokenResponse,
    RoleGrant, TokenInfo, TokenUse, WhoAmIRequest, WhoAmIResponse,
};
use tenon_trust::{
    Authority, Certificate, Change, ChangeResult, JoinToken, Millis, Role, SecretHash, Subject,
    Token, TokenKind,
};
use tokio::time::Instant;

use super::tokens::{describe_grants, describe_token, new_token_record};
use crate::access::{Caller, CallerIdentity, now};
use crate::api::{Api, RequestContext};
use crate::http::denied_operations;

/// Time for which a join token is valid, if the request does not specify it.
const DEFAULT_JOIN_TOKEN_VALIDITY: Duration = Duration::from_secs(3600);
/// Maximum time for which a join token can be valid.
const MAX_JOIN_TOKEN_VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);

impl Api {
    /// Issues the first certificate to an agent or a coordinator that wants to join the cluster.
    /// The request must contain a valid join token.
    pub async fn join(
        &self,
        request: JoinRequest,
        context: RequestContext,
    ) -> Result<JoinResponse> {
        let token = Token::parse(TokenKind::Join, &request.token)?;
        let hash = token.secret.hash();
        context.caller.add_audit_detail(format!("join token {}", token.id));
        self.before_deadline(&context, self.node.catch_up_with_credentials()).await?;
        let authority = self.node.authority()?;
        if let Some(joined) = self.join_pool(&token, &request, &context).await? {
            return Ok(joined);
        }
        // Anybody can send this request, so a wrong token must not reach the Raft log.
        let trust = self.node.trust().borrow().clone();
        if !trust.join_tokens.get(&token.id).is_some_and(|known| known.hash.is(&hash)) {
            return Err(tenon_trust::ChangeError::UnknownToken.into());
        }
        if !request.agent.is_empty() {
            context.caller.add_audit_detail(format!("agent {}", request.agent));
            let subject = Subject::Agent(request.agent.clone());
            let issued = self.issue(&authority, &request.certificate_request, &subject, &[])?;
            let (agent, serial) = (request.agent, issued.1.serial);
            let until = issued.1.until;
            let change = Change::JoinAgent { token: token.id, hash, agent, serial, until };
            self.change_trust(change, &context).await?;
            context.caller.set_audit_name(subject.to_string());
            let authority = authority.certificate().to_owned();
            return Ok(JoinResponse {
                certificate: issued.0,
                authority,
                ..JoinResponse::default()
            });
        }
        let hosts = certificate_hosts(&request.url)?;
        // If a new coordinator repeats its request, for example after a timeout, the token is only
        // used once.
        let by = Sha256::digest(&request.certificate_request);
        let by = hex::encode(&by[..]);
        let secrets_key = self.node.secrets_key()?;
        let change = Change::JoinNode { token: token.id, hash, by };
        let ChangeResult::Node(node) = self.change_trust(change, &context).await? else {
            return Err(Fault::internal("the new coordinator has no ID"));
        };
        context.caller.add_audit_detail(format!("node {node} at {}", request.url));
        let subject = Subject::Node(node);
        context.caller.set_audit_name(subject.to_string());
        let issued = self.issue(&authority, &request.certificate_request, &subject, &hosts)?;
        let authority = authority.certificate().to_owned();
        Ok(JoinResponse { certificate: issued.0, authority, node, secrets_key })
    }

    /// Issues a new certificate to an agent before its current one expires.
    pub async fn renew(
        &self,
        request: RenewRequest,
        context: RequestContext,
    ) -> Result<RenewResponse> {
        let CallerIdentity::Machine(with) = &context.caller.identity else {
            return Err(Fault::new(
                codes::DENIED_CERTIFICATE,
                "the client has no certificate that could be renewed",
            ));
        };
        let Subject::Agent(agent) = with.subject.clone() else {
            return Err(Fault::new(
                codes::DENIED_CERTIFICATE,
                "coordinators renew their certificates themselves",
            ));
        };
        let authority = self.node.authority()?;
        let issued =
            match self.renew_pool_certificate(&context.caller, &request.certificate_request)? {
                Some(issued) => issued,
                None => self.issue(&authority, &request.certificate_request, &with.subject, &[])?,
            };
        let (with, serial, until) = (with.serial.clone(), issued.1.serial, issued.1.until);
        self.change_trust(Change::Renew { agent, with, serial, until }, &context).await?;
        Ok(RenewResponse { certificate: issued.0 })
    }

    pub async fn who_am_i(
        &self,
        _: WhoAmIRequest,
        context: RequestContext,
    ) -> Result<WhoAmIResponse> {
        Ok(self.describe_caller(&context.caller))
    }

    /// Returns the name, the roles and the permissions of the caller.
    pub fn describe_caller(&self, caller: &Caller) -> WhoAmIResponse {
        let CallerIdentity::User { name, grants, .. } = &caller.identity else {
            return WhoAmIResponse { role: Role::Admin.to_string(), ..WhoAmIResponse::default() };
        };
        let grants = describe_grants(grants);
        let RoleGrant { role, namespaces } = grants.first().cloned().unwrap_or_default();
        WhoAmIResponse {
            name: name.clone(),
            role,
            namespaces,
            grants,
            may_not: denied_operations(caller),
            expires_at: self.token_of(caller).and_then(|token| token.expires).map(format_time),
            sign_out_url: None,
        }
    }

    pub async fn create_token(
        &self,
        request: CreateTokenRequest,
        context: RequestContext,
    ) -> Result<CreateTokenResponse> {
        let token = Token::random(TokenKind::Api, self.node.authority()?.fingerprint()?)?;
        let mut record = new_token_record(&request, &token, &context.caller)?;
        record.expires =
            (request.seconds > 0).then(|| add_seconds(record.created, request.seconds));
        let detail = format!("token {} for {} as {}", token.id, record.name, record.grants());
        context.caller.add_audit_detail(detail);
        let info = describe_token(&self.node.trust().borrow(), &token.id, &record);
        self.change_trust(Change::AddToken(token.id.clone(), record), &context).await?;
        Ok(CreateTokenResponse { token: token.reveal(), info: Some(info) })
    }

    pub async fn create_join_token(
        &self,
        request: CreateJoinTokenRequest,
        context: RequestContext,
    ) -> Result<CreateJoinTokenResponse> {
        let node = match &*request.kind {
            "" | "agent" => false,
            "node" => true,
            other => {
                let message = format!("unknown kind {other:?} of join token");
                return Err(Fault::new(codes::INVALID_KIND, message)
                    .hint("use agent or node")
                    .field("kind"));
            }
        };
        let agent = Some(request.agent).filter(|agent| !agent.is_empty());
        let is_narrow = !context.caller.has_role(Role::Admin);
        if is_narrow && (node || agent.is_some()) {
            let message = "with the role join, you can only create tokens for new agents: a new \
                           coordinator gets the key of the stored Secrets, and a token for a \
                           certain name replaces the agent with this name";
            return Err(
                Fault::new(codes::DENIED_ROLE, message).hint("use a token with the role admin")
            );
        }
        if let Some(agent) = &agent {
            Subject::check_agent(agent)?;
            if node {
                let message = "a join token for a coordinator cannot contain the name of an agent";
                return Err(Fault::new(codes::INVALID_AGENT, message).field("agent"));
            }
        }
        let seconds = match request.seconds {
            0 => DEFAULT_JOIN_TOKEN_VALIDITY.as_secs(),
            seconds if seconds > MAX_JOIN_TOKEN_VALIDITY.as_secs() => {
                let message = "a join token can be valid for at most 30 days";
                return Err(Fault::new(codes::INVALID_SECONDS, message).field("seconds"));
            }
            seconds => seconds,
        };
        let token = Token::random(TokenKind::Join, self.node.authority()?.fingerprint()?)?;
        let created = now();
        let record = JoinToken {
            node,
            agent,
            hash: SecretHash::of(&token.secret),
            created,
            expires: add_seconds(created, seconds),
            created_by: context.caller.display_name(),
            used: None,
        };
        let info = join_info(&token.id, &record);
        context.caller.add_audit_detail(format!("join token {} for: {}", token.id, info.kind));
        self.change_trust(Change::AddJoinToken(token.id.clone(), record), &context).await?;
        Ok(CreateJoinTokenResponse { token: token.reveal(), info: Some(info) })
    }

    /// Lists all API tokens and join tokens, without their secrets. The list contains the last use
    /// of each token on any coordinator.
    pub async fn list_tokens(
        &self,
        _: ListTokensRequest,
        context: RequestContext,
    ) -> Result<ListTokensResponse> {
        let (uses, missing) = self.token_uses(context.deadline).await;
        let trust = self.node.trust().borrow().clone();
        let api = trust.tokens.iter().map(|(id, token)| {
            let last = uses.get(id).cloned();
            let (last_used_at, last_used_from) = last.map(|it| (it.at, it.from)).unzip();
            TokenInfo { last_used_at, last_used_from, ..describe_token(&trust, id, token) }
        });
        let join = trust.join_tokens.iter().map(|(id, token)| TokenInfo {
            used_by: trust.joined_with(token),
            ..join_info(id, token)
        });
        Ok(ListTokensResponse { tokens: api.chain(join).collect(), missing })
    }

    /// Collects the last use of each token from all coordinators. Also returns the names of the
    /// coordinators that did not respond.
    pub(crate) async fn token_uses(
        &self,
        deadline: Instant,
    ) -> (BTreeMap<String, TokenUse>, Vec<String>) {
        let own = self.audit.as_ref().map(|audit| audit.uses().all()).unwrap_or_default();
        let request = AuditRequest { token_uses: true, local: true, ..AuditRequest::default() };
        let (mut all, mut missing) = (own, Vec::new());
        for (member, answer) in self.node.query_other_audit_logs(request, deadline).await {
            match answer {
                Ok(answer) => all.extend(answer.token_uses),
                Err(_) => missing.push(member),
            }
        }
        // The timestamps all have the same format in UTC, so their alphabetical order is
        // chronological.
        all.sort_by(|a, b| a.at.cmp(&b.at));
        (all.into_iter().map(|it| (it.id.clone(), it)).collect(), missing)
    }

    /// Revokes an API token or a join token.
    pub async fn revoke_token(
        &self,
        request: RevokeTokenRequest,
        context: RequestContext,
    ) -> Result<RevokeTokenResponse> {
        context.caller.add_audit_detail(format!("token {}", request.id));
        self.barrier(&context).await?;
        let trust = self.node.trust().borrow().clone();
        if trust.pools.tokens.contains_key(&request.id) {
            let change =
                tenon_trust::PoolChange::RevokeTokens { ids: vec![request.id], disconnect: false };
            self.change_trust(Change::Pool(change), &context).await?;
            return Ok(RevokeTokenResponse {});
        }
        if !trust.tokens.contains_key(&request.id) && !trust.join_tokens.contains_key(&request.id) {
            let message = format!("token {:?} does not exist", request.id);
            return Err(Fault::new(codes::NOT_FOUND_TOKEN, message)
                .hint("`tenon tokens list` lists all tokens"));
        }
        if trust.is_last_emergency_token(&request.id) {
            let message = format!(
                "token {} is the last admin token that neither expires nor depends on single sign-on",
                request.id
            );
            return Err(Fault::new(codes::CONFLICT_LAST_ADMIN_TOKEN, message)
                .hint("first create a replacement with `tenon tokens create NAME --role admin`"));
        }
        self.change_trust(Change::RemoveToken(request.id), &context).await?;
        Ok(RevokeTokenResponse {})
    }

    /// Lists the agents that have certificates.
    pub async fn list_certificates(
        &self,
        _: ListCertificatesRequest,
        _: RequestContext,
    ) -> Result<ListCertificatesResponse> {
        let trust = self.node.trust().borrow().clone();
        let now = now();
        let agents =
            trust.agents.iter().map(|(name, record)| agent_certificates(name, record, now));
        Ok(ListCertificatesResponse { agents: agents.collect() })
    }

    /// Revokes the certificates of an agent, which ends its session.
    pub async fn revoke_certificate(
        &self,
        request: RevokeCertificateRequest,
        context: RequestContext,
    ) -> Result<RevokeCertificateResponse> {
        context.caller.add_audit_detail(format!("agent {}", request.agent));
        self.change_trust(Change::Revoke { agent: request.agent }, &context).await?;
        Ok(RevokeCertificateResponse {})
    }

    pub(crate) async fn change_trust(
        &self,
        change: Change,
        context: &RequestContext,
    ) -> Result<ChangeResult> {
        self.before_deadline(context, self.node.change_trust(change, context.deadline)).await
    }

    fn issue(
        &self,
        authority: &Authority,
        request: &str,
        subject: &Subject,
        hosts: &[String],
    ) -> Result<(String, Certificate)> {
        let lifetime = match subject {
            Subject::Agent(_) => self.limits.agent_certificate_validity,
            Subject::Node(_) => NODE_CERTIFICATE,
        };
        let now = now();
        let until = add_seconds(now, lifetime.as_secs());
        let issued = authority.issue(request, subject, hosts, now, until)?;
        let certificate = Certificate::of_pem(&issued)?;
        Ok((issued, certificate))
    }
}

fn format_time(time: Millis) -> String {
    Time(time).to_string()
}

fn join_info(id: &str, token: &JoinToken) -> TokenInfo {
    TokenInfo {
        id: id.to_owned(),
        kind: if token.node { "node" } else { "agent" }.to_owned(),
        name: token.agent.clone().unwrap_or_default(),
        created_at: format_time(token.created),
        expires_at: Some(format_time(token.expires)),
        created_by: token.created_by.clone(),
        used_at: token.used.as_ref().map(|used| format_time(used.at)),
        ..TokenInfo::default()
    }
}

fn agent_certificates(
    name: &str,
    record: &tenon_trust::AgentCertificates,
    now: Millis,
) -> AgentCertificates {
    let good = record.serials.iter().filter(|(_, until)| **until > now);
    let until = good.clone().map(|(_, until)| *until).max();
    let state = match (record.shut_out, until) {
        (true, _) => "revoked",
        (false, Some(_)) => "good",
        (false, None) => "expired",
    };
    AgentCertificates {
        agent: name.to_owned(),
        state: state.to_owned(),
        serials: good.map(|(serial, _)| serial.clone()).collect(),
        until: until.map(format_time),
    }
}
