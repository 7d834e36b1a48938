//! Keeps a coordinator that has lost its data from creating a new cluster at its old address.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;

use tenon_commands::args::CoordinatorArgs;
use tenon_commands::codes;
use tenon_node::MemberRecord;
use tenon_process::exit::{Exit, Failure};
use tenon_process::{machine, terminal};
use tenon_server::listen_for_former_members;
use tokio::net::TcpListener;

/// The file in the data directory that records a connection from a former member. Without it, a
/// restart loop would create a cluster as soon as the other members are down.
pub const FORMER_MEMBER_FILE: &str = "former-member";
/// How long a new coordinator listens for former members. It covers their backoff, an election
/// timeout, and the repetition of a lost TCP handshake.
const LISTEN_DURATION: Duration = Duration::from_secs(2);

/// Fails if a coordinator without data and without a certificate is configured for TLS. No cluster
/// could add it, so it has probably lost its data.
pub fn check_can_be_added(args: &CoordinatorArgs, data_dir: &Path) -> Result<(), Failure> {
    if !args.tls && !args.advertise.as_ref().is_some_and(|url| url.starts_with("https://")) {
        return Ok(());
    }
    let reason = "the coordinator has neither --join nor --bootstrap";
    Err(refuse(
        data_dir,
        reason,
        "start it once with --bootstrap (TENON_COORDINATOR_BOOTSTRAP=true)",
    ))
}

/// Fails if an existing cluster has a member at `url`, according to its other members or its object
/// store.
pub async fn check_address_is_unused(
    args: &CoordinatorArgs,
    data_dir: &Path,
    listener: &TcpListener,
    url: &str,
) -> Result<(), Failure> {
    // No cluster can know a port that the system has just selected.
    if args.listen.ends_with(":0") {
        return Ok(());
    }
    if let Some(store) = args.blobs.as_ref().or(args.archive.as_ref()) {
        let name = args.name.clone().unwrap_or_else(machine::name);
        match MemberRecord::find(store, &name, url).await {
            Ok(Some(MemberRecord { cluster, file })) => {
                let reason =
                    format!("the object store lists {url} as a member of cluster {cluster}");
                return Err(refuse(data_dir, &reason, &format!("delete {file}")));
            }
            Ok(None) => {}
            Err(error) => terminal::note(&format!(
                "warning: cannot ask the object store whether {url} belongs to a cluster: {error}"
            )),
        }
    }
    let file = data_dir.join(FORMER_MEMBER_FILE);
    if !file.exists() {
        let Some(member) = listen_for_former_members(listener, LISTEN_DURATION).await else {
            return Ok(());
        };
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
        if let Err(error) = created.and_then(|()| fs::write(&file, format!("{member}\n"))) {
            terminal::note(&format!("warning: cannot write {}: {error}", file.display()));
        }
    }
    let sender = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse::<IpAddr>().ok());
    let sender = sender.map_or("another coordinator".to_owned(), |ip| format!("a client at {ip}"));
    let reason = format!("{sender} expects a member of its cluster at {url}");
    let to_create = format!(
        "delete {}, and either stop that client or use `tenon cluster init --data-dir`",
        file.display()
    );
    Err(refuse(data_dir, &reason, &to_create))
}

/// `to_create` says how to create a new cluster nevertheless.
fn refuse(data_dir: &Path, reason: &str, to_create: &str) -> Failure {
    let message = format!("{} contains no data of a cluster, and {reason}", data_dir.display());
    Failure::new(Exit::Environment, message).code(codes::CONFLICT_EMPTY_DATA_DIR).hint(format!(
        "check that its disk is mounted. If the data is lost, run `tenon cluster remove NAME` at \
         another coordinator, and start this one without --bootstrap, but with --server URL and \
         --join with a token of `tenon tokens join --node`. If no other coordinator is left, use \
         `tenon cluster restore`. To create a new, empty cluster, {to_create}"
    ))
}
