//! Random histories of a connected organisation, against the whole service with real Git. They have
//! stacked pull requests, path filters, lost webhooks and new leaders. A history takes seconds, so
//! `tenon-checks` plays many more against the decisions alone. `TENON_HISTORIES=FIRST..END` selects seeds.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Mutex;
use std::time::Duration;

use tenon_forge::{Connection, Delivery, Forge, SelectionRule};
use tenon_replica::wall_clock::now;
use tenon_service::object_keys::{branches_key, delivery_key};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::cluster::MemoryCluster;
use super::gitea::{Gitea, Request};
use super::{TEST_TIMEOUT, wait_until};
use crate::repositories::organisations::connection_key;

const STEPS: usize = 12;
const FILES: [&str; 2] = ["api/code", "README.md"];

/// Returns a PipelineRun for changes of `api/`. It fails without an agent, because an index is too large.
fn failing_run(name: &str, event: &str) -> String {
    let key = "pipelinesascode.tekton.dev";
    format!(
        "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: {name}
  annotations: {{{key}/on-event: {event}, {key}/on-target-branch: '*', {key}/on-path-change: 'api/**'}}
spec:
  params: [{{name: list, value: [a]}}]
  pipelineSpec:
    params: [{{name: list, type: array}}]
    tasks:
    - {{name: t, params: [{{name: p, value: '$(params.list[1])'}}], taskSpec: {{steps: [{{image: a}}]}}}}
"
    )
}

/// A seeded generator of random numbers.
struct Random(DefaultHasher);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        limit.hash(&mut self.0);
        (self.0.finish() % limit as u64) as usize
    }

    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len())))
    }
}

/// Opens a pull request to the main branch, or one on top of the newest pull request.
fn open(gitea: &mut Gitea, random: &mut Random) -> Option<()> {
    let parent = gitea.requests.iter().rfind(|request| request.is_open && random.below(4) > 0);
    let target = parent.map_or("main", |request| &request.branch).to_owned();
    let branch = format!("topic-{}", gitea.requests.len() + 1);
    gitea.commit(&target, &branch, random.pick(FILES)?);
    gitea.requests.push(Request { branch, target, is_open: true });
    gitea.announce(gitea.requests.len() - 1);
    Some(())
}

fn pick_stacked(gitea: &Gitea, random: &mut Random) -> Option<usize> {
    let requests = gitea.requests.iter().enumerate();
    let stacked = requests.filter(|(_, request)| request.is_open && request.target != "main");
    random.pick(stacked).map(|(index, _)| index)
}

fn retarget(gitea: &mut Gitea, random: &mut Random) -> Option<()> {
    let index = pick_stacked(gitea, random)?;
    "main".clone_into(&mut gitea.requests[index].target);
    gitea.announce(index);
    Some(())
}

/// Merges a green pull request into its parent, whose head it then becomes.
fn fast_forward(gitea: &mut Gitea, random: &mut Random) -> Option<()> {
    let index = pick_stacked(gitea, random)?;
    let request = &gitea.requests[index];
    (gitea.summary(request) == Some("success")).then_some(())?;
    let (target, commit) = (request.target.clone(), gitea.branches[&request.branch].clone());
    gitea.requests[index].is_open = false;
    gitea.announce(index);
    gitea.push(&target, commit);
    Some(())
}

fn act(gitea: &mut Gitea, random: &mut Random) -> Option<()> {
    match random.below(6) {
        0 => open(gitea, random),
        1 => retarget(gitea, random),
        2 => fast_forward(gitea, random),
        _ => random.pick(FILES).map(|file| gitea.commit("main", "main", file)),
    }
}

/// Returns the first thing that the cluster still has to do. `first` is the head of the main branch
/// when it was connected.
fn find_omission(gitea: &Gitea, cluster: &MemoryCluster, first: &str) -> Option<String> {
    for request in gitea.requests.iter().filter(|request| request.is_open) {
        let is_right = match gitea.summary(request) {
            Some("success") => true,
            Some("failure") => request.target != "main" || gitea.is_broken(request),
            _ => false,
        };
        if !is_right {
            return Some(format!("the pull request of {} lacks its result", request.branch));
        }
    }
    let api_of = |commit: &str| gitea.repository.git(&["rev-parse", &format!("{commit}:api")]);
    let runs = cluster.runs("acme").into_iter().filter(|run| run.main_branch);
    let mut tested = runs.map(|run| run.commit).chain([first.to_owned()]);
    (!tested.any(|commit| api_of(&commit) == api_of("refs/heads/main")))
        .then(|| "api/ has changed on the main branch without a run".to_owned())
}

