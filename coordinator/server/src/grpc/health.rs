//! The gRPC service `grpc.health.v1.Health`. It reports the same status as the route `/readyz`,
//! whatever service a client asks about.

use std::time::Duration;

use futures_util::stream;
use tenon_node::Readiness;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::{ResponseStream, Service};

/// The interval at which the health status is polled for clients that watch it.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    fn health(&self) -> HealthCheckResponse {
        let status = match self.api.readiness() {
            Readiness::Ready => ServingStatus::Serving,
            Readiness::NotReady(_) => ServingStatus::NotServing,
        };
        HealthCheckResponse { status: status.into() }
    }
}

#[tonic::async_trait]
impl Health for Service {
    type WatchStream = ResponseStream<HealthCheckResponse>;

    async fn check(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(Response::new(self.health()))
    }

    async fn watch(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let state = (self.clone(), None);
        let changes = stream::unfold(state, |(service, last)| async move {
            loop {
                let now = service.health();
                if last.as_ref() != Some(&now) {
                    return Some((Ok(now), (service, Some(now))));
                }
                tokio::select! {
                    () = service.api.shutdown.cancelled() => return None,
                    () = tokio::time::sleep(CHECK_INTERVAL) => {}
                }
            }
        });
        Ok(Response::new(Box::pin(changes)))
    }
}
