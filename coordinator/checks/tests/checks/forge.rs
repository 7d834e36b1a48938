//! The model of a forge and of the pipelines in its commits.

use std::collections::{BTreeMap, BTreeSet};

use tenon_checks::SUMMARY;
use tenon_forge::{CommitState, Event, EventKind, Forge, PullRequest, compare_refs};

pub const PREFIX: &str = "Pipelines as Code CI / ";

/// A seeded generator of random numbers (SplitMix64).
#[derive(Default)]
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % limit
    }

    pub fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len())))
    }
}

/// The situation in which a PipelineRun starts, or is skipped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Trigger {
    Push,
    Request(&'static str),
    SkippedFor(&'static str),
    Ready,
    Label,
    /// A push that changes the directory `api`. Contains a version of its files.
    ChangedApi(usize),
}

pub struct Request {
    pub event: Event,
    pub is_open: bool,
    /// The time of the latest change.
    pub version: usize,
}

#[derive(Default)]
pub struct ModelForge {
    pub kind: Option<Forge>,
    /// The PipelineRuns in each commit.
    pub commits: BTreeMap<String, Vec<(&'static str, Trigger)>>,
    pub branches: BTreeMap<String, String>,
    /// The commits whose messages contain `[skip ci]`.
    pub suppressed: BTreeSet<String>,
    pub main_commits: BTreeSet<String>,
    /// The branches as they were when the repository was connected.
    pub first_branches: BTreeMap<String, String>,
    /// Whether the branch `release` requires the summary of the main branch.
    pub has_old_rule: bool,
    /// Whether the main branch requires a summary with its own name.
    pub has_named_main_rule: bool,
    /// Whether the rules of all branches match every name.
    pub has_wildcard_rule: bool,
    pub requests: Vec<Request>,
    /// The states by the result of [`ModelForge::board`] and by name.
    pub statuses: BTreeMap<(String, String), BTreeMap<String, CommitState>>,
    /// The webhooks that are on their way, with their times.
    pub webhooks: Vec<(Event, usize)>,
    pub time: usize,
}

impl ModelForge {
    pub fn commit(&mut self, pipelines: &[(&'static str, Trigger)]) -> String {
        let id = format!("{:040}", self.commits.len() + 1);
        self.commits.insert(id.clone(), pipelines.to_vec());
        id
    }

    /// Returns the PipelineRuns that match an event, with `false` for those that are skipped.
    pub fn select(&self, event: &Event) -> Vec<(&'static str, bool)> {
        let matches = |trigger: Trigger| match trigger {
            Trigger::Push => event.number.is_none(),
            _ if !event.is_proposal() => false,
            Trigger::Label => !event.labels.is_empty(),
            _ if event.adds_label() => false,
            Trigger::ChangedApi(_) => false,
            Trigger::Request(target) | Trigger::SkippedFor(target) => {
                Some(target) == event.merge_target()
            }
            Trigger::Ready => !event.is_draft,
        };
        let matching = self.commits[&event.commit].iter().filter(|(_, trigger)| matches(*trigger));
        let mut selected = BTreeMap::<&'static str, bool>::new();
        for (name, trigger) in matching {
            *selected.entry(*name).or_default() |= !matches!(trigger, Trigger::SkippedFor(_));
        }
        let mut selected = Vec::from_iter(selected);
        // Runs start in the order of the files.
        selected.sort_by_key(|(name, _)| {
            self.commits[&event.commit].iter().position(|(other, _)| other == name)
        });
        selected
    }

    /// Returns the version of the directory `api` in a commit.
    pub fn api_of(&self, commit: &str) -> Option<usize> {
        self.commits.get(commit)?.iter().find_map(|(_, trigger)| match trigger {
            Trigger::ChangedApi(version) => Some(*version),
            _ => None,
        })
    }

    /// Returns the name of the summary that an event's target requires.
    pub fn summary_for(&self, event: &Event) -> String {
        let Some(target) = event.merge_target() else { return SUMMARY.to_owned() };
        let is_common = target == "main" && !self.has_named_main_rule
            || target == "release" && self.has_old_rule;
        if is_common || self.kind == Some(Forge::GitLab) {
            return SUMMARY.to_owned();
        }
        format!("{SUMMARY} ({target})")
    }

    /// Returns whether the target of a pull request requires the summary on which the main branch relies.
    pub fn shares_summary_with_main(&self, event: &Event) -> bool {
        self.kind != Some(Forge::GitLab)
            && event.merge_target() != Some("main")
            && event.is_proposal()
            && self.summary_for(event) == SUMMARY
            && !self.has_named_main_rule
    }

    /// Returns whether a rule that requires the summary, or one that requires all statuses, is met.
    pub fn is_mergeable(&self, request: &Event) -> bool {
        let statuses = self.statuses_of(request);
        let is_green = |state: &CommitState| *state == CommitState::Succeeded;
        statuses.get(&self.summary_for(request)).is_some_and(is_green)
            || !statuses.is_empty() && statuses.values().all(is_green)
    }

    /// Moves a branch, or deletes it for `None`.
    pub fn push(&mut self, branch: &str, commit: Option<&str>) {
        let before = self.branches.clone();
        self.branches.remove(branch);
        self.branches.extend(commit.map(|commit| (branch.to_owned(), commit.to_owned())));
        self.main_commits.extend(self.branches.get("main").cloned());
        self.webhooks
            .extend(compare_refs(&before, &self.branches).into_iter().map(|push| (push, 0)));
        for index in 0..self.requests.len() {
            let Request { event, is_open, .. } = &self.requests[index];
            let is_merged =
                event.target_branch == "main" && self.main_commits.contains(&event.commit);
            if *is_open && (event.source_branch == branch || is_merged) {
                self.change(index, |_| {});
            }
        }
    }

    pub fn open(&mut self, branch: &str, target: &str, is_draft: bool) -> usize {
        let index = self.requests.len();
        let event = Event {
            kind: EventKind::Request,
            number: Some(index as u64),
            commit: self.branches[branch].clone(),
            source_branch: branch.to_owned(),
            target_branch: target.to_owned(),
            main_branch: if self.kind == Some(Forge::GitLab) { "" } else { "main" }.to_owned(),
            is_on_own_branch: true,
            is_draft,
            ..Event::default()
        };
        self.requests.push(Request { event, is_open: true, version: 0 });
        self.change(index, |_| {});
        index
    }

    /// Changes a pull request, and sends its webhook.
    pub fn change(&mut self, index: usize, change: impl FnOnce(&mut Request)) {
        self.time += 1;
        let request = &mut self.requests[index];
        let (was_open, labels) = (request.is_open, request.event.labels.len());
        change(request);
        match self.branches.get(&request.event.source_branch) {
            Some(commit) => request.event.commit.clone_from(commit),
            None => request.is_open = false,
        }
        let mut event = request.event.clone();
        request.is_open &=
            event.target_branch != "main" || !self.main_commits.contains(&event.commit);
        request.version = self.time;
        event.anew = request.is_open && !was_open;
        if !request.is_open {
            event.kind = EventKind::Closed;
        } else if event.labels.len() > labels {
            event.mark_as_label();
        }
        self.webhooks.push((event, self.time));
    }

    /// Puts a pull request on top of the one whose branch is its base. A stack has one target.
    pub fn stack(&mut self, upper: usize) -> Option<()> {
        let base = &self.requests[upper].event.target_branch;
        let (_, lower) =
            self.open_requests().find(|(_, lower)| lower.event.source_branch == *base)?;
        let target = lower.event.target_branch.clone();
        self.change(upper, |request| request.event.target_branch = target);
        Some(())
    }

    /// Creates the group of a merge queue for a pull request. `commit` is the result of the merge.
    pub fn enqueue(&mut self, index: usize, prefix: &str, commit: &str) {
        let target = &self.requests[index].event.target_branch;
        self.push(&format!("{prefix}/{target}/pr-{index}-{commit}"), Some(commit));
    }

    /// Returns the pushes that have created the current groups of all merge queues.
    pub fn list_groups(&self) -> Vec<Event> {
        let mut pushes = compare_refs(&BTreeMap::new(), &self.branches);
        pushes.retain(Event::is_proposal);
        pushes
    }

    /// Comments `/test` on a pull request, followed by `name`.
    pub fn comment(&mut self, index: usize, name: &str) {
        let request = self.requests[index].event.clone();
        let comment = format!("/test {name}");
        self.webhooks.push((Event { kind: EventKind::Comment, comment, anew: true, ..request }, 0));
    }

    pub fn describe(&self, index: usize) -> PullRequest {
        let Request { event, is_open, .. } = &self.requests[index];
        PullRequest { event: event.clone(), is_open: *is_open, ..PullRequest::default() }
    }

    pub fn open_requests(&self) -> impl Iterator<Item = (usize, &Request)> {
        self.requests.iter().enumerate().filter(|(_, request)| request.is_open)
    }

    /// Identifies the statuses that are shown together. GitLab has separate ones for each branch.
    pub fn board(&self, commit: &str, branch: &str) -> (String, String) {
        let branch = if self.kind == Some(Forge::GitLab) { branch } else { "" };
        (commit.to_owned(), branch.to_owned())
    }

    /// Returns the statuses that the source of an event shows, without the prefix of their names.
    pub fn statuses_of(&self, event: &Event) -> BTreeMap<String, CommitState> {
        self.statuses
            .get(&self.board(&event.commit, &event.source_branch))
            .cloned()
            .unwrap_or_default()
    }
}
