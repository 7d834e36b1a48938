//! A cluster in memory. Its leader has the same three tasks as a real one, and each can be suspended
//! or killed before and after every access to the store and to the forge.

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tenon_checks::*;
use tenon_forge::{
    CommitState, Delivery, Event, EventKind, Forge, PullRequest, PullRequestList, Repository,
};

use crate::forge::{ModelForge, PREFIX, Random, Trigger};

/// A deliberate bug, which the histories must find.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bug {
    IgnoresWaitingDeliveries,
    TrustsLateWebhooks,
    SendsEachStatusOnce,
    ForgetsReruns,
    SharesSummaryBetweenTargets,
    TrustsPreviousCommitOfWebhook,
    LendsSummaryOfMainBranch,
    CountsRequestedRuns,
    ForgetsFilteredFailures,
    TakesEachQueueForMain,
}

#[derive(Clone, Debug)]
pub struct Run {
    pub event: Event,
    pub pipeline: String,
    pub state: CommitState,
    pub rerun_of: Option<usize>,
}

type Records = BTreeMap<(&'static str, String), (Box<dyn Any>, u64)>;

#[derive(Default)]
pub struct World {
    pub random: Random,
    pub forge: ModelForge,
    pub bug: Option<Bug>,
    pub has_api_errors: bool,
    pub runs: Vec<Run>,
    /// The times of the webhooks that the cluster has acknowledged.
    pub received: BTreeSet<usize>,
    pub violation: Option<String>,
    pub log: Vec<String>,
    records: Records,
    version: u64,
    keys: BTreeMap<String, usize>,
    delivery_ids: BTreeSet<String>,
    waiting: VecDeque<Delivery>,
    comparison: Comparison,
    /// The commits to examine. Only they and the comparison are lost with the leader.
    due: BTreeSet<String>,
}

pub fn run_id(index: usize) -> String {
    format!("{index:06}")
}

impl World {
    pub fn receive(&mut self, (event, time): (Event, usize)) {
        self.received.insert(time);
        let id = self.delivery_ids.len().to_string();
        self.add_delivery(Delivery { id, events: vec![event], ..Delivery::default() });
    }

    fn add_delivery(&mut self, delivery: Delivery) -> bool {
        let is_new = self.delivery_ids.insert(delivery.id.clone());
        if is_new {
            self.note(&format!("received {}", delivery.id), &delivery.events[0]);
            self.due.insert(delivery.events[0].commit.clone());
            self.waiting.push_back(delivery);
        }
        is_new
    }

    pub fn note(&mut self, what: &str, event: &Event) {
        let Event { commit, source_branch, target_branch, is_draft, labels, comment, .. } = event;
        let commit = commit.trim_start_matches('0');
        let details =
            format!("{source_branch} to {target_branch}, draft {is_draft} {labels:?} {comment}");
        self.log.push(format!("{what}: {} at {commit} ({details})", event.what()));
    }

    pub fn end_run(&mut self, index: usize, state: CommitState) {
        self.log.push(format!("run {index} is {state:?}"));
        self.runs[index].state = state;
        self.due.insert(self.runs[index].event.commit.clone());
    }

    pub fn rerun(&mut self, index: usize) {
        self.log.push(format!("run {} repeats run {index}", self.runs.len()));
        let run =
            Run { state: CommitState::Running, rerun_of: Some(index), ..self.runs[index].clone() };
        self.due.insert(run.event.commit.clone());
        self.runs.push(run);
    }

    fn start_run(&mut self, key: String, event: &Event, pipeline: &str) -> usize {
        let index = *self.keys.entry(key).or_insert(self.runs.len());
        if index == self.runs.len() {
            self.note(&format!("run {index} of {pipeline} starts"), event);
            let (event, pipeline) = (event.clone(), pipeline.to_owned());
            self.runs.push(Run { event, pipeline, state: CommitState::Running, rerun_of: None });
        }
        index
    }

    fn api_fails(&mut self) -> bool {
        self.has_api_errors && self.random.below(6) == 0
    }
}

pub struct Cluster {
    pub world: RefCell<World>,
    repository: Repository,
}

/// Lets the other tasks and the forge act.
async fn pause() {
    let mut has_paused = false;
    let poll = |_: &mut Context<'_>| {
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    };
    std::future::poll_fn(poll).await;
}

pub fn complete<T>(future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return value;
        }
    }
}

