//! Measures requests for lines and searches in a log of 1 GB, both over HTTP and with `tenon logs`.

use std::process::{Command, Stdio};
use std::time::Instant;

use tenon_journal::output::{ChunkBuilder, Stream};
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::coordinator_message::Message as Told;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    AgentMessage, AttemptId, Ended, Hello, Output, Ran, Report, Started, StepEnded, StepStarted,
    agent_message, ended,
};
use tenon_proto::control::v1::{GetRunRequest, SubmitRequest};
use tokio::sync::mpsc;
use tokio::time::{Duration, sleep};
use tokio_stream::wrappers::ReceiverStream;

use crate::Result;
use crate::cluster::Cluster;
use crate::figure::{Figure, Goal, median};
use crate::http::fetch;
use crate::setting::Setting;

const MANIFEST: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: long}\nspec:\n  \
    taskSpec:\n    steps: [{name: talk, image: busybox, script: 'true'}]\n";
/// The length of a log line in bytes, including the newline.
const LINE: usize = 100;
/// The number of log lines in one report.
const CHUNK: usize = 600;
/// A word that appears in only one line, near the end of the log.
const RARE: &str = "the-needle";

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let megabytes = setting.count(1000, 50);
    let lines = megabytes * 1_000_000 / LINE;
    let mut cluster = Cluster::start(setting, "logs", 1).await?;
    let client = cluster.client()?;
    let request = SubmitRequest { manifest: MANIFEST.to_owned(), ..SubmitRequest::default() };
    let run = client.submit(request).await.map_err(|error| error.to_string())?;
    let run = run.run.unwrap_or_default().id;
    let began = Instant::now();
    talk(&cluster, lines).await?;
    while client
        .get_run(GetRunRequest { id: run.clone() })
        .await
        .map_err(|error| error.to_string())?
        .ended_at
        .is_none()
    {
        sleep(Duration::from_millis(20)).await;
    }
    eprintln!("{lines} lines stored in {:.1} s", began.elapsed().as_secs_f64());
    // Restart the coordinator, so that it has no index of the log.
    cluster.kill(0);
    cluster.spawn(0)?;
    cluster.wait_until_ready(0).await?;
    let path = format!("/v1/runs/{run}/logs");
    let of = format!("log of {megabytes} MB");
    let mut figures = vec![Figure::new(
        format!("{of}: first question after a start"),
        ask(&cluster, &format!("{path}?tail=200")).await?,
        "ms",
        Goal::None,
    )];
    let middle = lines / 2;
    for (what, query) in [
        ("its end", "?tail=200".to_owned()),
        ("200 lines from the middle", format!("?from={middle}")),
        ("around a line", format!("?around={}&lines=21", middle + 333)),
        ("first hits", "/search?q=000&limit=20".to_owned()),
        ("marks", "/marks".to_owned()),
    ] {
        let mut times = Vec::new();
        for _ in 0..setting.count(50, 10) {
            times.push(ask(&cluster, &format!("{path}{query}")).await?);
        }
        let goal = Goal::AtMost(100.0);
        figures.push(Figure::new(format!("{of}: {what}"), median(times), "ms", goal));
    }
    let rare = ask(&cluster, &format!("{path}/search?q={RARE}")).await?;
    figures.push(Figure::new(format!("{of}: a text in all lines"), rare, "ms", Goal::None));
    for (option, number, shows) in
        [("--around", middle, format!("{middle}  ")), ("--tail", 20, format!("{lines:09}"))]
    {
        let mut times = Vec::new();
        for _ in 0..setting.count(20, 5) {
            let mut command = Command::new(&setting.tenon);
            command.args(["logs", &run, option, &number.to_string(), "--server", &cluster.url(0)]);
            let began = Instant::now();
            let shown = command.stdin(Stdio::null()).output().map_err(|error| error.to_string())?;
            times.push(began.elapsed().as_secs_f64() * 1000.0);
            if !String::from_utf8_lossy(&shown.stdout).contains(&shows) {
                return Err(format!(
                    "`tenon logs` says {}",
                    String::from_utf8_lossy(&shown.stderr)
                ));
            }
        }
        let name = format!("{of}: tenon logs {option}");
        figures.push(Figure::new(name, median(times), "ms", Goal::AtMost(100.0)));
    }
    Ok(figures)
}

/// Returns the duration of a request in milliseconds.
async fn ask(cluster: &Cluster, path: &str) -> Result<f64> {
    let began = Instant::now();
    let answer = fetch(cluster.port(0), path, "*/*").await.map_err(|error| error.to_string())?;
    match answer.contains("\"total\"") || answer.contains("\"hit\"") {
        true => Ok(began.elapsed().as_secs_f64() * 1000.0),
        false => Err(format!("{path}: nothing was found: {answer}")),
    }
}

/// Simulates an agent whose only task prints `lines` lines.
async fn talk(cluster: &Cluster, lines: usize) -> Result<()> {
    let mut client = AgentsClient::new(cluster.connect(0).await?);
    let (outbox, messages) = mpsc::channel(64);
    let hello = Hello {
        name: "talker".to_owned(),
        incarnation: "1".to_owned(),
        slots: 1,
        backends: vec!["host".to_owned()],
        protocol: 1,
        ..Hello::default()
    };
    let say = |message| AgentMessage { message: Some(message) };
    let gone = |_| "the session ended".to_owned();
    outbox.send(say(agent_message::Message::Hello(hello))).await.map_err(gone)?;
    let session = client.session(ReceiverStream::new(messages)).await;
    let mut told = session.map_err(|status| status.message().to_owned())?.into_inner();
    let attempt: AttemptId = loop {
        let message = told.message().await.map_err(|status| status.message().to_owned())?;
        let message = message.ok_or("the session ended")?.message;
        if let Some(Told::Start(start)) = message {
            break start.attempt.unwrap_or_default();
        }
    };
    let mut number = 0;
    let mut report = |what| {
        number += 1;
        let (attempt, what) = (Some(attempt.clone()), Some(what));
        say(agent_message::Message::Report(Report { number, attempt, time_ms: 1_000, what }))
    };
    let step = || "talk".to_owned();
    outbox.send(report(What::Started(Started {}))).await.map_err(gone)?;
    outbox.send(report(What::StepStarted(StepStarted { step: step() }))).await.map_err(gone)?;
    let mut chunk = ChunkBuilder::new();
    let mut seed = 7u64;
    for line in 1..=lines {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let rare = if line + 50 == lines { RARE } else { "" };
        let text = format!("{line:09} {seed:016x} Compiling something that is called {rare}");
        let text = format!("{text:.<width$}", width = LINE - 1);
        chunk.push(1_000, Stream::Stdout, false, &text).map_err(|error| error.to_string())?;
        if line % CHUNK == 0 || line == lines {
            let (lines, chunk) = chunk.finish();
            let output = Output { container: step(), sidecar: false, lines, chunk };
            outbox.send(report(What::Output(output))).await.map_err(gone)?;
        }
    }
    let ended = StepEnded { step: step(), started_at_ms: Some(1_000), ..StepEnded::default() };
    outbox.send(report(What::StepEnded(ended))).await.map_err(gone)?;
    let outcome = Some(ended::Outcome::Ran(Ran {}));
    outbox.send(report(What::Ended(Ended { outcome, ..Ended::default() }))).await.map_err(gone)?;
    // The session must stay open until all reports are acknowledged.
    while let Ok(Some(message)) = told.message().await {
        if matches!(message.message, Some(Told::Acknowledge(done)) if done.number >= number) {
            break;
        }
    }
    Ok(())
}
