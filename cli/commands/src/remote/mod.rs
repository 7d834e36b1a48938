//! Connects commands to a cluster, and prints messages about the connection.
//!
//! The crate `client` implements the connection, including retries.

mod access;
mod connection_check;
pub mod event_position;
pub mod event_stream;
mod find_run;
mod names;
mod notice_output;
pub mod saved_tokens;
mod summary_events;
mod transfer;
pub mod upload;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tenon_client::{Client, Notice, Options};
use tenon_history::default_state_dir;
use tenon_process::exit::{Exit, Failure};
use tenon_process::runtime;

pub use access::{access, read_authorities, set_access};
pub use connection_check::check_connections;
pub use find_run::{find_run, is_run_id};
pub use names::{NameKind, PipelineName, Purpose, resolve_name, warn_about_unused_namespace};
pub use notice_output::NoticeOutput;
pub use transfer::{TransferError, transfer};

/// The name of the file that caches the most recently responsive coordinators, so that the next
/// command tries them first.
const NODES_FILE: &str = "nodes";

/// The timeout for a cluster's first response. It is short so that read-only commands fail fast.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to a cluster.
#[derive(Clone)]
pub struct Remote {
    /// The client that sends requests to the coordinators.
    pub client: Client,
    /// Prints notes about the connection, such as retries.
    pub notices: Arc<NoticeOutput>,
    /// The ID of the artifact whose chunks [`transfer`] downloads, or `None` for workspace files.
    pub artifact: Option<u64>,
}

/// Connects to a cluster, and calls `work` with the connection. If no coordinator responds, fails
/// after a few seconds.
pub fn with_cluster<T>(
    servers: &str,
    work: impl AsyncFnOnce(Remote) -> Result<T, Failure>,
) -> Result<T, Failure> {
    connect(servers, CONNECT_TIMEOUT, false, work)
}

/// Connects to a cluster, and calls `work` with the connection. If no coordinator responds, retries
/// for longer than [`with_cluster`]. With `quiet`, prints no notes about retries.
pub fn with_patient_cluster<T>(
    servers: &str,
    quiet: bool,
    work: impl AsyncFnOnce(Remote) -> Result<T, Failure>,
) -> Result<T, Failure> {
    connect(servers, Options::default().patience, quiet, work)
}

fn connect<T>(
    servers: &str,
    patience: Duration,
    quiet: bool,
    work: impl AsyncFnOnce(Remote) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let runtime = runtime()?;
    let remote = {
        let _context = runtime.enter();
        Remote::new(servers, patience, quiet)?
    };
    // With a boxed future, `block_on` is compiled once for each result type, not for each command.
    let work: LocalBoxFuture<'_, _> = Box::pin(work(remote));
    runtime.block_on(work)
}

impl Remote {
    /// Creates a lazy connection, which connects on the first request. Must be called inside an
    /// async runtime.
    pub fn new(servers: &str, patience: Duration, quiet: bool) -> Result<Remote, Failure> {
        let notices = Arc::new(NoticeOutput::default());
        let output = Arc::clone(&notices);
        let on_notice = Arc::new(move |notice| match notice {
            _ if quiet => {}
            Notice::Retrying { why } => output.print(&format!("{why}; retrying")),
            Notice::Answering { url } => output.print(&format!("{url} responds")),
        });
        let options = Options { access: access(), patience, on_notice, ..Options::default() };
        let client = Client::new(&[servers], options)?;
        client.remember_node(&default_state_dir().join(NODES_FILE));
        client.seek_leader();
        Ok(Remote { client, notices, artifact: None })
    }
}

/// Returns the error for a command that needs a cluster, but was called without `--server`.
pub fn needs_cluster(command: &str) -> Failure {
    Failure::new(Exit::Usage, format!("`tenon {command}` needs a cluster"))
        .hint("sign in with `tenon login URL`, or set --server http://HOST:7070 or TENON_SERVER")
}
