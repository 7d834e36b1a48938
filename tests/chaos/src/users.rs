//! Simulated users. Each one submits a run with its own idempotency key, waits until it ends, and
//! then submits the next one. Some runs are cancelled.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tenon_client::{Client, Options};
use tenon_proto::control::v1::{CancelRunRequest, SubmitRequest, SubscribeRequest};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::Failure;
use crate::kinds::{ExpectedOutcome, INFRAFAILED, Kind};
use crate::random::Random;

/// Timeout for each request of a user.
const PATIENCE: Duration = Duration::from_secs(120);

/// A run that a user has submitted, and the responses of the cluster.
#[derive(Clone, Debug)]
pub struct UserRequest {
    /// The name of the run, which is also its idempotency key.
    pub name: String,
    /// The expected outcome of the run.
    pub expect: ExpectedOutcome,
    /// The submitted request.
    pub request: SubmitRequest,
    /// The ID of the run, or `None` if the cluster has not acknowledged it.
    pub run: Option<String>,
    /// The final status of the run, or `None` if the user has not seen its end.
    pub ended: Option<String>,
}

/// The data that all users share.
struct Shared {
    urls: Vec<String>,
    kinds: Vec<Kind>,
    marks: Option<String>,
    asked: Mutex<Vec<UserRequest>>,
    acknowledged: AtomicUsize,
    ended: AtomicUsize,
    faults: Mutex<Vec<String>>,
    stop: CancellationToken,
}

/// Simulated users of the cluster, who submit runs.
pub struct Users {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Users {
    /// Starts this number of users. If `marks` is set, the steps of their runs record their start
    /// and end in this file.
    pub fn start(
        count: usize,
        urls: &[String],
        kinds: Vec<Kind>,
        marks: Option<String>,
        random: &mut Random,
    ) -> Users {
        let shared = Arc::new(Shared {
            urls: urls.to_vec(),
            kinds,
            marks,
            asked: Mutex::default(),
            acknowledged: AtomicUsize::new(0),
            ended: AtomicUsize::new(0),
            faults: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let mut tasks = JoinSet::new();
        for number in 0..count {
            let user = User { shared: Arc::clone(&shared), random: Random::new(random.bits()) };
            tasks.spawn(user.work(number));
        }
        Users { shared, tasks }
    }

    /// Returns the number of acknowledged runs.
    pub fn acknowledged(&self) -> usize {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of runs whose end was seen by their user.
    pub fn ended(&self) -> usize {
        self.shared.ended.load(Ordering::Relaxed)
    }

    /// Submits no more runs, and waits until all current ones have ended, or until the time limit.
    /// Returns all requests, and the problems that were found.
    pub async fn finish(mut self, limit: Duration) -> (Vec<UserRequest>, Vec<String>) {
        self.shared.stop.cancel();
        let all = async { while self.tasks.join_next().await.is_some() {} };
        let in_time = tokio::time::timeout(limit, all).await.is_ok();
        self.tasks.shutdown().await;
        let take = |faults: &Mutex<Vec<String>>| {
            std::mem::take(&mut *faults.lock().unwrap_or_else(PoisonError::into_inner))
        };
        let mut faults = take(&self.shared.faults);
        let asked = self.shared.asked.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if !in_time {
            let waiting = asked.iter().filter(|asked| asked.run.is_some() && asked.ended.is_none());
            faults.extend(waiting.map(|asked| {
                let run = asked.run.as_deref().unwrap_or_default();
                format!(
                    "{} ({run}) has not ended {} s after the last fault",
                    asked.name,
                    limit.as_secs()
                )
            }));
        }
        (asked, faults)
    }
}

struct User {
    shared: Arc<Shared>,
    random: Random,
}

impl User {
    async fn work(mut self, number: usize) {
        for count in 0.. {
            if self.shared.stop.is_cancelled() {
                return;
            }
            let name = format!("u{number}-{count}");
            if let Err(fault) = self.one_run(&name).await {
                println!("FAULT {fault}");
                self.shared.faults.lock().unwrap_or_else(PoisonError::into_inner).push(fault);
            }
        }
    }

    /// Submits a run, waits until it ends, and checks its status.
    async fn one_run(&mut self, name: &str) -> Result<(), Failure> {
        let shared = Arc::clone(&self.shared);
        let kind = self.random.pick(&shared.kinds).clone();
        let name = format!("{name}-{}", kind.name);
        let request = SubmitRequest {
            manifest: kind.manifest(&name, shared.marks.as_deref()),
            idempotency_key: Some(name.clone()),
            ..SubmitRequest::default()
        };
        let index = {
            let mut asked = shared.asked.lock().unwrap_or_else(PoisonError::into_inner);
            asked.push(UserRequest {
                name: name.clone(),
                expect: kind.expect.clone(),
                request: request.clone(),
                run: None,
                ended: None,
            });
            asked.len() - 1
        };
        let note = |change: &dyn Fn(&mut UserRequest)| {
            change(&mut shared.asked.lock().unwrap_or_else(PoisonError::into_inner)[index]);
        };
        // Each request starts with another coordinator.
        let mut urls = shared.urls.clone();
        let first = self.random.below(urls.len() as u64);
        urls.rotate_left(usize::try_from(first).unwrap_or(0));
        let options = Options { deadline: PATIENCE, ..Options::default() };
        let client = Client::new(&urls, options).map_err(|error| error.to_string())?;
        let failed = |what: &str, error: tenon_client::Error| {
            format!("{name}: cannot {what}: {error} [{}]", error.code())
        };
        let answer = client.submit(request).await.map_err(|error| failed("submit", error))?;
        let run = answer.run.unwrap_or_default().id;
        note(&|asked| asked.run = Some(run.clone()));
        shared.acknowledged.fetch_add(1, Ordering::Relaxed);
        if kind.cancel {
            self.cancel(&client, &run).await.map_err(|error| failed("cancel", error))?;
        }
        let ended = client.wait(&run).await.map_err(|error| failed("wait", error))?;
        note(&|asked| asked.ended = Some(ended.status.clone()));
        shared.ended.fetch_add(1, Ordering::Relaxed);
        // The check of the events decides whether an infrastructure failure was justified.
        match ended.status == kind.expect.status || ended.status == INFRAFAILED {
            true => Ok(()),
            false => Err(format!(
                "{name} ({run}) ended as {}, {}: {}; it should be {}",
                ended.status, ended.reason, ended.message, kind.expect.status
            )),
        }
    }

    /// Cancels a run as soon as one of its tasks has started.
    async fn cancel(&self, client: &Client, run: &str) -> tenon_client::Result<()> {
        let kinds = vec!["task-start".to_owned()];
        let run = run.to_owned();
        let request = SubscribeRequest {
            run: run.clone(),
            kinds,
            follow: true,
            ..SubscribeRequest::default()
        };
        client.events(request).next().await?;
        let message = "the chaos suite wants it".to_owned();
        let request = CancelRunRequest { id: run, message, ..CancelRunRequest::default() };
        match client.cancel_run(request).await {
            // An earlier request has cancelled the run, but its response was lost.
            Err(error) if error.code() == "conflict/run-ended" => Ok(()),
            answer => answer.map(|_| ()),
        }
    }
}
