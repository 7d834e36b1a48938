//! Breaks and repairs Docker, the disks of agents and the object store.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenon_tests::seaweedfs::SeaweedFs;
use tokio::time::{Instant, sleep};

use super::testbed::{Machine, STORE_PREFIX};
use super::{lock, run_blocking};
use crate::Failure;
use crate::random::Random;

/// The duration of [`Fault::StoreOutage`], which exceeds the timeout of an agent's transfers.
const OUTAGE: Duration = Duration::from_secs(130);
/// The interval at which a fault takes the space that became free, or looks for new packs.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Docker gets SIGTERM, stops its containers, and starts again.
    DockerRestart,
    /// Docker gets SIGKILL, and starts again.
    DockerCrash,
    /// Another program fills the disk of an agent.
    FullDisk,
    /// The store is killed, and starts again after some seconds.
    StoreRestart,
    /// The store is killed, and starts again after minutes.
    StoreOutage,
    /// The store accepts connections, but does not respond.
    StorePause,
    /// One byte of packs changes.
    DamagedPacks,
    /// Packs are deleted.
    DeletedPacks,
}

impl Fault {
    /// The recurring faults of an agent's machine.
    pub const OF_MACHINES: [Fault; 3] = [Fault::DockerRestart, Fault::DockerCrash, Fault::FullDisk];
    /// The recurring faults of the object store.
    pub const OF_STORE: [Fault; 4] =
        [Fault::StoreRestart, Fault::StorePause, Fault::DamagedPacks, Fault::DeletedPacks];

    pub fn description(self) -> &'static str {
        match self {
            Fault::DockerRestart => "Docker restarted",
            Fault::DockerCrash => "Docker killed",
            Fault::FullDisk => "disk filled",
            Fault::StoreRestart => "store killed",
            Fault::StoreOutage => "store down for minutes",
            Fault::StorePause => "store paused",
            Fault::DamagedPacks => "packs damaged",
            Fault::DeletedPacks => "packs deleted",
        }
    }
}

fn choose_duration(random: &mut Random, min_seconds: u64, max_seconds: u64) -> Duration {
    Duration::from_millis(random.between(min_seconds * 1000, max_seconds * 1000))
}

/// Injects one of [`Fault::OF_MACHINES`], and repairs it.
pub async fn break_machine(
    fault: Fault,
    machine: &Machine,
    random: &mut Random,
) -> Result<(), Failure> {
    if fault == Fault::FullDisk {
        return fill_disk(&machine.disk, choose_duration(random, 4, 12)).await;
    }
    let daemon = machine.docker.clone().ok_or_else(|| format!("{} has no Docker", machine.name))?;
    let stopped = Arc::clone(&daemon);
    run_blocking(move || {
        let mut daemon = lock(&stopped);
        if fault == Fault::DockerCrash {
            daemon.kill();
        }
        daemon.stop();
        Ok(())
    })
    .await?;
    sleep(choose_duration(random, 0, 5)).await;
    run_blocking(move || {
        lock(&daemon).start_again();
        Ok(())
    })
    .await
}

async fn fill_disk(disk: &Path, duration: Duration) -> Result<(), Failure> {
    let path = disk.join("filler");
    let describe = |error: io::Error| format!("cannot fill {}: {error}", path.display());
    let mut file = File::create(&path).map_err(describe)?;
    let block = vec![0; 1 << 20];
    let mut full_since = None;
    while full_since.is_none_or(|since: Instant| since.elapsed() < duration) {
        match file.write_all(&block) {
            Ok(()) => tokio::task::yield_now().await,
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                full_since.get_or_insert_with(Instant::now);
                sleep(REPEAT_INTERVAL).await;
            }
            Err(error) => return Err(describe(error)),
        }
    }
    fs::remove_file(&path).map_err(describe)
}

/// Injects a fault of the store, and waits until the store responds again. Returns false if there
/// was no pack to damage or to delete.
pub async fn break_store(
    fault: Fault,
    store: &Arc<Mutex<SeaweedFs>>,
    random: &mut Random,
) -> Result<bool, Failure> {
    match fault {
        Fault::DamagedPacks | Fault::DeletedPacks => {
            let (store, mut random) = (Arc::clone(store), Random::new(random.bits()));
            return run_blocking(move || Ok(destroy_packs(fault, &lock(&store), &mut random)))
                .await;
        }
        Fault::StorePause => {
            lock(store).pause();
            sleep(choose_duration(random, 5, 25)).await;
            lock(store).resume();
        }
        _ => {
            lock(store).kill();
            let short = choose_duration(random, 0, 5);
            sleep(if fault == Fault::StoreOutage { OUTAGE } else { short }).await;
            lock(store).restart();
        }
    }
    let store = Arc::clone(store);
    run_blocking(move || {
        lock(&store).wait_until_ready();
        Ok(true)
    })
    .await
}

/// Damages or deletes the packs that appear in the next seconds, because runs are about to read
/// these. Then does the same with some older packs, which include those of caches.
fn destroy_packs(fault: Fault, store: &SeaweedFs, random: &mut Random) -> bool {
    const OLD_PACKS: usize = 10;
    let duration = choose_duration(random, 4, 8);
    let old: Vec<String> = list_packs(store);
    let mut known: BTreeSet<String> = old.iter().cloned().collect();
    let mut has_hit = false;
    let start = std::time::Instant::now();
    while start.elapsed() < duration {
        for key in list_packs(store).into_iter().filter(|key| known.insert(key.clone())) {
            has_hit |= destroy_pack(fault, store, &key, random);
        }
        std::thread::park_timeout(REPEAT_INTERVAL);
    }
    for _ in 0..OLD_PACKS.min(old.len()) {
        let key: &String = random.pick(&old);
        has_hit |= destroy_pack(fault, store, key, random);
    }
    has_hit
}

fn destroy_pack(fault: Fault, store: &SeaweedFs, key: &str, random: &mut Random) -> bool {
    if fault == Fault::DeletedPacks {
        return store.delete_object(key);
    }
    let Some(mut content) = store.read_object(key).filter(|content| !content.is_empty()) else {
        return false;
    };
    let position = random.among(content.len()) - 1;
    content[position] ^= 0xff;
    store.write_object(key, &content)
}

/// Returns the keys of all packs, without the markers of damaged ones.
fn list_packs(store: &SeaweedFs) -> Vec<String> {
    let prefix = format!("{STORE_PREFIX}/packs/");
    let mut keys: Vec<String> = Vec::new();
    loop {
        let page = store.list_keys_after(keys.last().unwrap_or(&prefix)).unwrap_or_default();
        let is_last = page.last().is_none_or(|key| !key.starts_with(&prefix));
        keys.extend(page);
        if is_last {
            keys.retain(|key| key.starts_with(&prefix) && !key.contains("/damaged/"));
            return keys;
        }
    }
}
