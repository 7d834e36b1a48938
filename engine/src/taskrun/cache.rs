//! The use of the cache ([`crate::task_cache`]) by a TaskRun.

use std::collections::BTreeMap;

use serde_json::json;
use tenon_tekton::pod::Pod;

use super::{AttemptChange, Context, TaskRunOutcome, TaskRunOutcomeKind, TaskRunState, verdict};
use crate::declared_paths::INPUTS;
use crate::event::Kind;
use crate::ids::hash;
use crate::report::StepEnd;
use crate::task_cache::attempt_state::{AttemptCacheState, LookupState};
use crate::task_cache::recipe::{CACHE, MODE, OFF, REFRESH, TaskFingerprint};
use crate::task_cache::{
    CacheMode, CacheStatus, CacheUse, CachedResult, HIDDEN_SECRET_MARK, InputsKey,
    MAX_RESULT_BYTES, Snapshot, SnapshotBase, image_digest, image_identities,
};
use crate::{Rules, Time, codes};

/// The annotation of a TaskRun that shows whether it used the cache of task results.
const STATUS: &str = "tenon.dev/cache-status";
const KEY: &str = "tenon.dev/cache-key";
const SOURCE: &str = "tenon.dev/cache-run";

impl TaskRunState {
    pub(crate) fn cache_mode(&self) -> CacheMode {
        match self.object.metadata.annotations.get(MODE).map(|mode| mode.trim()) {
            Some(OFF) => CacheMode::Off,
            Some(REFRESH) => CacheMode::Refresh,
            _ => CacheMode::Normal,
        }
    }

    /// Returns whether the engine has to search the cache for the result of this TaskRun. Declared
    /// inputs enable the cache, unless the annotation [`CACHE`] has another value than `true`.
    pub(crate) fn start_cache_lookup(&mut self, now: Time, has_inputs: bool) -> bool {
        let setting = self.object.metadata.annotations.get(CACHE);
        let mode = self.cache_mode();
        let asks = setting.map_or(has_inputs, |it| it.trim() == "true") && mode != CacheMode::Off;
        self.memo = asks.then(|| Box::new(AttemptCacheState::new(now, mode == CacheMode::Refresh)));
        asks
    }

    /// Lets the agent of the TaskRun compare its declared inputs with those of cached results.
    pub(crate) fn compare_inputs(&mut self, fingerprint: TaskFingerprint) {
        if let Some(ticket) = &mut self.memo {
            ticket.lookup = LookupState::Compares;
            ticket.fingerprint = fingerprint;
        }
    }

    /// Returns whether the current attempt declares its inputs and uses the cache.
    pub(crate) fn compares_inputs(&self) -> bool {
        self.memo.as_ref().is_some_and(|ticket| ticket.lookup == LookupState::Compares)
    }

    /// Lets the TaskRun wait until an identical task has ended, and creates an event about this.
    pub(crate) fn wait_for_identical_task(
        &mut self,
        ctx: &mut Context<'_>,
        fingerprint: TaskFingerprint,
        awaited: String,
    ) {
        let Some(ticket) = &mut self.memo else { return };
        ticket.fingerprint = fingerprint;
        if std::mem::replace(&mut ticket.lookup, LookupState::Waits) == LookupState::Waits {
            return;
        }
        let mut event = self.task_event(ctx, Kind::TaskQueued, ctx.now);
        event.reason = Some(codes::CACHE_EQUAL_TASK.to_owned());
        event.message = Some(awaited);
        ctx.log.push(ctx.header, event);
    }

    /// Lets the TaskRun run without caching its result. `why` is the reason that users see.
    pub(crate) fn run_uncached(&mut self, why: String) {
        if let Some(ticket) = &mut self.memo {
            ticket.lookup = LookupState::Apart;
            ticket.fingerprint = TaskFingerprint::default();
            ticket.not_cached(why);
        }
    }

    /// Lets the TaskRun run while identical tasks wait for its result. `known` is a cached result
    /// that the TaskRun can use instead of running, if the agent has the same images.
    pub(crate) fn run_and_share_result(
        &mut self,
        fingerprint: TaskFingerprint,
        known: Option<Box<CachedResult>>,
    ) {
        if let Some(ticket) = &mut self.memo {
            ticket.lookup = LookupState::Runs;
            ticket.fingerprint = fingerprint;
            ticket.known = known;
        }
    }

