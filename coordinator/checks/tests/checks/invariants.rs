//! The promises, judged only by the forge and the runs, and never by the stored checks.

use tenon_forge::{CommitState, Event, Forge, compare_refs};

use crate::forge::Trigger;
use crate::leader::{Run, World};

fn is_for(run: &Run, event: &Event) -> bool {
    (run.event.number, &run.event.target_branch, &run.event.commit)
        == (event.number, &event.target_branch, &event.commit)
}

impl World {
    /// Returns the position of the latest run of a pipeline for an event's source, target and commit.
    pub fn latest_run(&self, event: &Event, pipeline: &str) -> Option<usize> {
        self.runs.iter().rposition(|run| run.pipeline == pipeline && is_for(run, event))
    }

    fn has_passed(&self, event: &Event, pipeline: &str) -> bool {
        self.latest_run(event, pipeline)
            .is_some_and(|run| self.runs[run].state == CommitState::Succeeded)
    }

    fn find_unpassed(&self, event: &Event) -> Option<&'static str> {
        let mut selected = self.forge.select(event).into_iter();
        selected
            .find_map(|(name, starts)| (starts && !self.has_passed(event, name)).then_some(name))
    }

    /// Stores a status, and checks the first promise: it makes no pull request mergeable whose
    /// current state the cluster has received, unless all needed checks have passed.
    pub fn set_status(&mut self, board: &(String, String), name: &str, state: CommitState) {
        self.log.push(format!(
            "status of {} {}: {name} is {state:?}",
            board.0.trim_start_matches('0'),
            board.1
        ));
        self.forge.statuses.entry(board.clone()).or_default().insert(name.to_owned(), state);
        if state != CommitState::Succeeded {
            return;
        }
        for (index, request) in self.forge.open_requests() {
            let event = &request.event;
            if self.forge.board(&event.commit, &event.source_branch) == *board
                && self.forge.is_mergeable(event)
                && self.received.contains(&request.version)
                && let Some(pipeline) = self.find_unpassed(event)
            {
                self.violation
                    .get_or_insert(format!("pull request {index} is mergeable without {pipeline}"));
            }
        }
    }

    /// Checks that no result for one target satisfies the summary of another one. This must also hold
    /// before the cluster has learned of a change.
    pub fn find_borrowed_summary(&self) -> Option<String> {
        let forge = &self.forge;
        let is_borrowed = |event: &Event| {
            let name = forge.summary_for(event);
            let is_green = forge.statuses_of(event).get(&name) == Some(&CommitState::Succeeded);
            let has_passed = |pipeline: &str| {
                self.runs.iter().any(|run| {
                    (&*run.pipeline, run.state) == (pipeline, CommitState::Succeeded)
                        && run.event.number.is_some()
                        && (&run.event.commit, &run.event.target_branch)
                            == (&event.commit, &event.target_branch)
                })
            };
            let is_missing = |(pipeline, trigger): &(&str, Trigger)| {
                matches!(trigger, Trigger::Request(target) if *target == event.target_branch)
                    && !has_passed(pipeline)
            };
            is_green && forge.commits[&event.commit].iter().any(is_missing)
        };
        // These rules cannot tell the targets apart.
        if forge.kind == Some(Forge::GitLab) || forge.has_old_rule {
            return None;
        }
        let (index, _) = forge.open_requests().find(|(_, request)| is_borrowed(&request.event))?;
        Some(format!("pull request {index} has a summary that was not earned for its target"))
    }

    /// Checks that the current files in `api` on the main branch have had a run.
    pub fn find_untested_change(&self) -> Option<String> {
        let forge = &self.forge;
        let current = forge.api_of(forge.branches.get("main")?)?;
        let runs = self.runs.iter().filter(|run| run.pipeline == "deploy");
        let mut tested = runs.map(|run| &run.event.commit).chain(forge.first_branches.get("main"));
        (!tested.any(|commit| forge.api_of(commit) == Some(current)))
            .then(|| "a change of the main branch was never tested".to_owned())
    }

    /// Checks the second promise: the forge shows the true result of each pull request and branch.
    pub fn find_wrong_status(&self) -> Option<String> {
        let requests: Vec<&Event> =
            self.forge.open_requests().map(|(_, request)| &request.event).collect();
        let mut pushes = compare_refs(&self.forge.first_branches, &self.forge.branches);
        pushes.retain(|push| !push.commit.is_empty());
        for event in requests.iter().copied().chain(&pushes) {
            let statuses = self.forge.statuses_of(event);
            let wrong =
                |what: &str| Some(format!("{} shows a wrong {what}: {statuses:?}", event.what()));
            // Other sources of the commit can make a shared status worse, but never better.
            let shares_commit = |run: &&Run| {
                let is_open = requests.iter().any(|request| is_for(run, request));
                run.event.commit == event.commit
                    && (is_open || run.event.number.is_none() || event.number.is_none())
            };
            let failures = || {
                self.runs
                    .iter()
                    .filter(shares_commit)
                    .filter(|run| !self.has_passed(&run.event, &run.pipeline))
            };
            let selected = self.forge.select(event);
            for (name, starts) in &selected {
                let own = statuses.get(&format!("{name} ({})", event.describe_source()));
                let shown: Vec<_> = statuses.get(*name).into_iter().chain(own).collect();
                let is_green = shown.iter().all(|state| **state == CommitState::Succeeded);
                let has_run = self.latest_run(event, name).is_some();
                let is_right = if *starts && !self.has_passed(event, name) {
                    has_run
                        && shown.iter().any(|state| {
                            matches!(state, CommitState::Failed | CommitState::Cancelled)
                        })
                } else {
                    !shown.is_empty() && (is_green || failures().any(|run| run.pipeline == *name))
                };
                if !is_right {
                    return wrong(name);
                }
            }
            let has_summary = event.number.is_some() || event.target_branch == "main";
            let has_draft =
                requests.iter().any(|request| request.commit == event.commit && request.is_draft);
            let is_right = match statuses.get(&self.forge.summary_for(event)) {
                Some(CommitState::Running) => false,
                _ if !has_summary || selected.is_empty() => true,
                Some(CommitState::Succeeded) => self.find_unpassed(event).is_none(),
                Some(CommitState::Failed | CommitState::Cancelled) => failures().next().is_some(),
                Some(CommitState::Held) => has_draft,
                None => false,
            };
            if !is_right {
                return wrong("summary");
            }
        }
        None
    }
}
