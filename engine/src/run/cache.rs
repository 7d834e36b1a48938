//! The use of the cache of task results ([`crate::task_cache`]) by the tasks of a run.

use super::Run;
use crate::claims::Files;
use crate::directory_cache::DirectoryCacheUse;
use crate::event_buffer::EventBuffer;
use crate::report::{Outcome, Report, WorkspaceUse};
use crate::task_cache::attempt_state::LookupState;
use crate::task_cache::recipe::TaskFingerprint;
use crate::task_cache::{CacheChange, CachedResult, InputsUse, LookupResult, Snapshot};
use crate::taskrun::{AttemptChange, Context, TaskRunState};
use crate::{AttemptId, Rules, Time, codes};

impl Run {
    /// Calls `change` with the TaskRun that has this index.
    fn change_task_run<T>(
        &mut self,
        (now, log, index): (Time, &mut EventBuffer, usize),
        change: impl FnOnce(&mut TaskRunState, &mut Context<'_>) -> T,
    ) -> T {
        let Run { header, materials, task_runs, .. } = self;
        change(&mut task_runs[index], &mut Context { now, header, log, materials })
    }

    /// Returns whether an attempt needs a cache lookup before it is queued for an agent.
    pub(super) fn needs_cache_lookup(&mut self, now: Time, index: usize) -> bool {
        self.resolve_path_lists(index);
        let has_inputs = !self.task_runs[index].input_patterns().is_ok_and(<[String]>::is_empty);
        let asks = self.task_runs[index].start_cache_lookup(now, has_inputs);
        self.memo_acts.extend(asks.then_some(CacheChange::Asks(index)));
        asks
    }

    /// Applies the result of a cache lookup: the attempt uses a cached result, waits for an
    /// identical task, or runs.
    pub(crate) fn apply_lookup_result(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        advice: LookupResult,
    ) {
        let at = (now, &mut *log, index);
        match advice {
            LookupResult::Waits(fingerprint, awaited) => {
                self.change_task_run(at, |task_run, context| {
                    task_run.wait_for_identical_task(context, fingerprint, awaited);
                });
                return;
            }
            LookupResult::Apart(why) => {
                self.change_task_run(at, |task_run, _| task_run.run_uncached(why));
            }
            LookupResult::Runs(fingerprint, known) => {
                self.change_task_run(at, |task_run, _| {
                    task_run.run_and_share_result(fingerprint, known);
                });
            }
            LookupResult::Compares(fingerprint) => {
                self.task_runs[index].compare_inputs(fingerprint);
            }
            LookupResult::Takes(fingerprint, known) => {
                let claims = fingerprint.clone();
                let change = self.change_task_run(at, |it, context| {
                    it.use_cached_result(context, fingerprint, &known)
                });
                if self.task_runs[index].has_used_cache() {
                    self.restore_cached_workspaces(index, &claims, &known);
                }
                self.apply_attempt_change(index, change);
                self.advance(now, log);
                return;
            }
        }
        if self.wait_for_agent(now, log, index) {
            self.advance(now, log);
        }
    }

    /// Checks an agent's end-of-attempt report against the current state of the attempt's
    /// PersistentVolumeClaims. This determines whether a new result can be cached, and whether a
    /// reported cache hit is still valid.
    pub(super) fn prepare_end_report(&mut self, index: usize, report: &mut Report) {
        report.limit_cache_details();
        if let Report::ArtifactsSaved { artifacts, .. } = &*report
            && let Some(ticket) = &mut self.task_runs[index].memo
            && ticket.lookup == LookupState::Runs
            && self.header.rules() == Rules::Current
        {
            ticket.artifacts.clone_from(artifacts);
        }
        let Report::Ended { outcome, workspaces, directory_caches, inputs, .. } = report else {
            return;
        };
        if let Err(why) = self.task_runs[index].cache_paths() {
            *directory_caches =
                vec![DirectoryCacheUse { message: Some(why.clone()), ..Default::default() }];
        }
        if self.task_runs[index].compares_inputs() {
            self.record_inputs_use(index, outcome, inputs.take());
            return;
        }
        let ticket = self.task_runs[index].memo.as_ref();
        let ticket = ticket.filter(|ticket| ticket.lookup == LookupState::Runs);
        let disturbed = ticket.and_then(|ticket| self.claim_conflict(index, &ticket.fingerprint));
        if *outcome == Outcome::Known {
            let message = match ticket.map(|ticket| &ticket.known) {
                Some(Some(_)) => disturbed,
                _ => Some("the agent reported a cached result, but there is none".to_owned()),
            };
            if let Some(message) = message {
                *outcome = Outcome::Infra { reason: codes::INFRA_CACHE.to_owned(), message };
            }
            return;
        }
        let left = ticket.map(|ticket| match disturbed {
            Some(why) => Err(why),
            None if self.header.is_local() && self.writes_layers(index, &ticket.fingerprint) => {
                Err("a local run does not keep the files of its claims".to_owned())
            }
            None => written_snapshots(&ticket.fingerprint, workspaces),
        });
        if let (Some(left), Some(ticket)) = (left, &mut self.task_runs[index].memo) {
            ticket.left = Some(left);
        }
    }

    /// Returns the cached result with which an attempt ends if its agent confirms the images now.
    pub(crate) fn confirmable_result(&self, attempt: &AttemptId) -> Option<&CachedResult> {
        let index = *self.by_name.get(&attempt.task_run)?;
        let task_run = &self.task_runs[index];
        let ticket = task_run.memo.as_ref()?;
        let is_valid = task_run.accepts_reports_of(attempt)
            && ticket.lookup == LookupState::Runs
            && self.claim_conflict(index, &ticket.fingerprint).is_none();
        ticket.known.as_deref().filter(|_| is_valid)
    }

    /// Records the agent's report about the inputs of an attempt. A hit becomes an infrastructure
    /// failure unless it names a candidate with the same inputs.
    fn record_inputs_use(
        &mut self,
        index: usize,
        outcome: &mut Outcome,
        inputs: Option<Box<InputsUse>>,
    ) {
        let Some(ticket) = &mut self.task_runs[index].memo else { return };
        let used = inputs.as_ref().and_then(|inputs| inputs.find_used(&ticket.candidates));
        ticket.known = used.filter(|_| *outcome == Outcome::Known).cloned().map(Box::new);
        if *outcome == Outcome::Known && ticket.known.is_none() {
            let message = "the agent reported a cached result that was not offered".to_owned();
            *outcome = Outcome::Infra { reason: codes::INFRA_CACHE.to_owned(), message };
        }
        // The agent explains a miss by comparing the inputs with those of the first candidate.
        if ticket.candidates.first().is_some_and(|first| ticket.has_project_of(first)) {
            ticket.miss = inputs.as_ref().and_then(|inputs| inputs.miss.clone());
        }
        ticket.candidates.clear();
        ticket.inputs = inputs;
    }

    /// Returns an error message if another task has used one of the attempt's
    /// PersistentVolumeClaims since the cache lookup. In that case, the cached result may be wrong.
    fn claim_conflict(&self, index: usize, fingerprint: &TaskFingerprint) -> Option<String> {
        let mut contents = fingerprint.claims.values();
        let found = contents.find(|content| {
            if let Some(copy) = self.task_runs[index].attempt.claims.copies.get(&content.claim) {
                return copy.snapshot != content.snapshot;
            }
            let claim = self.claims.get(&self.header.namespace, &content.claim);
            claim.is_some_and(|claim| {
                claim.users.iter().any(|user| *user != index)
                    || claim.files == Files::AtHome
                    || claim.is_dirty
                    || claim.snapshot() != content.snapshot.as_deref()
            })
        });
        found
            .map(|content| format!("another task has used claim {} in the meantime", content.claim))
    }

    /// After a cache hit, replaces the contents of the attempt's PersistentVolumeClaims with the
    /// cached files.
    pub(super) fn apply_cached_workspaces(&mut self, index: usize) {
        let task_run = &self.task_runs[index];
        let ticket = task_run.memo.as_ref().filter(|_| task_run.has_used_cache());
        let known = ticket.and_then(|it| Some((it.fingerprint.clone(), it.known.clone()?)));
        if let Some((fingerprint, known)) = known {
            self.restore_cached_workspaces(index, &fingerprint, &known);
            self.memo_acts.push(CacheChange::Takes(known.key));
        }
    }

    fn restore_cached_workspaces(
        &mut self,
        index: usize,
        fingerprint: &TaskFingerprint,
        known: &CachedResult,
    ) {
        let mut restored = std::collections::BTreeSet::new();
        for (volume, Snapshot { id, bytes }) in &known.workspaces {
            let content = fingerprint.claims.get(volume).filter(|content| content.writes);
            let Some(name) =
                content.map(|content| &content.claim).filter(|name| restored.insert(*name))
            else {
                continue;
            };
            match self.task_runs[index].attempt.claims.starts.get(name) {
                Some(&start) => self.add_layer(index, name, start, Some(id.clone()), *bytes),
                None => self.claims.replace_files(&self.header.namespace, name, id),
            }
        }
    }

    /// Records that an attempt has ended, so that identical tasks no longer wait for it.
    pub(super) fn release_cache_key(&mut self, index: usize, change: AttemptChange) {
        let Some(ticket) =
            self.task_runs[index].memo.as_mut().filter(|_| change != AttemptChange::None)
        else {
            return;
        };
        let lookup = std::mem::replace(&mut ticket.lookup, LookupState::Over);
        ticket.known = None;
        ticket.candidates.clear();
        ticket.inputs = None;
        ticket.miss = None;
        ticket.artifacts.clear();
        self.memo_acts.extend(ticket.made.take().map(CacheChange::Remembers));
        if matches!(lookup, LookupState::Waits | LookupState::Runs) {
            self.memo_acts.push(CacheChange::Leaves(index, ticket.fingerprint.key.clone()));
        }
    }
}

/// Returns the snapshots of all workspaces that an attempt could write to, so that they can be
/// cached. The error names a PersistentVolumeClaim without a snapshot.
fn written_snapshots(
    fingerprint: &TaskFingerprint,
    uses: &[WorkspaceUse],
) -> Result<std::collections::BTreeMap<String, Snapshot>, String> {
    let written = fingerprint.claims.iter().filter(|(_, content)| content.writes);
    let left = written.map(|(volume, content)| {
        let used = uses.iter().find(|used| used.claim == content.claim);
        let saved = used.and_then(|used| used.saved.as_ref());
        let saved = saved.ok_or_else(|| {
            let why = used.and_then(|used| used.message.as_ref());
            let why = why.map(|why| format!(": {why}")).unwrap_or_default();
            format!("claim {} was not saved{why}", content.claim)
        })?;
        Ok((volume.clone(), Snapshot { id: saved.snapshot.clone(), bytes: saved.bytes }))
    });
    left.collect()
}
