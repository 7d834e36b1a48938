//! The options of `tenon agent` for its metrics and for the spans of steps.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tenon_agent::AgentOptions;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tenon_reporter::otlp::{Client, Destination, ExportError, Rejection, Signal};
use tenon_task::step_spans::{
    ExportOutcome, ExportTraceServiceRequest, SpanBackend, SpanDelivery, SpanForwarder,
};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::args::AgentArgs;

struct OtlpBackend(Client);

impl SpanBackend for OtlpBackend {
    fn export<'a>(
        &'a self,
        request: &'a ExportTraceServiceRequest,
        count: u64,
    ) -> BoxFuture<'a, ExportOutcome> {
        Box::pin(async move {
            match self.0.export(request, count).await {
                Ok(None) => ExportOutcome::Accepted,
                Ok(Some(Rejection { count, error })) => {
                    ExportOutcome::Rejected { count, message: error.to_string() }
                }
                Err(error) => ExportOutcome::Unavailable {
                    message: error.to_string(),
                    retry_after: error.retry_after,
                },
            }
        })
    }
}

/// The background tasks of an agent's telemetry. They stop when this value is dropped.
pub struct Telemetry {
    _metrics_server: JoinSet<()>,
    spans: Option<SpanDelivery>,
}

impl Telemetry {
    /// Sends the spans that still wait for the tracing backend, and reports those that are lost. A
    /// signal ends the wait.
    pub async fn finish(self) {
        let Some(spans) = self.spans else { return };
        let Ok(mut signals) = Signals::listen() else { return };
        let lost = tokio::select! {
            lost = spans.finish() => lost,
            _ = signals.next() => return,
        };
        if lost > 0 {
            terminal::note(&format!(
                "the tracing backend is unavailable, so spans of steps are lost: {lost}"
            ));
        }
    }
}

/// Enables the features that `args` request.
pub async fn start(args: &AgentArgs, options: &mut AgentOptions) -> Result<Telemetry, Failure> {
    let mut spans = None;
    if let Some(url) = &args.otlp_endpoint {
        let backend = Arc::new(OtlpBackend(create_client(url)?));
        let (forwarder, delivery) =
            SpanForwarder::start(backend, options.metrics.step_spans.clone());
        options.span_forwarder = Some(forwarder);
        spans = Some(delivery);
    }
    let mut tasks = JoinSet::new();
    if let Some(address) = args.metrics_listen {
        let failure = |error: std::io::Error| {
            Failure::new(Exit::Environment, format!("cannot serve metrics at {address}: {error}"))
                .hint("select another address with --metrics-listen")
        };
        let listener = TcpListener::bind(address).await.map_err(failure)?;
        let bound = listener.local_addr().map_err(failure)?;
        terminal::note(&format!("serving metrics at http://{bound}/metrics"));
        tasks.spawn(options.metrics.clone().serve(listener));
    }
    Ok(Telemetry { _metrics_server: tasks, spans })
}

fn create_client(url: &str) -> Result<Client, Failure> {
    let invalid = |error: ExportError| Failure::new(Exit::Usage, error);
    let Some(destination) = Destination::find(Signal::Traces, Some(url)).map_err(invalid)? else {
        let message = "--otlp-endpoint has no effect, because OTEL_TRACES_EXPORTER disables OTLP";
        return Err(Failure::new(Exit::Usage, message).hint("remove the option or the variable"));
    };
    Client::new(destination).map_err(invalid)
}
