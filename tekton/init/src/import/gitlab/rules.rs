//! Decides whether GitLab would run a job for a merge request, or for a push to a branch other than
//! the default one, and whether other pushes and merge requests may lead to another decision.
//!
//! If a rule cannot be evaluated, the decision is to run the job whenever GitLab might run it.

use super::conditions::Evaluator;
use super::config::inherits;
use super::variables::{Combination, Variables};
use crate::import::yaml::Node;
use crate::project::Project;
use crate::{Note, codes};

/// The reason for disabling a job that is not part of the pipeline.
pub const EXCLUDED: &str =
    "its rules exclude merge requests and pushes to branches other than the default one";
const MANUAL: &str = "it is started manually";
/// The keys of a rule that affect the result of a job.
const SETTINGS: [&str; 2] = ["variables", "allow_failure"];

/// A pipeline that GitLab creates for a push or a merge request.
#[derive(Clone, Copy, Default)]
pub struct Scenario<'a> {
    pub is_merge_request: bool,
    /// True if the name of the branch is unknown, so that it may match any name or pattern. Otherwise,
    /// the scenario is an ordinary change of a feature branch.
    pub is_any_branch: bool,
    pub is_tag: bool,
    /// The entry of `workflow:rules` that creates the pipeline.
    workflow_rule: Option<&'a Node>,
    /// True if an entry of `workflow:rules` could not be evaluated.
    pub is_guess: bool,
}

impl Scenario<'_> {
    pub fn for_any_ref(is_merge_request: bool, is_tag: bool) -> Self {
        Scenario { is_merge_request, is_tag, is_any_branch: true, ..Scenario::default() }
    }

    /// Returns whether an entry of `workflow:rules` creates the pipeline.
    pub fn has_rule(&self) -> bool {
        self.workflow_rule.is_some()
    }
}

/// How an instance of a job runs.
#[derive(Default)]
pub struct Decision<'a> {
    pub scenario: Scenario<'a>,
    /// The entry of the job's `rules` that applies.
    pub rule: Option<&'a Node>,
    /// Why the instance does not start automatically, or `None` if it does.
    pub inactive: Option<&'static str>,
    /// The first rule or filter that could not be evaluated.
    pub unknown: Option<&'a Node>,
    /// True if another rule with other settings may apply as well.
    pub is_ambiguous: bool,
    /// True if the instance may start automatically for some push or merge request.
    pub may_start: bool,
    /// True if no branch and no merge request starts the instance automatically.
    pub is_only_for_tags: bool,
    /// True if the instance may be part of a merge request pipeline.
    pub is_for_merge_requests: bool,
}

impl Decision<'_> {
    /// Returns whether the later stages wait until somebody starts the instance. A manual job is
    /// optional by default, unless a rule makes it manual.
    pub fn blocks_later_stages(&self, job: &Node) -> bool {
        let allow_failure =
            self.rule.into_iter().chain([job]).find_map(|it| it.get("allow_failure"));
        let is_optional = allow_failure.map_or_else(
            || self.rule.is_none_or(|rule| !rule.has("when")),
            |value| value.text() == Some("true"),
        );
        self.inactive == Some(MANUAL) && !is_optional
    }
}

/// Returns the pipelines that `workflow:rules` allows. If it allows no ordinary change, those are
/// returned as well, so that the jobs can still be tried.
pub fn scenarios<'a>(
    root: &'a Node,
    project: &Project<'_>,
    gaps: &mut Vec<Note>,
) -> Vec<Scenario<'a>> {
    let ordinary =
        [false, true].map(|is_merge_request| Scenario { is_merge_request, ..Scenario::default() });
    let [push, request] = ordinary.map(|scenario| Scenario { is_any_branch: true, ..scenario });
    let all = [ordinary[0], ordinary[1], push, request, Scenario { is_tag: true, ..push }];
    let Some(workflow) = root.get("workflow").filter(|workflow| workflow.has("rules")) else {
        return all.to_vec();
    };
    let mut variables = Variables::new(&project.budget);
    root.entries_of("variables").iter().for_each(|entry| variables.add(entry));
    let mut allowed = Vec::new();
    let mut is_certain = true;
    for scenario in all {
        let evaluator = Evaluator::new(project, variables.to_map(), &scenario);
        let (rule, unknown) = find_rule(workflow, &evaluator);
        is_certain &= unknown.is_none();
        if let Some(rule) = rule.filter(|rule| rule.text_of("when") != Some("never")) {
            let is_guess = unknown.is_some();
            allowed.push(Scenario { workflow_rule: Some(rule), is_guess, ..scenario });
        }
    }
    let allows_ordinary = allowed.iter().any(|scenario| !scenario.is_any_branch);
    if (!is_certain || !allows_ordinary) && has_settings(workflow) {
        let message = "it is not known which variables of `workflow:rules` apply";
        gaps.push(workflow.location.note(codes::INIT_CONDITION, message));
    }
    if !allows_ordinary {
        allowed.extend(ordinary);
    }
    allowed
}

