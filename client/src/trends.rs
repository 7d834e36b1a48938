//! Requests for the weekly statistics and the status badges of pipelines.

use tenon_proto::control::v1::trends_client::TrendsClient;
use tenon_proto::control::v1::{
    AddBadgeRequest, Badge, GetTrendsRequest, ListBadgesRequest, ListBadgesResponse,
    PipelineTrends, RemoveBadgeRequest,
};

use crate::client::{Client, Repeat};
use crate::error::Result;

impl Client {
    /// Returns the weekly statistics of a pipeline, and the durations of its tasks.
    pub async fn get_trends(&self, message: GetTrendsRequest) -> Result<PipelineTrends> {
        self.call(Repeat::Always, message, |channel, request| async move {
            TrendsClient::new(channel).get_trends(request).await
        })
        .await
    }

    /// Adds a status badge for a pipeline. If the pipeline already has a badge, returns that badge.
    pub async fn add_badge(&self, message: AddBadgeRequest) -> Result<Badge> {
        self.call(Repeat::Always, message, |channel, request| async move {
            TrendsClient::new(channel).add_badge(request).await
        })
        .await
    }

    /// Lists the status badges in the namespaces that the client can access.
    pub async fn list_badges(&self, message: ListBadgesRequest) -> Result<ListBadgesResponse> {
        self.call(Repeat::Always, message, |channel, request| async move {
            TrendsClient::new(channel).list_badges(request).await
        })
        .await
    }

    /// Removes a status badge, so that its URL stops working.
    pub async fn remove_badge(&self, message: RemoveBadgeRequest) -> Result<Badge> {
        self.call(Repeat::Always, message, |channel, request| async move {
            TrendsClient::new(channel).remove_badge(request).await
        })
        .await
    }
}
