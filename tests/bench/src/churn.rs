//! Measures what remains in a coordinator after many agents have joined a pool and left it again.
//! Half of the agents say goodbye, and the others vanish as if they had been killed.

use std::process::Command;

use futures_util::{StreamExt, TryStreamExt, stream};
use tenon_client::Client;
use tenon_client::connect::connect_for_session;
use tenon_proto::agent::v1::agent_message::Message;
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::{AgentMessage, Goodbye, Hello};
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, ListAgentsRequest, ListCertificatesRequest, ListPoolTokensRequest,
};
use tenon_tests::process::{Process, coordinator};
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

use crate::Result;
use crate::cluster::PATIENCE;
use crate::figure::{Figure, Goal};
use crate::process::ResourceUsage;
use crate::secured::{admin_client, join_with};
use crate::setting::Setting;

/// The number of agents that join at the same time.
const CONCURRENT_JOINS: usize = 8;
/// The interval at which the benchmark checks whether all agents were removed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let agents = setting.count(1_000, 100);
    let dir = setting.dir("churn")?;
    let mut command = Command::new(&setting.tenon);
    coordinator(&mut command, "c1", "127.0.0.1:0", &dir);
    command.args(["--tls", "--bootstrap", "--lease-ms", "3000", "--lease-margin-ms", "1000"]);
    let node = Process::listening(command, "c1", &dir.with_extension("log"))?;
    let admin = admin_client(&node.url, &dir).await?;
    let request = CreatePoolTokenRequest {
        pool: "churn".to_owned(),
        max_agents: u32::MAX,
        remove_after_seconds: 5,
        ..CreatePoolTokenRequest::default()
    };
    let token = admin.create_pool_token(request).await.map_err(|it| it.to_string())?.token;

    let mut figures = vec![memory_figure("before the first agent", &node)?];
    // The first round also fills caches and buffers, so only later rounds can reveal a leak.
    for round in 1..=3 {
        let began = Instant::now();
        let visits = (0..agents).map(|number| {
            join_and_leave(&node.url, &token, format!("churn-{round}-{number}"), number % 2 == 0)
        });
        stream::iter(visits).buffer_unordered(CONCURRENT_JOINS).try_collect::<()>().await?;
        let rate = agents as f64 / began.elapsed().as_secs_f64();
        let after = format!("after {} agents", round * agents);
        let entries = wait_for_removal(&admin).await? as f64;
        figures.extend([
            Figure::new(
                format!("agents that join and leave, round {round}"),
                rate,
                "/s",
                Goal::None,
            ),
            Figure::new(format!("agents and certificates {after}"), entries, "", Goal::AtMost(0.0)),
            memory_figure(&after, &node)?,
        ]);
    }
    Ok(figures)
}

fn memory_figure(when: &str, node: &Process) -> Result<Figure> {
    Ok(Figure::new(format!("resident memory {when}"), node.resident()?, "MB", Goal::None))
}

/// Joins the pool and opens a session. The agent then says goodbye, or drops the connection.
async fn join_and_leave(url: &str, token: &str, name: String, says_goodbye: bool) -> Result<()> {
    let access = join_with(url, token.to_owned(), name.clone()).await?;
    let channel = connect_for_session(url, &access).await.map_err(|error| error.to_string())?;
    let (outbox, messages) = mpsc::channel(2);
    let send = async |message| {
        let message = AgentMessage { message: Some(message) };
        outbox.send(message).await.map_err(|_| "the session has ended".to_owned())
    };
    send(Message::Hello(Hello { name, slots: 1, incarnation: "1".into(), ..Hello::default() }))
        .await?;
    let session = AgentsClient::new(channel).session(ReceiverStream::new(messages)).await;
    let mut inbox = session.map_err(|status| format!("open a session: {status}"))?.into_inner();
    if says_goodbye {
        send(Message::Goodbye(Goodbye {})).await?;
        while let Ok(Some(_)) = inbox.message().await {}
    }
    Ok(())
}

/// Waits until the cluster has removed all agents, or until the timeout. Returns the number of
/// remaining entries in the lists of agents, certificates and pool agents.
async fn wait_for_removal(admin: &Client) -> Result<usize> {
    let count = async || {
        let agents = admin.list_agents(ListAgentsRequest {}).await?.agents;
        let certificates = admin.list_certificates(ListCertificatesRequest {}).await?.agents;
        let tokens = admin.list_pool_tokens(ListPoolTokensRequest {}).await?.tokens;
        let in_pools: usize = tokens.iter().map(|token| token.agents.len()).sum();
        Ok::<_, tenon_client::Error>(agents.len() + certificates.len() + in_pools)
    };
    let began = Instant::now();
    loop {
        let entries = count().await.map_err(|error| format!("list the agents: {error}"))?;
        if entries == 0 || began.elapsed() > PATIENCE {
            return Ok(entries);
        }
        sleep(POLL_INTERVAL).await;
    }
}