    /// Returns the cache key of the identical task that this TaskRun waits for.
    pub(crate) fn awaited_cache_key(&self) -> Option<&str> {
        let ticket = self.memo.as_ref().filter(|ticket| ticket.lookup == LookupState::Waits)?;
        Some(&ticket.fingerprint.key)
    }

    /// Returns whether the TaskRun has used a cached result instead of running.
    pub(crate) fn has_used_cache(&self) -> bool {
        let told = self.memo.as_ref().and_then(|ticket| ticket.told.as_ref());
        told.is_some_and(|told| told.status == CacheStatus::Hit)
    }

    /// Returns whether and how the TaskRun used the cache. `None` if this is not known yet or if
    /// caching is disabled.
    pub(crate) fn cached(&self) -> Option<&CacheUse> {
        self.memo.as_ref()?.told.as_ref()
    }

    /// Ends the TaskRun with a cached result, without assigning it to an agent.
    pub(crate) fn use_cached_result(
        &mut self,
        ctx: &mut Context<'_>,
        fingerprint: TaskFingerprint,
        known: &CachedResult,
    ) -> AttemptChange {
        // An identical Pod has already run, so this Pod needs no further checks.
        let refused = self.release(ctx);
        if refused != AttemptChange::None {
            return refused;
        }
        if let Some(ticket) = &mut self.memo {
            ticket.lookup = LookupState::Over;
            ticket.fingerprint = fingerprint;
        }
        self.end_with_cached_result(ctx, ctx.now, known)
    }

    /// Ends the TaskRun with a cached result, because the agent has confirmed that it has the same
    /// images.
    pub(super) fn use_confirmed_result(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
    ) -> AttemptChange {
        let known = self.memo.as_ref().and_then(|ticket| ticket.known.clone());
        match known {
            Some(known) => self.end_with_cached_result(ctx, time, &known),
            None => AttemptChange::None,
        }
    }

    fn end_with_cached_result(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        known: &CachedResult,
    ) -> AttemptChange {
        for step in &mut self.attempt.steps {
            let mut end = known.steps.iter().find(|end| end.step == step.name).cloned();
            if let Some(end) = &mut end {
                super::results::charge_step_end(end, ctx);
            }
            step.end = end.map(|end| (time, end));
        }
        if let Some(tests) = &known.tests
            && ctx.materials.budget.charge(tests).is_ok()
        {
            self.attempt.tests = Some(tests.clone());
        }
        if let Err(exceeded) = ctx.materials.budget.check() {
            return self.conclude(ctx, time, TaskRunOutcome::limit_exceeded(exceeded));
        }
        let own_ms = self.attempt.agent_start.map_or(0, |start| (time.0 - start.0).max(0));
        self.record_cache_use(CacheUse {
            source_run: Some(known.run),
            saved_ms: known.duration_ms.map(|original_ms| (original_ms - own_ms).max(0)),
            ..CacheUse::new(CacheStatus::Hit, Some(known.key.clone()))
        });
        let CachedResult { task_run, run, .. } = known;
        let message = format!("result of the identical task {task_run} in run {run}");
        let verdict = verdict::container_verdict(self);
        self.conclude(ctx, time, TaskRunOutcome { message, ..verdict })
    }

    /// Records whether the TaskRun used the cache, for events and for its annotations.
    fn record_cache_use(&mut self, told: CacheUse) {
        let Some(ticket) = &mut self.memo else { return };
        let annotations = &mut self.object.metadata.annotations;
        let run = told.source_run.map(|run| run.to_string());
        let status = Some(told.status.as_str().to_owned());
        for (name, value) in [(STATUS, status), (KEY, told.key.clone()), (SOURCE, run)] {
            if let Some(value) = value {
                annotations.insert(name.to_owned(), value);
            }
        }
        ticket.told = Some(told);
    }

