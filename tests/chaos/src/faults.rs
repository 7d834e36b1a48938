//! Injects faults into coordinators: one after the other, and sometimes several at the same time.

use std::time::Duration;

use tenon_client::{Client, Options};
use tokio::time::{Instant, sleep, timeout};

use crate::Failure;
use crate::network::{Cut, Host};
use crate::processes::Processes;
use crate::random::Random;
use crate::users::Users;

/// Timeout for requesting the status of a node.
const ANSWER: Duration = Duration::from_millis(700);
/// The pause between searches for the leader. Each search opens a connection to every node.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time within which the cluster must elect a leader after all faults were repaired.
const RECOVERY: Duration = Duration::from_secs(60);
/// Maximum time to wait for the end of a run before the next fault is injected.
const PROGRESS: Duration = Duration::from_secs(6);

/// The status that a node reports about itself.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// The number of the node, starting at 1.
    pub node: usize,
    /// Whether the node considers itself the leader.
    pub leads: bool,
    /// The node's current Raft term.
    pub term: u64,
    /// The sequence number of the newest event that the node can return.
    pub last_seq: u64,
    /// The number of runs that have not ended.
    pub active_runs: u64,
}

/// Injects faults into coordinators, and counts them.
#[derive(Debug, Default)]
pub struct Harm {
    /// The number of nodes that were killed, including leaders.
    pub kills: usize,
    /// The number of leaders that were killed.
    pub leader_kills: usize,
    /// The number of nodes that were suspended and later resumed.
    pub stops: usize,
    /// The number of injected network failures.
    pub cuts: usize,
    /// The number of nodes that were stopped with SIGTERM and started again.
    pub restarts: usize,
    /// The time without a leader after each killed leader, in milliseconds.
    pub gaps: Vec<u64>,
}

impl std::fmt::Display for Harm {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Harm { kills, leader_kills, stops, cuts, restarts, .. } = self;
        write!(
            out,
            "{kills} kills ({leader_kills} of leaders), {stops} stops, {cuts} cuts, {restarts} restarts"
        )
    }
}

/// Returns the status of all nodes that respond.
pub async fn standings(processes: &Processes) -> Vec<NodeStatus> {
    let mut all = Vec::new();
    for node in &processes.nodes {
        if !processes.is_started(node.number) {
            continue;
        }
        let options = Options { deadline: ANSWER, attempt: ANSWER, ..Options::default() };
        let Ok(client) = Client::new(&[&node.url], options) else { continue };
        if let Ok(Ok(status)) = timeout(ANSWER, client.status()).await {
            all.push(NodeStatus {
                node: node.number,
                leads: status.role == "leader",
                term: status.term,
                last_seq: status.last_seq,
                active_runs: status.active_runs,
            });
        }
    }
    all
}

async fn leader(processes: &Processes) -> Option<usize> {
    let standings = standings(processes).await;
    let leaders = standings.iter().filter(|standing| standing.leads);
    leaders.max_by_key(|standing| standing.term).map(|standing| standing.node)
}

/// Waits until the cluster has a leader, and returns the number of its node.
pub async fn wait_for_leader(processes: &mut Processes) -> Result<usize, Failure> {
    let began = Instant::now();
    loop {
        let ended = processes.ended_by_themselves();
        if !ended.is_empty() {
            return Err(format!("ended by themselves: {}", ended.join(", ")));
        }
        if let Some(leader) = leader(processes).await {
            return Ok(leader);
        }
        if began.elapsed() > RECOVERY {
            let standings = standings(processes).await;
            return Err(format!("no leader within {} s: {standings:?}", RECOVERY.as_secs()));
        }
        sleep(LEADER_POLL_INTERVAL).await;
    }
}

impl Harm {
    /// Injects faults until the given number of leaders was killed.
    pub async fn until(
        &mut self,
        kills: usize,
        processes: &mut Processes,
        users: &Users,
        random: &mut Random,
    ) -> Result<(), Failure> {
        let mut round = 0;
        while self.leader_kills < kills {
            let leader = wait_for_leader(processes).await?;
            // In most rounds, inject a second fault while the first one is still in effect.
            if random.below(3) > 0 {
                progress(users).await;
            }
            round += 1;
            self.round(leader, processes, random).await?;
            if round % 10 == 0 {
                let (accepted, ended) = (users.acknowledged(), users.ended());
                println!("round {round}: {self}; {accepted} runs accepted, {ended} ended");
            }
        }
        Ok(())
    }

