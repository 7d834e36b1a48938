//! The startup, readiness and liveness probes of sidecars, and their lifecycle hooks. The defaults
//! are those of Kubernetes. The trait [`SidecarAccess`] gives access to the sidecars of a backend.
//!
//! HTTP probes use HTTP/1.0 and follow no redirects. Probes that delay the first step are repeated
//! more often than their `periodSeconds` says, so that the step can start earlier. The maximum
//! duration of a startup probe still follows from the configured values.

mod protocols;

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenon_tekton::k8s::{HttpGetAction, IntOrString, LifecycleHandler, Probe};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::pod::ContainerPlan;
pub use protocols::Connection;

/// The initial probe interval while a step waits for a sidecar to become ready. Capped at the
/// probe's `periodSeconds`.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// The probe interval once a sidecar has failed its first readiness checks. Capped at the probe's
/// `periodSeconds`.
const LONG_INTERVAL: Duration = Duration::from_millis(500);
/// The default time between SIGTERM and SIGKILL for an unhealthy sidecar, in seconds.
const DEFAULT_GRACE_SECONDS: u32 = 30;
/// How long the first step waits for a sidecar that has no probes or hooks. Kubernetes has a
/// similar delay, and some steps rely on it to read files that the sidecar writes.
const DEFAULT_START_DELAY: Duration = Duration::from_secs(1);
/// The number of probes at [`SHORT_INTERVAL`]. After that, [`LONG_INTERVAL`] is used.
const SHORT_INTERVAL_PROBES: u32 = 20;
/// The number of bytes that are read from the response to an HTTP probe. They contain the status
/// code: `HTTP/1.1 200`.
pub const RESPONSE_HEAD_BYTES: usize = 12;

/// Allows probes and lifecycle hooks to access a running sidecar.
pub trait SidecarAccess: Send + Sync {
    /// Returns the IP address at which the ports of the sidecar are reachable.
    fn address(&self) -> IpAddr;
    /// Connects to a port of the sidecar, sends the request, and returns the first bytes of the
    /// response. If the request is empty, only the connection is tested.
    fn ask<'a>(
        &'a self,
        host: &'a str,
        port: u16,
        request: &'a [u8],
    ) -> BoxFuture<'a, std::io::Result<[u8; RESPONSE_HEAD_BYTES]>> {
        Box::pin(ask_directly(host, port, request))
    }
    /// Connects to a port of the sidecar, and returns the connection.
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, std::io::Result<Box<dyn Connection>>> {
        Box::pin(connect_directly(host, port))
    }
    /// Runs a command in the sidecar's container. Returns whether its exit code was 0.
    fn run<'a>(&'a self, plan: &'a ContainerPlan, command: &'a [String]) -> BoxFuture<'a, bool>;
}

/// Returns whether a sidecar has a probe or a `postStart` hook that determines when the first step
/// may start.
pub fn has_ready_signal(plan: &ContainerPlan) -> bool {
    let hook = plan.probes.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
    hook.is_some() || plan.probes.startup.is_some() || plan.probes.readiness.is_some()
}

/// Waits until a sidecar is ready, by running its `postStart` hook, startup probe and readiness
/// probe in order.
///
/// Returns `false` if the hook failed or the startup probe failed too often. The caller must then
/// kill the sidecar.
pub async fn wait_until_ready(plan: &ContainerPlan, sidecar: &dyn SidecarAccess) -> bool {
    if !has_ready_signal(plan) {
        tokio::time::sleep(DEFAULT_START_DELAY).await;
    }
    let hook = plan.probes.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
    if let Some(hook) = hook
        && !run_hook(plan, sidecar, hook).await
    {
        return false;
    }
    for (probe, may_fail) in [(&plan.probes.startup, true), (&plan.probes.readiness, false)] {
        if let Some(probe) = probe
            && !wait_until_passed(plan, sidecar, probe, may_fail).await
        {
            return false;
        }
    }
    true
}

