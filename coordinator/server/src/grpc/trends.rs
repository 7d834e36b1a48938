//! The gRPC service `tenon.control.v1.Trends`.

use tenon_proto::control::v1::trends_server::Trends;
use tenon_proto::control::v1::{
    AddBadgeRequest, Badge, GetTrendsRequest, ListBadgesRequest, ListBadgesResponse,
    PipelineTrends, RemoveBadgeRequest,
};

implement_service! {
    Trends:
    get_trends: GetTrendsRequest => PipelineTrends,
    add_badge: AddBadgeRequest => Badge,
    list_badges: ListBadgesRequest => ListBadgesResponse,
    remove_badge: RemoveBadgeRequest => Badge,
}
