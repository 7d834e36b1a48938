//! Admits agents to pools, and enforces the limits of a pool token on its agents.

use sha2::{Digest, Sha256};
use tenon_fault::{Fault, Result, codes};
use tenon_node::add_seconds;
use tenon_proto::agent::v1::Hello;
use tenon_proto::control::v1::{JoinRequest, JoinResponse};
use tenon_trust::{
    Authority, Certificate, Change, ChangeError, POOL_LABEL, PoolChange, PoolJoin, PoolLimits,
    PoolToken, Subject, Token, is_pool_serial,
};

use crate::access::{Caller, CallerIdentity, now};
use crate::api::{Api, RequestContext};

/// The labels that describe the machine of an agent. A pool agent may set only these labels itself.
const MACHINE_LABELS: [&str; 4] = [
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "tenon.dev/cluster-files",
    "tenon.dev/cluster-verdicts",
];

impl Api {
    /// Issues the first certificate to an agent that has sent a pool token. Returns `None` if the
    /// token does not belong to a pool. This coordinator must have caught up before.
    pub(crate) async fn join_pool(
        &self,
        token: &Token,
        request: &JoinRequest,
        context: &RequestContext,
    ) -> Result<Option<JoinResponse>> {
        let trust = self.node.trust().borrow().clone();
        let Some(record) = trust.pools.authenticate(token) else { return Ok(None) };
        check_name(record, &request.agent)?;
        check_address(record, &context.caller)?;
        context.caller.add_audit_detail(format!("agent {} in pool {}", request.agent, record.pool));
        let authority = self.node.authority()?;
        let signing_request = &request.certificate_request;
        let (pem, certificate) = issue(&authority, signing_request, &request.agent, record)?;
        let join = PoolJoin {
            token: token.id.clone(),
            agent: request.agent.clone(),
            request: hex::encode(Sha256::digest(signing_request)),
            serial: certificate.serial,
            until: certificate.until,
        };
        let joined = self.change_trust(Change::Pool(PoolChange::Join(join)), context).await;
        joined.map_err(|fault| add_pool_hint(fault, record))?;
        let authority = authority.certificate().to_owned();
        Ok(Some(JoinResponse { certificate: pem, authority, ..JoinResponse::default() }))
    }

    /// Issues the next certificate to a pool agent. Returns `None` if the caller is not one.
    pub(crate) fn renew_pool_certificate(
        &self,
        caller: &Caller,
        signing_request: &str,
    ) -> Result<Option<(String, Certificate)>> {
        let Some((agent, token)) = self.authorize_pool_agent(caller)? else { return Ok(None) };
        issue(&self.node.authority()?, signing_request, &agent, &token).map(Some)
    }

    /// Applies the limits of a pool token to the first message of an agent's session. Does nothing
    /// if the agent belongs to no pool.
    pub(crate) fn enforce_pool_limits(&self, caller: &Caller, hello: &mut Hello) -> Result<()> {
        match self.authorize_pool_agent(caller)? {
            Some((_, token)) => apply_limits(token.limits, hello),
            // In a secured cluster, only a pool token can add an agent to a pool.
            None if matches!(caller.identity, CallerIdentity::Machine(_)) => {
                hello.labels.remove(POOL_LABEL);
            }
            None => {}
        }
        Ok(())
    }

    /// Returns the name and the pool token of the calling agent, or `None` if the caller is not a
    /// pool agent. Fails if the agent connects from a network that the token does not allow.
    fn authorize_pool_agent(&self, caller: &Caller) -> Result<Option<(String, PoolToken)>> {
        let CallerIdentity::Machine(certificate) = &caller.identity else { return Ok(None) };
        let Subject::Agent(agent) = &certificate.subject else { return Ok(None) };
        if !is_pool_serial(&certificate.serial) {
            return Ok(None);
        }
        let token = self.node.trust().borrow().pools.token_of(agent).cloned();
        let token = token.ok_or(ChangeError::Revoked)?;
        check_address(&token, caller)?;
        Ok(Some((agent.clone(), token)))
    }
}

fn apply_limits(limits: PoolLimits, hello: &mut Hello) {
    hello.labels.retain(|key, _| MACHINE_LABELS.contains(&key.as_str()));
    hello.labels.extend(limits.labels);
    hello.taints = limits.taints;
    if limits.slots > 0 {
        hello.slots = hello.slots.min(limits.slots);
    }
}

/// Issues a certificate to a pool agent. Returns it in PEM format and in parsed form.
fn issue(
    authority: &Authority,
    signing_request: &str,
    agent: &str,
    token: &PoolToken,
) -> Result<(String, Certificate)> {
    let now = now();
    let until = add_seconds(now, token.limits.certificate_seconds);
    let pem = authority.issue_for_pool(signing_request, agent, now, until)?;
    let certificate = Certificate::of_pem(&pem)?;
    Ok((pem, certificate))
}

fn check_name(token: &PoolToken, agent: &str) -> Result<()> {
    if agent.is_empty() {
        return Err(ChangeError::Purpose("an agent").into());
    }
    Subject::check_agent(agent)?;
    let (pool, prefix) = (&token.pool, &token.limits.name_prefix);
    if agent.starts_with(prefix) {
        return Ok(());
    }
    let message = format!("the names of agents in pool {pool} must start with {prefix:?}");
    Err(Fault::new(codes::DENIED_AGENT_NAME, message)
        .hint(format!("start the agent with --name {prefix}{agent}")))
}

fn check_address(token: &PoolToken, caller: &Caller) -> Result<()> {
    let address = caller.from.map(|from| from.ip());
    if token.limits.allows_address(address) {
        return Ok(());
    }
    let address = address.map_or_else(|| "an unknown address".to_owned(), |it| it.to_string());
    let message = format!("pool {} does not accept agents from {address}", token.pool);
    Err(Fault::new(codes::DENIED_NETWORK, message)
        .hint("`tenon pools list -o json` shows the networks that each pool token allows"))
}

/// Adds a hint for pool agents to the error of a rejected join request.
fn add_pool_hint(fault: Fault, PoolToken { pool, limits, .. }: &PoolToken) -> Fault {
    let removal = format!(
        "the cluster removes an agent of the pool when it exits, or after it has been down for {} s",
        limits.remove_after_seconds
    );
    match fault.code() {
        codes::DENIED_EXPIRED => {
            fault.hint(format!("create a new token with `tenon pools create {pool}`"))
        }
        codes::DENIED_POOL_FULL => {
            fault.hint(format!("the limit of pool {pool} is {}; {removal}", limits.max_agents))
        }
        codes::CONFLICT_AGENT_NAME => fault.hint(format!("choose a different --name; {removal}")),
        _ => fault,
    }
}
