//! The command `tenon cluster`: creates, inspects, changes and backs up a cluster.

mod backup_file;
mod progress;

use std::time::Duration;

use tenon_client::connect::urls;
use tenon_client::{Client, Options};
use tenon_proto::control::v1::{
    AddMemberRequest, ClusterStatus, InitRequest, RemoveMemberRequest, TransferRequest,
};

use crate::agents::format_labels;
use crate::args::{ClusterCommand, Output};
use crate::coordinators::{CoordinatorCommands, unavailable};
use crate::exit::{Exit, Failure};
use crate::inspect::{format_table, print_output};
use crate::kubeconfig::kubeconfig;
use crate::remote::{self, Remote};

pub use backup_file::SECRETS_KEY_NOTE;
pub use progress::ByteProgress;

/// The timeout for fetching status details that only the leader knows. If it expires, the output
/// omits those details.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Executes a subcommand of `tenon cluster`.
pub fn cluster(
    command: &ClusterCommand,
    server: Option<&str>,
    coordinators: Option<&CoordinatorCommands>,
) -> Result<Exit, Failure> {
    let coordinators = || coordinators.ok_or_else(unavailable);
    match command {
        ClusterCommand::Restore(args) => return (coordinators()?.restore)(args),
        ClusterCommand::ListBackups(args) => return (coordinators()?.list_backups)(args),
        ClusterCommand::VerifyBackup(args) => return (coordinators()?.verify_backup)(args),
        ClusterCommand::Recover(args) => return (coordinators()?.recover)(args),
        ClusterCommand::ResetAdmin(args) => {
            return (coordinators()?.reset_admin)(&args.data_dir);
        }
        ClusterCommand::Init(args) if args.data_dir.is_some() => {
            return (coordinators()?.init)(args);
        }
        _ => {}
    }
    let server = server.ok_or_else(|| remote::needs_cluster("cluster"))?;
    if let ClusterCommand::Backup(args) = command
        && let Some(to) = &args.to
    {
        return (coordinators()?.backup)(args, to, server);
    }
    remote::with_cluster(server, async |remote| match command {
        ClusterCommand::Kubeconfig(args) => kubeconfig(&remote, server, args).await,
        _ => execute(&remote, command).await,
    })
}

async fn execute(remote: &Remote, command: &ClusterCommand) -> Result<Exit, Failure> {
    let client = &remote.client;
    let (status, output) = match command {
        ClusterCommand::Init(args) => {
            let peers = match args.peer.is_empty() {
                true => Vec::new(),
                false => urls(&args.peer)?,
            };
            (client.init(InitRequest { peers }).await?, args.output)
        }
        ClusterCommand::Status(args) => {
            let mut status = client.status().await?;
            add_leader_details(&mut status).await;
            (status, args.output)
        }
        ClusterCommand::Add(args) => {
            let url = urls(&[&args.url])?.remove(0);
            let name = args.name.clone().unwrap_or_default();
            let request = AddMemberRequest { url, name, learner: args.learner };
            (client.add(request).await?, args.output)
        }
        ClusterCommand::Remove(args) => {
            let request = RemoveMemberRequest { member: args.member.clone(), force: args.force };
            (client.remove(request).await?, args.output)
        }
        ClusterCommand::Transfer(args) => {
            let request = TransferRequest { to: args.to.clone().unwrap_or_default() };
            let answer = client.transfer(request).await;
            (
                answer.map_err(|error| explain_failed_transfer(error, args.to.as_deref()))?,
                args.output,
            )
        }
        ClusterCommand::Backup(args) => return backup_file::write(remote, args).await,
        ClusterCommand::Ready(args) => return check_ready(remote, args.output).await,
        ClusterCommand::Kubeconfig(_)
        | ClusterCommand::ListBackups(_)
        | ClusterCommand::VerifyBackup(_)
        | ClusterCommand::Restore(_)
        | ClusterCommand::Recover(_)
        | ClusterCommand::ResetAdmin(_) => return Ok(Exit::Success),
    };
    print_output(output, &status, || format_status(&status))?;
    Ok(Exit::Success)
}

/// Creates the error for a failed leadership transfer. A timeout usually means that the target
/// coordinator is unavailable.
fn explain_failed_transfer(error: tenon_client::Error, to: Option<&str>) -> Failure {
    if !error.code().starts_with("deadline/") {
        return error.into();
    }
    let to = to.unwrap_or("another node");
    let message = format!("{to} did not become the leader in time [{}]", error.code());
    Failure::new(Exit::Environment, message)
        .hint("check with `tenon cluster status` whether it is running and connected")
}

