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
                        && run.event.commit == event.commit
                        && run.event.merge_target() == event.merge_target()
                })
            };
            let is_missing = |(pipeline, trigger): &(&str, Trigger)| {
                matches!(trigger, Trigger::Request(target) if Some(*target) == event.merge_target())
                    && !has_passed(pipeline)
            };
            is_green && forge.commits[&event.commit].iter().any(is_missing)
        };
        // These rules cannot tell the targets apart.
        let is_ambiguous = |event: &Event| {
            forge.kind == Some(Forge::GitLab)
                || forge.has_old_rule && event.merge_target() == Some("release")
        };
        let requests = forge.open_requests().map(|(_, request)| request.event.clone());
        let mut proposals = requests.chain(forge.list_groups());
        let event = proposals.find(|event| !is_ambiguous(event) && is_borrowed(event))?;
        Some(format!("{} has a summary that was not earned for its target", event.what()))
    }

    /// Checks that a run which a comment has started does not stand for a missing trigger.
    pub fn find_unmatched_summary(&self) -> Option<String> {
        let forge = &self.forge;
        let is_unearned = |event: &Event| {
            let name = forge.summary_for(event);
            // The triggers for pushes also match a merge group.
            let is_of_group =
                |run: &Run| run.event.commit == event.commit && run.event.merge_group().is_some();
            let may_match = |(_, trigger): &(&str, Trigger)| match *trigger {
                Trigger::Request(target) | Trigger::SkippedFor(target) => {
                    forge.summary_for(&Event { target_branch: target.to_owned(), ..event.clone() })
                        == name
                }
                Trigger::Ready | Trigger::Label => true,
                // The commits of the histories have path filters, so their pushes stand for no pull request.
                Trigger::Push | Trigger::ChangedApi(_) => false,
            };
            forge.statuses_of(event).get(&name) == Some(&CommitState::Succeeded)
                && !forge.main_commits.contains(&event.commit)
                && !forge.commits[&event.commit].iter().any(may_match)
                && !self.runs.iter().any(is_of_group)
        };
        let (index, _) = forge.open_requests().find(|(_, request)| is_unearned(&request.event))?;
        Some(format!("pull request {index} is green, although no trigger matches it"))
    }

    /// Returns the runs of the pushes to a branch that have had the same directory `api` as a commit.
    fn list_api_runs(&self, branch: &str, commit: &str) -> Vec<&Run> {
        let has_same_files = |run: &&Run| {
            (&*run.pipeline, &*run.event.target_branch) == ("api", branch)
                && self.forge.api_of(&run.event.commit) == self.forge.api_of(commit)
        };
        self.runs.iter().filter(has_same_files).collect()
    }

    /// Checks that a green summary needs a successful run for the directory `api` of its branch, even
    /// if the latest push has not changed it.
    pub fn find_forgotten_failure(&self) -> Option<String> {
        let forge = &self.forge;
        let requests = forge.open_requests().map(|(_, request)| request.event.clone());
        let requests = requests.filter(|request| !forge.main_commits.contains(&request.commit));
        let pushes = compare_refs(&forge.first_branches, &forge.branches).into_iter();
        let is_forgotten = |event: &Event| {
            let Event { source_branch: branch, commit, .. } = event;
            let first = forge.first_branches.get(branch).and_then(|first| forge.api_of(first));
            let runs = self.list_api_runs(branch, commit);
            forge.statuses_of(event).get(&forge.summary_for(event)) == Some(&CommitState::Succeeded)
                && first != forge.api_of(commit)
                && runs.iter().all(|run| run.state != CommitState::Succeeded)
        };
        let mut events = requests.chain(pushes.filter(|push| push.target_branch == "main"));
        Some(format!(
            "{} is green, although `api` has not passed",
            events.find(is_forgotten)?.what()
        ))
    }

    /// Checks that the current files in `api` on the main branch have had a run.
    pub fn find_untested_change(&self) -> Option<String> {
        let forge = &self.forge;
        let head = forge.branches.get("main")?;
        let first = forge.first_branches.get("main").and_then(|first| forge.api_of(first));
        (first != forge.api_of(head) && self.list_api_runs("main", head).is_empty())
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
            let has_summary = event.is_proposal() || event.target_branch == "main";
            let has_draft =
                requests.iter().any(|request| request.commit == event.commit && request.is_draft);
            let is_carried_failure = |run: &Run| {
                run.pipeline == "api"
                    && self.forge.api_of(&run.event.commit) == self.forge.api_of(&event.commit)
                    && !self.has_passed(&run.event, "api")
            };
            let is_right = match statuses.get(&self.forge.summary_for(event)) {
                Some(CommitState::Running) => false,
                _ if !has_summary || selected.is_empty() => true,
                Some(CommitState::Succeeded) => self.find_unpassed(event).is_none(),
                Some(CommitState::Failed | CommitState::Cancelled) => {
                    failures().next().is_some() || self.runs.iter().any(is_carried_failure)
                }
                Some(CommitState::Held) => has_draft || self.forge.shares_summary_with_main(event),
                None => false,
            };
            if !is_right {
                return wrong("summary");
            }
        }
        None
    }
}
