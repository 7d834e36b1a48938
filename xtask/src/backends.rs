//! `cargo xtask traces-backend` and `cargo xtask blobs-backend`: test Tenon with real servers.
//!
//! Both servers are large Python packages. Therefore, these tests are not part of
//! `cargo xtask test --system`.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::command::{Result, command, read_output, run, target_dir};
use crate::features;
use crate::timings::Step;

/// How long to wait for a newly started server to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// Interval between two attempts to connect to a server that is starting.
const CONNECT_INTERVAL: Duration = Duration::from_millis(200);

/// A running server for a test. It stops when this value is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Server {
    /// Starts a server, and waits until it accepts connections on this port of the loopback
    /// interface.
    fn start(mut program: Command, port: u16) -> Result<Server> {
        program.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let name = program.get_program().display().to_string();
        let child = program.spawn().map_err(|error| format!("cannot run {name}: {error}"))?;
        let mut server = Server(child);
        let start = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            if let Ok(Some(status)) = server.0.try_wait() {
                return Err(format!("{name} ended before it was ready ({status})"));
            }
            if start.elapsed() > START_TIMEOUT {
                return Err(format!("{name} does not listen after {START_TIMEOUT:?}"));
            }
            std::thread::park_timeout(CONNECT_INTERVAL);
        }
        Ok(server)
    }
}

/// Arize Phoenix does not limit the versions of OpenTelemetry, and does not start with all of them.
const PHOENIX_PACKAGES: [&str; 4] = [
    "arize-phoenix",
    "opentelemetry-sdk==1.45.0",
    "opentelemetry-exporter-otlp==1.45.0",
    "opentelemetry-instrumentation==0.66b0",
];

/// Tests the export of traces: sends the trace of a run to the server Arize Phoenix, and reads it
/// back.
pub fn test_traces() -> Result {
    let (dir, program) = install_python_packages(&PHOENIX_PACKAGES, "phoenix")?;
    features::build(&["tenon"])?;
    let (http_port, grpc_port) = (find_free_port()?, find_free_port()?);
    let data_dir = dir.join("work");
    std::fs::create_dir_all(&data_dir)
        .map_err(|error| format!("cannot create {}: {error}", data_dir.display()))?;
    let mut phoenix = Command::new(program);
    phoenix
        .arg("serve")
        .env("PHOENIX_WORKING_DIR", &data_dir)
        .env("PHOENIX_HOST", "127.0.0.1")
        .env("PHOENIX_PORT", http_port.to_string())
        .env("PHOENIX_GRPC_PORT", grpc_port.to_string())
        .env("PHOENIX_TELEMETRY_ENABLED", "false")
        .env("PHOENIX_ALLOW_EXTERNAL_RESOURCES", "false");
    let _server = Server::start(phoenix, http_port)?;
    let mut test = create_ignored_test("tenon-tests", "a_real_backend_has_the_whole_trace");
    test.env("TENON_OTLP", format!("http://127.0.0.1:{grpc_port}"));
    test.env("TENON_PHOENIX", format!("127.0.0.1:{http_port}"));
    run(test)
}

/// Tests the storage in Amazon S3: stores workspaces and old events in Moto, a server with the same
/// API.
pub fn test_blobs() -> Result {
    let (_, program) = install_python_packages(&["moto[server]"], "moto_server")?;
    features::build(&["tenon"])?;
    let port = find_free_port()?;
    let mut moto = Command::new(program);
    moto.args(["--host", "127.0.0.1", "--port", &port.to_string()]);
    let _server = Server::start(moto, port)?;
    let address = format!("127.0.0.1:{port}");
    create_bucket(&address, "tenon").map_err(|error| format!("cannot create a bucket: {error}"))?;

    let mut workspaces = create_ignored_test("tenon-tests", "workspaces_move_through_a_bucket");
    workspaces.env("TENON_BUCKET", "tenon").env("TENON_S3", &address);
    run(workspaces)?;
    let mut events = create_ignored_test("tenon-node", "events_go_through_a_bucket");
    events
        .env("TENON_BUCKET", "tenon")
        .env("AWS_ENDPOINT_URL", format!("http://{address}"))
        .env("AWS_ALLOW_HTTP", "true")
        .env("AWS_ACCESS_KEY_ID", "somebody")
        .env("AWS_SECRET_ACCESS_KEY", "secret");
    run(events)
}

/// Installs Python packages in their own virtual environment, if they are not installed yet.
/// Returns the directory of this environment, and the path of a program from the packages.
fn install_python_packages(packages: &[&str], name: &str) -> Result<(PathBuf, PathBuf)> {
    let dir = target_dir().join("backends").join(name);
    let program = dir.join("bin").join(name);
    if !program.is_file() {
        let step = Step::start(&format!("{name} from the Python package index"));
        run(command("python3", [Path::new("-m"), Path::new("venv"), &dir]))?;
        let pip = dir.join("bin/pip").display().to_string();
        read_output(command(&pip, ["install", "--quiet"].iter().chain(packages)))?;
        step.finish();
    }
    Ok((dir, program))
}

/// Creates a command that runs a test which is normally skipped, because it has the attribute
/// `#[ignore]`.
pub fn create_ignored_test(package: &str, name: &str) -> Command {
    let mut test = features::cargo_for(&["test"], &[package]);
    test.args(["--test", "*", "--", "--ignored", name]);
    test
}

/// Returns a port of the loopback interface that no program uses.
fn find_free_port() -> Result<u16> {
    TcpListener::bind("127.0.0.1:0")
        .and_then(|listener| listener.local_addr())
        .map(|address| address.port())
        .map_err(|error| format!("cannot find a free port: {error}"))
}

/// Creates a bucket in a test server with the API of Amazon S3.
fn create_bucket(address: &str, name: &str) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "PUT /{name} HTTP/1.0\r\nhost: {address}\r\ncontent-length: 0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split(' ').nth(1) {
        Some("200") => Ok(()),
        _ => Err(std::io::Error::other(
            response.lines().next().unwrap_or("the response is empty").to_owned(),
        )),
    }
}
