//! Servers for the tests of host lists, in a network namespace that each test creates.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tenon_tests::Tenon;

/// Connects the namespace `$1` with the number `$2`. The link's name reserves the number.
const CONNECT: &str = r#"set -e
ip netns add "$1"
trap 'ip netns delete "$1"' EXIT
ip link add "internet$2" type veth peer name eth0 netns "$1"
trap - EXIT
ip address add "203.0.113.$(($2 * 4 + 1))/30" dev "internet$2"
ip address add "10.77.$2.1/30" dev "internet$2"
ip link set "internet$2" up
ip -n "$1" address add "203.0.113.$(($2 * 4 + 2))/30" dev eth0
ip -n "$1" address add "10.77.$2.2/30" dev eth0
ip -n "$1" link set eth0 up"#;
const NAMES: &str = "a.test b.test x.sub.test git.test evil.test proxy.test packages.example.com \
                     upload.example.com collector.example.net";

/// A machine with a public and a private address. It responds with `hello from HOST` on the ports
/// 80 and 443, and greets first on the port 22.
pub struct Internet {
    namespace: String,
    pub public_address: String,
    private_address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Internet {
    pub fn start() -> Internet {
        let connect = |number: &u32| {
            let name = format!("internet-{}-{number}", std::process::id());
            let args = ["-c", CONNECT, "sh", &name, &number.to_string()];
            Command::new("sh").args(args).output().unwrap().status.success()
        };
        let number = (0..64).find(connect).expect("root can create a network namespace");
        let internet = Internet {
            namespace: format!("internet-{}-{number}", std::process::id()),
            public_address: format!("203.0.113.{}", number * 4 + 2),
            private_address: format!("10.77.{number}.2"),
            requests: Arc::default(),
        };
        for port in [80, 443] {
            let requests = Arc::clone(&internet.requests);
            internet.serve(port, move |mut client| {
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let host = head.iter().find_map(|line| line.strip_prefix("Host: "));
                let body = format!("hello from {}\n", host.unwrap_or_default());
                requests.lock().unwrap().push(head.join("\n"));
                let _ = write!(
                    client,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
            });
        }
        internet.serve(22, |mut client| _ = client.write_all(b"SSH-2.0-test\n"));
        internet
    }

    fn serve(&self, port: u16, respond: impl Fn(TcpStream) + Send + 'static) {
        let namespace = File::open(format!("/run/netns/{}", self.namespace)).unwrap();
        let listen = move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            TcpListener::bind(("0.0.0.0", port)).unwrap()
        };
        let listener = thread::spawn(listen).join().unwrap();
        thread::spawn(move || listener.incoming().flatten().for_each(respond));
    }

    /// Returns the request line and the headers of each HTTP request so far.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// Lets `tenon` resolve the names of the servers, `intranet.test` and `forge.test`.
    pub fn connect(&self, tenon: Tenon) -> Tenon {
        let Internet { public_address, private_address, .. } = self;
        let hosts = format!(
            "127.0.0.1 localhost forge.test\n{public_address} {NAMES}\n{private_address} intranet.test\n"
        );
        let hosts = tenon.file("hosts", &hosts);
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        tenon.wrapped_in(&["unshare", "--mount", "sh", "-c", script, hosts.to_str().unwrap()])
    }
}

impl Drop for Internet {
    fn drop(&mut self) {
        // The listeners keep the namespace alive, and with it the link.
        for args in [
            &["-n", &self.namespace, "link", "delete", "eth0"][..],
            &["netns", "delete", &self.namespace],
        ] {
            let _ = Command::new("ip").args(args).status();
        }
    }
}
