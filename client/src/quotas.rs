//! Requests about the quotas of namespaces.

use tenon_proto::control::v1::quotas_client::QuotasClient;
use tenon_proto::control::v1::{
    ListQuotasRequest, ListQuotasResponse, Quota, RemoveQuotaRequest, RemoveQuotaResponse,
    SetQuotaRequest,
};

use crate::client::{Client, Repeat};
use crate::error::Result;

impl Client {
    /// Lists the quotas of namespaces with their current usage.
    pub async fn list_quotas(&self, message: ListQuotasRequest) -> Result<ListQuotasResponse> {
        self.call(Repeat::Always, message, |channel, request| async move {
            QuotasClient::new(channel).list_quotas(request).await
        })
        .await
    }

    /// Creates a quota for a namespace, or changes some of its limits.
    pub async fn set_quota(&self, message: SetQuotaRequest) -> Result<Quota> {
        self.call(Repeat::Always, message, |channel, request| async move {
            QuotasClient::new(channel).set_quota(request).await
        })
        .await
    }

    /// Deletes a quota.
    pub async fn remove_quota(&self, message: RemoveQuotaRequest) -> Result<RemoveQuotaResponse> {
        self.call(Repeat::IfRefused, message, |channel, request| async move {
            QuotasClient::new(channel).remove_quota(request).await
        })
        .await
    }
}
