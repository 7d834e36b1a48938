//! Measures how long a coordinator takes to list 10,000 artifacts over HTTP.

use std::time::Instant;

use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    AgentMessage, ArtifactsSaved, Ended, Hello, Ran, Report, SavedArtifact, StepEnded,
    agent_message, coordinator_message, ended,
};
use tenon_proto::control::v1::SubmitRequest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::Result;
use crate::cluster::Cluster;
use crate::figure::{Figure, Goal, median};
use crate::http::fetch;
use crate::setting::Setting;

const MANIFEST: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {generateName: build-}\n\
    spec:\n  taskSpec:\n    steps: [{name: make, image: busybox, script: 'true'}]\n";
const RUNS: usize = 200;
const ARTIFACTS_PER_RUN: usize = 50;
/// The measured requests: a description, the query, and the expected number of artifacts.
const REQUESTS: [(&str, &str, usize); 3] = [
    ("all in one response", "?pageSize=10000", RUNS * ARTIFACTS_PER_RUN),
    ("first page", "", 100),
    ("search by name", "?name=part-49&pageSize=10000", RUNS),
];

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let cluster = Cluster::start(setting, "artifacts", 1).await?;
    let client = cluster.client()?;
    for _ in 0..RUNS {
        let request = SubmitRequest { manifest: MANIFEST.to_owned(), ..SubmitRequest::default() };
        client.submit(request).await.map_err(|error| error.to_string())?;
    }
    simulate_agent(&cluster).await?;
    let mut figures = Vec::new();
    for (description, query, expected) in REQUESTS {
        let mut times = Vec::new();
        for _ in 0..setting.count(50, 5) {
            times.push(time_request(&cluster, query, expected).await?);
        }
        let name = format!("list of {} artifacts: {description}", RUNS * ARTIFACTS_PER_RUN);
        figures.push(Figure::new(name, median(times), "ms", Goal::AtMost(100.0)));
    }
    Ok(figures)
}

/// Returns the duration of a request in milliseconds. Fails if the list has an unexpected length.
async fn time_request(cluster: &Cluster, query: &str, expected: usize) -> Result<f64> {
    let began = Instant::now();
    let response =
        fetch(cluster.port(0), &format!("/v1/artifacts{query}"), "application/json").await;
    let (response, duration) = (response.map_err(|error| error.to_string())?, began.elapsed());
    match response.matches("\"runName\"").count() {
        count if count == expected => Ok(duration.as_secs_f64() * 1000.0),
        count => Err(format!("the query {query:?} listed {count} artifacts instead of {expected}")),
    }
}

/// Simulates an agent that executes all runs, and reports artifacts for each of them.
async fn simulate_agent(cluster: &Cluster) -> Result<()> {
    let (outbox, messages) = mpsc::channel(RUNS * 4);
    let send = |message| {
        outbox.try_send(AgentMessage { message: Some(message) }).map_err(|error| error.to_string())
    };
    send(agent_message::Message::Hello(Hello {
        name: "builder".to_owned(),
        incarnation: "1".to_owned(),
        slots: 8,
        backends: vec!["host".to_owned()],
        protocol: 1,
        ..Hello::default()
    }))?;
    let mut client = AgentsClient::new(cluster.connect(0).await?);
    let session = client.session(ReceiverStream::new(messages)).await;
    let mut inbox = session.map_err(|status| status.message().to_owned())?.into_inner();
    let (mut number, mut runs) = (0, 0);
    loop {
        let message = inbox.message().await.map_err(|status| status.message().to_owned())?;
        match message.ok_or("the session ended")?.message {
            Some(coordinator_message::Message::Start(start)) => {
                runs += 1;
                for what in reports_of_one_task() {
                    number += 1;
                    let (attempt, what) = (start.attempt.clone(), Some(what));
                    send(agent_message::Message::Report(Report {
                        number,
                        attempt,
                        time_ms: 1_000,
                        what,
                    }))?;
                }
            }
            Some(coordinator_message::Message::Acknowledge(it))
                if runs == RUNS && it.number == number =>
            {
                return Ok(());
            }
            _ => {}
        }
    }
}

fn reports_of_one_task() -> [What; 3] {
    let artifacts = (0..ARTIFACTS_PER_RUN).map(|index| SavedArtifact {
        name: format!("part-{index}"),
        snapshot: format!("{index:064x}"),
        bytes: 1_000_000,
        files: 10,
        ..SavedArtifact::default()
    });
    let step =
        StepEnded { step: "make".to_owned(), started_at_ms: Some(1_000), ..Default::default() };
    [
        What::StepEnded(step),
        What::ArtifactsSaved(ArtifactsSaved { artifacts: artifacts.collect(), duration_ms: None }),
        What::Ended(Ended { outcome: Some(ended::Outcome::Ran(Ran {})), ..Ended::default() }),
    ]
}