impl Store for Cluster {
    type Error = ();

    fn repository(&self) -> &Repository {
        &self.repository
    }

    fn now_ms(&self) -> i64 {
        (self.world.borrow().forge.time as i64 + 1) * 60_000
    }

    async fn read<T: Record>(&self, name: &str) -> Result<Option<(T, u64)>, ()> {
        pause().await;
        let world = self.world.borrow();
        let found = world.records.get(&(T::KIND, name.to_owned()));
        Ok(found.map(|(record, version)| (record.downcast_ref::<T>().unwrap().clone(), *version)))
    }

    async fn write<T: Record>(
        &self,
        name: &str,
        record: Option<&T>,
        version: u64,
    ) -> Result<bool, ()> {
        pause().await;
        {
            let world = &mut *self.world.borrow_mut();
            let key = (T::KIND, name.to_owned());
            if world.records.get(&key).map_or(0, |(_, version)| *version) != version {
                return Ok(false);
            }
            world.version += 1;
            match record {
                Some(record) => {
                    world.records.insert(key, (Box::new(record.clone()), world.version))
                }
                None => world.records.remove(&key),
            };
            world.due.extend((T::KIND == CommitChecks::KIND).then(|| name.to_owned()));
        }
        pause().await;
        Ok(true)
    }

    async fn list<T: Record, R: Send + 'static>(
        &self,
        select: fn(T, u64) -> R,
    ) -> Result<Vec<R>, ()> {
        pause().await;
        let world = self.world.borrow();
        let all = world.records.values();
        Ok(all
            .filter_map(|(record, version)| {
                Some(select(record.downcast_ref::<T>()?.clone(), *version))
            })
            .collect())
    }
}

impl PullRequests for Cluster {
    async fn fetch_request(&self, number: u64) -> Result<Option<PullRequest>, ()> {
        pause().await;
        let mut world = self.world.borrow_mut();
        if world.api_fails() {
            return Err(());
        }
        Ok((world.bug != Some(Bug::TrustsLateWebhooks))
            .then(|| world.forge.describe(number as usize)))
    }
}

impl StatusHost for Cluster {
    fn inbox(&self, commit: &str) -> Inbox {
        let world = self.world.borrow();
        let mut inbox = Inbox::default();
        if world.bug != Some(Bug::IgnoresWaitingDeliveries) {
            let events = world.waiting.iter().flat_map(|delivery| &delivery.events);
            inbox.events.extend(events.filter(|event| event.commit == commit).cloned());
        }
        for (index, run) in world.runs.iter().enumerate() {
            let of = run
                .rerun_of
                .filter(|_| run.event.commit == commit && world.bug != Some(Bug::ForgetsReruns));
            inbox.reruns.extend(of.map(|of| Rerun { id: run_id(index), of: run_id(of) }));
        }
        inbox
    }

    fn is_paused(&self) -> bool {
        self.world.borrow_mut().api_fails()
    }

    async fn read_verdict(&self, check: &Check) -> Result<Verdict, ()> {
        let id = check.runs.last().unwrap();
        Ok(Verdict::new(self.world.borrow().runs[id.parse::<usize>().unwrap()].state, id))
    }

    async fn send_status(
        &self,
        commit: &str,
        _: Option<Forge>,
        status: &Status,
        _: Option<&ShownStatus>,
    ) -> SendOutcome {
        let outcome = {
            let mut world = self.world.borrow_mut();
            let (fails, has_arrived) = (world.api_fails(), world.random.below(2) == 0);
            if !fails || has_arrived {
                let board = world.forge.board(commit, &status.place.branch);
                let name = status.name.trim_start_matches(PREFIX);
                world.set_status(&board, name, status.verdict.state);
            }
            if !fails || world.bug == Some(Bug::SendsEachStatusOnce) {
                SendOutcome::Accepted(String::new())
            } else if has_arrived || world.random.below(2) == 0 {
                SendOutcome::Postponed
            } else {
                SendOutcome::Rejected("bad credentials".to_owned())
            }
        };
        pause().await;
        outcome
    }
}

impl ComparisonHost for Cluster {
    type Error = ();

    async fn list_refs(&self) -> Result<Option<BTreeMap<String, String>>, ()> {
        let branches = self.world.borrow().forge.branches.clone();
        pause().await;
        if self.world.borrow_mut().api_fails() { Err(()) } else { Ok(Some(branches)) }
    }

