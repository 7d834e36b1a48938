//! Applies the events of a repository to its stored state.
//!
//! Events can be lost, repeated and reordered. An event may therefore always add checks, but it only
//! removes any if the Git server or the forge confirms it.

use std::collections::{BTreeMap, BTreeSet};

use tenon_forge::{BranchSnapshot, CommitState, Event, EventKind, Forge, PullRequest, Repository};

use crate::carried_checks::{UnpassedChecks, find_unpassed_checks, register_carried_checks};
use crate::processed_commits::find_processed_commit;
use crate::state::{Check, CommitChecks, Coverage, EventFields, Head, Suite, Verdict};
use crate::store::{SNAPSHOT, Store, list_heads, read_commit, read_head, update_commit};

/// The maximum number of a commit's suites that are unapproved or no longer current.
const MAX_MINOR_SUITES: usize = 20;
/// The maximum number of commits that may be the head of one source, besides the confirmed one.
const MAX_UNCONFIRMED: usize = 20;

/// Whether the commit of an event is still the head of its source, according to the Git server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CommitAge {
    Latest,
    /// The branch has moved to the commit with this ID. The ID is empty if the branch is gone.
    ReplacedBy(String),
    /// The server was not asked, or its information may be out of date.
    #[default]
    Unknown,
}

/// The forge's view of pull requests.
pub trait PullRequests: Store {
    /// Returns the current state of a pull request, or `None` if the forge does not reveal it.
    fn fetch_request(
        &self,
        number: u64,
    ) -> impl Future<Output = Result<Option<PullRequest>, Self::Error>>;
}

/// Asks the forge about a pull request if an event contradicts the stored state, and gives the event
/// the current target. Returns the forge's answer, unless the event is newer.
pub async fn correct_event<S: PullRequests>(
    store: &S,
    event: &mut Event,
) -> Result<Option<PullRequest>, S::Error> {
    let Some(number) = event.number else { return Ok(None) };
    let (head, _) = read_head(store, event).await?;
    let (checks, _) = read_commit(store, &event.commit).await?;
    let has_other_target = |known: &Event| known.target_branch != event.target_branch;
    let suite = checks.suite_of(event);
    let contradicts = match &head {
        Some(_) if event.kind == EventKind::Closed => true,
        Some(head) => {
            has_other_target(&head.event)
                || suite.is_some_and(|suite| has_other_target(&suite.event))
        }
        None => suite.is_some() && event.kind != EventKind::Closed,
    };
    if !contradicts {
        return Ok(None);
    }
    let current = store.fetch_request(number).await?;
    let current = current.filter(|current| current.event.updated_at >= event.updated_at);
    if let Some(current) = &current {
        event.target_branch.clone_from(&current.event.target_branch);
        event.main_branch.clone_from(&current.event.main_branch);
        event.labels.clone_from(&current.event.labels);
        event.is_draft = current.event.is_draft;
    }
    Ok(current)
}

/// Records that a pull request was closed, or that a branch or tag was deleted.
pub async fn close<S: Store>(store: &S, event: &Event) -> Result<(), S::Error> {
    // Without the head, a comparison would use the snapshot, and miss a branch that is created again.
    while event.kind == EventKind::Deleted
        && let Some((mut snapshot, version)) = store.read::<BranchSnapshot>(SNAPSHOT).await?
        && snapshot.branches.remove(&event.target_branch).is_some()
        && !store.write(SNAPSHOT, Some(&snapshot), version).await?
    {}
    loop {
        let (head, version) = read_head(store, event).await?;
        let mut commits: BTreeSet<&String> = head.iter().flat_map(Head::commits).collect();
        commits.extend(event.has_full_commit().then_some(&event.commit));
        for commit in commits {
            retire(store, event, commit).await?;
        }
        if version == 0 || store.write::<Head>(&event.source_key(), None, version).await? {
            return Ok(());
        }
    }
}

/// Returns the open pull requests to a branch that are allowed to start runs.
pub async fn find_requests_to<S: Store>(store: &S, branch: &str) -> Result<Vec<Event>, S::Error> {
    let heads = list_heads(store).await?.into_iter().filter(|(head, _)| head.is_admitted);
    let events = heads.map(|(head, _)| head.event);
    Ok(events.filter(|event| event.number.is_some() && event.target_branch == branch).collect())
}

