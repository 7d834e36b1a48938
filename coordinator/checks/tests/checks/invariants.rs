//! The two promises, judged only by the forge and the runs, and never by the stored checks.

use std::collections::BTreeMap;

use tenon_checks::SUMMARY;
use tenon_forge::{CommitState, Event, compare_refs};

use crate::forge::is_mergeable;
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
        let statuses = self.forge.statuses.entry(board.clone()).or_default();
        statuses.insert(name.to_owned(), state);
        if state != CommitState::Succeeded || !is_mergeable(statuses) {
            return;
        }
        for (index, request) in self.forge.open_requests() {
            let event = &request.event;
            if self.forge.board(&event.commit, &event.source_branch) == *board
                && self.received.contains(&request.version)
                && let Some(pipeline) = self.find_unpassed(event)
            {
                self.violation
                    .get_or_insert(format!("pull request {index} is mergeable without {pipeline}"));
            }
        }
    }

    /// Checks the second promise: the forge shows the true result of each pull request and branch.
    pub fn find_wrong_status(&self) -> Option<String> {
        let requests: Vec<&Event> =
            self.forge.open_requests().map(|(_, request)| &request.event).collect();
        let pushes = compare_refs(&BTreeMap::new(), &self.forge.branches);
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
            let is_right = match statuses.get(SUMMARY) {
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
