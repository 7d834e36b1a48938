//! Random histories of a repository with lost, repeated and reordered webhooks, errors of the API and
//! changes of the leader. `TENON_HISTORIES=FIRST..END` selects seeds instead of a time limit.

use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use tenon_forge::{CommitState, Forge};

use crate::forge::Trigger;
use crate::leader::{Bug, Cluster, Task, World, complete};

const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The number of choices in [`World::act_as_user`]. The seed of a history selects one that it prefers.
const ACTIONS: u64 = 21;
const MAX_STEPS: u64 = 120;
const TOPICS: [&str; 3] = ["a", "b", "c"];
/// Pull requests to the last target are stacked on that of this topic.
const TARGETS: [&str; 3] = ["main", "release", "a"];
const QUEUE_PREFIXES: [&str; 2] = ["gh-readonly-queue", "gitea-merge-queue"];

impl World {
    fn random_commit(&mut self, branch: &str) -> String {
        let mut pipelines = vec![
            ("test", Trigger::Push),
            ("build", Trigger::Push),
            ("slow", Trigger::Ready),
            ("e2e", Trigger::Label),
        ];
        pipelines.retain(|_| self.random.below(2) == 0);
        for (name, target) in
            ["test", "docs"].into_iter().flat_map(|name| TARGETS.map(|target| (name, target)))
        {
            match self.random.below(4) {
                0 => {}
                1 => pipelines.push((name, Trigger::SkippedFor(target))),
                _ => pipelines.push((name, Trigger::Request(target))),
            }
        }
        if self.random.below(5) == 0 {
            pipelines = vec![("test", Trigger::Push), ("docs", Trigger::Request("pages"))];
        }
        let of_parent = self.forge.branches.get(branch).and_then(|head| self.forge.api_of(head));
        let unchanged = of_parent.filter(|_| self.random.below(2) == 0);
        pipelines.push(("api", Trigger::ChangedApi(unchanged.unwrap_or(self.forge.commits.len()))));
        self.forge.commit(&pipelines)
    }

    /// Lets a user change the repository. Returns `None` if the chosen change is not possible.
    fn act_as_user(&mut self, seed: u64) -> Option<()> {
        let topic = self.random.pick(TOPICS)?;
        let target = self.random.pick(TARGETS)?;
        let open = self.random.pick(self.forge.open_requests()).map(|(index, _)| index);
        let sent = self.forge.webhooks.len();
        let any = self.random.below(ACTIONS as usize) as u64;
        match self.random.pick([any, any, seed % ACTIONS])? {
            0 | 1 => {
                let commit = self.random_commit(topic);
                self.forge.push(topic, Some(&commit));
            }
            2 | 3 => {
                let commit = self.random.pick(self.forge.commits.keys())?.clone();
                self.forge.push(topic, Some(&commit));
            }
            4..=6 => {
                let branches = self.forge.branches.keys().filter(|name| !name.contains('/'));
                let branch = self.random.pick(branches)?.clone();
                self.forge.open(&branch, target, self.random.below(4) == 0);
            }
            7..=9 => self
                .forge
                .change(open?, |request| target.clone_into(&mut request.event.target_branch)),
            10 => self.forge.change(open?, |request| request.event.is_draft = false),
            11 => self.forge.change(open?, |request| request.event.labels = vec!["e2e".to_owned()]),
            12 | 13 => {
                let index = self.random.pick(0..self.forge.requests.len())?;
                self.forge.change(index, |request| request.is_open = !request.is_open);
            }
            14 | 19 => self.forge.comment(open?, self.random.pick(["", "test", "docs"])?),
            15 => {
                let commit = self.random_commit("main");
                self.forge.push("main", Some(&commit));
            }
            16 => self.forge.stack(open?)?,
            17 if self.forge.kind != Some(Forge::GitLab) => {
                let (index, commit) = (open?, self.random_commit(topic));
                self.forge.enqueue(index, self.random.pick(QUEUE_PREFIXES)?, &commit);
            }
            17 | 18 => {
                let group = self.random.pick(self.forge.list_groups())?;
                self.forge.push(&group.target_branch, None);
            }
            _ => self.forge.push(topic, None),
        }
        for position in sent..self.forge.webhooks.len() {
            let event = self.forge.webhooks[position].0.clone();
            self.note("happened", &event);
        }
        Some(())
    }

    fn deliver_webhook(&mut self) -> Option<()> {
        let any = self.random.pick(0..self.forge.webhooks.len())?;
        let webhook = self.forge.webhooks.remove(self.random.pick([0, any])?);
        match self.random.below(8) {
            0 => return None,
            1 => self.forge.webhooks.push(webhook.clone()),
            _ => {}
        }
        self.receive(webhook);
        Some(())
    }

    fn end_any_run(&mut self) -> Option<()> {
        let active = (0..self.runs.len()).filter(|run| !self.runs[*run].state.is_final());
        let index = self.random.pick(active)?;
        let state = match self.random.below(8) {
            0 => CommitState::Failed,
            1 => CommitState::Cancelled,
            _ => CommitState::Succeeded,
        };
        self.end_run(index, state);
        Some(())
    }

    fn rerun_any_run(&mut self) -> Option<()> {
        let run = self.random.pick(&self.runs)?;
        let latest = self.latest_run(&run.event, &run.pipeline)?;
        self.runs[latest].state.is_final().then(|| self.rerun(latest))
    }

