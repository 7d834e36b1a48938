//! Access to sidecars for their probes and hooks. Commands run in the namespaces of the sidecar. If
//! the attempt has its own network, the entrypoint program in the sidecar makes the connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::pin::Pin;
use std::process::Stdio;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tenon_task::pod::{ContainerPlan, ENTRYPOINT};
use tenon_task::probe::{
    Connection, RESPONSE_HEAD_BYTES, SidecarAccess, ask_directly, connect_directly,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};
use tokio::process::{Child, ChildStdin, Command};

/// Connects to the ports of a sidecar, and runs commands in its container.
pub struct HostSidecar<'a> {
    /// The path of the launcher program, which can run commands in existing containers.
    pub launcher: &'a Path,
    /// The PID and the start time of the process that has created the sidecar's container.
    pub launcher_id: String,
    /// The encoded launch request of the container, which specifies its user and permissions.
    pub request: &'a [u8],
    /// Whether the sidecar runs in an image. If so, its commands do not inherit the agent's
    /// environment variables.
    pub has_image: bool,
    /// Whether the sidecar has another network than the agent.
    pub has_own_network: bool,
}

impl HostSidecar<'_> {
    /// Returns a command that runs a program in the sidecar's container. The caller must add the
    /// program and its arguments.
    fn command(&self) -> Command {
        let mut enter = Command::new(self.launcher);
        if self.has_image {
            enter.env_clear();
        }
        enter.arg("enter").arg(&self.launcher_id).stderr(Stdio::null()).kill_on_drop(true);
        enter
    }

    /// Starts a command from [`HostSidecar::command`], and returns it with its standard input.
    async fn start(&self, command: &mut Command) -> io::Result<(Child, ChildStdin)> {
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        let mut input = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        // If the command has already ended, its exit code shows the result.
        let _ = input.write_all(self.request).await;
        Ok((child, input))
    }

    /// Runs the entrypoint program in the container, with the subcommand `what` and an address.
    async fn start_entrypoint(
        &self,
        what: &str,
        host: &str,
        port: u16,
    ) -> io::Result<(Child, ChildStdin)> {
        let arguments = [ENTRYPOINT, what, host, &port.to_string()];
        self.start(self.command().args(arguments).stdout(Stdio::piped())).await
    }

    async fn ask_inside(
        &self,
        host: &str,
        port: u16,
        request: &[u8],
    ) -> io::Result<[u8; RESPONSE_HEAD_BYTES]> {
        let (child, mut input) = self.start_entrypoint("ask", host, port).await?;
        input.write_all(&u32::try_from(request.len()).unwrap_or_default().to_le_bytes()).await?;
        input.write_all(request).await?;
        // The sidecar can replace the program, so its output must be limited.
        let (mut output, mut head) = (ChildOutput(child), Vec::new());
        (&mut output).take(RESPONSE_HEAD_BYTES as u64).read_to_end(&mut head).await?;
        match output.0.wait().await?.success() {
            // The output is empty if the request only tests the connection.
            true => Ok(head.try_into().unwrap_or_default()),
            false => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    async fn connect_inside(&self, host: &str, port: u16) -> io::Result<Box<dyn Connection>> {
        let (child, input) = self.start_entrypoint("connect", host, port).await?;
        Ok(Box::new(tokio::io::join(ChildOutput(child), input)))
    }
}

/// A reader for a child process's standard output. Dropping it kills the process.
struct ChildOutput(Child);

impl AsyncRead for ChildOutput {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0.stdout {
            Some(output) => Pin::new(output).poll_read(context, buffer),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl SidecarAccess for HostSidecar<'_> {
    fn address(&self) -> IpAddr {
        IpAddr::V4(Ipv4Addr::LOCALHOST)
    }

    fn ask<'a>(
        &'a self,
        host: &'a str,
        port: u16,
        request: &'a [u8],
    ) -> BoxFuture<'a, io::Result<[u8; RESPONSE_HEAD_BYTES]>> {
        match self.has_own_network {
            true => Box::pin(self.ask_inside(host, port, request)),
            false => Box::pin(ask_directly(host, port, request)),
        }
    }

    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        match self.has_own_network {
            true => Box::pin(self.connect_inside(host, port)),
            false => Box::pin(connect_directly(host, port)),
        }
    }

    fn run<'a>(&'a self, plan: &'a ContainerPlan, command: &'a [String]) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let mut enter = self.command();
            enter.args(command).envs(plan.env.0.iter().cloned()).stdout(Stdio::null());
            let Ok((mut child, input)) = self.start(&mut enter).await else { return false };
            drop(input);
            child.wait().await.is_ok_and(|status| status.success())
        })
    }
}
