//! Sends requests to the proxy as a step would, with servers on the loopback interface.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::io::{BufRead as _, BufReader, ErrorKind, IoSlice, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tempfile::TempDir;
use tenon_hosts::{HostLimit, ListSource};
use tenon_proxy::{HostLog, MAX_CONNECTIONS, Proxy, ProxyThread, Settings, Verdict};
use tenon_webclient::Proxies;

struct Task {
    proxy: Arc<Proxy>,
    thread: Option<ProxyThread>,
    dir: TempDir,
}

impl Task {
    fn start(hosts: &str, machine_proxy: Option<&str>) -> Task {
        let mut settings = Settings::default();
        let hosts = hosts.parse().unwrap();
        settings.limits.lists.push(HostLimit { source: ListSource::Pipeline, hosts });
        settings.addresses.allowed.push("127.0.0.1".parse().unwrap());
        let read = |name: &str| machine_proxy.filter(|_| name == "ALL_PROXY").map(str::to_owned);
        settings.machine_proxies = Proxies::from_variables(read);
        let dir = TempDir::new().unwrap();
        let socket = UnixListener::bind(dir.path().join("socket")).unwrap();
        let proxy = Proxy::new(settings, HostLog::default(), |_| ());
        Task { thread: Some(Arc::clone(&proxy).start(vec![socket]).unwrap()), proxy, dir }
    }

    fn hand_over(&self, connection: BorrowedFd<'_>, line: &str) {
        let agent = UnixStream::connect(self.dir.path().join("socket")).unwrap();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let (descriptors, mut control) = ([connection], SendAncillaryBuffer::new(&mut space));
        assert!(control.push(SendAncillaryMessage::ScmRights(&descriptors)));
        sendmsg(agent, &[IoSlice::new(line.as_bytes())], &mut control, SendFlags::empty()).unwrap();
    }

    /// Connects to the named port for `server`, or to the port of the proxy if it is empty.
    fn connect(&self, server: &str) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        self.hand_over(listener.accept().unwrap().0.as_fd(), &format!("{server}\n"));
        client
    }

    fn send(&self, request: &str) -> TcpStream {
        let mut client = self.connect("");
        // The proxy may refuse the request before its end.
        let _ = client.write_all(request.as_bytes());
        client
    }

    /// Sends a request, and returns all bytes until the proxy closes the connection.
    fn exchange(&self, request: &str) -> String {
        let (mut client, mut response) = (self.send(request), String::new());
        let _ = (client.shutdown(Shutdown::Write), client.read_to_string(&mut response));
        response
    }
}

/// Starts a server that calls `respond` for each connection, and returns its address.
fn serve(respond: fn(TcpStream)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || listener.incoming().flatten().for_each(respond));
    address
}

