//! Queries for the audit logs of the other members.

use std::time::Duration;

use futures_util::future::join_all;
use tenon_proto::control::v1::{AuditRequest, AuditResponse};
use tokio::time::{Instant, timeout_at};

use crate::{Handle, transport};

/// The timeout for a member's response to a query of its audit log.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl Handle {
    /// Queries the audit logs of all other coordinators. Returns each coordinator's name with its
    /// response or error, no later than the deadline.
    pub async fn query_other_audit_logs(
        &self,
        request: AuditRequest,
        deadline: Instant,
    ) -> Vec<(String, Result<AuditResponse, String>)> {
        let Some(member) = self.member() else { return Vec::new() };
        let own = self.identity();
        let until = deadline.min(Instant::now() + ANSWER_TIMEOUT);
        let request = AuditRequest { local: true, ..request };
        let others = member.members.borrow().clone();
        let others = others.into_iter().filter(|(id, _)| *id != member.identity.node);
        let requests = others.map(|(id, other)| {
            let (request, own) = (request.clone(), own.clone());
            async move {
                let ask = async {
                    let mut client =
                        transport::connect_to_api(&other.url, id, own.as_ref()).await?;
                    let answer = client.audit(request).await;
                    answer
                        .map(tonic::Response::into_inner)
                        .map_err(|status| status.message().to_owned())
                };
                let response = timeout_at(until, ask).await;
                (
                    other.name,
                    response.unwrap_or_else(|_| Err("it did not respond in time".to_owned())),
                )
            }
        });
        join_all(requests).await
    }
}
