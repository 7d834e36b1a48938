//! The command `tenon pools`: manages the tokens of agent pools, and shows the demand for agents.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    CreatePoolTokenRequest, Demand, GetDemandRequest, ListPoolTokensRequest, PoolTokenInfo,
    RevokePoolTokensRequest,
};
use tenon_reporter::pretty::format_size;
use tenon_trust::POOL_LABEL;

use crate::agent_labels::format_labels;
use crate::args::{PoolsCommand, PoolsCreateArgs, PoolsDemandArgs};
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};

/// Executes a subcommand of `tenon pools`.
pub fn pools(command: &PoolsCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("pools"))?;
    with_cluster(server, async |remote| {
        let client = &remote.client;
        match command {
            PoolsCommand::Create(args) => create_token(client, args, server).await?,
            PoolsCommand::List { output } => {
                let list = client.list_pool_tokens(ListPoolTokensRequest {}).await?;
                print_output(*output, &list, || format_tokens(&list.tokens))?;
            }
            PoolsCommand::Revoke { name, disconnect } => revoke(client, name, *disconnect).await?,
            PoolsCommand::Demand(args) => show_demand(client, args).await?,
        }
        Ok(Exit::Success)
    })
}

async fn create_token(
    client: &Client,
    args: &PoolsCreateArgs,
    server: &str,
) -> Result<(), Failure> {
    let request = CreatePoolTokenRequest {
        pool: args.pool.clone(),
        max_agents: args.max_agents,
        slots: args.slots.unwrap_or(0),
        labels: args.label.iter().cloned().collect(),
        taints: args.taint.clone(),
        name_prefix: args.name_prefix.clone().unwrap_or_default(),
        networks: args.network.clone(),
        seconds: args.expires_in.as_secs(),
        certificate_seconds: args.certificate_lifetime.as_secs(),
        remove_after_seconds: args.remove_after.as_secs(),
    };
    let created = client.create_pool_token(request).await?;
    print_output(args.output, &created, || format!("{}\n", created.token))?;
    terminal::note("store the token now, because it is not shown again");
    terminal::note(&format!("start each agent with: tenon agent --server {server} --join TOKEN"));
    Ok(())
}

async fn revoke(client: &Client, name: &str, disconnect: bool) -> Result<(), Failure> {
    let request = RevokePoolTokensRequest { name: name.to_owned(), disconnect };
    for id in client.revoke_pool_tokens(request).await?.ids {
        terminal::note(&match disconnect {
            true => format!("revoked token {id}, and disconnected its agents"),
            false => format!("revoked token {id}; agents that have already joined keep working"),
        });
    }
    Ok(())
}

async fn show_demand(client: &Client, args: &PoolsDemandArgs) -> Result<(), Failure> {
    let request = GetDemandRequest {
        selector: args.selector.clone().unwrap_or_default(),
        pool: args.pool.clone().unwrap_or_default(),
        slots: args.slots.unwrap_or(0),
        cpu_millis: args.cpus.map_or(0, |cpus| (cpus * 1000.0) as u64),
        memory_bytes: args.memory_mib.map_or(0, |mib| mib << 20),
    };
    let demand = client.get_demand(request).await?;
    print_output(args.output, &demand, || format_demand(&demand))
}

fn format_tokens(tokens: &[PoolTokenInfo]) -> String {
    if tokens.is_empty() {
        return "no pools; create one with `tenon pools create NAME --max-agents N`\n".to_owned();
    }
    let row = |token: &PoolTokenInfo| {
        [
            token.pool.clone(),
            token.id.clone(),
            token.state.clone(),
            format!("{}/{}", token.agents.len(), token.max_agents),
            token.expires_at.split('T').next().unwrap_or_default().to_owned(),
            format_labels(token.labels.iter().filter(|(key, _)| *key != POOL_LABEL)),
        ]
    };
    let rows: Vec<[String; 6]> = tokens.iter().map(row).collect();
    format_table(&["POOL", "TOKEN", "STATE", "AGENTS", "EXPIRES", "LABELS"], &rows)
}

fn format_demand(demand: &Demand) -> String {
    let mut lines = vec![
        ("wanted agents", demand.wanted.to_string()),
        ("busy agents", demand.busy_agents.to_string()),
        ("idle agents", demand.idle_agents.to_string()),
        ("waiting tasks", demand.waiting_tasks.to_string()),
    ];
    if demand.waiting_tasks > 0 {
        lines.extend([
            ("  CPUs", (demand.waiting_cpu_millis as f64 / 1000.0).to_string()),
            ("  memory", format_size(demand.waiting_memory_bytes)),
            ("  longest wait", format!("{} s", demand.longest_wait_seconds)),
        ]);
    }
    if demand.oversized_tasks > 0 {
        let text = format!("{} (they do not fit on a new agent)", demand.oversized_tasks);
        lines.push(("  too large", text));
    }
    lines.iter().map(|(name, value)| format!("{name:<16}{value}\n")).collect()
}