fn read_head(client: &TcpStream) -> String {
    let lines = BufReader::new(client).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Responds with the head of the request.
fn echo_head(mut client: TcpStream) {
    let head = read_head(&client);
    write!(client, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{head}").unwrap();
}

fn is_reset(mut client: TcpStream) -> bool {
    let read = client.read_to_end(&mut Vec::new());
    read.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[test]
fn a_broken_transfer_does_not_look_complete() {
    let server = serve(|mut client| {
        read_head(&client);
        write!(client, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\npart").unwrap();
        rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
    });
    let task = Task::start(&server, None);
    assert!(is_reset(task.send(&format!("CONNECT {server} HTTP/1.1\r\n\r\nGET\r\n\r\n"))));
    let mut named = task.connect(&server);
    named.write_all(b"GET\r\n\r\n").unwrap();
    assert!(is_reset(named));
    assert!(is_reset(task.connect("evil.test:22")));

    let server = serve(|mut client| {
        read_head(&client);
        write!(client, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\npart").unwrap();
    });
    let task = Task::start(&server, None);
    assert!(is_reset(task.send(&format!("GET http://{server}/ HTTP/1.0\r\n\r\n"))));
}

#[test]
fn only_a_tcp_connection_can_be_handed_over() {
    let task = Task::start("none", None);
    let (mut client, connection) = UnixStream::pair().unwrap();
    client.write_all(b"CONNECT a.test:443 HTTP/1.1\r\n\r\n").unwrap();
    task.hand_over(connection.as_fd(), "\n");
    drop(connection);
    assert_eq!(client.read(&mut [0]).unwrap_or_default(), 0);
    assert_eq!(*task.proxy.log(), HostLog::default());
}

#[test]
fn a_tunnel_transfers_early_and_large_data_and_its_end() {
    let server = serve(|mut client| {
        let mut received = String::new();
        client.read_to_string(&mut received).unwrap();
        client.write_all(received.repeat(1_000_000).as_bytes()).unwrap();
    });
    let response =
        Task::start(&server, None).exchange(&format!("CONNECT {server} HTTP/1.1\r\n\r\nping!"));
    let (head, data) = response.split_once("\r\n\r\n").unwrap();
    assert_eq!(head, "HTTP/1.1 200 OK");
    assert!(data == "ping!".repeat(1_000_000), "{} bytes have arrived", data.len());
}

#[test]
fn each_request_of_a_connection_is_checked_and_names_only_its_checked_host() {
    let server = serve(echo_head);
    let task = Task::start(&server, None);
    let response = task.exchange(&format!(
        "GET http://{server}/a?b HTTP/1.1\r\nHost: evil.test\r\nProxy-Authorization: x\r\n\r\n\
         GET http://evil.test/ HTTP/1.1\r\nHost: {server}\r\n\r\n"
    ));
    let (first, second) = response.split_once("HTTP/1.1 403").unwrap();
    assert!(first.contains(&format!("GET /a?b HTTP/1.1\nHost: {server}\r\n")), "{response}");
    assert!(second.ends_with("refused host: not in tenon.dev/allowed-hosts\n"), "{response}");
    assert!(!response.contains("evil"), "{response}");
    let verdicts: Vec<Verdict> =
        task.proxy.log().hosts.iter().map(|it| it.verdict.clone()).collect();
    assert!(matches!(verdicts[..], [Verdict::Allowed, Verdict::Refused(_)]), "{verdicts:?}");
}

#[test]
fn a_listed_name_or_address_must_not_lead_to_a_forbidden_address() {
    let task = Task::start("127.0.0.2, 0.0.0.0", None);
    for host in ["127.0.0.2", "0x7f000002", "0"] {
        let response = task.exchange(&format!("CONNECT {host}:443 HTTP/1.1\r\n\r\n"));
        assert!(response.contains("a private address; allow it with"), "{response}");
    }
}

#[test]
fn a_tunnel_passes_through_the_proxy_of_the_machine() {
    let task = Task::start("203.0.113.9", Some(&format!("http://me:p%40ss@{}", serve(echo_head))));
    let response = task.exchange("CONNECT 203.0.113.9:443 HTTP/1.1\r\n\r\n");
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n\r\nCONNECT 203.0.113.9:443 "), "{response}");
    assert!(response.contains("Proxy-Authorization: Basic bWU6cEBzcw=="), "{response}");
}

#[test]
fn an_error_page_of_the_machine_s_proxy_is_not_passed_on() {
    let server = serve(|mut client| {
        let head = read_head(&client);
        write!(client, "HTTP/1.1 407 No\r\nConnection: close\r\n\r\n{head}").unwrap();
    });
    let task = Task::start("203.0.113.9", Some(&format!("http://me:secret@{server}")));
    for request in ["CONNECT 203.0.113.9:443", "GET http://203.0.113.9/"] {
        let response = task.exchange(&format!("{request} HTTP/1.1\r\n\r\n"));
        assert!(response.starts_with("HTTP/1.1 502") && response.contains("407"), "{response}");
        assert!(!response.contains("Basic"), "{response}");
    }
    let verdict = task.proxy.log().hosts[1].verdict.clone();
    assert!(matches!(&verdict, Verdict::Refused(reason) if reason.contains("407")), "{verdict:?}");
}

#[test]
fn large_headers_are_refused() {
    let request = format!("GET http://a.test/ HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(200_000));
    let task = Task::start("none", None);
    assert!(task.exchange(&request).starts_with("HTTP/1.1 431"));
    assert_eq!(*task.proxy.log(), HostLog::default());
}

#[test]
fn connections_above_the_limit_wait_and_all_end_with_the_proxy() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, ..limit };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).unwrap();
    let mut task = Task::start("none", None);
    let mut idle: Vec<TcpStream> = (0..MAX_CONNECTIONS).map(|_| task.send("GET")).collect();
    let mut waiting = task.send("CONNECT a.test:443 HTTP/1.1\r\n\r\n");
    waiting.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    waiting.read(&mut [0]).unwrap_err();

    idle.pop();
    waiting.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    assert_eq!(waiting.read(&mut [0]).unwrap(), 1);

    task.thread = None;
    assert!(is_reset(idle.remove(0)));
}
