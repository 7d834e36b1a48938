//! Decides which events start the pipeline of a GitLab CI file, and for which of them each job runs.

use std::collections::BTreeMap;

use super::events::{Bounds, Source, Translator};
use super::rules::Scenario;
use super::variables::Variables;
use crate::import::yaml::Node;
use crate::project::Project;
use crate::triggers::{Condition, MAX_CONDITION_BYTES, TAG_PREFIX, Trigger};

/// The pipelines that `workflow:rules` allow.
pub struct WorkflowEvents {
    merge_request: Condition,
    source_branch: Condition,
    branch: Condition,
    tag: Condition,
    /// True if the pipeline may start for an ordinary event for which GitLab creates none.
    pub is_guess: bool,
    has_rules: bool,
}

/// The conditions under which a job runs, as they are written in a placeholder.
#[derive(Clone, PartialEq)]
pub struct JobEvents {
    pull_request: Condition,
    branch: Condition,
    tag: Condition,
    schedule: Condition,
    manual: Condition,
    pub is_exact: bool,
}

impl WorkflowEvents {
    pub fn new(project: &Project<'_>, root: &Node, scenarios: &[Scenario<'_>]) -> WorkflowEvents {
        let workflow = root.get("workflow").filter(|workflow| workflow.has("rules"));
        let mut variables = Variables::new(&project.budget);
        root.entries_of("variables").iter().for_each(|entry| variables.add(entry));
        let own = variables.to_map();
        let allows = |source| match workflow {
            Some(workflow) => Translator::new(project, &own, source, "").rules(workflow),
            None => Bounds::constant(true),
        };
        let bounds =
            [Source::MergeRequest, Source::RequestBranch, Source::Branch, Source::Tag].map(allows);
        let ordinary = || {
            let allowed = |scenario: &&Scenario<'_>| workflow.is_none() || scenario.has_rule();
            scenarios.iter().filter(allowed).filter(|scenario| !scenario.is_any_branch)
        };
        let is_guess =
            !bounds.iter().all(Bounds::is_exact) && !ordinary().any(|scenario| !scenario.is_guess);
        let [merge_request, mut source_branch, branch, tag] = bounds.map(|bounds| bounds.upper);
        // The source of a pull request can be the main branch of a fork.
        if ordinary().all(|scenario| scenario.is_merge_request || scenario.is_guess) {
            source_branch = Condition::Constant(false);
        }
        let has_rules = workflow.is_some();
        WorkflowEvents { merge_request, source_branch, branch, tag, is_guess, has_rules }
    }

    /// Returns the triggers of the pipeline. `jobs` are the conditions of the jobs that run or have a
    /// gap. An event that starts none of them starts no run, which would succeed without a check.
    pub fn to_triggers(&self, jobs: &[&JobEvents]) -> Vec<Trigger> {
        let if_used = |condition: Condition, of_job: fn(&JobEvents) -> &Condition| {
            let is_used = jobs.iter().any(|job| *of_job(job) != Condition::Constant(false));
            condition.and(Condition::Constant(is_used || jobs.is_empty()))
        };
        let pull_request = self.merge_request.clone().or(self.source_branch.clone());
        Trigger::from_conditions(
            if_used(self.branch.clone(), |job| &job.branch),
            if_used(self.tag.clone(), |job| &job.tag),
            if_used(pull_request, |job| &job.pull_request),
        )
    }

    /// Returns the conditions of a job with the variables `own`.
    pub fn of_job(
        &self,
        project: &Project<'_>,
        job: &Node,
        own: &BTreeMap<&str, &str>,
    ) -> JobEvents {
        let mut is_exact = true;
        let mut starts = |source: Source, is_allowed: bool| {
            let translator = Translator::new(project, own, source, "pac.");
            let bounds = if !is_allowed {
                Bounds::constant(false)
            } else if job.get("rules").is_some() {
                translator.rules(job)
            } else {
                // Without `workflow:rules`, a job only runs for merge requests if it asks for that.
                let is_offered =
                    source != Source::MergeRequest || job.has("only") || self.has_rules;
                if is_offered { translator.filters(job) } else { Bounds::constant(false) }
            };
            is_exact &= bounds.is_exact();
            bounds.upper
        };
        let never = Condition::Constant(false);
        let merge_request = starts(Source::MergeRequest, self.merge_request != never);
        let source_branch = starts(Source::RequestBranch, self.source_branch != never);
        let [branch, tag, schedule, manual] =
            [Source::Branch, Source::Tag, Source::Schedule, Source::Web]
                .map(|source| starts(source, true));
        // The value for an event that starts no run does not matter.
        let pull_request = if self.merge_request == never && self.source_branch == never {
            Condition::Constant(true)
        } else {
            merge_request.or(source_branch)
        };
        JobEvents { pull_request, branch, tag, schedule, manual, is_exact }
    }
}

impl JobEvents {
    /// Returns the conditions under which either instance of a job runs.
    pub fn or(self, other: JobEvents) -> JobEvents {
        JobEvents {
            is_exact: self.is_exact && self == other,
            pull_request: self.pull_request.or(other.pull_request),
            branch: self.branch.or(other.branch),
            tag: self.tag.or(other.tag),
            schedule: self.schedule.or(other.schedule),
            manual: self.manual.or(other.manual),
        }
    }

    /// Returns the values of the param `trigger-event` with their conditions.
    fn by_event(&self) -> [(&'static str, Condition); 4] {
        let is_tag = Condition::Cel(format!("pac.target_branch.startsWith('{TAG_PREFIX}')"));
        [
            ("push", is_tag.choose(self.tag.clone(), self.branch.clone())),
            ("pull_request", self.pull_request.clone()),
            ("schedule", self.schedule.clone()),
            ("manual", self.manual.clone()),
        ]
    }

    /// Returns the events for which the job is skipped, or `None` if this depends on their details.
    pub fn skipping_events(&self) -> Option<Vec<String>> {
        let mut events = Vec::new();
        for (event, condition) in self.by_event() {
            let Condition::Constant(runs) = condition else { return None };
            events.extend((!runs).then(|| event.to_owned()));
        }
        Some(events)
    }

    /// Returns a placeholder that becomes `false` if the job is skipped, or `None` if it is too long.
    pub fn to_placeholder(&self) -> Option<String> {
        let mut condition = Condition::Constant(false);
        for (event, runs) in self.by_event() {
            condition = condition.or(Condition::Cel(format!("pac.event == '{event}'")).and(runs));
        }
        let text = condition.to_string();
        (text.len() <= MAX_CONDITION_BYTES).then(|| format!("{{{{ cel: {text} }}}}"))
    }
}
