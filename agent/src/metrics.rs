//! The metrics of an agent, and the endpoint from which Prometheus collects them.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::StatusCode;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tenon_task::http_server::{
    self, ConnectionLimit, Handler, Request, Response, error_response, response,
};
use tenon_task::step_spans::SpanMetrics;
use tokio::net::TcpListener;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Maximum number of open connections to the endpoint.
const MAX_CONNECTIONS: usize = 64;

/// The metrics of an agent. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct AgentMetrics {
    pub(crate) connected: Gauge,
    pub(crate) slots: Gauge,
    pub(crate) running_tasks: Gauge,
    pub(crate) spool_full: Gauge,
    pub(crate) attempts: Counter,
    /// The counters for the forwarder of the spans of steps.
    pub step_spans: SpanMetrics,
}

impl AgentMetrics {
    /// Serves the metrics at `/metrics`, until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        let limit = ConnectionLimit::CloseOldest(MAX_CONNECTIONS);
        http_server::serve(move |context| listener.poll_accept(context), Arc::new(self), limit)
            .await;
    }

    fn format(&self) -> String {
        let mut registry = Registry::with_prefix("tenon_agent");
        for (name, help, gauge) in [
            ("connected", "1 if the agent has a session and a lease", &self.connected),
            ("slots", "Tasks that the agent can run at the same time", &self.slots),
            ("running_tasks", "Tasks in progress", &self.running_tasks),
            ("spool_full", "1 if steps wait because too much output is unsent", &self.spool_full),
        ] {
            registry.register(name, help, gauge.clone());
        }
        let SpanMetrics { spans, spans_lost, spans_waiting, span_failures } = &self.step_spans;
        let help = "Spans of steps that wait for the tracing backend";
        registry.register("spans_waiting", help, spans_waiting.clone());
        for (name, help, counter) in [
            ("attempts", "Attempts that have ended", &self.attempts),
            ("spans", "Spans of steps that the tracing backend has accepted", spans),
            (
                "spans_lost",
                "Spans of steps that the agent dropped or the backend rejected",
                spans_lost,
            ),
            ("span_failures", "Requests with spans of steps that failed", span_failures),
        ] {
            registry.register(name, help, counter.clone());
        }
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = encode(&mut text, &registry);
        text
    }
}

impl Handler for AgentMetrics {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        let answer = if request.uri().path() == "/metrics" {
            response(StatusCode::OK, OPEN_METRICS, self.format().into_bytes())
        } else {
            error_response(StatusCode::NOT_FOUND, "an agent only serves /metrics")
        };
        Box::pin(std::future::ready(answer))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn idle_connections_do_not_block_the_metrics() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let scrape = async {
            let mut idle = Vec::new();
            for _ in 0..MAX_CONNECTIONS + 10 {
                idle.push(TcpStream::connect(address).await.unwrap());
            }
            let mut scraper = TcpStream::connect(address).await.unwrap();
            scraper.write_all(b"GET /metrics HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
            let mut page = String::new();
            scraper.read_to_string(&mut page).await.unwrap();
            assert!(page.contains("tenon_agent_slots 0"), "{page}");
            assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0, "the oldest one is closed");
        };
        tokio::select! {
            () = AgentMetrics::default().serve(listener) => panic!("the server has stopped"),
            done = tokio::time::timeout(Duration::from_secs(20), scrape) => done.unwrap(),
        }
    }
}