/// Waits until a sidecar must be stopped, because its liveness probe has failed too often. Then
/// runs its `preStop` hook and returns. Never returns if the sidecar has no liveness probe.
pub async fn wait_until_unhealthy(plan: &ContainerPlan, sidecar: &dyn SidecarAccess) {
    let Some(probe) = &plan.probes.liveness else { return std::future::pending().await };
    if let Some(startup) = &plan.probes.startup {
        wait_until_passed(plan, sidecar, startup, false).await;
    }
    let (period, timeout) = (seconds(probe.period_seconds, 10), seconds(probe.timeout_seconds, 1));
    tokio::time::sleep(seconds(probe.initial_delay_seconds, 0)).await;
    let mut failures = 0;
    loop {
        let passed = tokio::time::timeout(timeout, run_probe(plan, sidecar, probe)).await;
        failures = if passed.unwrap_or(false) { 0 } else { failures + 1 };
        if failures >= positive_or(probe.failure_threshold, 3) {
            return run_pre_stop(plan, sidecar).await;
        }
        tokio::time::sleep(period).await;
    }
}

/// Returns the time between SIGTERM and SIGKILL for a sidecar whose liveness probe has failed.
pub fn termination_grace_period(plan: &ContainerPlan) -> Duration {
    let own = plan.probes.liveness.as_ref().and_then(|it| it.termination_grace_period_seconds);
    seconds(own.and_then(|own| i32::try_from(own).ok()).unwrap_or_default(), DEFAULT_GRACE_SECONDS)
}

/// Returns `value` if it is positive, and `default` otherwise.
fn positive_or(value: i32, default: u32) -> u32 {
    u32::try_from(value).ok().filter(|&value| value > 0).unwrap_or(default)
}

fn seconds(value: i32, default: u32) -> Duration {
    Duration::from_secs(positive_or(value, default).into())
}

/// Runs the `preStop` hook of a sidecar, if it has one. Errors of the hook are ignored.
pub async fn run_pre_stop(plan: &ContainerPlan, sidecar: &dyn SidecarAccess) {
    let hook = plan.probes.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    if let Some(hook) = hook {
        run_hook(plan, sidecar, hook).await;
    }
}

async fn run_hook(
    plan: &ContainerPlan,
    sidecar: &dyn SidecarAccess,
    hook: &LifecycleHandler,
) -> bool {
    if let Some(exec) = &hook.exec {
        return sidecar.run(plan, &exec.command).await;
    }
    if let Some(http) = &hook.http_get {
        return http_get(plan, sidecar, http).await;
    }
    if let Some(tcp) = &hook.tcp_socket {
        return can_connect(&tcp.host, port(plan, tcp.port.as_ref()), sidecar).await;
    }
    if let Some(seconds) = hook.sleep.get("seconds").and_then(serde_json::Value::as_u64) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
    true
}

async fn wait_until_passed(
    plan: &ContainerPlan,
    sidecar: &dyn SidecarAccess,
    probe: &Probe,
    may_fail: bool,
) -> bool {
    let period = seconds(probe.period_seconds, 10);
    let timeout = seconds(probe.timeout_seconds, 1);
    let wanted = positive_or(probe.success_threshold, 1);
    tokio::time::sleep(seconds(probe.initial_delay_seconds, 0)).await;
    let until = Instant::now() + period.saturating_mul(positive_or(probe.failure_threshold, 3));
    let (mut tries, mut passed) = (0, 0);
    loop {
        let once = tokio::time::timeout(timeout, run_probe(plan, sidecar, probe));
        if once.await.unwrap_or(false) {
            passed += 1;
            if passed >= wanted {
                return true;
            }
        } else {
            passed = 0;
            if may_fail && Instant::now() >= until {
                return false;
            }
        }
        tries += 1;
        // Kubernetes defines probes by time intervals, so polling is correct here.
        tokio::time::sleep(period.min(if tries <= SHORT_INTERVAL_PROBES {
            SHORT_INTERVAL
        } else {
            LONG_INTERVAL
        }))
        .await;
    }
}

