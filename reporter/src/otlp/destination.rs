//! Determines the backends for spans, output lines and metrics from the user's options and the
//! environment variables of OpenTelemetry.
//!
//! <https://opentelemetry.io/docs/specs/otel/protocol/exporter/>

use std::fmt::Display;
use std::time::Duration;

use super::ExportError;

/// Default timeout for a single request to a backend.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The effectively infinite timeout used when the user configures a timeout of 0.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The kinds of telemetry data that can be sent. Each can have its own backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// The spans of runs.
    Traces,
    /// The output lines of steps.
    Logs,
    /// The metrics of a coordinator.
    Metrics,
}

/// The backend to which one kind of telemetry data is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    pub(super) signal: Signal,
    pub(super) url: String,
    pub(super) protocol: Protocol,
    /// The timeout for a single request.
    pub(super) timeout: Duration,
}

/// The protocol for sending data to a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Http,
}

impl Signal {
    const ALL: [Signal; 3] = [Signal::Traces, Signal::Logs, Signal::Metrics];

    /// Returns this signal's name as it appears in OpenTelemetry environment variable names.
    pub(super) fn name(self) -> &'static str {
        match self {
            Signal::Traces => "TRACES",
            Signal::Logs => "LOGS",
            Signal::Metrics => "METRICS",
        }
    }

    /// Returns the URL path to which this kind of data is sent with HTTP.
    fn path(self) -> &'static str {
        match self {
            Signal::Traces => "/v1/traces",
            Signal::Logs => "/v1/logs",
            Signal::Metrics => "/v1/metrics",
        }
    }

    /// Returns the path of the gRPC method to which this kind of data is sent.
    pub(super) fn grpc_method(self) -> &'static str {
        match self {
            Signal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
            Signal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            Signal::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        }
    }

    fn what(self) -> &'static str {
        match self {
            Signal::Traces => "spans",
            Signal::Logs => "lines",
            Signal::Metrics => "metrics",
        }
    }
}

impl Destination {
    /// Determines the telemetry backend for `signal`, from `address` or else from environment
    /// variables.
    ///
    /// Returns `None` if no address is configured or the variables disable OTLP for this signal.
    /// Disabling the whole SDK only has an effect if `address` is `None`.
    ///
    /// Unlike in OpenTelemetry's defaults, logs and metrics must be enabled explicitly by a
    /// variable. Step output can be confidential, and backends charge by volume.
    pub fn find(signal: Signal, address: Option<&str>) -> Result<Option<Destination>, ExportError> {
        Destination::from_variables(signal, address, |name| std::env::var(name).ok())
    }

