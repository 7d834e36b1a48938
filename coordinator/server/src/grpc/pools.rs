//! The gRPC services `tenon.control.v1.Pools` and `tenon.agent.v1.Departures`.

use tenon_proto::agent::v1::departures_server::Departures;
use tenon_proto::agent::v1::{PrepareExitRequest, PrepareExitResponse};
use tenon_proto::control::v1::pools_server::Pools;
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, CreatePoolTokenResponse, Demand, GetDemandRequest,
    ListPoolTokensRequest, ListPoolTokensResponse, RevokePoolTokensRequest,
    RevokePoolTokensResponse,
};

implement_service! {
    Pools:
    create_pool_token: CreatePoolTokenRequest => CreatePoolTokenResponse,
    list_pool_tokens: ListPoolTokensRequest => ListPoolTokensResponse,
    revoke_pool_tokens: RevokePoolTokensRequest => RevokePoolTokensResponse,
    get_demand: GetDemandRequest => Demand,
}

implement_service! {
    Departures:
    prepare_exit: PrepareExitRequest => PrepareExitResponse,
}
