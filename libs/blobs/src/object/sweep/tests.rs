//! Tests of the garbage collection in an object store that several clusters use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

use crate::{ObjectStore, Options, Registration, SnapshotId, SweepOutcome, save, sorted_chunks_of};

struct Bucket(TempDir);

impl Bucket {
    fn used_by(clusters: &[&str]) -> Bucket {
        let bucket = Bucket(TempDir::new().unwrap());
        clusters.iter().for_each(|cluster| bucket.register(cluster, &[]));
        bucket
    }

    /// Opens the store again, as another coordinator would.
    fn open(&self) -> ObjectStore {
        ObjectStore::in_directory(self.0.path()).unwrap()
    }

    fn register(&self, cluster: &str, snapshots: &[SnapshotId]) {
        let registration = Registration {
            cluster: cluster.to_owned(),
            created: SystemTime::now(),
            snapshots: snapshots.iter().copied().collect(),
        };
        self.open().register(&registration).unwrap();
    }

    fn save(&self, content: &str) -> SnapshotId {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("file"), content.repeat(10_000)).unwrap();
        save(dir.path(), &self.open(), None, &Options::default()).unwrap().id
    }

    fn has(&self, snapshot: SnapshotId) -> bool {
        let store = self.open();
        sorted_chunks_of(snapshot, &store)
            .is_ok_and(|ids| store.absent_chunks(&ids).unwrap().is_empty())
    }

    fn let_days_pass(&self, days: u64) {
        fn make_older(path: &Path, by: Duration) {
            if path.is_dir() {
                fs::read_dir(path)
                    .unwrap()
                    .for_each(|entry| make_older(&entry.unwrap().path(), by));
            } else {
                let file = fs::File::open(path).unwrap();
                file.set_modified(file.metadata().unwrap().modified().unwrap() - by).unwrap();
            }
        }
        make_older(self.0.path(), Duration::from_hours(days * 24));
    }

    /// Collects the garbage as a cluster that needs nothing.
    fn sweep_as(&self, cluster: &str) -> SweepOutcome {
        self.open().sweep(cluster, BTreeSet::new()).unwrap()
    }
}

#[test]
fn unneeded_chunks_are_deleted_after_nine_days() {
    let bucket = Bucket::used_by(&["production"]);
    let [needed, unneeded] = ["needed", "unneeded"].map(|content| bucket.save(content));
    bucket.let_days_pass(8);
    assert_eq!(bucket.sweep_as("production"), SweepOutcome::default());
    bucket.let_days_pass(2);
    bucket.open().sweep("production", [needed].into()).unwrap();
    assert!(bucket.has(needed) && !bucket.has(unneeded));
}

#[test]
fn a_chunk_that_is_written_again_after_the_listing_is_kept() {
    let bucket = Bucket::used_by(&["production"]);
    let (store, release) = (bucket.open(), bucket.save("release"));
    let listed = sorted_chunks_of(release, &store).unwrap();
    bucket.let_days_pass(10);
    let saved_again = bucket.save("release");
    store.delete_if_written_before(crate::object::now() - 3600, &listed).unwrap();
    assert!(bucket.has(saved_again));
}

#[test]
fn a_stopped_cluster_keeps_its_files_but_does_not_stop_the_garbage_collection() {
    let bucket = Bucket::used_by(&["stopped", "running"]);
    let registered = bucket.save("registered");
    bucket.let_days_pass(30);
    bucket.register("stopped", &[registered]);
    let last = bucket.save("saved just before the stop");
    bucket.let_days_pass(3);
    let garbage = bucket.save("garbage of the running cluster");
    bucket.let_days_pass(30);
    bucket.sweep_as("running");
    assert!(bucket.has(registered) && bucket.has(last) && !bucket.has(garbage));
    bucket.register("running", &[]);
    let stopped = bucket.open().list_stopped_clusters().unwrap();
    assert!(matches!(&stopped[..], [url] if url.ends_with("/clusters/stopped")), "{stopped:?}");

    fs::remove_file(bucket.0.path().join("clusters/stopped")).unwrap();
    bucket.sweep_as("running");
    assert!(bucket.open().list_chunks().unwrap().is_empty());
}

#[test]
fn nothing_is_deleted_while_a_cluster_with_an_older_release_may_use_the_store() {
    let bucket = Bucket::used_by(&[]);
    let release = bucket.save("release");
    bucket.let_days_pass(10);
    bucket.register("rehearsal", &[]);
    let marker = bucket.0.path().canonicalize().unwrap().join("clusters/unknown");
    let blocked =
        SweepOutcome { deleted: 0, blocked_by: Some(format!("file://{}", marker.display())) };
    assert_eq!(bucket.sweep_as("rehearsal"), blocked);
    assert!(bucket.has(release));

    fs::remove_file(marker).unwrap();
    bucket.register("rehearsal", &[]);
    bucket.sweep_as("rehearsal");
    assert!(!bucket.has(release));
}

#[test]
fn nothing_is_deleted_if_a_registration_is_damaged() {
    let bucket = Bucket::used_by(&["production"]);
    let release = bucket.save("release");
    bucket.let_days_pass(30);
    fs::write(bucket.0.path().join("clusters/production"), "damage").unwrap();
    let error = bucket.open().sweep("staging", BTreeSet::new()).unwrap_err();
    assert!(error.to_string().contains("clusters/production"), "{error}");
    assert!(bucket.has(release));
}