    fn from_variables(
        signal: Signal,
        address: Option<&str>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Destination>, ExportError> {
        let variable = |name: &str| variable(name).filter(|text| !text.is_empty());
        let is_off =
            variable("OTEL_SDK_DISABLED").is_some_and(|off| off.eq_ignore_ascii_case("true"));
        let exporters = variable(&format!("OTEL_{}_EXPORTER", signal.name()));
        let is_otlp = |list: String| list.split(',').any(|exporter| exporter.trim() == "otlp");
        let own = |what: &str| format!("OTEL_EXPORTER_OTLP_{}_{what}", signal.name());
        let is_asked = || signal == Signal::Traces || variable(&own("ENDPOINT")).is_some();
        if !exporters.map_or_else(is_asked, is_otlp) {
            return Ok(None);
        }
        let named = |name: &str| variable(name).filter(|_| !is_off);
        let (url, is_own) = if let Some(address) = address {
            (address.to_owned(), false)
        } else if let Some(url) = named(&own("ENDPOINT")) {
            (url, true)
        } else if let Some(url) = named("OTEL_EXPORTER_OTLP_ENDPOINT") {
            (url, false)
        } else {
            return Ok(None);
        };
        // The protocol of the specific signal has precedence.
        let protocols = [own("PROTOCOL"), "OTEL_EXPORTER_OTLP_PROTOCOL".to_owned()];
        let protocol = protocols.iter().find_map(|name| Some((name, variable(name)?)));
        let protocol = match protocol {
            None => Protocol::Grpc,
            Some((_, text)) if text == "grpc" => Protocol::Grpc,
            Some((_, text)) if text == "http/protobuf" => Protocol::Http,
            Some((name, other)) => {
                let why = format!("{name} is {other:?}; use grpc or http/protobuf");
                return Err(ExportError {
                    what: signal.what(),
                    endpoint: url,
                    why,
                    retry_after: None,
                });
            }
        };
        let url = match protocol {
            // For HTTP, the path of the signal is appended to a general address. An address for
            // this signal is used without changes.
            Protocol::Http if !is_own => {
                let base = url.trim_end_matches('/');
                let path = Signal::ALL.iter().find_map(|it| base.strip_suffix(it.path()));
                format!("{}{}", path.unwrap_or(base), signal.path())
            }
            _ => url,
        };
        let timeouts = [own("TIMEOUT"), "OTEL_EXPORTER_OTLP_TIMEOUT".to_owned()];
        let timeout = match timeouts.iter().find_map(|name| Some((name, variable(name)?))) {
            None => REQUEST_TIMEOUT,
            Some((name, text)) => match text.trim().parse() {
                Ok(0) => NO_TIMEOUT,
                Ok(millis) => Duration::from_millis(millis),
                Err(_) => {
                    let why = format!("{name} is {text:?}; use a number of milliseconds");
                    return Err(ExportError {
                        what: signal.what(),
                        endpoint: url,
                        why,
                        retry_after: None,
                    });
                }
            },
        };
        Ok(Some(Destination { signal, url, protocol, timeout }))
    }

    /// Creates the error for a failed export to this backend.
    pub(super) fn failed(&self, why: &dyn Display) -> ExportError {
        let endpoint = self.url.clone();
        ExportError { what: self.signal.what(), endpoint, why: why.to_string(), retry_after: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(address: Option<&str>, variables: &[(&str, &str)]) -> String {
        found_for(Signal::Traces, address, variables)
    }

    fn found_for(signal: Signal, address: Option<&str>, variables: &[(&str, &str)]) -> String {
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        match Destination::from_variables(signal, address, variable) {
            Ok(Some(Destination { url, protocol, .. })) => format!("{protocol:?} {url}"),
            Ok(None) => "nowhere".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn endpoint_follows_opentelemetry_variables() {
        const ALL: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:4318/otlp/");
        const TRACES: (&str, &str) = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces/path");
        const HTTP: (&str, &str) = ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
        const OFF: (&str, &str) = ("OTEL_SDK_DISABLED", "TRUE");
        let flag = Some("http://flag:4318");
        assert_eq!(found(None, &[]), "nowhere");
        assert_eq!(found(None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "")]), "nowhere");
        assert_eq!(found(None, &[ALL, TRACES, OFF]), "nowhere");
        assert_eq!(found(None, &[ALL]), "Grpc http://all:4318/otlp/");
        assert_eq!(found(None, &[ALL, HTTP]), "Http http://all:4318/otlp/v1/traces");
        assert_eq!(found(None, &[ALL, TRACES, HTTP]), "Http http://traces/path");
        assert_eq!(found(flag, &[ALL, TRACES, OFF]), "Grpc http://flag:4318");
        assert_eq!(found(flag, &[ALL, TRACES, HTTP]), "Http http://flag:4318/v1/traces");
        assert_eq!(found(Some("http://a/v1/traces"), &[HTTP]), "Http http://a/v1/traces");
        let of_traces = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc");
        assert_eq!(found(flag, &[of_traces, HTTP]), "Grpc http://flag:4318");
        assert_eq!(
            found(flag, &[("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/json"), HTTP]),
            "cannot send spans to http://flag:4318: OTEL_EXPORTER_OTLP_TRACES_PROTOCOL is \"http/json\"; \
             use grpc or http/protobuf"
        );
    }

    #[test]
    fn the_timeout_of_a_signal_overrides_the_general_one() {
        const ALL: (&str, &str) = ("OTEL_EXPORTER_OTLP_TIMEOUT", "1500");
        let timeout = |variables: &[(&str, &str)]| {
            let variable = |name: &str| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            Destination::from_variables(Signal::Logs, Some("http://a"), variable)
                .map(|found| found.unwrap().timeout.as_millis())
        };
        let logs = ("OTEL_LOGS_EXPORTER", "otlp");
        let own = |value| ("OTEL_EXPORTER_OTLP_LOGS_TIMEOUT", value);
        assert_eq!(timeout(&[logs]).unwrap(), 10_000);
        assert_eq!(timeout(&[logs, ALL]).unwrap(), 1_500);
        assert_eq!(timeout(&[logs, ALL, own("200")]).unwrap(), 200);
        assert_eq!(timeout(&[logs, own("0")]).unwrap(), NO_TIMEOUT.as_millis());
        let wrong = timeout(&[logs, own("10s")]).unwrap_err().to_string();
        assert!(wrong.contains("OTEL_EXPORTER_OTLP_LOGS_TIMEOUT is \"10s\""), "{wrong}");
    }

    #[test]
    fn signals_are_configured_separately() {
        const ALL: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all");
        const LOGS: (&str, &str) = ("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", "http://logs/path");
        const HTTP: (&str, &str) = ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
        const WITH_LOGS: (&str, &str) = ("OTEL_LOGS_EXPORTER", "console, otlp");
        const NO_LOGS: (&str, &str) = ("OTEL_LOGS_EXPORTER", "none");
        let logs = |address, variables: &[_]| found_for(Signal::Logs, address, variables);
        let metrics = |variables: &[_]| found_for(Signal::Metrics, None, variables);
        assert_eq!(logs(None, &[ALL, WITH_LOGS, HTTP]), "Http http://all/v1/logs");
        assert_eq!(logs(None, &[ALL, LOGS, HTTP]), "Http http://logs/path");
        assert_eq!(logs(Some("http://a/v1/traces"), &[WITH_LOGS, HTTP]), "Http http://a/v1/logs");
        assert_eq!(found(None, &[LOGS]), "nowhere");
        assert_eq!(logs(None, &[LOGS, NO_LOGS]), "nowhere");
        assert_eq!(logs(Some("http://flag"), &[NO_LOGS]), "nowhere");
        assert_eq!(metrics(&[ALL, ("OTEL_METRICS_EXPORTER", "otlp")]), "Grpc http://all");
        assert_eq!(metrics(&[ALL, ("OTEL_METRICS_EXPORTER", "prometheus")]), "nowhere");
        // A backend for spans does not enable the other signals.
        assert_eq!(logs(Some("http://flag"), &[ALL, HTTP]), "nowhere");
        assert_eq!(metrics(&[ALL, LOGS]), "nowhere");
    }
}
