//! Gives the command an OTLP endpoint: relays a port of the loopback interface to the agent's Unix
//! socket, because OpenTelemetry SDKs only connect with TCP. The agent checks all requests.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tenon_entrypoint::SpanEndpoint;

use super::command::Command;
use crate::sys;

/// The number of connections that are relayed at the same time. Further connections wait.
const MAX_CONNECTIONS: usize = 4;
/// The time after which a connection without traffic is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(40);
/// The delay after an error of `accept`, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const ENDPOINT_VARIABLE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const PROTOCOL_VARIABLE: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
const PROXY_VARIABLES: [&str; 4] = ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];

type Environment = BTreeMap<OsString, OsString>;

/// A port whose connections go to the agent.
pub struct SpanRelay {
    listener: TcpListener,
    socket: String,
}

impl SpanRelay {
    /// Opens a port, and returns the command with the variables that name it. Returns `None` if the
    /// task or its image configures another endpoint, or if no port can be opened.
    pub fn listen(endpoint: &SpanEndpoint, command: &Command) -> Option<(SpanRelay, Command)> {
        let configured = [ENDPOINT_VARIABLE, "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];
        if configured.iter().any(|name| command.env.contains_key(OsStr::new(name))) {
            return None;
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        let url = format!("http://{}/{}", listener.local_addr().ok()?, endpoint.token);
        let mut env = command.env.clone();
        env.insert(ENDPOINT_VARIABLE.into(), url.into());
        env.entry(PROTOCOL_VARIABLE.into()).or_insert_with(|| "http/protobuf".into());
        bypass_proxy(&mut env);
        let relay = SpanRelay { listener, socket: endpoint.socket.clone() };
        Some((relay, Command { argv: command.argv.clone(), env }))
    }

    /// Relays connections until this process ends.
    pub fn start(self) {
        let relay = Arc::new(self);
        for _ in 0..MAX_CONNECTIONS {
            let relay = Arc::clone(&relay);
            if let Err(error) = thread::Builder::new().spawn(move || relay.serve()) {
                eprintln!("tenon-entrypoint: cannot relay spans: {error}");
            }
        }
    }

    fn serve(&self) {
        loop {
            match self.listener.accept() {
                // After an error, the client sees a closed connection.
                Ok((client, _)) => _ = self.relay(&client),
                Err(_) => sys::sleep(ACCEPT_BACKOFF),
            }
        }
    }

    fn relay(&self, mut client: &TcpStream) -> io::Result<()> {
        let agent = UnixStream::connect(&self.socket)?;
        client.set_read_timeout(Some(IDLE_TIMEOUT))?;
        let mut agent = &agent;
        thread::scope(|scope| {
            let (mut from, mut to) = (client, agent);
            thread::Builder::new().spawn_scoped(scope, move || {
                if io::copy(&mut from, &mut to).is_err() {
                    // The agent has refused the request early. Unread data would reset the
                    // connection before the client has read the reason.
                    let _ = io::copy(&mut from, &mut io::sink());
                }
                let _ = to.shutdown(Shutdown::Write);
            })?;
            let _ = io::copy(&mut agent, &mut client);
            client.shutdown(Shutdown::Write)
        })
    }
}

/// Adds the loopback address to the hosts that are reached without a proxy, if there is a proxy.
fn bypass_proxy(env: &mut Environment) {
    if !PROXY_VARIABLES.iter().any(|name| env.contains_key(OsStr::new(name))) {
        return;
    }
    let names = ["NO_PROXY", "no_proxy"];
    // Programs use either name if the other one is missing.
    let known = names.iter().find_map(|name| env.get(OsStr::new(name))).cloned();
    for name in names {
        let hosts = env.entry(name.into()).or_insert_with(|| known.clone().unwrap_or_default());
        if hosts.as_os_str() != "*" {
            let separator = if hosts.is_empty() { "" } else { "," };
            hosts.push(format!("{separator}{}", Ipv4Addr::LOCALHOST));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Option<Environment> {
        let env = variables.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let endpoint = SpanEndpoint { socket: String::new(), token: "token".to_owned() };
        let listening = SpanRelay::listen(&endpoint, &Command { argv: Vec::new(), env });
        listening.map(|(_, command)| command.env)
    }

    #[test]
    fn variables_of_the_task_have_priority() {
        assert_eq!(environment(&[(ENDPOINT_VARIABLE, "")]), None);
        assert_eq!(environment(&[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://own")]), None);
        let env = environment(&[(PROTOCOL_VARIABLE, "http/json")]).unwrap();
        assert_eq!(env[OsStr::new(PROTOCOL_VARIABLE)], "http/json");
        assert_eq!(env.len(), 2);
    }

    #[test]
    fn spans_bypass_a_proxy() {
        let env = environment(&[("http_proxy", "http://proxy"), ("NO_PROXY", "a.test")]).unwrap();
        assert_eq!(env[OsStr::new("NO_PROXY")], "a.test,127.0.0.1");
        assert_eq!(env[OsStr::new("no_proxy")], "a.test,127.0.0.1");
    }
}
