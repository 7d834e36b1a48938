//! Runs SeaweedFS, an object store with the API of Amazon S3, on the loopback interface. `cargo xtask`
//! downloads it, and sets `TENON_WEED`.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::process::Process;
use crate::{http_get, wait_until};

/// The name of the only bucket.
pub const BUCKET: &str = "tenon";
const ACCESS_KEY: &str = "test";
const SECRET_KEY: &str = "key-of-the-test";

/// The options for the server's ports, which are consecutive.
const PORT_OPTIONS: [&str; 9] = [
    "s3.port",
    "metricsPort",
    "master.port",
    "volume.port",
    "filer.port",
    "s3.port.grpc",
    "master.port.grpc",
    "volume.port.grpc",
    "filer.port.grpc",
];

/// A server with the bucket [`BUCKET`]. It is killed when this value is dropped.
pub struct SeaweedFs {
    process: Option<Process>,
    dir: PathBuf,
    first_port: u16,
}

/// The traffic since the start of the server's process.
#[derive(Clone, Copy, Debug)]
pub struct Traffic {
    /// The number of S3 requests.
    pub requests: f64,
    /// The received and the sent bytes of objects.
    pub bytes: f64,
}

/// Returns the environment variables with which Tenon uses the S3 server at `address`.
pub fn client_variables(address: &str) -> [(&'static str, String); 5] {
    [
        ("AWS_ENDPOINT_URL", format!("http://{address}")),
        ("AWS_ALLOW_HTTP", "true".to_owned()),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
    ]
}

impl SeaweedFs {
    /// Starts a server that stores its data and its log in `dir`, and waits until it accepts objects.
    pub fn start(dir: &Path) -> SeaweedFs {
        std::fs::create_dir_all(dir).unwrap();
        let mut server = SeaweedFs { process: None, dir: dir.to_owned(), first_port: find_ports() };
        server.restart();
        wait_until("the bucket", || server.request("PUT", "", b"").is_some());
        server.wait_until_ready();
        server
    }

    /// Waits until the server accepts objects.
    pub fn wait_until_ready(&self) {
        // Small objects would be stored without the volume server, which starts separately.
        wait_until("the object store", || self.write_object("ready", &[b'x'; 5_000]));
    }

    /// Kills the server. Its data stays for [`SeaweedFs::restart`].
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Suspends the server, which then accepts connections but does not respond.
    pub fn pause(&mut self) {
        self.process.iter_mut().for_each(Process::stop);
    }

    /// Resumes the server after [`SeaweedFs::pause`].
    pub fn resume(&mut self) {
        self.process.iter_mut().for_each(Process::go_on);
    }

    /// Kills the server, and starts it again with the same data and address. It needs about 20
    /// seconds until it accepts objects again.
    pub fn restart(&mut self) {
        self.process = None;
        let program = std::env::var_os("TENON_WEED").unwrap_or_else(|| "weed".into());
        let mut command = Command::new(program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        command.env("HOME", &self.dir).current_dir(&self.dir);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.args(["-master.telemetry=false", "-master.electionTimeout=1s"]);
        command.args(["-volume.max=100", "-master.volumeSizeLimitMB=2000"]);
        command.args(["-s3", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        command.args(self.ports().map(|(option, port)| format!("-{option}={port}")));
        let process = Process::start(command, "weed", &self.dir.join("weed.log"));
        self.process = Some(process.expect("`cargo xtask` sets TENON_WEED"));
    }

    /// Returns the host and the port of the S3 API.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.first_port)
    }

    /// Returns the keys of the first 1,000 objects, or `None` if the server does not respond.
    pub fn list_keys(&self) -> Option<Vec<String>> {
        self.list_keys_after("")
    }

    /// Returns up to 1,000 keys that follow `key`, or `None` if the server does not respond.
    pub fn list_keys_after(&self, key: &str) -> Option<Vec<String>> {
        let query = format!("?list-type=2&start-after={}", key.replace('/', "%2F"));
        let listing = self.request("GET", &query, b"")?;
        let listing = String::from_utf8_lossy(&listing);
        let keys = listing.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>"));
        Some(keys.map(|(key, _)| key.to_owned()).collect())
    }

    /// Returns the content of an object, or `None` if the request fails.
    pub fn read_object(&self, key: &str) -> Option<Vec<u8>> {
        self.request("GET", &format!("/{key}"), b"")
    }

    /// Creates or replaces an object. Returns whether the request was successful.
    pub fn write_object(&self, key: &str, content: &[u8]) -> bool {
        self.request("PUT", &format!("/{key}"), content).is_some()
    }

    /// Deletes an object. Returns whether the request was successful.
    pub fn delete_object(&self, key: &str) -> bool {
        self.request("DELETE", &format!("/{key}"), b"").is_some()
    }

    /// Reads the server's own counters.
    pub fn traffic(&self) -> Traffic {
        let metrics = http_get(&format!("127.0.0.1:{}", self.first_port + 1), "/metrics").unwrap();
        Traffic {
            requests: crate::sum_metric(&metrics, "SeaweedFS_s3_request_total", ""),
            bytes: crate::sum_metric(&metrics, "SeaweedFS_s3_bucket_traffic_", ""),
        }
    }

    /// Sends a request for a path in the bucket. Returns the response if it is successful.
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Option<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args(["--fail", "--silent", "--noproxy", "*", "--max-time", "30"]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user"]);
        curl.arg(format!("{ACCESS_KEY}:{SECRET_KEY}"));
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--request", method]);
        if !body.is_empty() {
            curl.args(["--data-binary", "@-"]);
        }
        curl.arg(format!("http://{}/{BUCKET}{path}", self.address()));
        let mut curl = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // curl reads the whole body before it sends the request.
        curl.stdin.take().unwrap().write_all(body).unwrap();
        let output = curl.wait_with_output().unwrap();
        output.status.success().then_some(output.stdout)
    }

    fn ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        PORT_OPTIONS.into_iter().zip(self.first_port..)
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        self.process = None;
        // The server has no option for the place of these sockets.
        for (option, port) in self.ports() {
            if let Some(part) = option.strip_suffix(".port.grpc") {
                let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{port}.sock"));
            }
        }
    }
}

/// Returns the first of enough free ports. SeaweedFS cannot listen on port 0, so they are below the
/// range that the kernel assigns, and the search of each process begins at another place.
fn find_ports() -> u16 {
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let blocks = (10_000..20_000).step_by(PORT_OPTIONS.len());
    let count = blocks.len();
    let mut blocks = blocks.cycle().skip(std::process::id() as usize % count).take(count);
    blocks.find(|first| (*first..).take(PORT_OPTIONS.len()).all(is_free)).unwrap()
}
