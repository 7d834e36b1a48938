//! API operations for agent pools: managing their tokens, and reporting the demand for agents.

mod admission;
mod limits;

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_labels::LabelSelector;
use tenon_node::add_seconds;
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, CreatePoolTokenResponse, Demand, GetDemandRequest,
    ListPoolTokensRequest, ListPoolTokensResponse, PoolTokenInfo, RevokePoolTokensRequest,
    RevokePoolTokensResponse,
};
use tenon_replica::demand::{AgentGroup, AgentSize};
use tenon_service::blocking;
use tenon_trust::{Change, PoolChange, PoolToken, Pools, SecretHash, Token, TokenKind};

use crate::access::now;
use crate::api::{Api, RequestContext};

impl Api {
    /// Creates a reusable join token for a pool.
    pub async fn create_pool_token(
        &self,
        request: CreatePoolTokenRequest,
        context: RequestContext,
    ) -> Result<CreatePoolTokenResponse> {
        let limits = limits::parse_limits(&request)?;
        let lifetime = limits::token_lifetime(&request)?;
        let token = Token::random(TokenKind::Join, self.node.authority()?.fingerprint()?)?;
        let created = now();
        let record = PoolToken {
            pool: request.pool,
            hash: SecretHash::of(&token.secret),
            limits,
            created,
            expires: add_seconds(created, lifetime),
            created_by: context.caller.display_name(),
            revoked: false,
        };
        context.caller.add_audit_detail(format!("token {} for pool {}", token.id, record.pool));
        let info = token_info(&token.id, &record, &Pools::default());
        let change = PoolChange::AddToken(token.id.clone(), Box::new(record));
        self.change_trust(Change::Pool(change), &context).await?;
        Ok(CreatePoolTokenResponse { token: token.reveal(), info: Some(info) })
    }

    /// Lists all pool tokens without their secrets, sorted by pool and age.
    pub async fn list_pool_tokens(
        &self,
        _: ListPoolTokensRequest,
        context: RequestContext,
    ) -> Result<ListPoolTokensResponse> {
        self.barrier(&context).await?;
        let trust = self.node.trust().borrow().clone();
        let mut tokens: Vec<_> = trust.pools.tokens.iter().collect();
        tokens.sort_by_key(|(_, token)| (&token.pool, token.created));
        let tokens = tokens.into_iter().map(|(id, token)| token_info(id, token, &trust.pools));
        Ok(ListPoolTokensResponse { tokens: tokens.collect() })
    }

    /// Revokes one pool token, or all tokens of a pool.
    pub async fn revoke_pool_tokens(
        &self,
        RevokePoolTokensRequest { name, disconnect }: RevokePoolTokensRequest,
        context: RequestContext,
    ) -> Result<RevokePoolTokensResponse> {
        self.barrier(&context).await?;
        let trust = self.node.trust().borrow().clone();
        let tokens = trust.pools.tokens.iter();
        let tokens = tokens.filter(|(id, token)| **id == name || token.pool == name);
        let ids: Vec<String> = tokens.map(|(id, _)| id.clone()).collect();
        if ids.is_empty() {
            return Err(unknown_pool_error(&name).field("name"));
        }
        context.caller.add_audit_detail(format!("pool tokens {}", ids.join(" ")));
        let change = PoolChange::RevokeTokens { ids: ids.clone(), disconnect };
        self.change_trust(Change::Pool(change), &context).await?;
        Ok(RevokePoolTokensResponse { ids })
    }

    /// Returns the waiting tasks and the number of agents that a group of agents needs.
    pub async fn get_demand(
        &self,
        request: GetDemandRequest,
        context: RequestContext,
    ) -> Result<Demand> {
        let GetDemandRequest { selector, pool, slots, cpu_millis, memory_bytes } = request;
        let selector = LabelSelector::parse_for_request(&selector).map_err(|reason| {
            Fault::new(codes::INVALID_SELECTOR, format!("invalid label selector: {reason}"))
                .hint("use, for example, gpu=true or !gpu")
                .field("selector")
        })?;
        self.barrier(&context).await?;
        let token = self.node.trust().borrow().pools.current_token(&pool).cloned();
        if token.is_none() && !pool.is_empty() {
            return Err(unknown_pool_error(&pool).field("pool"));
        }
        let group = AgentGroup { selector, pool: token };
        let size = AgentSize { slots, cpu_millis, memory_bytes };
        let workload = self.before_deadline(&context, self.node.workload()).await?;
        self.before_deadline(&context, blocking(move || Ok(workload.demand(&group, size)))).await
    }
}

fn unknown_pool_error(name: &str) -> Fault {
    Fault::new(codes::NOT_FOUND_POOL, format!("pool {name:?} does not exist"))
        .hint("`tenon pools list` lists all pools and their tokens")
}

fn token_info(id: &str, token: &PoolToken, pools: &Pools) -> PoolTokenInfo {
    let state = match token {
        token if token.revoked => "revoked",
        token if token.is_usable(now()) => "active",
        _ => "expired",
    };
    let agents = pools.agents.iter().filter(|(_, agent)| agent.token == id);
    let limits = token.limits.clone();
    PoolTokenInfo {
        id: id.to_owned(),
        pool: token.pool.clone(),
        state: state.to_owned(),
        agents: agents.map(|(name, _)| name.clone()).collect(),
        max_agents: limits.max_agents,
        slots: limits.slots,
        labels: limits.labels,
        taints: limits.taints,
        name_prefix: limits.name_prefix,
        networks: limits.networks,
        certificate_seconds: limits.certificate_seconds,
        remove_after_seconds: limits.remove_after_seconds,
        created_at: Time(token.created).to_string(),
        expires_at: Time(token.expires).to_string(),
        created_by: token.created_by.clone(),
    }
}
