//! A small registry on the loopback interface whose responses a test can change.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::support::{TestImage, digest};

#[derive(Clone)]
pub struct Request {
    pub method: String,
    pub path: String,
    /// The headers, with names in lower case.
    pub headers: HashMap<String, String>,
    /// The number of earlier requests for the same path.
    pub repetition: usize,
}

#[derive(Default)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
    /// The number of bytes after which the server stops sending the body.
    pub cut_after: Option<usize>,
    /// Whether the connection stays open until the client closes it.
    pub stalls: bool,
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Response {
        Response { status, body: body.into(), ..Response::default() }
    }

    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Response {
        self.headers.push((name, value.into()));
        self
    }
}

/// Receives each request with the response of a correct registry, and returns the response to send.
type Filter = dyn Fn(&Request, Response) -> Response + Send + Sync;

pub struct Server {
    pub address: String,
    /// The manifests and blobs, by their tag or digest.
    documents: Mutex<HashMap<String, Vec<u8>>>,
    requests: Mutex<Vec<Request>>,
    filter: Box<Filter>,
}

impl Server {
    /// Starts a registry that has `image` with the tag `1` in every repository.
    pub fn start(
        image: &TestImage,
        filter: impl Fn(&Request, Response) -> Response + Send + Sync + 'static,
    ) -> Arc<Server> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Arc::new(Server {
            address: listener.local_addr().unwrap().to_string(),
            documents: Mutex::default(),
            requests: Mutex::default(),
            filter: Box::new(filter),
        });
        server.push(image);
        let shared = server.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = shared.clone();
                std::thread::spawn(move || server.serve(&stream));
            }
        });
        server
    }

    /// Returns the name of the image with the tag `1`.
    pub fn image(&self) -> String {
        format!("{}/app:1", self.address)
    }

    /// Adds an image and moves the tag `1` to it.
    pub fn push(&self, image: &TestImage) {
        let blobs = image.blobs();
        self.tag(blobs[0].clone());
        self.documents.lock().unwrap().extend(blobs.into_iter().map(|blob| (digest(&blob), blob)));
    }

    /// Moves the tag `1` to a manifest or an index.
    pub fn tag(&self, document: Vec<u8>) {
        self.documents.lock().unwrap().insert("1".to_owned(), document);
    }

    /// Returns the received requests whose path ends with `suffix`.
    pub fn requests(&self, suffix: &str) -> Vec<Request> {
        let requests = self.requests.lock().unwrap();
        requests.iter().filter(|request| request.path.ends_with(suffix)).cloned().collect()
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        // The client first tries TLS, which this server does not support.
        reader.fill_buf().ok()?.first().filter(|byte| byte.is_ascii_uppercase())?;
        let lines = (&mut reader).lines().map_while(Result::ok);
        let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let mut words = lines.first()?.split(' ').map(str::to_owned);
        let (method, path) = (words.next()?, words.next()?);
        let headers = lines.iter().filter_map(|line| line.split_once(": "));
        let headers =
            headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let request = Request { method, repetition: self.requests(&path).len(), path, headers };
        self.requests.lock().unwrap().push(request.clone());
        let response = (self.filter)(&request, self.respond(&request));
        let (status, length) = (response.status, response.body.len());
        let mut head =
            format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n");
        for (name, value) in &response.headers {
            head += &format!("{name}: {value}\r\n");
        }
        stream.write_all((head + "\r\n").as_bytes()).ok()?;
        if request.method != "HEAD" {
            stream
                .write_all(&response.body[..response.cut_after.unwrap_or(length).min(length)])
                .ok()?;
        }
        if response.stalls {
            reader.read_to_end(&mut Vec::new()).ok()?;
        }
        Some(())
    }

    fn respond(&self, request: &Request) -> Response {
        let documents = self.documents.lock().unwrap();
        let Some(body) = documents.get(request.path.rsplit('/').next().unwrap()) else {
            return Response::new(404, r#"{"errors": [{"message": "manifest unknown"}]}"#);
        };
        match request.headers.get("range") {
            Some(range) => {
                let start: usize = range["bytes=".len()..range.len() - 1].parse().unwrap();
                Response::new(206, &body[start..])
            }
            None => Response::new(200, &body[..]).header("docker-content-digest", digest(body)),
        }
    }
}