    async fn list_requests(&self, _: bool) -> Option<PullRequestList> {
        let open = {
            let forge = &self.world.borrow().forge;
            forge.open_requests().map(|(index, _)| forge.describe(index)).collect()
        };
        pause().await;
        (!self.world.borrow_mut().api_fails())
            .then_some(PullRequestList { open, is_complete: true })
    }

    fn grace_period_ms(&self, _: &Event) -> Option<i64> {
        Some(0)
    }

    fn has_waiting_event(&self, event: &Event) -> bool {
        self.world.borrow().waiting.iter().any(|delivery| delivery.events[0].has_same_source(event))
    }

    async fn add_delivery(&self, delivery: Delivery) -> Result<bool, ()> {
        pause().await;
        Ok(self.world.borrow_mut().add_delivery(delivery))
    }
}

pub type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

impl Cluster {
    pub fn new(forge: Forge, seed: u64) -> Cluster {
        let mut world = World { random: Random(seed), ..World::default() };
        world.forge.kind = Some(forge);
        let repository = Repository { forge: Some(forge), ..Repository::default() };
        Cluster { world: RefCell::new(world), repository }
    }

    /// Rebuilds the memory of a leader from the replicated state.
    pub fn elect_leader(&self) {
        let if_unsettled = |checks: CommitChecks, _| (!checks.is_settled).then_some(checks.commit);
        let unsettled = complete(self.list(if_unsettled)).unwrap();
        let world = &mut *self.world.borrow_mut();
        world.log.push("a new leader begins".to_owned());
        world.comparison = Comparison::default();
        let waiting = world.waiting.iter().map(|delivery| &delivery.events[0]);
        let reruns = world.runs.iter().filter(|run| run.rerun_of.is_some()).map(|run| &run.event);
        let commits = waiting.chain(reruns).map(|event| event.commit.clone());
        world.due = commits.chain(unsettled.into_iter().flatten()).collect();
    }

    /// Processes the oldest waiting delivery. After an error, later ones overtake it.
    pub async fn process_delivery(&self) {
        let Some(delivery) = self.world.borrow().waiting.front().cloned() else { return };
        let result = self.process_event(&delivery, delivery.events[0].clone()).await;
        let mut world = self.world.borrow_mut();
        world.log.push(format!("processed {}: {result:?}", delivery.id));
        world.waiting.pop_front();
        world.due.insert(delivery.events[0].commit.clone());
        world.waiting.extend(result.is_err().then_some(delivery));
    }

