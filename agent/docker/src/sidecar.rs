//! Access to sidecars in Docker for their probes and hooks.
//!
//! Probes use the IP address of the attempt's network, and commands run with `docker exec`. If the
//! agent cannot reach this network, the entrypoint program in the sidecar's container makes the
//! connection. This is the case if the daemon runs on another machine or without root, and if the
//! agent runs in a container.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::pin::Pin;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::InspectContainerOptions;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tenon_task::pod::{ContainerPlan, ENTRYPOINT};
use tenon_task::probe::{
    Connection, RESPONSE_HEAD_BYTES, SidecarAccess, ask_directly, connect_directly,
};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::StreamReader;

/// Connects to the ports of a sidecar in Docker, and runs commands in its container. Probes and
/// lifecycle hooks use this.
pub struct DockerSidecar<'a> {
    docker: &'a Docker,
    container: String,
    address: IpAddr,
    /// Whether connections are made from inside of the container, because the agent cannot reach
    /// its network.
    by_exec: bool,
}

impl<'a> DockerSidecar<'a> {
    /// Determines how the agent can connect to a sidecar. `network` is the container that owns the
    /// attempt's network. If it is `None`, all connections are made from inside of the sidecar.
    pub async fn new(
        docker: &'a Docker,
        container: String,
        network: Option<&str>,
    ) -> DockerSidecar<'a> {
        let reachable = match network {
            Some(network) => reachable_address(docker, network).await,
            None => None,
        };
        DockerSidecar {
            docker,
            container,
            // Inside of the container, all containers of the attempt share the loopback interface.
            address: reachable.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            by_exec: reachable.is_none(),
        }
    }

    /// Returns whether the agent itself connects to `host`. It only connects to the sidecar, because
    /// a probe could otherwise reach services of the machine that the task cannot reach.
    fn connects_directly(&self, host: &str) -> bool {
        !self.by_exec && host.parse::<IpAddr>() == Ok(self.address)
    }

    async fn start(&self, options: CreateExecOptions<String>) -> io::Result<RunningExec> {
        let exec = self.docker.create_exec(&self.container, options).await;
        let exec = exec.map_err(io::Error::other)?;
        let started = self.docker.start_exec(&exec.id, None::<StartExecOptions>).await;
        match started.map_err(io::Error::other)? {
            StartExecResults::Attached { output, input } => {
                Ok(RunningExec { id: exec.id, output, input })
            }
            StartExecResults::Detached => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Runs the entrypoint program in the sidecar's container, with the subcommand `what` and a
    /// host and port as its arguments.
    async fn entrypoint(&self, what: &str, host: &str, port: u16) -> io::Result<RunningExec> {
        let command = [ENTRYPOINT, what, host, &port.to_string()].map(str::to_owned);
        self.start(CreateExecOptions {
            cmd: Some(command.to_vec()),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            ..CreateExecOptions::default()
        })
        .await
    }

    /// Sends a request to the sidecar from inside of its container, and returns the first bytes of
    /// the response. The request is passed through standard input, because it can contain secrets.
    async fn ask_inside(
        &self,
        host: &str,
        port: u16,
        request: &[u8],
    ) -> io::Result<[u8; RESPONSE_HEAD_BYTES]> {
        let RunningExec { id, mut output, mut input } = self.entrypoint("ask", host, port).await?;
        let length = u32::try_from(request.len()).unwrap_or_default();
        input.write_all(&length.to_le_bytes()).await?;
        input.write_all(request).await?;
        input.flush().await?;
        let mut answer = Vec::new();
        while let Some(Ok(bytes)) = output.next().await {
            answer.extend_from_slice(&bytes.into_bytes());
            // The sidecar can replace the program, so its output must be limited.
            answer.truncate(RESPONSE_HEAD_BYTES);
        }
        let ended = self.docker.inspect_exec(&id).await.map_err(io::Error::other)?;
        if ended.exit_code != Some(0) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let mut head = [0; RESPONSE_HEAD_BYTES];
        if !request.is_empty() {
            let found = answer.get(..RESPONSE_HEAD_BYTES).ok_or(io::ErrorKind::UnexpectedEof)?;
            head.copy_from_slice(found);
        }
        Ok(head)
    }

    /// Connects to a port of the sidecar from inside of its container.
    async fn connect_inside(&self, host: &str, port: u16) -> io::Result<Box<dyn Connection>> {
        let RunningExec { output, input, .. } = self.entrypoint("connect", host, port).await?;
        let output = output.map_ok(|bytes| bytes.into_bytes()).map_err(io::Error::other);
        Ok(Box::new(tokio::io::join(StreamReader::new(output), input)))
    }

    async fn exit_code(&self, plan: &ContainerPlan, command: &[String]) -> Option<i64> {
        let env = plan.env.0.iter().map(|(name, value)| format!("{name}={value}"));
        let options = CreateExecOptions {
            cmd: Some(command.to_vec()),
            env: Some(env.collect()),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..CreateExecOptions::default()
        };
        let RunningExec { id, mut output, .. } = self.start(options).await.ok()?;
        while output.next().await.is_some() {}
        self.docker.inspect_exec(&id).await.ok()?.exit_code
    }
}

/// A command that runs in the sidecar's container, with its input and output.
struct RunningExec {
    id: String,
    output: BoxStream<'static, Result<LogOutput, Error>>,
    input: Pin<Box<dyn AsyncWrite + Send>>,
}

impl SidecarAccess for DockerSidecar<'_> {
    fn address(&self) -> IpAddr {
        self.address
    }

    fn ask<'a>(
        &'a self,
        host: &'a str,
        port: u16,
        request: &'a [u8],
    ) -> BoxFuture<'a, io::Result<[u8; RESPONSE_HEAD_BYTES]>> {
        if self.connects_directly(host) {
            Box::pin(ask_directly(host, port, request))
        } else {
            Box::pin(self.ask_inside(host, port, request))
        }
    }

    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        if self.connects_directly(host) {
            Box::pin(connect_directly(host, port))
        } else {
            Box::pin(self.connect_inside(host, port))
        }
    }

    fn run<'a>(&'a self, plan: &'a ContainerPlan, command: &'a [String]) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.exit_code(plan, command).await == Some(0) })
    }
}

/// Returns the IP address of a container, or `None` if the agent cannot reach it. The agent can only
/// reach networks whose gateway is an address of its own machine.
async fn reachable_address(docker: &Docker, container: &str) -> Option<IpAddr> {
    let none = None::<InspectContainerOptions>;
    let inspected = docker.inspect_container(container, none).await.ok()?;
    let mut networks = inspected.network_settings?.networks?.into_values();
    networks.find_map(|network| {
        let gateway = network.gateway?.parse().ok()?;
        is_own_address(gateway).then_some(())?;
        network.ip_address?.parse().ok()
    })
}

/// Returns whether an IP address belongs to the agent's own machine and network namespace.
fn is_own_address(address: IpAddr) -> bool {
    let any = match address {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    // Connecting a UDP socket sends nothing. The kernel selects a source address, which is equal to
    // the destination only for own addresses.
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_are_detected() {
        assert!(is_own_address(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        // This address is reserved for documentation.
        assert!(!is_own_address(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1))));
    }
}