    /// Moves the target of a green merge group to its commit.
    fn merge_green_group(&mut self) -> Option<()> {
        let mut groups = self.forge.list_groups().into_iter();
        let group = groups.find(|group| self.forge.is_mergeable(group))?;
        self.note("merged", &group);
        self.forge.push(group.merge_target()?, Some(&group.commit));
        self.forge.push(&group.target_branch, None);
        Some(())
    }

    /// Merges a green pull request, in half of the cases by a fast-forward. Those with odd numbers have no automatic merge, and stay open.
    fn merge_on_green(&mut self) -> Option<()> {
        let (index, request) = self.forge.open_requests().find(|(index, request)| {
            index % 2 == 0 && !request.event.is_draft && self.forge.is_mergeable(&request.event)
        })?;
        let event = request.event.clone();
        self.note("merged", &event);
        self.forge.change(index, |request| request.is_open = false);
        let commit = if self.random.below(2) == 0 {
            event.commit
        } else {
            self.random_commit(&event.target_branch)
        };
        self.forge.push(&event.target_branch, Some(&commit));
        Some(())
    }
}

/// Plays one history, and returns its first violation with the log.
fn play(seed: u64, bug: Option<Bug>) -> Option<String> {
    let cluster =
        Cluster::new(if seed.is_multiple_of(3) { Forge::GitLab } else { Forge::GitHub }, seed);
    let world = || cluster.world.borrow_mut();
    world().bug = bug;
    world().forge.has_old_rule = seed.is_multiple_of(5);
    world().forge.has_named_main_rule = seed.is_multiple_of(10);
    let first = world().random_commit("a");
    world().forge.push("a", Some(&first));
    if seed % 4 < 2 {
        for _ in 0..6 {
            world().act_as_user(seed);
        }
        world().log.push("the repository is connected".to_owned());
        cluster.connect();
    } else {
        let forge = std::mem::take(&mut world().forge);
        cluster.connect();
        world().forge = forge;
    }
    world().has_api_errors = true;
    let mut tasks: [Option<Task<'_>>; 3] = [None, None, None];
    for _ in 0..20 + seed % (MAX_STEPS - 19) {
        let choice = world().random.below(40);
        match choice {
            0..=7 => _ = world().act_as_user(seed),
            8..=20 => _ = world().deliver_webhook(),
            21..=35 => _ = world().end_any_run(),
            36 | 37 => _ = world().rerun_any_run(),
            38 => tasks[2] = Some(Box::pin(cluster.poll_forge())),
            _ => {
                tasks = [None, None, None];
                cluster.elect_leader();
            }
        }
        let turns = world().random.below(40);
        for _ in 0..turns {
            tasks[0].get_or_insert_with(|| Box::pin(cluster.process_delivery()));
            tasks[1].get_or_insert_with(|| Box::pin(cluster.send_statuses()));
            let chosen = world().random.pick([0, 0, 1, 1, 1, 2])?;
            let mut context = Context::from_waker(Waker::noop());
            tasks[chosen].take_if(|task| task.as_mut().poll(&mut context).is_ready());
        }
        let borrowed = world().find_borrowed_summary();
        let borrowed = borrowed.or_else(|| world().find_unmatched_summary());
        let violation = world().violation.take();
        world().violation = violation.or(borrowed);
        world().merge_on_green();
        world().merge_green_group();
        if world().violation.is_some() {
            break;
        }
    }
    if world().violation.is_none() {
        world().log.push("the faults stop".to_owned());
        world().has_api_errors = false;
        tasks.into_iter().flatten().for_each(complete);
        for _ in 0..2 {
            cluster.settle();
            world().forge.time += 1;
            complete(cluster.poll_forge());
        }
        cluster.settle();
        while world().end_any_run().is_some() {}
        cluster.settle();
    }
    let world = cluster.world.borrow();
    let violation = world.violation.clone().or_else(|| world.find_wrong_status());
    let violation = violation.or_else(|| world.find_forgotten_failure());
    let violation = violation.or_else(|| world.find_untested_change())?;
    Some(format!("{}\nseed {seed}: {violation}", world.log.join("\n")))
}

#[test]
fn no_history_makes_a_failing_commit_mergeable_or_leaves_a_wrong_status() {
    let selected = std::env::var("TENON_HISTORIES").ok();
    let (first, end) = selected.as_deref().unwrap_or("0..100000").split_once("..").unwrap();
    let start = Instant::now();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        if selected.is_none() && start.elapsed() > TIME_LIMIT {
            return println!("played the seeds 0..{seed}");
        }
        if let Some(violation) = play(seed, None) {
            panic!("{violation}");
        }
    }
}

#[test]
fn the_histories_find_deliberate_bugs() {
    // Some bugs need the rules or the preferred action of certain seeds. A rare one begins at a known seed.
    let mut missed = Vec::new();
    for (bug, first, step) in [
        (Bug::IgnoresWaitingDeliveries, 0, 1),
        (Bug::TrustsLateWebhooks, 11_769, ACTIONS),
        (Bug::SendsEachStatusOnce, 0, 1),
        (Bug::ForgetsReruns, 0, 1),
        (Bug::SharesSummaryBetweenTargets, 0, 1),
        (Bug::TrustsPreviousCommitOfWebhook, 15, ACTIONS),
        (Bug::LendsSummaryOfMainBranch, 5, 30),
        (Bug::CountsRequestedRuns, 14, ACTIONS),
        (Bug::ForgetsFilteredFailures, 0, 1),
        (Bug::TakesEachQueueForMain, 17, ACTIONS),
    ] {
        match (0..2_000).find_map(|index| play(first + index * step, Some(bug))) {
            Some(found) => println!("{bug:?}: {}", found.lines().last().unwrap()),
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "{missed:?} were not found");
}
