//! Translates the groups that keep workflows and jobs from running at the same time.
//!
//! Tenon has one concurrency group for each run. The group of a job therefore applies to its whole
//! run, and the jobs of one run that share a group wait for each other.

use std::collections::BTreeMap;

use super::Location;
use super::exchange::directory_name;
use super::jobs::Job;
use crate::codes;

#[derive(Clone, Debug, Default)]
pub struct Group {
    pub location: Location,
    /// The value of the annotation `tenon.dev/concurrency-key`.
    pub key: String,
    /// True if each branch, tag and pull request has its own group.
    pub is_per_branch: bool,
    /// True if the key contains the commit, at least for pushes.
    pub is_per_commit: bool,
    /// True if each row of a matrix has its own group.
    pub is_per_row: bool,
    /// True if no other workflow can have the same group.
    pub is_private: bool,
    pub cancels: Cancels,
}

/// The runs that a new run of the same group cancels. It waits for all others.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Cancels {
    #[default]
    Nothing,
    /// The runs for older commits of the same pull request. This is Tenon's default.
    OlderCommits,
    All,
}

/// Converts the constant part of a group's name to a key. Names that differ in more than their case
/// and their separators get different keys.
pub fn to_key(name: &str) -> String {
    let name = name.to_lowercase();
    let words: Vec<&str> = name.split([' ', '-']).filter(|word| !word.is_empty()).collect();
    if words.is_empty() { "group".to_owned() } else { directory_name(&words.join("-")) }
}

impl Group {
    /// Returns whether a run in this group also has the protection of `other`.
    fn covers(&self, other: &Group) -> bool {
        let is_wider = (other.is_per_branch || !self.is_per_branch)
            && (other.is_per_commit || !self.is_per_commit);
        let only_saves_time = other.is_per_branch && other.cancels == Cancels::All;
        only_saves_time || is_wider && (other.is_private || self.key == other.key)
    }

    /// Returns the annotations of the PipelineRun with their values.
    pub fn annotations(&self) -> Vec<(&'static str, &str)> {
        let mut annotations = vec![("tenon.dev/concurrency-key", self.key.as_str())];
        annotations.extend(self.is_per_branch.then_some(("tenon.dev/concurrency-scope", "branch")));
        annotations.extend(match self.cancels {
            Cancels::Nothing => Some(("pipelinesascode.tekton.dev/cancel-in-progress", "false")),
            Cancels::OlderCommits => None,
            Cancels::All => Some(("tenon.dev/concurrency-policy", "cancel-running")),
        });
        annotations
    }
}

/// Returns the group of the run for a workflow with the group `own` and these sorted jobs. A job
/// whose group it does not cover is blocked by a gap.
pub fn select_group(own: Option<&Group>, jobs: &mut [Job]) -> Option<Group> {
    jobs.iter_mut().filter(|job| job.disabled.is_some()).for_each(|job| job.group = None);
    order_jobs(jobs);
    let of_jobs = || jobs.iter().filter_map(|job| job.group.as_ref());
    let covers_all =
        |group: &&Group| own.into_iter().chain(of_jobs()).all(|other| group.covers(other));
    let selected = match (own, own.filter(covers_all), of_jobs().find(covers_all)) {
        (Some(own), Some(_), _) | (Some(own), None, None) => own.clone(),
        (_, _, of_job) => {
            let group = of_job.or(of_jobs().next())?;
            // The group of a job must not cancel the other jobs of a run.
            let waits =
                own.into_iter().chain([group]).all(|group| group.cancels == Cancels::Nothing);
            let cancels = if waits { Cancels::Nothing } else { Cancels::OlderCommits };
            Group { cancels, ..group.clone() }
        }
    };
    for job in jobs {
        if let Some(group) = job.group.as_ref().filter(|group| !selected.covers(group)) {
            let message = "the job would run outside of its concurrency group, because its run is in another group";
            let gap = group.location.note(codes::INIT_FIELD, message);
            job.gaps.extend(job.variants.is_empty().then(|| gap.clone()));
            job.variants.iter_mut().for_each(|variant| variant.task.block(gap.clone()));
        }
    }
    Some(selected)
}

/// Lets the jobs and the rows of a matrix that share a group run one after the other.
fn order_jobs(jobs: &mut [Job]) {
    let mut latest: BTreeMap<String, String> = BTreeMap::new();
    for job in jobs.iter_mut().filter(|job| !job.variants.is_empty()) {
        let Some(group) = job.group.as_ref().filter(|group| group.cancels != Cancels::All) else {
            continue;
        };
        job.after.extend(latest.insert(group.key.clone(), job.id.clone()));
        if !group.is_per_row {
            job.max_parallel = Some(1);
        }
    }
}