/// Executes `tenon cluster ready`.
async fn check_ready(remote: &Remote, output: Output) -> Result<Exit, Failure> {
    let url = remote.client.nodes().into_iter().next().unwrap_or_default();
    let (ready, says) = tenon_client::ready(&url, &remote::access()).await?;
    let value = serde_json::json!({"url": url, "ready": ready, "message": says});
    print_output(output, &value, || format!("{url}: {says}\n"))?;
    Ok(if ready { Exit::Success } else { Exit::Environment })
}

/// Adds details to the status of a cluster that only its leader knows: the progress of the
/// coordinators, and the connected agents. If the leader does not respond, the status stays as it
/// is.
async fn add_leader_details(status: &mut ClusterStatus) {
    if status.role == "leader" || status.leader_url.is_empty() {
        return;
    }
    let options = Options {
        deadline: LEADER_TIMEOUT,
        attempt: LEADER_TIMEOUT,
        access: remote::access(),
        ..Options::default()
    };
    let Ok(leader) = Client::new(&[&status.leader_url], options) else { return };
    if let Ok(theirs) = leader.status().await
        && theirs.role == "leader"
    {
        status.agents = theirs.agents;
        status.members = theirs.members;
    }
}

/// Formats the status of a cluster as text.
fn format_status(status: &ClusterStatus) -> String {
    let leader = match (status.leader, status.leader_url.as_str()) {
        (0, _) => "no leader".to_owned(),
        (id, "") => format!("leader {id}"),
        (_, url) => format!("leader {url}"),
    };
    if status.cluster_id.is_empty() {
        return format!("{} belongs to no cluster yet\n", status.node_name);
    }
    let mut text = format!(
        "cluster {}  term {}  {leader}\n{} active runs  events {} to {}\n",
        status.cluster_id, status.term, status.active_runs, status.first_seq, status.last_seq
    );
    if !status.ready {
        text.push_str(&format!(
            "{} is not ready: {}\n",
            status.node_name, status.not_ready_because
        ));
    }
    let members: Vec<[String; 5]> = status
        .members
        .iter()
        .map(|member| {
            // Only the leader knows the progress of the other members.
            let known = !member.progress.is_empty() || member.matched > 0;
            let state = match (member.id == status.leader, known) {
                (true, _) => "leads".to_owned(),
                (false, true) if !member.active => "does not answer".to_owned(),
                (false, true) if member.matched < status.commit => {
                    format!("{} behind", status.commit - member.matched)
                }
                (false, true) => "up to date".to_owned(),
                (false, false) => "-".to_owned(),
            };
            [
                member.id.to_string(),
                member.name.clone(),
                member.role.clone(),
                state,
                member.url.clone(),
            ]
        })
        .collect();
    text.push('\n');
    text.push_str(&format_table(&["ID", "NODE", "ROLE", "STATE", "URL"], &members));
    let agents: Vec<[String; 5]> = status
        .agents
        .iter()
        .map(|agent| {
            [
                agent.name.clone(),
                agent.state.clone(),
                format!("{}/{}", agent.running, agent.slots),
                agent.backends.join(","),
                format_labels(&agent.labels),
            ]
        })
        .collect();
    text.push('\n');
    match agents.is_empty() {
        true => text.push_str("no agents\n"),
        false => {
            text.push_str(&format_table(
                &["AGENT", "STATE", "RUNNING", "BACKENDS", "LABELS"],
                &agents,
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_proto::control::v1::Member;

    #[test]
    fn a_status_fits_eighty_columns() {
        let member = |id: u64, matched| Member {
            id,
            name: format!("c{id}"),
            url: format!("http://10.0.0.{id}:7070"),
            role: "voter".into(),
            matched,
            active: id != 3,
            progress: "replicate".into(),
            unreachable: id == 3,
        };
        let status = ClusterStatus {
            cluster_id: "01JD0000000000000000000000".into(),
            leader: 1,
            leader_url: "http://10.0.0.1:7070".into(),
            role: "leader".into(),
            commit: 10,
            ready: true,
            members: vec![member(1, 10), member(2, 7), member(3, 0)],
            ..ClusterStatus::default()
        };
        let text = format_status(&status);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        for word in ["leads", "3 behind", "does not answer", "no agents"] {
            assert!(text.contains(word), "{word} is not in {text}");
        }
    }
}
