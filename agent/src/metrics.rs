//! The metrics of an agent, and the endpoint from which Prometheus collects them.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::StatusCode;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

use crate::http_server::{self, Handler, Request, Response, error_response, response};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The metrics of an agent. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct AgentMetrics {
    pub(crate) connected: Gauge,
    pub(crate) slots: Gauge,
    pub(crate) running_tasks: Gauge,
    pub(crate) spool_full: Gauge,
    pub(crate) attempts: Counter,
    pub(crate) spans: Counter,
    pub(crate) spans_lost: Counter,
    pub(crate) span_failures: Counter,
}

impl AgentMetrics {
    /// Serves the metrics at `/metrics`, until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        http_server::serve(move |context| listener.poll_accept(context), Arc::new(self)).await;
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
        for (name, help, counter) in [
            ("attempts", "Attempts that have ended", &self.attempts),
            ("spans", "Spans of steps that the tracing backend has accepted", &self.spans),
            ("spans_lost", "Spans of steps that the agent or backend rejected", &self.spans_lost),
            ("span_failures", "Requests with spans of steps that failed", &self.span_failures),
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