async fn run_probe(plan: &ContainerPlan, sidecar: &dyn SidecarAccess, probe: &Probe) -> bool {
    if let Some(exec) = &probe.exec {
        return sidecar.run(plan, &exec.command).await;
    }
    if let Some(http) = &probe.http_get {
        return http_get(plan, sidecar, http).await;
    }
    if let Some(tcp) = &probe.tcp_socket {
        return can_connect(&tcp.host, port(plan, tcp.port.as_ref()), sidecar).await;
    }
    if let Some(grpc) = &probe.grpc {
        let Ok(port) = u16::try_from(grpc.port) else { return false };
        let host = host("", sidecar);
        let Ok(connection) = sidecar.connect(&host, port).await else { return false };
        let service = grpc.service.as_deref().unwrap_or_default();
        return protocols::is_serving(connection, &authority(&host, port), service).await;
    }
    true
}

async fn http_get(plan: &ContainerPlan, sidecar: &dyn SidecarAccess, http: &HttpGetAction) -> bool {
    let Some(port) = port(plan, http.port.as_ref()) else { return false };
    let host = host(&http.host, sidecar);
    let headers = &http.http_headers;
    let mut request = format!(
        "GET /{} HTTP/1.0\r\nUser-Agent: kube-probe/tenon\r\nConnection: close\r\n",
        http.path.trim_start_matches('/')
    );
    if !headers.iter().any(|header| header.name.eq_ignore_ascii_case("host")) {
        request.push_str(&format!("Host: {}\r\n", authority(&host, port)));
    }
    for header in headers {
        request.push_str(&format!("{}: {}\r\n", header.name, header.value));
    }
    request.push_str("\r\n");
    let head = if http.scheme.eq_ignore_ascii_case("https") {
        match sidecar.connect(&host, port).await {
            Ok(connection) => protocols::send_over_tls(connection, &host, request.as_bytes()).await,
            Err(error) => Err(error),
        }
    } else {
        sidecar.ask(&host, port, request.as_bytes()).await
    };
    // Status codes from 200 to 399 mean success.
    head.is_ok_and(|head| head.starts_with(b"HTTP/") && matches!(head[9], b'2' | b'3'))
}

async fn can_connect(named: &str, port: Option<u16>, sidecar: &dyn SidecarAccess) -> bool {
    let Some(port) = port else { return false };
    sidecar.ask(&host(named, sidecar), port, &[]).await.is_ok()
}

fn host(named: &str, sidecar: &dyn SidecarAccess) -> String {
    if named.is_empty() { sidecar.address().to_string() } else { named.to_owned() }
}

/// Returns the host and port as they are written in a URL, such as `[::1]:80`.
fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn port(plan: &ContainerPlan, port: Option<&IntOrString>) -> Option<u16> {
    match port? {
        IntOrString::Int(number) => u16::try_from(*number).ok(),
        IntOrString::String(name) => {
            plan.probes.ports.get(name).copied().or_else(|| name.parse().ok())
        }
    }
}

/// Connects to a port of a sidecar through the agent's own network.
pub async fn connect_directly(host: &str, port: u16) -> std::io::Result<Box<dyn Connection>> {
    Ok(Box::new(TcpStream::connect((host, port)).await?))
}

/// Sends a request to a sidecar through the agent's own network, and returns the first bytes of the
/// response.
pub async fn ask_directly(
    host: &str,
    port: u16,
    request: &[u8],
) -> std::io::Result<[u8; RESPONSE_HEAD_BYTES]> {
    let mut stream = TcpStream::connect((host, port)).await?;
    let mut head = [0; RESPONSE_HEAD_BYTES];
    if !request.is_empty() {
        stream.write_all(request).await?;
        stream.read_exact(&mut head).await?;
    }
    Ok(head)
}
