//! Access to the stored records of one repository, and the limits on their number.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenon_forge::{BranchSnapshot, Event, Repository};

use crate::state::{CommitChecks, Head};

/// The maximum number of branches, tags and pull requests whose heads are stored.
const MAX_HEADS: usize = 2_000;
/// The number of commits whose checks are kept although they are no head and have no active run.
const MAX_FORMER_COMMITS: usize = 500;
/// The age in milliseconds after which a snapshot is too old to start runs for its differences.
const MAX_SNAPSHOT_AGE_MS: i64 = 14 * 24 * 3_600_000;
/// The name of a repository's only [`BranchSnapshot`].
pub(crate) const SNAPSHOT: &str = "branches";

/// A type of stored object.
pub trait Record: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The kind under which the cluster stores the objects.
    const KIND: &str;
}

impl Record for Head {
    const KIND: &str = "Head";
}

impl Record for CommitChecks {
    const KIND: &str = "CommitChecks";
}

impl Record for BranchSnapshot {
    const KIND: &str = "Branches";
}

/// The replicated state of one repository. Version 0 stands for a record that does not exist.
pub trait Store {
    type Error;

    fn repository(&self) -> &Repository;

    /// Returns the time in milliseconds since 1970.
    fn now_ms(&self) -> i64;

    /// Returns a record and its version.
    fn read<T: Record>(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Option<(T, u64)>, Self::Error>>;

    /// Replaces a record, or deletes it for `None`. Returns `false` if it has another version.
    fn write<T: Record>(
        &self,
        name: &str,
        record: Option<&T>,
        version: u64,
    ) -> impl Future<Output = Result<bool, Self::Error>>;

    /// Calls `select` with each record and its version, and returns the results.
    fn list<T: Record, R: Send + 'static>(
        &self,
        select: fn(T, u64) -> R,
    ) -> impl Future<Output = Result<Vec<R>, Self::Error>>;
}

/// Returns the head of an event's source, unless it was stored for a former owner of the repository.
pub(crate) async fn read_head<S: Store>(
    store: &S,
    event: &Event,
) -> Result<(Option<Head>, u64), S::Error> {
    let (head, version) = store.read::<Head>(&event.source_key()).await?.unzip();
    let head = head.filter(|head| store.repository().accepts(&head.registration));
    Ok((head, version.unwrap_or(0)))
}

/// Returns all heads of the repository's current owner, with their versions.
pub(crate) async fn list_heads<S: Store>(store: &S) -> Result<Vec<(Head, u64)>, S::Error> {
    let mut heads = store.list(|head: Head, version| (head, version)).await?;
    heads.retain(|(head, _)| store.repository().accepts(&head.registration));
    Ok(heads)
}

/// Returns the snapshot of the branches and tags, unless it is too old or from a former owner.
pub(crate) async fn read_snapshot<S: Store>(
    store: &S,
) -> Result<(Option<BranchSnapshot>, u64), S::Error> {
    let (snapshot, version) = store.read::<BranchSnapshot>(SNAPSHOT).await?.unzip();
    let is_usable = |snapshot: &BranchSnapshot| {
        // Earlier releases stored no time, and only compared branches if an interval was set.
        let is_recent = match snapshot.taken_ms {
            0 => store.repository().poll_ms.is_some(),
            taken_ms => store.now_ms() - taken_ms < MAX_SNAPSHOT_AGE_MS,
        };
        is_recent && store.repository().accepts(&snapshot.registration)
    };
    Ok((snapshot.filter(is_usable), version.unwrap_or(0)))
}

/// Returns the checks of a commit with their version, or an empty record.
pub(crate) async fn read_commit<S: Store>(
    store: &S,
    commit: &str,
) -> Result<(CommitChecks, u64), S::Error> {
    let create = || CommitChecks {
        commit: commit.to_owned(),
        prefix: store.repository().commit_status_name(None),
        forge: store.repository().forge,
        changed_ms: store.now_ms(),
        is_settled: true,
        ..CommitChecks::default()
    };
    Ok(store.read(commit).await?.unwrap_or_else(|| (create(), 0)))
}

/// Changes the checks of a commit, and marks them for [`crate::synchronize`].
pub(crate) async fn update_commit<S: Store>(
    store: &S,
    commit: &str,
    change: impl Fn(&mut CommitChecks),
) -> Result<CommitChecks, S::Error> {
    loop {
        let (before, version) = read_commit(store, commit).await?;
        let mut checks = before.clone();
        change(&mut checks);
        if checks == before {
            return Ok(checks);
        }
        checks.is_settled = checks.is_dormant;
        if store.write(commit, Some(&checks), version).await? {
            return Ok(checks);
        }
    }
}

/// Deletes the oldest records that exceed the limits. Strangers can open any number of pull
/// requests, so records without admitted runs go first.
pub async fn prune<S: Store>(store: &S) -> Result<(), S::Error> {
    let mut heads = store.list(|head: Head, version| (head, version)).await?;
    heads.sort_by_key(|(head, _)| {
        let is_open = head.event.number.is_some() && (head.is_admitted || head.is_baseline);
        Reverse((head.is_main, is_open, head.is_admitted, head.changed_ms))
    });
    for (head, version) in heads.split_off(heads.len().min(MAX_HEADS)) {
        store.write::<Head>(&head.event.source_key(), None, version).await?;
    }
    let needed = heads.iter().flat_map(|(head, _)| head.commits().chain(&head.untested_since));
    let needed: BTreeSet<&String> = needed.collect();
    let if_finished = |checks: CommitChecks, version| {
        let is_admitted = checks.suites.iter().any(|suite| suite.is_admitted);
        let importance = Reverse((is_admitted, checks.changed_ms));
        let is_finished = checks.unfinished_runs().next().is_none();
        is_finished.then_some((importance, checks.commit, version))
    };
    let mut former: Vec<_> = store.list(if_finished).await?.into_iter().flatten().collect();
    former.retain(|(_, commit, _)| !needed.contains(commit));
    former.sort();
    for (_, commit, version) in former.into_iter().skip(MAX_FORMER_COMMITS) {
        store.write::<CommitChecks>(&commit, None, version).await?;
    }
    Ok(())
}
