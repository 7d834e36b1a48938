//! Reports reruns to the forge: the commit status of a run shows the progress of its latest rerun.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_forge::Delivery;
use tenon_proto::control::v1::Run;

use super::{LeaderCache, RepositoryWorker};
use crate::blocking;
use crate::object_keys::delivery_key;

/// The number of recent runs that a new leader scans, to find reruns whose commit status the
/// previous leader did not update.
const LATEST_RUNS: usize = 500;
/// The maximum number of run IDs in [`KnownRuns`].
const MAX_KNOWN_RUNS: usize = 10_000;

/// A rerun that has to be reported.
pub struct Rerun {
    /// The ID of the run that it repeats.
    of: String,
    id: String,
}

/// The IDs of runs that were checked recently. A run changes many times, but only has to be checked
/// once.
#[derive(Default)]
pub struct KnownRuns(BTreeSet<RunId>);

impl KnownRuns {
    /// Adds a run ID. Returns `true` if the run was not checked recently.
    pub fn add(&mut self, run: RunId) -> bool {
        let is_new = self.0.insert(run);
        if self.0.len() > MAX_KNOWN_RUNS {
            self.0.pop_first();
        }
        is_new
    }
}

impl RepositoryWorker {
    /// Adds the reruns among `runs` to those that have to be reported. If `runs` is `None`, checks
    /// the most recent runs.
    pub(super) async fn collect_reruns(
        &self,
        cache: &mut LeaderCache,
        runs: Option<Vec<RunId>>,
    ) -> Result<()> {
        let handle = self.handle.clone();
        let find = move || -> Result<Vec<_>> {
            let (mut found, mut visited) = (Vec::new(), 0);
            // Other fields, such as the labels, can be large.
            let if_rerun = |Run { id, rerun_of, repository, namespace, .. }| {
                Some((id, rerun_of?, repository, namespace))
            };
            match runs {
                Some(runs) => {
                    for run in runs {
                        found.extend(handle.get_run(run)?.and_then(if_rerun));
                    }
                }
                None => handle.visit_runs(&|_| true, None, &mut |run| {
                    found.extend(if_rerun(run));
                    visited += 1;
                    let is_enough = visited >= LATEST_RUNS;
                    if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })?,
            }
            // A rerun can repeat another rerun, so the older one has to be reported first.
            found.sort();
            Ok(found)
        };
        for (id, of, repository, namespace) in blocking(find).await? {
            // A rerun with other files has no repository, and a repository can move to another
            // namespace.
            let known = cache.repositories.get(&repository);
            if known.is_some_and(|known| known.namespace == namespace) {
                cache.reruns.entry(repository).or_default().push(Rerun { of, id });
            }
        }
        Ok(())
    }

    /// Adds reruns to the webhook deliveries that started the original runs, so that the commit
    /// statuses show the progress of the reruns.
    pub(super) async fn report_reruns(&self, repository: &str, reruns: &[Rerun]) -> Result<()> {
        let add_reruns = |delivery: &mut Delivery| {
            reruns.iter().filter(|rerun| delivery.add_rerun(&rerun.of, &rerun.id)).count() > 0
        };
        for mut known in self.deliveries_of(repository).await? {
            if !add_reruns(&mut known) {
                continue;
            }
            let key = delivery_key(repository, &known.id);
            // The delivery may be changed at the same time, for example when a commit status was
            // sent.
            while let Some((mut delivery, version)) = self.read::<Delivery>(key.clone()).await? {
                if !add_reruns(&mut delivery) || self.write(key.clone(), &delivery, version).await?
                {
                    break;
                }
            }
        }
        Ok(())
    }
}
