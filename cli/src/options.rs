//! Converts the arguments of `tenon coordinator` to the options of the coordinator library.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tenon_client::connect::urls;
use tenon_commands::args::{CoordinatorArgs, PlacementChoice, SnapshotsChoice};
use tenon_commands::secrets_key;
use tenon_engine::plan::Packing;
use tenon_node::NodeOptions;
use tenon_process::exit::{Exit, Failure};
use tenon_process::machine;
use tenon_replica::coordinator::{LeaseTimes, PersistPoints};
use tenon_replica::retention::Policy;

/// Returns the URL at which others reach the coordinator that listens on `address`.
pub fn advertised_url(
    args: &CoordinatorArgs,
    address: SocketAddr,
    secured: bool,
) -> Result<String, Failure> {
    let scheme = if secured { "https" } else { "http" };
    let url = match &args.advertise {
        Some(url) => urls(&[url])?.remove(0),
        None if address.ip().is_unspecified() => {
            let message = format!("other machines cannot reach this coordinator at {address}");
            return Err(Failure::new(Exit::Usage, message)
                .hint(format!("specify its address with --advertise {scheme}://HOST:PORT")));
        }
        None => format!("{scheme}://{address}"),
    };
    if !url.starts_with(&format!("{scheme}://")) {
        let message = format!(
            "--advertise {url}: the address of this coordinator must start with {scheme}://"
        );
        return Err(Failure::new(Exit::Usage, message));
    }
    Ok(url)
}

/// Checks the arguments of `tenon coordinator`, and converts them to options.
pub fn node_options(
    args: &CoordinatorArgs,
    data_dir: &Path,
    url: &str,
) -> Result<NodeOptions, Failure> {
    if args.election_ms < 4 * args.heartbeat_ms {
        let message = format!(
            "--election-ms {} is less than four times --heartbeat-ms {}",
            args.election_ms, args.heartbeat_ms
        );
        return Err(Failure::new(Exit::Usage, message)
            .hint("otherwise a few lost heartbeats would cause the election of a new leader"));
    }
    let name = args.name.clone().unwrap_or_else(machine::name);
    let key = secrets_key::load_coordinator_key(args, data_dir)?;
    let tick = Duration::from_millis(args.heartbeat_ms) / 2;
    let ticks = usize::try_from(2 * args.election_ms / args.heartbeat_ms).unwrap_or(10);
    let mut persist = PersistPoints::default();
    persist.after_ms = args.persist_ms.unwrap_or(persist.after_ms);
    let usual = NodeOptions::new(data_dir.to_owned(), &name, url);
    let leases = LeaseTimes {
        lease_ms: args.lease_ms,
        margin_ms: args.lease_margin_ms,
        heartbeat_ms: LeaseTimes::default().heartbeat_ms.min(args.lease_ms / 6),
    };
    Ok(NodeOptions {
        public_url: args.public_url.clone(),
        // This path leads to the running version even after an upgrade has replaced the file.
        parser_program: Some("/proc/self/exe".into()),
        tick,
        leases,
        election_ticks: ticks..2 * ticks,
        key,
        persist,
        packing: match args.placement {
            PlacementChoice::Spread => Packing::Spread,
            PlacementChoice::Pack => Packing::Pack,
        },
        saves_claims: args.workspace_snapshots == SnapshotsChoice::TaskEnd,
        blobs: args.blobs.clone(),
        archive: args.archive.clone(),
        events_on_disk: args.events_on_disk.map(|size| size.0),
        keep: Policy { runs: args.keep_runs, age_ms: args.keep_runs_for },
        tidy_every: args.tidy_ms.map_or(usual.tidy_every, Duration::from_millis),
        sweep_every: args.sweep_ms.map_or(usual.sweep_every, Duration::from_millis),
        output_limit: Some(args.output_limit.0).filter(|limit| *limit > 0),
        disk_reserve: args.disk_reserve.map(|size| size.0),
        log_segment_bytes: args.log_segment_kib.map_or(usual.log_segment_bytes, |kib| kib << 10),
        history_segment_bytes: args
            .log_segment_kib
            .map_or(usual.history_segment_bytes, |kib| kib << 10),
        ..usual
    })
}