/// Makes pull requests pending whose target was deleted. Gitea gives them a new one without a webhook.
pub async fn await_new_targets<S: Store>(store: &S, requests: &[Event]) -> Result<(), S::Error> {
    for request in requests {
        let change = |checks: &mut CommitChecks| {
            if let Some(suite) = checks.suite_of_mut(request) {
                suite.coverage = Coverage::Partial;
                // The new target is unknown, so the common summary becomes pending.
                suite.event.main_branch.clear();
            }
        };
        update_commit(store, &request.commit, change).await?;
    }
    Ok(())
}

/// Returns the open pull requests to a branch for which path filters have skipped a check.
pub async fn find_filtered_requests_to<S: Store>(
    store: &S,
    branch: &str,
) -> Result<Vec<Event>, S::Error> {
    let mut filtered = Vec::new();
    for request in find_requests_to(store, branch).await? {
        let (checks, _) = read_commit(store, &request.commit).await?;
        let mut own = checks.suite_of(&request).into_iter().flat_map(|suite| suite.checks.values());
        if own.any(|check| check.verdict.is_skipped) {
            filtered.push(request);
        }
    }
    Ok(filtered)
}

/// Makes pull requests pending until a comparison has selected their checks again. Their runs stay valid.
pub async fn await_new_selection<S: Store>(store: &S, requests: &[Event]) -> Result<(), S::Error> {
    for request in requests {
        let change = |checks: &mut CommitChecks| {
            let suite = checks.suite_of_mut(request);
            if let Some(suite) = suite.filter(|suite| suite.coverage == Coverage::Complete) {
                suite.coverage = Coverage::Partial;
            }
        };
        update_commit(store, &request.commit, change).await?;
    }
    Ok(())
}

/// Records that a commit is no longer the head of an event's source.
async fn retire<S: Store>(store: &S, event: &Event, commit: &str) -> Result<(), S::Error> {
    let change = |checks: &mut CommitChecks| {
        if let Some(suite) = checks.suite_of_mut(event) {
            suite.is_current = false;
        }
    };
    update_commit(store, commit, change).await.map(drop)
}

/// The checks that one event selects. [`Selection::finish`] stores all of them at once, so that no
/// status is derived from a part of them.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub(crate) event: Event,
    pub(crate) delivery: String,
    pub(crate) is_current: bool,
    /// The checks of earlier events that stay valid.
    pub(crate) earlier: BTreeMap<String, Check>,
    pub(crate) unpassed: UnpassedChecks,
    pub age: CommitAge,
    pub forge: Option<Forge>,
    /// The name of the main branch, if the commit is or was its head.
    pub main_branch: Option<String>,
    /// Whether a force push has removed the commit from the main branch.
    pub has_left_main: bool,
    pub is_admitted: bool,
    pub coverage: Coverage,
    /// The description of the approval that the event brings.
    pub approval: Option<String>,
    pub targets_main: bool,
    /// See [`Suite::other_summaries`]. `None` if the forge was not asked.
    pub other_summaries: Option<BTreeSet<String>>,
    /// See [`Suite::reserved_summaries`]. Only stored together with `other_summaries`.
    pub reserved_summaries: BTreeSet<String>,
    /// Whether the trigger of a PipelineRun matches the source, at least for other changed files.
    pub has_matches: bool,
    pub reads: EventFields,
    /// Whether the checks for this state of the source were already selected, or rejected.
    pub is_repetition: bool,
    pub checks: BTreeMap<String, Check>,
    /// See [`Head::pipelines`].
    pub pipelines: Option<BTreeSet<String>>,
    /// An open pull request to which a push has left some of its runs.
    pub request: Option<Event>,
}

