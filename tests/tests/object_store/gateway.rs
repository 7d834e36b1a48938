//! An HTTP relay in front of an S3 server. It records requests, and lets a test refuse or hold them.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use tenon_tests::LIMIT;

/// A relay that serves until the test's process ends.
pub struct Gateway {
    pub address: String,
    state: Arc<Mutex<State>>,
}

/// Selects requests by their first line, which is followed by the body for `POST`.
type Selector = fn(&str) -> bool;

#[derive(Default)]
struct State {
    requests: Vec<String>,
    refuses_presigned_urls: bool,
    holds: Vec<(Selector, Sender<HeldRequest>)>,
    /// The keys of the objects that listings show as many years old.
    old_keys: BTreeSet<String>,
}

/// A request that continues when this value is dropped.
pub struct HeldRequest {
    _release: Sender<()>,
}

/// A request that will be held when it arrives.
pub struct ExpectedRequest(Receiver<HeldRequest>);

impl ExpectedRequest {
    #[track_caller]
    pub fn wait(self) -> HeldRequest {
        self.0.recv_timeout(LIMIT).expect("the store gets the expected request")
    }
}

pub fn is_presigned(request: &str) -> bool {
    request.contains("X-Amz-Signature=")
}

impl Gateway {
    pub fn start(server: String) -> Gateway {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let gateway = Gateway { address, state: Arc::default() };
        let state = gateway.state.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (server, state) = (server.clone(), state.clone());
                // After an error, the client sees a closed connection.
                thread::spawn(move || relay(client, &server, &state));
            }
        });
        gateway
    }

    /// Returns the requests that the relay has received since the previous call of this method.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().requests)
    }

    /// Disconnects agents from now on, like a firewall that only admits the coordinators.
    pub fn refuse_presigned_urls(&self) {
        self.state.lock().unwrap().refuses_presigned_urls = true;
    }

    /// Holds the next matching request before it reaches the server.
    pub fn hold_next(&self, selector: Selector) -> ExpectedRequest {
        let (sender, receiver) = channel();
        self.state.lock().unwrap().holds.push((selector, sender));
        ExpectedRequest(receiver)
    }

    /// Makes objects look older than any grace period.
    pub fn backdate(&self, keys: impl IntoIterator<Item = String>) {
        self.state.lock().unwrap().old_keys.extend(keys);
    }
}

/// Relays one request. With HTTP/1.0, the response is not chunked, and the connection is not reused.
fn relay(mut client: TcpStream, server: &str, state: &Mutex<State>) -> io::Result<()> {
    let (head, body) = read_request(&client)?;
    let mut request = head.lines().next().unwrap_or_default().to_owned();
    if request.starts_with("POST ") {
        request += &String::from_utf8_lossy(&body);
    }
    let (release, released) = channel();
    {
        let mut state = state.lock().unwrap();
        state.requests.push(request.clone());
        if state.refuses_presigned_urls && is_presigned(&request) {
            return Ok(());
        }
        let held = HeldRequest { _release: release };
        if let Some(index) = state.holds.iter().position(|(selects, _)| selects(&request)) {
            let _ = state.holds.remove(index).1.send(held);
        }
    }
    let _ = released.recv();

    let mut upstream = TcpStream::connect(server)?;
    upstream.write_all(head.replacen(" HTTP/1.1\r\n", " HTTP/1.0\r\n", 1).as_bytes())?;
    upstream.write_all(&body)?;
    let mut response = read_response(upstream, request.starts_with("HEAD "))?;
    if request.contains("list-type=2") {
        let listing = String::from_utf8_lossy(&response);
        response = backdate_listing(&listing, &state.lock().unwrap().old_keys).into_bytes();
    }
    client.write_all(&response)
}

/// Returns the head and the body of a request.
fn read_request(client: &TcpStream) -> io::Result<(String, Vec<u8>)> {
    let mut reader = BufReader::new(client);
    let (head, length) = read_head(&mut reader)?;
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok((head, body))
}

/// Stops after the announced length, because SeaweedFS sometimes keeps the connection open.
fn read_response(server: TcpStream, is_head_only: bool) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(server);
    let (head, length) = read_head(&mut reader)?;
    let is_empty = is_head_only || head.split(' ').nth(1) == Some("204");
    let length = if is_empty { 0 } else { length.map_or(u64::MAX, |length| length as u64) };
    let mut response = head.into_bytes();
    reader.take(length).read_to_end(&mut response)?;
    Ok(response)
}

/// Returns the head of a message, and its `Content-Length`.
fn read_head(reader: &mut impl BufRead) -> io::Result<(String, Option<usize>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let lowercase = head.to_lowercase();
    let length = lowercase.lines().find_map(|line| line.strip_prefix("content-length: "));
    Ok((head, length.map(|length| length.parse().unwrap())))
}

/// Replaces the year of the old objects in a listing. The length does not change.
fn backdate_listing(listing: &str, old_keys: &BTreeSet<String>) -> String {
    let backdate = |entry: &str| {
        let key = entry.split_once("<Key>").and_then(|(_, rest)| rest.split_once("</Key>"));
        match entry.split_once("<LastModified>") {
            Some((before, time)) if key.is_some_and(|(key, _)| old_keys.contains(key)) => {
                format!("{before}<LastModified>2020{}", &time[4..])
            }
            _ => entry.to_owned(),
        }
    };
    listing.split_inclusive("</Contents>").map(backdate).collect()
}
