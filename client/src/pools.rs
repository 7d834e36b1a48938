//! Requests for autoscaling: agent pools, the demand for agents, and agents that leave.

use tenon_proto::agent::v1::departures_client::DeparturesClient;
use tenon_proto::agent::v1::{PrepareExitRequest, PrepareExitResponse};
use tenon_proto::control::v1::pools_client::PoolsClient;
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, CreatePoolTokenResponse, Demand, GetDemandRequest,
    ListPoolTokensRequest, ListPoolTokensResponse, RevokePoolTokensRequest,
    RevokePoolTokensResponse,
};
use tonic::transport::Channel;

use crate::calls::calls;
use crate::client::{Client, Repeat};
use crate::error::Result;

fn pools(channel: Channel) -> PoolsClient<Channel> {
    PoolsClient::new(channel)
}

fn departures(channel: Channel) -> DeparturesClient<Channel> {
    DeparturesClient::new(channel)
}

calls! {
    /// Creates a reusable token with which agents join a pool.
    create_pool_token: CreatePoolTokenRequest => CreatePoolTokenResponse, pools, IfRefused;
    /// Lists all pool tokens with their agents, without their secrets.
    list_pool_tokens: ListPoolTokensRequest => ListPoolTokensResponse, pools, Always;
    /// Revokes one pool token, or all tokens of a pool.
    revoke_pool_tokens: RevokePoolTokensRequest => RevokePoolTokensResponse, pools, IfRefused;
    /// Returns the tasks that wait for an agent, and the number of agents that all tasks need.
    get_demand: GetDemandRequest => Demand, pools, Always;
    /// Records the snapshots that a leaving agent has saved, and returns the attempts and claims
    /// that still depend on the agent.
    prepare_exit: PrepareExitRequest => PrepareExitResponse, departures, Always;
}