impl Selection {
    /// Begins the selection for an event of a delivery. For a pull request, also sets
    /// [`Event::first`], which decides whether its PipelineRuns start again. For a push, sets
    /// [`Event::processed`].
    pub async fn begin<S: Store>(
        store: &S,
        delivery: &str,
        event: &mut Event,
        age: CommitAge,
    ) -> Result<Selection, S::Error> {
        event.processed = find_processed_commit(store, delivery, event, &age).await?;
        let (head, _) = read_head(store, event).await?;
        let unpassed = find_unpassed_checks(store, event, head.as_ref()).await?;
        let is_known_head = head.iter().flat_map(Head::commits).any(|id| *id == event.commit);
        let is_current = is_known_head || !matches!(age, CommitAge::ReplacedBy(_));
        let (checks, _) = read_commit(store, &event.commit).await?;
        let suite =
            checks.suite_of(event).filter(|suite| is_valid(suite, store.repository(), event));
        let continued = suite.filter(|suite| {
            let becomes_ready = suite.reads.draft && suite.event.is_draft && !event.is_draft;
            !becomes_ready && (suite.is_current || !is_current)
        });
        if event.number.is_some() {
            event.first = match continued {
                Some(suite) => suite.round.clone(),
                None => format!("{delivery} {}", event.target_branch),
            };
        }
        let mut earlier = continued.map(|suite| suite.checks.clone()).unwrap_or_default();
        earlier.retain(|_, check| event.number.is_none() || check.round == event.first);
        let is_decided = |suite: &Suite| match &suite.coverage {
            Coverage::Unapproved(verdict) => verdict.is_final(),
            coverage => *coverage == Coverage::Complete,
        };
        Ok(Selection {
            is_repetition: suite.is_some_and(|suite| is_decided(suite) && suite.covers(event)),
            event: event.clone(),
            delivery: delivery.to_owned(),
            is_current,
            earlier,
            unpassed,
            age,
            main_branch: head
                .filter(|head| head.is_main)
                .map(|head| head.event.target_branch)
                .or(checks.main_branch),
            ..Selection::default()
        })
    }

    /// Returns the run that owns a check, if an earlier event has started one for the same target.
    pub fn earlier_run(&self, name: &str) -> Option<&str> {
        self.earlier.get(name)?.runs.last().map(String::as_str)
    }

    /// Returns the run that another delivery has started for the same state of a pull request, unless
    /// the event asks for new runs. Unlike an idempotency key, this does not expire.
    pub fn find_equivalent_run(&self, name: &str) -> Option<&str> {
        let is_of_other = self.earlier.get(name)?.delivery != self.delivery;
        self.earlier_run(name)
            .filter(|_| is_of_other && self.event.number.is_some() && !self.event.anew)
    }

    /// Adds a check that has no run, and returns it.
    pub fn add(&mut self, name: &str, verdict: Verdict) -> &mut Check {
        let check = Check {
            delivery: self.delivery.clone(),
            round: self.event.first.clone(),
            verdict,
            ..Check::default()
        };
        self.checks.entry(name.to_owned()).insert_entry(check).into_mut()
    }

    /// Adds a check that a run owns, and returns it.
    pub fn add_run(&mut self, name: &str, run: String) -> &mut Check {
        let check = self.add(name, Verdict::default());
        check.runs.push(run);
        check
    }

    /// Stores the checks, and moves the head of the source.
    pub async fn finish<S: Store>(&self, store: &S) -> Result<(), S::Error> {
        // This comes first, so that the results of a push never look like those of its pull requests.
        for mut request in self.find_pushed_requests(store).await? {
            let (checks, _) = read_commit(store, &request.commit).await?;
            if !checks.suite_of(&request).is_some_and(|suite| suite.is_current) {
                let expected =
                    Selection::begin(store, &self.delivery, &mut request, CommitAge::Latest);
                Selection { is_admitted: true, ..expected.await? }.store(store).await?;
            }
        }
        self.store(store).await
    }

    /// Returns the open pull requests that get a new commit with this push.
    async fn find_pushed_requests<S: Store>(&self, store: &S) -> Result<Vec<Event>, S::Error> {
        // Without a list of pull requests, a lost webhook would keep the branch pending forever.
        let can_poll = store.repository().forge.is_some_and(Forge::lists_pull_requests);
        if self.event.kind != EventKind::Push || self.age != CommitAge::Latest || !can_poll {
            return Ok(Vec::new());
        }
        let heads = list_heads(store).await?.into_iter().filter(|(head, _)| head.is_admitted);
        let requests = heads.map(|(head, _)| head.event).chain(self.request.clone());
        let is_pushed = |request: &Event| {
            request.number.is_some()
                && request.is_on_own_branch
                && request.source_branch == self.event.target_branch
        };
        let with_commit = |request| Event { commit: self.event.commit.clone(), ..request };
        Ok(requests.filter(is_pushed).map(with_commit).collect())
    }

