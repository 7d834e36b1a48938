//! Creates a cluster with TLS and tokens, for `tenon cluster init` and `tenon coordinator
//! --bootstrap`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenon_client::connect::urls;
use tenon_commands::args::InitArgs;
use tenon_commands::secrets_key;
use tenon_git::GitState;
use tenon_node::{ClusterChange, Handle, Node, NodeOptions};
use tenon_process::exit::{Exit, Failure};
use tenon_process::{machine, terminal};
use tokio::time::Instant;

use crate::owner::keep_owner;
use crate::preflight::check_complete;

/// Timeout for creating a cluster and its first admin token.
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `tenon cluster init --data-dir`, which creates a cluster in the data directory of its first
/// coordinator.
pub fn init(args: &InitArgs) -> Result<Exit, Failure> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|error| {
            Failure::new(Exit::Environment, format!("cannot start the threads: {error}"))
        })?;
    let data_dir = args.data_dir.clone().unwrap_or_default();
    let data_dir = std::path::absolute(&data_dir).unwrap_or(data_dir);
    let url = urls(&[args.advertise.as_deref().unwrap_or_default()])?.remove(0);
    if !url.starts_with("https://") {
        let message = format!(
            "--advertise {url}: the address must start with https://, because the cluster uses TLS"
        );
        return Err(
            Failure::new(Exit::Usage, message).hint("for example --advertise https://c1:7070")
        );
    }
    if data_dir.join("node.json").exists() {
        let message =
            format!("the coordinator in {} already belongs to a cluster", data_dir.display());
        return Err(Failure::new(Exit::Usage, message));
    }
    check_complete(&data_dir)?;
    let name = args.name.clone().unwrap_or_else(machine::name);
    let token = keep_owner(&data_dir, || {
        let key = secrets_key::load_or_create_key(
            args.secrets_key.as_deref(),
            args.secrets_key_command.as_deref(),
            &data_dir,
        )?;
        let fingerprint = key.fingerprint();
        let usual = NodeOptions::new(data_dir.clone(), &name, &url);
        let options = NodeOptions { key: Some(key), ..usual };
        let node = Node::start(options, Arc::new(GitState::default()), runtime.handle().clone())?;
        let created = runtime.block_on(create_secured_cluster(&node.handle()));
        let remembered = secrets_key::store_fingerprint(&data_dir, &fingerprint);
        let stopped = node.stop().map_err(Failure::from);
        let token = created.and_then(|token| stopped.map(|()| token))?;
        remembered.map(|()| token)
    })?;
    terminal::note(&format!(
        "created a cluster in {}; start its first coordinator with `tenon coordinator --data-dir {}`",
        data_dir.display(),
        data_dir.display()
    ));
    terminal::note(
        "this admin token is shown only once; set the environment variable TENON_TOKEN to use it:",
    );
    terminal::print(&format!("{token}\n"))?;
    Ok(Exit::Success)
}

/// Creates a cluster with a certificate authority, whose only member is this coordinator. Returns
/// the first admin token.
async fn create_secured_cluster(handle: &Handle) -> Result<String, Failure> {
    let deadline = Instant::now() + CREATION_TIMEOUT;
    handle.change_cluster(ClusterChange::Init { peers: Vec::new() }, deadline).await?;
    let token = handle.create_authority(deadline).await?;
    handle.ensure_identity()?;
    Ok(token.reveal())
}

/// Creates a cluster, and writes the first admin token to a file in the data directory. Only the
/// owner of the file can read it.
pub async fn create_cluster_with_token_file(
    handle: &Handle,
    data_dir: &Path,
) -> Result<(), Failure> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;

    let token = create_secured_cluster(handle).await?;
    let path = data_dir.join("admin.token");
    let write = || {
        let mut options = std::fs::OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        file.write_all(format!("{token}\n").as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error: std::io::Error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    })?;
    terminal::note(&format!(
        "the first admin token is in {}; copy the token, and delete the file",
        path.display()
    ));
    Ok(())
}