/// Returns the variables of an instance of a job, without those of its matrix. Later definitions
/// take precedence.
pub fn variables(
    job: &Node,
    root: &Node,
    decision: &Decision<'_>,
    project: &Project<'_>,
) -> Variables {
    let mut variables = Variables::new(&project.budget);
    let global = [Some(root), decision.scenario.workflow_rule].into_iter().flatten();
    let inherited = (global.flat_map(|owner| owner.entries_of("variables")))
        .filter(|(name, _)| inherits(job, "variables", name));
    let own = [Some(job), decision.rule].into_iter().flatten();
    let entries = inherited.chain(own.flat_map(|owner| owner.entries_of("variables")));
    entries.for_each(|entry| variables.add(entry));
    variables
}

/// Decides how an instance of a job runs. It uses the first ordinary change for which it starts.
pub fn decide<'a>(
    (job, root): (&'a Node, &Node),
    combination: &Combination,
    scenarios: &[Scenario<'a>],
    project: &Project<'_>,
) -> Decision<'a> {
    let mut decisions = Vec::new();
    for scenario in scenarios {
        let mut decision = Decision { scenario: *scenario, ..Decision::default() };
        let mut variables = variables(job, root, &decision, project);
        combination.iter().for_each(|(name, value)| variables.set(name, value));
        let evaluator = Evaluator::new(project, variables.to_map(), scenario);
        let is_included = if job.get("rules").is_some() {
            (decision.rule, decision.unknown) = find_rule(job, &evaluator);
            decision.rule.is_some()
        } else {
            let result = evaluator.matches_filters(job);
            decision.unknown = result.is_none().then_some(job);
            // Without `workflow:rules`, a job only runs for merge requests if it asks for that.
            let is_offered =
                !scenario.is_merge_request || job.has("only") || scenario.workflow_rule.is_some();
            is_offered && result != Some(false)
        };
        let when = decision.rule.and_then(|rule| rule.text_of("when")).or(job.text_of("when"));
        decision.inactive = if is_included { inactive_reason(when) } else { Some(EXCLUDED) };
        decision.is_ambiguous = decision.unknown.is_some() && has_settings(job);
        decisions.push(decision);
    }
    let may_start = decisions.iter().any(|decision| decision.inactive.is_none());
    let is_only_for_tags =
        decisions.iter().all(|decision| decision.inactive.is_some() || decision.scenario.is_tag);
    let is_for_merge_requests = (decisions.iter())
        .any(|decision| decision.scenario.is_merge_request && decision.inactive != Some(EXCLUDED));
    decisions.sort_by_key(|decision| {
        let Decision { scenario, inactive, .. } = decision;
        (scenario.is_any_branch, inactive.is_some(), *inactive == Some(EXCLUDED))
    });
    let mut decisions = decisions.into_iter();
    let mut first = decisions.next().unwrap_or_default();
    let differs = |other: Decision<'a>| {
        other.inactive.is_none() && (other.is_ambiguous || settings(&other) != settings(&first))
    };
    if first.inactive.is_none() && decisions.any(differs) {
        first.is_ambiguous = true;
    }
    Decision { may_start, is_only_for_tags, is_for_merge_requests, ..first }
}

/// Returns the variables and the value of `allow_failure` that the rules of a decision select.
fn settings<'a>(decision: &Decision<'a>) -> (Vec<(&'a str, &'a str)>, Option<&'a str>) {
    let rules = [decision.scenario.workflow_rule, decision.rule].into_iter().flatten();
    let variables = rules.flat_map(|rule| rule.entries_of("variables"));
    let values = variables.map(|(name, node)| (name.as_str(), node.text().unwrap_or_default()));
    (values.collect(), decision.rule.and_then(|rule| rule.text_of("allow_failure")))
}

pub fn inactive_reason(when: Option<&str>) -> Option<&'static str> {
    match when? {
        "never" => Some(EXCLUDED),
        "manual" => Some(MANUAL),
        "on_failure" => Some("it runs only after a failure"),
        _ => None,
    }
}

/// Returns the first entry of `rules` that applies, and the first one that could not be evaluated.
/// Such an entry only applies if it starts the job.
fn find_rule<'a>(
    owner: &'a Node,
    evaluator: &Evaluator<'_>,
) -> (Option<&'a Node>, Option<&'a Node>) {
    let mut unknown = None;
    let rule = owner.items_of("rules").into_iter().find(|rule| {
        evaluator.matches_rule(rule).unwrap_or_else(|| {
            unknown.get_or_insert(*rule);
            inactive_reason(rule.text_of("when").or(owner.text_of("when"))).is_none()
        })
    });
    (rule, unknown)
}

/// Returns whether an entry of `rules` that starts a job automatically has one of the [`SETTINGS`].
fn has_settings(owner: &Node) -> bool {
    let rules = owner.items_of("rules");
    let mut starting = rules.iter().filter(|rule| inactive_reason(rule.text_of("when")).is_none());
    starting.any(|rule| SETTINGS.iter().any(|key| rule.has(key)))
}