    async fn store<S: Store>(&self, store: &S) -> Result<(), S::Error> {
        let event = &self.event;
        let (known, _) = read_head(store, event).await?;
        let has_suite = self.needs_suite(&read_commit(store, &event.commit).await?.0);
        if has_suite {
            // The head lists the commit first, so that a current suite can always be found and retired.
            if known.iter().flat_map(Head::commits).all(|commit| *commit != event.commit) {
                self.store_head(store, false).await?;
            }
            let change = |checks: &mut CommitChecks| {
                self.apply(checks, store.repository());
                (checks.changed_ms, checks.is_dormant) = (store.now_ms(), false);
            };
            register_carried_checks(store, self).await?;
            update_commit(store, &event.commit, change).await?;
        }
        self.store_head(store, self.age == CommitAge::Latest).await
    }

    /// Adds the commit to the head of its source. If it `is_confirmed`, retires all other commits.
    async fn store_head<S: Store>(&self, store: &S, is_confirmed: bool) -> Result<(), S::Error> {
        if !self.is_current {
            return Ok(());
        }
        let event = &self.event;
        loop {
            let (known, version) = read_head(store, event).await?;
            let mut head = self.move_head(known.clone(), is_confirmed, store.repository());
            for former in known.iter().flat_map(Head::commits).collect::<Vec<_>>() {
                if head.commits().all(|commit| commit != former) {
                    retire(store, event, former).await?;
                }
            }
            if known.as_ref() == Some(&head) {
                return Ok(());
            }
            head.changed_ms = store.now_ms();
            if store.write(&event.source_key(), Some(&head), version).await? {
                return Ok(());
            }
        }
    }

    fn move_head(&self, known: Option<Head>, is_confirmed: bool, repository: &Repository) -> Head {
        let commit = &self.event.commit;
        let was_admitted =
            known.as_ref().is_some_and(|head| head.is_admitted && head.event.commit == *commit);
        let mut head = match known {
            Some(head) if is_confirmed => Head { unconfirmed: [].into(), ..head },
            Some(mut head) if head.event.commit != *commit => {
                if head.unconfirmed.len() >= MAX_UNCONFIRMED {
                    head.unconfirmed.pop_first();
                }
                head.unconfirmed.insert(commit.clone());
                return head;
            }
            known => known.unwrap_or_default(),
        };
        let earlier = std::mem::replace(&mut head.event, self.event.to_state());
        if self.event.number.is_some() && head.event.author_name.is_empty() {
            // The event of a command does not name the author of its pull request.
            let Event { author, author_name, author_account, page, .. } = earlier;
            head.event = Event { author, author_name, author_account, page, ..head.event };
        }
        if self.event.kind == EventKind::Push && self.event.reports_state() {
            head.untested_since = self.find_untested_base();
        }
        head.registration = repository.registration();
        (head.is_main, head.is_admitted, head.is_baseline) =
            (self.is_main(), self.is_admitted || was_admitted, false);
        if head.is_main && self.pipelines.is_some() {
            head.pipelines.clone_from(&self.pipelines);
        }
        head
    }

    /// Returns the commit with which the next push must be compared, unless that is this one.
    fn find_untested_base(&self) -> Option<String> {
        matches!(self.coverage, Coverage::Failed(_) | Coverage::Suppressed)
            .then(|| self.event.processed.as_ref().unwrap_or(&self.event.before).clone())
    }

    fn is_main(&self) -> bool {
        self.event.kind == EventKind::Push
            && self.main_branch.as_ref() == Some(&self.event.target_branch)
    }

    /// Returns `false` for a push that needs no checks, and changes nothing for other sources.
    fn needs_suite(&self, checks: &CommitChecks) -> bool {
        self.event.is_proposal()
            || self.is_main()
            || !self.checks.is_empty()
            || matches!(self.coverage, Coverage::Failed(_) | Coverage::Suppressed)
            || checks.suite_of(&self.event).is_some()
    }

