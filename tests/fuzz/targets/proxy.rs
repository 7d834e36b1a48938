//! Sends arbitrary bytes to the proxy of a task, and reads them as a list of hosts.
//!
//! The task's list allows one port of the machine, where a server of this process accepts requests.
//! The proxy refuses all other hosts before it resolves them, so nothing leaves the process.
#![no_main]

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::LazyLock;
use std::thread;

use libfuzzer_sys::fuzz_target;
use tenon_hosts::{HostLimit, HostList, ListSource};
use tenon_proxy::{HostLog, MACHINE_HOST, Proxy, Settings, Verdict};
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::net::UnixStream;
use tokio::runtime::{Builder, Runtime};

/// The byte in an input that stands for the allowed host and its port.
const ALLOWED: u8 = b'$';

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build().expect("a runtime"));

static SERVER_PORT: LazyLock<u16> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("the address of the socket").port();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let _ = client.read(&mut [0; 8192]);
            let _ = client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
        }
    });
    port
});

fuzz_target!(|bytes: &[u8]| {
    check_list(&String::from_utf8_lossy(bytes));
    check_requests(bytes);
});

fn check_list(text: &str) {
    match text.parse::<HostList>() {
        Ok(list) => assert_eq!(list.to_string().parse(), Ok(list)),
        Err(error) => assert!(text[error.offset..].starts_with(&error.entry)),
    }
}

fn check_requests(bytes: &[u8]) {
    let allowed = format!("{MACHINE_HOST}:{}", *SERVER_PORT);
    let mut settings = Settings { machine_ports: vec![*SERVER_PORT], ..Settings::default() };
    let hosts: HostList = allowed.parse().expect("a valid list");
    settings.limits.lists.push(HostLimit { source: ListSource::Pipeline, hosts: hosts.clone() });
    let proxy = Proxy::new(settings, HostLog::default(), |_| ());
    let parts: Vec<&[u8]> = bytes.split(|byte| *byte == ALLOWED).collect();
    let requests = parts.join(allowed.as_bytes());
    RUNTIME.block_on(async {
        let (mut client, connection) = UnixStream::pair().expect("two sockets");
        let connection = connection.into_std().expect("a socket").into();
        let (mut responses, mut to_proxy) = client.split();
        let send = async { (to_proxy.write_all(&requests).await, to_proxy.shutdown().await) };
        let receive = async { copy(&mut responses, &mut sink()).await };
        let _ = tokio::join!(proxy.serve_requests(connection, None), send, receive);
    });
    for host in &proxy.log().hosts {
        assert!(host.entry.bytes().all(|byte| byte.is_ascii_graphic()), "{host:?}");
        if !matches!(host.verdict, Verdict::Refused(_)) {
            assert_eq!(host.entry.parse().as_ref(), Ok(&hosts));
        }
    }
}