    async fn process_event(&self, delivery: &Delivery, mut event: Event) -> Result<(), ()> {
        let is_open = correct_event(self, &mut event).await?.map(|current| current.is_open);
        let head_of = |branch: &str| self.world.borrow().forge.branches.get(branch).cloned();
        match event.kind {
            EventKind::Closed if is_open == Some(true) => return Ok(()),
            EventKind::Deleted if head_of(&event.target_branch).is_some() => return Ok(()),
            EventKind::Closed | EventKind::Deleted => return close(self, &event).await,
            _ => pause().await,
        }
        let age = match head_of(&event.source_branch).filter(|_| is_open != Some(false)) {
            Some(head) if head == event.commit => CommitAge::Latest,
            head => CommitAge::ReplacedBy(head.unwrap_or_default()),
        };
        if event.merge_group().is_some() {
            let has_bug = self.world.borrow().bug == Some(Bug::TakesEachQueueForMain);
            event.main_branch = if has_bug { "" } else { "main" }.to_owned();
        }
        let mut selection = Selection::begin(self, &delivery.id, &mut event, age).await?;
        let is_on_main = event.number.is_none() && event.target_branch == "main"
            || head_of("main").as_ref() == Some(&event.commit);
        selection.main_branch = is_on_main.then(|| "main".to_owned());
        selection.targets_main = event.target_branch == "main";
        if !event.main_branch.is_empty() {
            let is_required = |name: &str| {
                let World { forge, bug, .. } = &*self.world.borrow();
                match name.trim_start_matches(PREFIX) {
                    name if *bug == Some(Bug::SharesSummaryBetweenTargets) => name == SUMMARY,
                    name => forge.has_wildcard_rule || name == forge.summary_for(&event),
                }
            };
            selection.other_summaries =
                Some(find_other_summaries(self, &event, is_required).await?);
            let World { forge, bug, .. } = &*self.world.borrow();
            if forge.shares_summary_with_main(&event) && *bug != Some(Bug::LendsSummaryOfMainBranch)
            {
                selection.reserved_summaries.insert(SUMMARY.to_owned());
            }
        }
        if !event.is_own_code() {
            selection.coverage =
                Coverage::Unapproved(Verdict::new(CommitState::Held, "needs an approval"));
            return selection.finish(self).await;
        }
        selection.is_admitted = true;
        if self.world.borrow().forge.suppressed.contains(&event.commit) {
            selection.coverage = Coverage::Suppressed;
            return selection.finish(self).await;
        }
        let mut selected = {
            let forge = &self.world.borrow().forge;
            selection.reads.draft =
                forge.commits[&event.commit].iter().any(|(_, on)| *on == Trigger::Ready);
            selection.reads.changed_files = forge.commits[&event.commit]
                .iter()
                .any(|(_, on)| matches!(on, Trigger::SkippedFor(_) | Trigger::ChangedApi(_)));
            forge.select(&event)
        };
        let bug = self.world.borrow().bug;
        if self.changes_api(&event) {
            selected.push(("api", true));
        } else if event.number.is_none() && bug != Some(Bug::ForgetsFilteredFailures) {
            let unpassed = selection.carry_checks(&["api".to_owned()], true);
            selected.extend(unpassed.contains("api").then_some(("api", true)));
        }
        let named = event.named_run();
        if let Some(named) = &named {
            let forge = &self.world.borrow().forge;
            let mut names = forge.commits[&event.commit].iter().map(|(name, _)| *name);
            selected = Vec::from_iter(names.find(|name| name == named).map(|name| (name, true)));
        }
        selection.has_matches |=
            !selected.is_empty() && (named.is_none() || bug == Some(Bug::CountsRequestedRuns));
        selected.retain(|(name, _)| selection.find_equivalent_run(name).is_none());
        if event.selects_all() {
            selection.coverage = Coverage::Complete;
        }
        for (name, starts) in selected {
            if !starts {
                selection.add(name, Verdict::skipped("skipped"));
                continue;
            }
            let key = delivery.idempotency_key(&self.repository, &event, name);
            selection.add_run(name, run_id(self.world.borrow_mut().start_run(key, &event, name)));
            pause().await;
        }
        selection.finish(self).await
    }

    fn changes_api(&self, event: &Event) -> bool {
        let World { forge, bug, .. } = &*self.world.borrow();
        let processed =
            event.processed.as_ref().filter(|_| *bug != Some(Bug::TrustsPreviousCommitOfWebhook));
        !event.is_proposal()
            && forge.api_of(&event.commit).is_some()
            && forge.api_of(&event.commit) != forge.api_of(processed.unwrap_or(&event.before))
    }

    /// Examines one commit that is due.
    pub async fn send_statuses(&self) {
        let commit = {
            let world = &mut *self.world.borrow_mut();
            let Some(commit) = world.random.pick(&world.due).cloned() else { return };
            world.due.remove(&commit);
            commit
        };
        if synchronize(self, &commit).await.unwrap().progress != Progress::Agreed {
            self.world.borrow_mut().due.insert(commit);
        }
    }

    pub async fn poll_forge(&self) {
        let previous = self.world.borrow().comparison.clone();
        if let Ok(comparison) = compare(self, self, &previous, false).await {
            self.world.borrow_mut().comparison = comparison;
        }
    }

    /// Makes the first comparison. The webhooks from before are never sent.
    pub fn connect(&self) {
        complete(self.poll_forge());
        let forge = &mut self.world.borrow_mut().forge;
        forge.webhooks.clear();
        forge.first_branches = forge.branches.clone();
    }

    /// Delivers all webhooks, and works until nothing is left to do.
    pub fn settle(&self) {
        let webhooks = std::mem::take(&mut self.world.borrow_mut().forge.webhooks);
        webhooks.into_iter().for_each(|webhook| self.world.borrow_mut().receive(webhook));
        for _ in 0..1_000 {
            complete(self.send_statuses());
            complete(self.process_delivery());
            let world = self.world.borrow();
            if world.waiting.is_empty() && world.due.is_empty() {
                return;
            }
        }
        self.world.borrow_mut().violation = Some("the statuses never stop changing".to_owned());
    }
}