    /// Adds the result of a successful TaskRun to the cache. If this is not possible, the reason is
    /// shown to users.
    pub(super) fn remember(
        &mut self,
        ctx: &Context<'_>,
        verdict: &TaskRunOutcome,
        duration_ms: i64,
    ) {
        let Some(ticket) = &self.memo else { return };
        if !matches!(ticket.lookup, LookupState::Runs | LookupState::Compares)
            || self.has_used_cache()
        {
            return;
        }
        let made = match verdict.kind {
            TaskRunOutcomeKind::Succeeded => self.new_cache_entry(ctx, duration_ms),
            _ if verdict.is_about_unsaved_files() => return,
            // A forgotten input is a likely cause.
            TaskRunOutcomeKind::Failed if ticket.inputs.is_some() => {
                Err(format!("the task failed, and only sees the files that {INPUTS} lists"))
            }
            _ => return,
        };
        let key = made.as_ref().map_or(&ticket.fingerprint.key, |made| &made.key).clone();
        let status = if made.is_ok() { CacheStatus::Stored } else { CacheStatus::NotCached };
        let told = CacheUse {
            message: made.as_ref().err().cloned(),
            miss: ticket.miss.clone(),
            ..CacheUse::new(status, Some(key))
        };
        if let Some(ticket) = &mut self.memo {
            ticket.made = made.ok().map(Box::new);
        }
        self.record_cache_use(told);
    }

    /// Returns the snapshots of a successful attempt, and the parts of its key if it declares inputs.
    fn cached_files(
        &self,
        ticket: &AttemptCacheState,
    ) -> Result<(BTreeMap<String, Snapshot>, Option<InputsKey>), String> {
        if !ticket.fingerprint.has_inputs {
            let mut snapshots = ticket.left.clone().unwrap_or_else(|| Ok(BTreeMap::new()))?;
            for (index, artifact) in ticket.artifacts.iter().enumerate() {
                let Some(id) = artifact.snapshot.clone() else { continue };
                snapshots
                    .insert(format!("artifact/{index}"), Snapshot { id, bytes: artifact.bytes });
            }
            return Ok((snapshots, None));
        }
        let Some(inputs) = &ticket.inputs else {
            let agent = self.attempt.agent.as_deref().unwrap_or_default();
            return Err(format!("agent {agent} has ignored {INPUTS}: upgrade it"));
        };
        if let Some(problem) = &inputs.problem {
            return Err(problem.clone());
        }
        let base_key = ticket.fingerprint.key.clone();
        Ok((inputs.snapshots.clone(), Some(InputsKey { base_key, digest: inputs.digest.clone() })))
    }

    /// Returns the snapshots with which the attempt's saved claims started, by volume.
    fn snapshot_bases(&self, ticket: &AttemptCacheState) -> BTreeMap<String, SnapshotBase> {
        let bases = ticket.fingerprint.claims.iter().filter_map(|(volume, content)| {
            // A layer shares no data with the snapshot that it has started with.
            let mut uses = self
                .attempt
                .workspaces
                .iter()
                .filter(|used| !self.attempt.claims.starts.contains_key(&used.claim));
            let used = uses.find(|used| used.claim == content.claim)?;
            let (id, new_bytes) = (content.snapshot.clone()?, used.saved.as_ref()?.new_bytes);
            Some((volume.clone(), SnapshotBase { id, new_bytes }))
        });
        bases.collect()
    }

