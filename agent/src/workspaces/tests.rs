//! Tests for the reuse and replacement of claim directories.

use std::fs;

use futures_util::FutureExt as _;
use tempfile::TempDir;
use tenon_proto::agent::v1::Stopped;

use super::*;

fn told(moves: u64, from: From) -> ClaimUse {
    ClaimUse {
        name: "pvc".to_owned(),
        owner: "RUN".to_owned(),
        moves,
        from: Some(from),
        save: true,
        ..ClaimUse::default()
    }
}

/// Creates the directory of a claim that belongs to the run `RUN`, with one file.
fn directory(root: &TempDir) -> PathBuf {
    let dir = claims::place(&root.path().join("runs"), "RUN", "pvc").unwrap();
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("file"), "old").unwrap();
    dir
}

#[test]
fn only_the_expected_version_of_a_claim_is_reused() {
    let root = TempDir::new().unwrap();
    let dir = directory(&root);
    let first = told(1, From::Empty(true));
    assert!(!Marker::of(&first).matches(&dir, &first), "nobody has said what it is");
    Marker::remove(&dir).unwrap();
    Marker::of(&first).write(&dir, &first).unwrap();
    let saved = told(1, From::Snapshot("s".to_owned()));
    assert!(Marker::of(&first).matches(&dir, &first) && Marker::of(&saved).matches(&dir, &saved));
    let moved = told(3, From::Snapshot("s".to_owned()));
    assert!(!Marker::of(&moved).matches(&dir, &moved), "it has lived elsewhere since");
    let other = ClaimUse { owner: "OTHER".to_owned(), ..told(1, From::Empty(true)) };
    assert!(!Marker::of(&other).matches(&dir, &other));
    // After a reboot, files may be lost. If there is a snapshot, it must be used.
    fs::write(marker::beside(&dir, "home"), "RUN 1 another-boot\n").unwrap();
    let only_here = told(1, From::OnlyHere(true));
    assert!(!Marker::of(&saved).matches(&dir, &saved));
    assert!(Marker::of(&only_here).matches(&dir, &only_here));
    Marker::remove(&dir).unwrap();
    assert!(!Marker::of(&only_here).matches(&dir, &only_here));
}

#[test]
fn notes_are_available_after_a_restart() {
    let root = TempDir::new().unwrap();
    let attempt = |name: &str| AttemptId {
        run_id: "RUN".to_owned(),
        task_run: name.to_owned(),
        attempt: 1,
        placement: 1,
    };
    let notes = Notes::new(root.path());
    assert_eq!(notes.of(&attempt("a.b")), (Vec::new(), None));
    let uses = [told(2, From::Empty(true))];
    notes.begin(&attempt("a.b"), &uses).unwrap();
    notes.begin(&attempt("a.c"), &uses).unwrap();
    let outcome = Outcome::Stopped(Stopped {});
    notes.end(&attempt("a.b"), &outcome).unwrap();
    assert_eq!(notes.of(&attempt("a.b")), (uses.to_vec(), Some(outcome)));
    notes.keep_only(&[attempt("a.c")]);
    assert_eq!(notes.of(&attempt("a.b")), (Vec::new(), None));
    assert_eq!(notes.of(&attempt("a.c")), (uses.to_vec(), None));
    notes.forget(&attempt("a.c"));
    assert_eq!(fs::read_dir(root.path().join("workspaces")).unwrap().count(), 0);
}

struct EmptyChunkStore;

impl tenon_blobs::ChunkStore for EmptyChunkStore {
    fn missing(
        &self,
        ids: &[tenon_blobs::ChunkId],
    ) -> tenon_blobs::Result<Vec<tenon_blobs::ChunkId>> {
        Ok(ids.to_vec())
    }
    fn put(&self, _: &[tenon_blobs::EncodedChunk]) -> tenon_blobs::Result<()> {
        Ok(())
    }
    fn get(
        &self,
        _: &[tenon_blobs::ChunkId],
    ) -> tenon_blobs::Result<Vec<tenon_blobs::EncodedChunk>> {
        Ok(Vec::new())
    }
}

#[test]
fn a_file_that_was_read_beside_a_writer_is_read_again() {
    let root = TempDir::new().unwrap();
    let dir = directory(&root);
    let save = || {
        let options = &tenon_blobs::Options::default();
        let mut scan = tenon_blobs::Scan::with_options(&dir, options).unwrap();
        scan.settle();
        let mut index = tenon_blobs::SnapshotIndex::default();
        tenon_blobs::hash_files(&mut scan, &mut index, options).unwrap();
        index.store(&marker::index(&dir)).unwrap();
    };
    let is_certain = |name: &str| {
        let state = (&dir.join(name).metadata().unwrap()).into();
        writers::load_certain_index(&dir).unwrap().hash(Path::new(name), &state).is_some()
    };
    let attempt = AttemptId { task_run: "a".to_owned(), ..AttemptId::default() };
    let notes = Notes::new(root.path());
    notes.begin(&attempt, &[]).unwrap();
    Marker::remove(&dir).unwrap();
    save();
    writers::begin(&dir, &attempt, &notes).unwrap();
    fs::write(dir.join("mapped"), "new").unwrap();
    save();
    writers::confirm_index(&dir);
    assert!(is_certain("file") && !is_certain("mapped"));
    writers::finish(&dir, &attempt).unwrap();
    writers::confirm_index(&dir);
    assert!(is_certain("mapped"));
}