    /// Injects faults until this future is dropped. Between them, there is time in which the
    /// cluster can work.
    pub async fn for_ever(
        &mut self,
        processes: &mut Processes,
        random: &mut Random,
    ) -> Result<(), Failure> {
        loop {
            pause(random, 1000, 6000).await;
            let leader = wait_for_leader(processes).await?;
            self.round(leader, processes, random).await?;
        }
    }

    async fn round(
        &mut self,
        leader: usize,
        processes: &mut Processes,
        random: &mut Random,
    ) -> Result<(), Failure> {
        let count = processes.nodes.len();
        let any = random.among(count);
        match random.below(100) {
            0..50 => self.kill_leader(leader, processes, random).await,
            50..58 => {
                self.kill(any, any == leader, processes);
                pause(random, 0, 3000).await;
                processes.start_node(any)
            }
            58..63 => {
                // Kill all coordinators at once, as in a power failure.
                for node in 1..=count {
                    self.kill(node, node == leader, processes);
                }
                pause(random, 0, 1500).await;
                for node in 1..=count {
                    processes.start_node(node)?;
                    pause(random, 0, 300).await;
                }
                Ok(())
            }
            63..75 => {
                let node = if random.below(3) > 0 { leader } else { any };
                processes.remark(node, "stopped");
                processes.stop(node);
                self.stops += 1;
                // Wait longer than an election takes.
                pause(random, 1200, 4000).await;
                if random.below(3) == 0 {
                    // Another coordinator is now the leader. The suspended one also considers
                    // itself the leader when it resumes.
                    let next = wait_briefly(processes).await;
                    if let Some(next) = next.filter(|next| *next != node) {
                        self.kill(next, true, processes);
                        processes.go_on(node);
                        pause(random, 0, 1000).await;
                        return processes.start_node(next);
                    }
                }
                processes.go_on(node);
                Ok(())
            }
            75..93 => {
                let node = if random.below(3) > 0 { leader } else { any };
                self.cut(node, leader, processes, random).await
            }
            _ => {
                let node = if random.below(2) == 0 { leader } else { any };
                processes.remark(node, "asked to end");
                self.restarts += 1;
                processes.terminate(node);
                pause(random, 0, 500).await;
                processes.start_node(node)
            }
        }
    }

    async fn kill_leader(
        &mut self,
        leader: usize,
        processes: &mut Processes,
        random: &mut Random,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        self.kill(leader, true, processes);
        if random.below(4) == 0 {
            // Restart the leader before the others notice that it was down.
            return processes.start_node(leader);
        }
        let next = wait_briefly(processes).await;
        if next.is_some() {
            self.gaps.push(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX));
        }
        pause(random, 0, 2500).await;
        processes.start_node(leader)
    }

    fn kill(&mut self, node: usize, leads: bool, processes: &mut Processes) {
        processes.remark(node, "killed");
        if processes.kill(node) {
            self.kills += 1;
            self.leader_kills += usize::from(leads);
        }
    }

    async fn cut(
        &mut self,
        node: usize,
        leader: usize,
        processes: &mut Processes,
        random: &mut Random,
    ) -> Result<(), Failure> {
        use Cut::{Deaf, FromClients, FromPeers, Lossy, Mute, Off, Slow};
        let mut cuts = vec![Off, Off, FromPeers, FromPeers, Deaf, Mute, FromClients, Lossy];
        if processes.network.can_delay() {
            cuts.push(Slow);
        }
        let how = random.pick(&cuts).clone();
        processes.remark(node, &format!("cut: {how:?}"));
        processes.network.cut(Host::Node(node), &how)?;
        self.cuts += 1;
        pause(random, 500, 5000).await;
        if random.below(4) == 0 {
            // Kill the coordinator while it is disconnected.
            self.kill(node, node == leader && how != Off && how != FromPeers, processes);
            pause(random, 0, 500).await;
            processes.start_node(node)?;
            pause(random, 0, 1500).await;
        }
        processes.remark(node, "healed");
        processes.network.heal(Host::Node(node))
    }
}

/// Waits a few seconds for a leader. Returns `None` if there is still none.
async fn wait_briefly(processes: &Processes) -> Option<usize> {
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(8) {
        if let Some(leader) = leader(processes).await {
            return Some(leader);
        }
        sleep(LEADER_POLL_INTERVAL).await;
    }
    None
}

/// Waits until a run ends, or until a timeout. Without completed runs between the faults, the
/// cluster would have no data to lose.
async fn progress(users: &Users) {
    let (began, before) = (Instant::now(), users.ended());
    while users.ended() == before && began.elapsed() < PROGRESS {
        sleep(Duration::from_millis(50)).await;
    }
}

async fn pause(random: &mut Random, from: u64, to: u64) {
    sleep(Duration::from_millis(random.between(from, to))).await;
}