    pub(crate) fn apply(&self, checks: &mut CommitChecks, repository: &Repository) {
        let prefix = repository.commit_status_name(None);
        if checks.prefix != prefix {
            // Branch protection may still require the old names, so they must not count as unneeded.
            checks.shown.retain(|_, shown| shown.name == checks.prefix);
            checks.prefix = prefix;
        }
        checks.forge = checks.forge.or(repository.forge).or(self.forge);
        if self.has_left_main {
            checks.main_branch = None;
        } else if self.main_branch.is_some() {
            checks.main_branch.clone_from(&self.main_branch);
        }
        let empty = Suite {
            event: self.event.to_state(),
            registration: repository.registration(),
            lacks_matches: true,
            ..Suite::default()
        };
        if checks.suite_of(&self.event).is_none() {
            let is_minor = |suite: &Suite| !suite.is_current || !suite.is_admitted;
            let minor = checks.suites.iter().enumerate().filter(|(_, suite)| is_minor(suite));
            if minor.clone().count() >= MAX_MINOR_SUITES
                && let Some((oldest, _)) = minor.min_by_key(|(_, suite)| suite.is_admitted)
            {
                checks.suites.remove(oldest);
            }
            checks.suites.push(empty.clone());
        }
        let Some(suite) = checks.suite_of_mut(&self.event) else { return };
        if !is_valid(suite, repository, &self.event) {
            *suite = Suite { is_admitted: suite.is_admitted, ..empty };
        } else if self.is_current && !suite.is_current && self.event.number.is_some() {
            // The pull request has returned to this commit, whose runs may have been cancelled.
            suite.coverage = Coverage::Partial;
        }
        self.apply_coverage(suite);
        self.apply_checks(suite);
        suite.round.clone_from(&self.event.first);
        suite.is_current = self.is_current;
        suite.is_admitted |= self.is_admitted;
        suite.targets_main |= self.targets_main;
        suite.lacks_matches &= !self.has_matches;
        if let Some(names) = &self.other_summaries {
            suite.other_summaries.clone_from(names);
            suite.reserved_summaries.clone_from(&self.reserved_summaries);
        }
        if self.reads != EventFields::default() {
            suite.reads = self.reads;
        }
    }

    fn apply_coverage(&self, suite: &mut Suite) {
        let event = &self.event;
        let was_unapproved = matches!(suite.coverage, Coverage::Unapproved(_));
        // A comment can answer a pending status from before the repository was removed and added.
        if self.approval.is_some() && (was_unapproved || event.is_comment() && !event.is_own_code())
        {
            suite.approval.clone_from(&self.approval);
        }
        let is_repetition = suite.coverage == Coverage::Complete && suite.covers(event);
        let replaces = match &self.coverage {
            // An approval or a retry has removed the obstacle, but the selection is still missing.
            Coverage::Partial if was_unapproved => self.approval.is_some(),
            Coverage::Partial => {
                matches!(suite.coverage, Coverage::Failed(_)) && suite.delivery == self.delivery
            }
            Coverage::Complete => true,
            _ => !is_repetition,
        };
        if replaces {
            let earlier = std::mem::replace(&mut suite.event, event.to_state());
            if suite.coverage == Coverage::Complete && self.coverage == Coverage::Complete {
                suite.event.is_draft &= earlier.is_draft;
            }
            suite.coverage.clone_from(&self.coverage);
            suite.delivery.clone_from(&self.delivery);
        } else if event.adds_label() && self.coverage == Coverage::Partial {
            suite.event.labels.clone_from(&event.labels);
        }
    }

    fn apply_checks(&self, suite: &mut Suite) {
        if self.coverage == Coverage::Complete && self.event.anew {
            // A person has asked for a new selection, which reports the errors that remain.
            let is_error =
                |check: &Check| check.runs.is_empty() && check.verdict.state == CommitState::Failed;
            suite.checks.retain(|_, check| !is_error(check));
        }
        // An earlier attempt of this delivery has announced runs that could not start yet.
        suite.checks.retain(|_, check| {
            let is_announced = check.runs.is_empty() && !check.verdict.is_final();
            if !is_announced || check.delivery != self.delivery {
                return true;
            }
            if let Coverage::Failed(error) = &self.coverage {
                check.verdict.clone_from(error);
            }
            check.verdict.is_final() || self.coverage != Coverage::Complete
        });
        for (name, check) in &self.checks {
            let replaces = suite.checks.get(name).is_none_or(|known| match check.runs.first() {
                _ if !known.carried_from.is_empty() => true,
                Some(_) if !check.carried_from.is_empty() => known.runs.is_empty(),
                // Run IDs are sorted by time. A repeated event finds a run that exists already.
                Some(run) => known.runs.first() < Some(run),
                None if check.verdict.is_skipped => false,
                None => known.runs.is_empty() || self.event.anew || known.round != check.round,
            });
            if replaces {
                // The run for a draft may do less, so it must start again when the draft is ready.
                suite.event.is_draft |= self.event.is_draft;
                suite.checks.insert(name.clone(), check.clone());
            }
        }
    }
}

/// Returns whether the checks of a suite also apply to a later event of its source.
fn is_valid(suite: &Suite, repository: &Repository, event: &Event) -> bool {
    repository.accepts(&suite.registration) && suite.event.target_branch == event.target_branch
}