#[tokio::test]
async fn outdated_claim_is_replaced_by_an_empty_directory() {
    let root = TempDir::new().unwrap();
    let dir = directory(&root);
    let workspaces = Workspaces::new(root.path(), Arc::new(|_| Arc::new(EmptyChunkStore)), 0);
    let store = workspaces.store.unwrap();
    store.replace_by_empty(&dir).await.unwrap();
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
}

#[tokio::test]
async fn a_claim_that_returns_waits_for_the_removal_of_its_old_copy() {
    let root = TempDir::new().unwrap();
    directory(&root);
    let workspaces = Workspaces::new(root.path(), Arc::new(|_| Arc::new(EmptyChunkStore)), 0);
    let store = workspaces.store.clone().unwrap();
    let removal = workspaces.lock_for_removal("RUN").await;
    assert!(store.wait_for_removal("RUN").now_or_never().is_none());
    assert!(store.wait_for_removal("OTHER").now_or_never().is_some());
    drop(removal);
    assert!(store.wait_for_removal("RUN").now_or_never().is_some());
}

#[tokio::test]
async fn a_home_is_only_evicted_if_no_attempt_has_used_it_since_the_request() {
    let root = TempDir::new().unwrap();
    let dir = directory(&root);
    let workspaces = Workspaces::new(root.path(), Arc::new(|_| Arc::new(EmptyChunkStore)), 0);
    let attempt = AttemptId { run_id: "RUN".to_owned(), ..AttemptId::default() };
    workspaces
        .store
        .as_ref()
        .unwrap()
        .notes
        .begin(&attempt, &[told(1, From::Empty(true))])
        .unwrap();
    let earlier = workspaces.idle_homes().remove(0);
    assert_eq!((&*earlier.home.owner, &*earlier.home.name), ("RUN", "pvc"));
    let used = workspaces.recall(&attempt);
    assert!(workspaces.idle_homes().is_empty() && earlier.lock_if_still_unused().is_none());
    drop(used);
    assert!(earlier.lock_if_still_unused().is_none(), "the attempt may have changed {dir:?}");
    assert!(workspaces.idle_homes()[0].lock_if_still_unused().is_some());
}

#[test]
fn only_readers_of_the_same_snapshot_share_a_copy() {
    let root = TempDir::new().unwrap();
    let dir = directory(&root);
    let copy = |snapshot: &str, save| ClaimUse {
        kind: Kind::Copy.into(),
        save,
        ..told(1, From::Snapshot(snapshot.to_owned()))
    };
    let is_reused = |first: ClaimUse, next: ClaimUse| {
        Marker::remove(&dir).unwrap();
        Marker::of(&first).write(&dir, &first).unwrap();
        Marker::of(&next).matches(&dir, &next)
    };
    assert!(is_reused(copy("s", false), copy("s", false)));
    assert!(!is_reused(copy("s", false), copy("t", false)));
    assert!(!is_reused(copy("s", false), copy("s", true)));
    assert!(!is_reused(copy("s", true), copy("s", false)));
    assert!(!is_reused(copy("s", true), copy("s", true)));
}

#[test]
fn a_writer_only_shares_a_tree_with_another_writer_of_the_same_snapshot() {
    let copy = |snapshot: &str, save| ClaimUse {
        kind: Kind::Copy.into(),
        save,
        ..told(1, From::Snapshot(snapshot.to_owned()))
    };
    let (demand, writer) = (Demand::default(), copy("s", true));
    let _others = [&writer, &copy("s", false), &copy("t", true)].map(|claim| demand.add(claim));
    assert!(!demand.is_shared(&writer));
    let second = demand.add(&writer);
    assert!(demand.is_shared(&writer) && !demand.is_shared(&copy("s", false)));
    drop(second);
    assert!(!demand.is_shared(&writer));
}

#[test]
fn an_attempt_whose_save_a_reboot_has_interrupted_starts_again() {
    let root = TempDir::new().unwrap();
    let dir = directory(&root);
    let workspaces = Workspaces::new(root.path(), Arc::new(|_| Arc::new(EmptyChunkStore)), 0);
    let (attempt, claim) = (AttemptId::default(), told(1, From::Snapshot("s".to_owned())));
    let notes = &workspaces.store.as_ref().unwrap().notes;
    notes.begin(&attempt, std::slice::from_ref(&claim)).unwrap();
    notes.end(&attempt, &Outcome::Stopped(Stopped {})).unwrap();
    Marker::remove(&dir).unwrap();
    Marker::of(&claim).write(&dir, &claim).unwrap();
    assert!(matches!(workspaces.recall(&attempt).1, Some(Outcome::Stopped(_))));
    fs::write(marker::beside(&dir, "home"), "RUN 1 another-boot\n").unwrap();
    assert!(matches!(workspaces.recall(&attempt).1, Some(Outcome::Infra(_))));
}
