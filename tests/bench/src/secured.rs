//! Measures the memory that a coordinator needs for each agent in a secured cluster, where each
//! agent has a TLS connection and its own certificate.

use std::process::Command;
use std::time::Instant;

use tenon_client::{Access, Client, Options};
use tenon_proto::control::v1::{CreateJoinTokenRequest, JoinRequest, ListAgentsRequest};
use tenon_tests::process::{Process, coordinator};
use tenon_trust::{Identity, SharedIdentity, SigningRequest, Token, TokenKind};
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep};

use crate::Result;
use crate::agent::Fleet;
use crate::cluster::PATIENCE;
use crate::figure::{Figure, Goal};
use crate::process::{ResourceUsage, free_ports};
use crate::setting::Setting;

/// The number of agents that join at the same time.
const AT_ONCE: usize = 16;
/// The time to wait before measuring, so that the work of the start has finished.
const SETTLE: Duration = Duration::from_secs(15);
const LOOK: Duration = Duration::from_millis(250);

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let agents = setting.count(2_000, 100);
    let dir = setting.dir("secured")?;
    let port = free_ports(1)?[0];
    let url = format!("https://127.0.0.1:{port}");
    let node = || {
        let mut command = Command::new(&setting.tenon);
        coordinator(&mut command, "c1", &format!("127.0.0.1:{port}"), &dir);
        command.args(["--tls", "--bootstrap"]);
        Process::start(command, "c1", &dir.with_extension("log"))
    };
    let mut process = node()?;
    let client = admin_client(&url, &dir).await?;
    let mut joined = Vec::new();
    while joined.len() < agents {
        let mut joining = JoinSet::new();
        for number in joined.len()..agents.min(joined.len() + AT_ONCE) {
            joining.spawn(join(client.clone(), url.clone(), number));
        }
        // The name of an agent contains its number, so the order matters.
        let mut these = joining.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
        these.sort_by_key(|(number, _)| *number);
        joined.extend(these.into_iter().map(|(_, access)| access));
    }
    // Restart the coordinator, so that the memory for joining is not measured.
    process.kill();
    let process = node()?;
    up(&client).await?;
    sleep(SETTLE).await;
    let before = process.resident()?;
    let _fleet = Fleet::secured(&[url], joined, 8);
    let began = Instant::now();
    while up(&client).await? < agents {
        if began.elapsed() > PATIENCE {
            return Err("not all agents have dialled in".to_owned());
        }
        sleep(LOOK).await;
    }
    sleep(SETTLE).await;
    let each = (process.resident()? - before) * 1024.0 / agents as f64;
    Ok(vec![Figure::new(
        format!("resident memory of a secured node, for each of {agents} agents"),
        each,
        "kB",
        Goal::None,
    )])
}

/// Waits until a new coordinator has written its admin token, and returns a client with this token.
pub async fn admin_client(url: &str, dir: &std::path::Path) -> Result<Client> {
    let began = Instant::now();
    let token = loop {
        match std::fs::read_to_string(dir.join("admin.token")) {
            Ok(token) if !token.trim().is_empty() => break token,
            _ if began.elapsed() > PATIENCE => {
                return Err("the node has made no cluster".to_owned());
            }
            _ => sleep(LOOK).await,
        }
    };
    client(url, Access::of_user(Some(token.trim()), None).map_err(|error| error.to_string())?)
}

pub fn client(url: &str, access: Access) -> Result<Client> {
    let options = Options { access, ..Options::default() };
    Client::new(&[url], options).map_err(|error| error.to_string())
}

/// Lets a simulated agent join the cluster, and returns its certificate.
async fn join(admin: Client, url: String, number: usize) -> Result<(usize, Access)> {
    let told = |error: tenon_client::Error| format!("join: {error}");
    let made = admin.create_join_token(CreateJoinTokenRequest::default()).await.map_err(told)?;
    Ok((number, join_with(&url, made.token, Fleet::name(number)).await?))
}

/// Joins the cluster with a token as the agent with this name, and returns the agent's credentials.
pub async fn join_with(url: &str, text: String, agent: String) -> Result<Access> {
    let told = |error: tenon_client::Error| format!("join: {error}");
    let wrong = |error: tenon_trust::Error| format!("join: {error}");
    let own = SigningRequest::new().map_err(wrong)?;
    let token = Token::parse(TokenKind::Join, &text).map_err(wrong)?;
    let request = JoinRequest {
        token: text,
        certificate_request: own.request,
        agent,
        ..JoinRequest::default()
    };
    let joined = client(url, Access::of_newcomer(&token))?.join(request).await.map_err(told)?;
    let identity =
        Identity::new(&joined.authority, &joined.certificate, &own.key).map_err(wrong)?;
    Ok(Access::of_machine(SharedIdentity::new(identity)))
}

/// Returns the number of connected agents.
async fn up(client: &Client) -> Result<usize> {
    let list = client.list_agents(ListAgentsRequest::default()).await;
    let list = list.map_err(|error| format!("list the agents: {error}"))?;
    Ok(list.agents.iter().filter(|agent| agent.state == "up").count())
}