    fn new_cache_entry(&self, ctx: &Context<'_>, duration_ms: i64) -> Result<CachedResult, String> {
        let ticket = self.memo.as_ref().ok_or("the cache was not searched for the task")?;
        let mut ends = self.attempt.steps.iter().filter_map(|step| step.end.as_ref());
        if let Some((_, failed)) = ends.find(|(_, end)| end.exit_code != 0) {
            return Err(format!("step {} has failed", failed.step));
        }
        let (workspaces, inputs) = self.cached_files(ticket)?;
        let pod = self.attempt.pod.as_ref().ok_or("the task has not run")?;
        let (images, fingerprints) = (self.images(pod)?, self.image_fingerprints(pod));
        let ends = self.attempt.steps.iter().filter_map(|step| step.end.as_ref());
        let steps = ends.map(|(_, end)| StepEnd {
            started_at: None,
            message: String::new(),
            image_fingerprint: String::new(),
            container_id: String::new(),
            usage: None,
            ..end.clone()
        });
        let steps: Vec<StepEnd> = steps.collect();
        let mut text = serde_json::to_string(&steps).map_err(|error| error.to_string())?;
        // With declared inputs, the agent stores the reports together with the files.
        let has_reports = inputs.is_none() && ctx.header.rules() == Rules::Current;
        let tests = self.attempt.tests.clone().filter(|_| has_reports);
        if tests.is_some() || !ticket.artifacts.is_empty() {
            text += &json!([tests, ticket.artifacts]).to_string();
        }
        if text.contains(HIDDEN_SECRET_MARK) {
            return Err("the results contain a part of a Secret".to_owned());
        }
        let mut bytes = text.len() as u64;
        if bytes > MAX_RESULT_BYTES {
            return Err(format!("the results are larger than {} KiB", MAX_RESULT_BYTES >> 10));
        }
        let mut key = ticket.fingerprint.key.clone();
        if let Some(inputs) = &inputs {
            let identities = json!(image_identities(&images, &fingerprints)).to_string();
            key = hash(&["inputs", &key, &inputs.digest, &identities], 32);
            bytes += json!(workspaces).to_string().len() as u64;
        }
        // The snapshots of a task with declared inputs contain only its changes.
        let has_bases = inputs.is_none();
        Ok(CachedResult {
            key,
            namespace: ctx.header.namespace.clone(),
            task: self.task.clone(),
            run: ctx.header.run,
            task_run: self.name().to_owned(),
            stored: ctx.now,
            used: ctx.now,
            hits: 0,
            placed: ticket.placed.unwrap_or_default(),
            images,
            fingerprints,
            steps,
            bytes,
            workspaces,
            artifacts: ticket.artifacts.clone(),
            tests,
            bases: if has_bases { self.snapshot_bases(ticket) } else { BTreeMap::new() },
            has_namespace_limits: true,
            lost: std::collections::BTreeSet::new(),
            inputs,
            duration_ms: Some(duration_ms),
            traits: ticket.fingerprint.traits.clone(),
        })
    }

    /// Returns the fingerprints that the agent has reported, by the names of the images. A name with
    /// a digest needs none.
    fn image_fingerprints(&self, pod: &Pod) -> BTreeMap<String, String> {
        let steps = pod.steps.iter().zip(&self.attempt.steps).filter_map(|(step, progress)| {
            Some((&step.image, &progress.end.as_ref()?.1.image_fingerprint))
        });
        let sidecars = pod.sidecars.iter().zip(&self.attempt.sidecars);
        let sidecars = sidecars.filter_map(|(sidecar, progress)| {
            Some((&sidecar.image, &progress.end.as_ref()?.image_fingerprint))
        });
        steps
            .chain(sidecars)
            .filter(|(name, fingerprint)| !fingerprint.is_empty() && image_digest(name).is_none())
            .map(|(name, fingerprint)| (name.clone(), fingerprint.clone()))
            .collect()
    }

    /// Returns the IDs of the images that the attempt used, by the names of the images. The error
    /// names an image for which the agent did not report a valid ID.
    fn images(&self, pod: &Pod) -> Result<BTreeMap<String, String>, String> {
        let steps =
            self.attempt.steps.iter().map(|step| step.end.as_ref().map(|end| &end.1.image_id));
        let sidecars =
            self.attempt.sidecars.iter().map(|it| it.end.as_ref().map(|end| &end.image_id));
        let names = pod.steps.iter().map(|step| &step.image);
        let names = names.chain(pod.sidecars.iter().map(|sidecar| &sidecar.image));
        let mut images: BTreeMap<String, String> = BTreeMap::new();
        for (name, id) in names.zip(steps.chain(sidecars)) {
            let id = id.map(String::as_str).unwrap_or_default();
            let before = images.insert(name.clone(), id.to_owned());
            let is_other = image_digest(name).is_some_and(|digest| !id.ends_with(digest));
            if id.is_empty() || is_other || before.is_some_and(|before| before != id) {
                let agent = self.attempt.agent.as_deref().unwrap_or_default();
                return Err(format!("agent {agent} did not report the ID of image {name}"));
            }
        }
        Ok(images)
    }
}
