//! The command `tenon agents`: lists the agents of a cluster and takes them in and out of service.

use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    Agent, CordonAgentRequest, DrainAgentRequest, GetAgentRequest, ListAgentsRequest,
    RemoveAgentRequest, UncordonAgentRequest,
};
use tenon_reporter::pretty::format_size;

use crate::agent_labels::format_labels;
use crate::args::AgentsCommand;
use crate::output::{format_table, print_output};
use crate::remote::{self, Remote};

/// Executes a subcommand of `tenon agents`.
pub fn agents(command: &AgentsCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("agents"))?;
    remote::with_cluster(server, async |remote| execute(&remote, command).await)
}

async fn execute(remote: &Remote, command: &AgentsCommand) -> Result<Exit, Failure> {
    let client = &remote.client;
    let (agent, output, done) = match command {
        AgentsCommand::List(args) => {
            let agents = client.list_agents(ListAgentsRequest {}).await?.agents;
            print_output(args.output, &agents, || format_agents(&agents))?;
            return Ok(Exit::Success);
        }
        AgentsCommand::Show(args) => {
            let agent = client.get_agent(GetAgentRequest { name: args.name.clone() }).await?;
            print_output(args.output, &agent, || format_agent(&agent))?;
            return Ok(Exit::Success);
        }
        AgentsCommand::Cordon(args) => {
            let request = CordonAgentRequest { name: args.name.clone() };
            (client.cordon_agent(request).await?, args.output, "cordoned")
        }
        AgentsCommand::Uncordon(args) => {
            let request = UncordonAgentRequest { name: args.name.clone() };
            (client.uncordon_agent(request).await?, args.output, "uncordoned")
        }
        AgentsCommand::Drain(args) => {
            let deadline = args.deadline.clone().unwrap_or_default();
            let request = DrainAgentRequest { name: args.name.clone(), deadline };
            let agent = client.drain_agent(request).await?;
            let done = if agent.state == "drained" { "drained" } else { "being drained" };
            (agent, args.output, done)
        }
        AgentsCommand::Remove(args) => {
            client.remove_agent(RemoveAgentRequest { name: args.name.clone() }).await?;
            terminal::remark(&format!("agent {} is removed", args.name));
            return Ok(Exit::Success);
        }
    };
    print_output(output, &agent, || format!("agent {} is {done}\n", agent.name))?;
    Ok(Exit::Success)
}

fn format_agents(agents: &[Agent]) -> String {
    if agents.is_empty() {
        return "no agent has connected yet\n".to_owned();
    }
    let rows: Vec<[String; 8]> = agents
        .iter()
        .map(|agent| {
            [
                agent.name.clone(),
                agent.state.clone(),
                format!("{}/{}", agent.running, agent.slots),
                format_cpus(agent),
                format_memory(agent),
                agent.backends.join(","),
                agent.taints.join(","),
                format_labels(&agent.labels),
            ]
        })
        .collect();
    let heading = ["NAME", "STATE", "RUNS", "CPU", "MEMORY", "BACKENDS", "TAINTS", "LABELS"];
    let mut text = format_table(&heading, &rows);
    for agent in agents.iter().filter(|agent| !agent.not_ready_because.is_empty()) {
        text.push_str(&format!(
            "{} accepts no new tasks: {}\n",
            agent.name, agent.not_ready_because
        ));
    }
    text
}

/// Formats an agent's requested and total CPUs, such as `1.5/8`. Returns a dash if the agent does
/// not report its CPUs.
fn format_cpus(agent: &Agent) -> String {
    let number = |millis: u64| {
        let text = format!("{}.{:03}", millis / 1000, millis % 1000);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    match agent.cpu_millis {
        0 => "-".to_owned(),
        all => format!("{}/{}", number(agent.cpu_millis_used), number(all)),
    }
}

fn format_memory(agent: &Agent) -> String {
    match agent.memory_bytes {
        0 => "-".to_owned(),
        all => format!("{}/{}", format_size(agent.memory_bytes_used), format_size(all)),
    }
}

fn format_agent(agent: &Agent) -> String {
    let mut text = format!("{}  {}\n", agent.name, agent.state);
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<11}{value}\n"));
        }
    };
    line("because", &agent.not_ready_because);
    line("runs", &format!("{} of {}", agent.running, agent.slots));
    line("CPU", &format_cpus(agent));
    line("memory", &format_memory(agent));
    line("backends", &agent.backends.join(", "));
    line("images", &agent.allowed_images.join(", "));
    line("allows", &agent.grants.join(", "));
    for (key, value) in &agent.labels {
        line("label", &format!("{key}={value}"));
    }
    for taint in &agent.taints {
        line("taint", taint);
    }
    line("drain by", &agent.drain_deadline);
    line("software", &agent.software);
    line("last seen", &agent.seen_at);
    if !agent.attempts.is_empty() {
        let rows: Vec<[String; 3]> = agent
            .attempts
            .iter()
            .map(|it| [it.run_id.clone(), it.attempt.to_string(), it.task_run.clone()])
            .collect();
        text.push_str(&format_table(&["RUN", "ATTEMPT", "TASKRUN"], &rows));
    }
    text
}
