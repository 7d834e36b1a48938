//! Gives runs different origins, and checks that no pull request or manual run changes or cancels
//! anything of the main branch.
//!
//! A third of the simulations have origins. The others are not affected by this module.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_engine::{RunId, Submission, VerifiedOrigin};

use crate::oracle::Violation;
use crate::trace::hash_of;
use crate::world::World;

const INVARIANT: &str = "a run only affects what its origin allows";

/// The origins that simulated runs can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    MainBranch,
    PullRequest,
    Fork,
    Manual,
}

impl Source {
    fn origin(self) -> VerifiedOrigin {
        let manual = VerifiedOrigin { namespace: "default".into(), ..VerifiedOrigin::default() };
        let app = VerifiedOrigin { repository: "app".into(), ..manual.clone() };
        match self {
            Source::MainBranch => {
                VerifiedOrigin { git_ref: "refs/heads/main".into(), is_main_branch: true, ..app }
            }
            Source::PullRequest => VerifiedOrigin { pull_request: Some(1), ..app },
            Source::Fork => VerifiedOrigin { pull_request: Some(2), from_fork: true, ..app },
            Source::Manual => manual,
        }
    }
}

/// The origins of all submitted runs, and the shared claims that the main branch has used.
#[derive(Default)]
pub struct OriginWatch {
    by_name: BTreeMap<String, Source>,
    by_run: BTreeMap<RunId, Source>,
    claims_of_main: BTreeSet<RunId>,
    /// For each run, the claims that the main branch had used before its submission.
    earlier_claims_of_main: BTreeMap<RunId, BTreeSet<RunId>>,
}

impl World {
    /// Gives a run an origin, and sometimes a concurrency group. Both only depend on its name.
    pub fn add_origin(&mut self, submission: &mut Submission) {
        if !hash_of((self.seed, "origins")).is_multiple_of(3) {
            return;
        }
        let metadata = submission.run.metadata_mut();
        let choose = |purpose: &str| hash_of((self.seed, &metadata.name, purpose));
        let source = match choose("source") % 5 {
            0 | 1 => Source::MainBranch,
            2 => Source::PullRequest,
            3 => Source::Fork,
            _ => Source::Manual,
        };
        if choose("group").is_multiple_of(2) {
            let group = [("key", "deploy"), ("policy", "cancel-running")];
            let group =
                group.map(|(key, value)| (format!("tenon.dev/concurrency-{key}"), value.into()));
            metadata.annotations.extend(group);
        }
        let watch = &mut self.oracle.origins;
        watch.by_name.insert(metadata.name.clone(), source);
        watch.by_run.insert(submission.run_id, source);
        watch.earlier_claims_of_main.insert(submission.run_id, watch.claims_of_main.clone());
        submission.origin = Some(Box::new(source.origin()));
        self.add_cached_directory(submission);
    }
}

impl OriginWatch {
    /// Returns the origin of a run, or `None` if it has none.
    pub fn source_of(&self, run: RunId) -> Option<Source> {
        self.by_run.get(&run).copied()
    }

    /// Checks that a run may use a shared claim, and records the claims of the main branch.
    pub fn check_shared_claim(&mut self, run: RunId, claim: RunId) -> Result<(), Violation> {
        let is_allowed = match self.source_of(run) {
            Some(Source::MainBranch) => {
                self.claims_of_main.insert(claim);
                true
            }
            Some(Source::PullRequest | Source::Fork) => false,
            Some(Source::Manual) => !self.earlier_claims_of_main[&run].contains(&claim),
            None => true,
        };
        check(is_allowed, || {
            format!("run {run} ({:?}) uses the shared claim {claim}", self.source_of(run))
        })
    }

    /// Checks where the cached result in an event comes from, and who has cancelled its run.
    pub fn check_event(&self, event: &Value) -> Result<(), Violation> {
        let source_at = |id: &Value| self.source_of(id.as_str()?.parse().ok()?);
        let Some(own) = source_at(&event["runId"]) else { return Ok(()) };
        if let Some(producer) = source_at(&event["cache"]["sourceRun"]) {
            let is_allowed =
                producer == own || (producer == Source::MainBranch && own != Source::Manual);
            check(is_allowed, || format!("{own:?} uses a result of {producer:?} in {event}"))?;
        }
        let message = event["message"].as_str().unwrap_or_default();
        let name =
            message.split_once("replaced by run ").and_then(|(_, rest)| rest.split(' ').next());
        let Some(&other) = name.and_then(|name| self.by_name.get(name)) else { return Ok(()) };
        let is_allowed = other == own || other == Source::MainBranch;
        check(is_allowed, || format!("{other:?} cancels {own:?} in {event}"))
    }
}

fn check(is_allowed: bool, describe: impl FnOnce() -> String) -> Result<(), Violation> {
    if is_allowed { Ok(()) } else { Err(Violation::new(INVARIANT, describe())) }
}