/// Delivers half of the webhooks, and drops the others.
async fn deliver(gitea: &Mutex<Gitea>, cluster: &MemoryCluster, random: &mut Random) {
    let webhooks = std::mem::take(&mut gitea.lock().unwrap().webhooks);
    for event in webhooks.into_iter().filter(|_| random.below(2) == 0) {
        gitea.lock().unwrap().log.push(format!("the webhook of the {} arrives", event.what()));
        let (id, forge) = (ulid::Ulid::generate().to_string(), Some(Forge::Gitea));
        let events = vec![event];
        let delivery = Delivery { id, forge, events, received_ms: now().0, ..Delivery::default() };
        cluster.store(delivery_key("app", &delivery.id), &delivery).await;
    }
}

async fn play(seed: u64) {
    let mut random = Random(DefaultHasher::new());
    seed.hash(&mut random.0);
    let [test, deploy] = [failing_run("test", "pull_request"), failing_run("deploy", "push")];
    let files = [(".tekton/test.yaml", &*test), (".tekton/deploy.yaml", &deploy), (FILES[0], "")];
    let (gitea, _server) = Gitea::start(&files).await;
    let forge = || gitea.lock().unwrap();
    for _ in 0..3 {
        open(&mut forge(), &mut random);
    }
    forge().webhooks.clear();
    let first = forge().branches["main"].clone();

    let cluster = MemoryCluster::new();
    let mut leader = cluster.add_leader();
    let mut duties = JoinSet::from_iter([leader.git().process_repository_events()]);
    let connection = Connection {
        name: "acme".to_owned(),
        namespace: "acme".to_owned(),
        url: format!("{}/acme", forge().url),
        forge: Some(Forge::Gitea),
        token: Some("marker".to_owned()),
        rules: vec![SelectionRule { pattern: "*".to_owned(), namespace: None }],
        poll_ms: Some(1_000),
        ..Connection::default()
    };
    cluster.store(connection_key("acme"), &connection).await;
    wait_until("the first comparison", async || cluster.read(&branches_key("app"))).await;
    let settle = async || {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            let (violation, omission) = {
                let gitea = forge();
                (gitea.violation.clone(), find_omission(&gitea, &cluster, &first))
            };
            let is_late = Instant::now() > deadline;
            match (violation.or(omission.clone().filter(|_| is_late)), omission) {
                (Some(why), _) => panic!("{}\nseed {seed}: {why}", forge().log.join("\n")),
                (None, Some(_)) => sleep(Duration::from_millis(200)).await,
                (None, None) => break,
            }
        }
    };
    settle().await;

    // The listing of the organisation shows no new targets, so the repository looks unchanged.
    retarget(&mut forge(), &mut random);
    forge().webhooks.clear();
    settle().await;
    for _ in 0..STEPS {
        act(&mut forge(), &mut random);
        deliver(&gitea, &cluster, &mut random).await;
        match random.below(8) {
            0 => {
                std::mem::replace(&mut leader, cluster.add_leader()).stop();
                duties.spawn(leader.git().process_repository_events());
            }
            1 => settle().await,
            _ => {}
        }
    }
    settle().await;

    // The main branch loses a change of `api/`, which a green pull request would bring back.
    let earlier = forge().branches["main"].clone();
    let index = {
        let mut gitea = forge();
        gitea.commit("main", "main", FILES[0]);
        gitea.commit("main", "late", FILES[1]);
        gitea.requests.push(Request {
            branch: "late".into(),
            target: "main".into(),
            is_open: true,
        });
        gitea.requests.len() - 1
    };
    forge().announce(index);
    settle().await;
    forge().push("main", earlier);
    wait_until("the failure of the pull request", async || {
        let gitea = forge();
        (gitea.summary(&gitea.requests[index]) == Some("failure")).then_some(())
    })
    .await;
    leader.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_history_makes_a_broken_commit_mergeable_or_leaves_a_change_untested() {
    let selected = std::env::var("TENON_HISTORIES").ok();
    let (first, end) = selected.as_deref().unwrap_or("0..2").split_once("..").unwrap();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        play(seed).await;
    }
}
