//! A web server with one large file, in a network namespace of its own.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::command::{Result, command, read_output};

pub const ADDRESS: &str = "203.0.113.2";
pub const FILE: &str = "file";
pub const DOWNLOAD_BYTES: usize = 1_000_000_000;
/// The size of one write to a connection, which divides [`DOWNLOAD_BYTES`].
const BLOCK_BYTES: usize = 1_000_000;

/// Creates the namespace with the address `$1`, and a certificate in the current directory.
const SET_UP: &str = r#"set -e
ip netns add server
ip link add server type veth peer name eth0 netns server
ip address add 203.0.113.1/30 dev server
ip link set server up
ip -n server address add "$1/30" dev eth0
ip -n server link set eth0 up
openssl req -x509 -newkey ed25519 -noenc -subj /CN=server -keyout server.pem -out server.pem"#;

/// Serves the file over HTTP until the process ends, and over HTTPS until this value is dropped.
pub struct Server {
    openssl: Child,
}

impl Server {
    /// Starts the server with its files in `dir`. The calling thread must be in the sandbox.
    pub fn start(dir: &Path) -> Result<Server> {
        let mut set_up = command("sh", ["-c", SET_UP, "sh", ADDRESS]);
        set_up.current_dir(dir);
        read_output(set_up)?;
        Server::listen(dir).map_err(|error| format!("cannot start the web server: {error}"))
    }

    fn listen(dir: &Path) -> io::Result<Server> {
        let namespace = File::open("/run/netns/server")?;
        let bind = move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            TcpListener::bind((ADDRESS, 80))
        };
        let listener = thread::spawn(bind).join().map_err(|_| io::ErrorKind::Other)??;
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                thread::spawn(move || respond(&client));
            }
        });
        File::create(dir.join(FILE))?.set_len(DOWNLOAD_BYTES as u64)?;
        let mut openssl = command("ip", ["netns", "exec", "server", "openssl", "s_server"]);
        openssl.args(["-quiet", "-WWW", "-accept", "443", "-cert", "server.pem"]).current_dir(dir);
        Ok(Server { openssl: openssl.stdout(Stdio::null()).stderr(Stdio::null()).spawn()? })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.openssl.kill().and_then(|()| self.openssl.wait());
    }
}

fn respond(mut client: &TcpStream) -> io::Result<()> {
    static BLOCK: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    let lines = BufReader::new(client).lines().map_while(io::Result::ok);
    lines.take_while(|line| !line.is_empty()).for_each(drop);
    write!(client, "HTTP/1.1 200 OK\r\nContent-Length: {DOWNLOAD_BYTES}\r\n\r\n")?;
    (0..DOWNLOAD_BYTES / BLOCK_BYTES).try_for_each(|_| client.write_all(&BLOCK))
}
