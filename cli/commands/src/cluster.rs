//! The command `tenon cluster`: creates, inspects, changes and backs up a cluster.

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use tenon_client::connect::urls;
use tenon_client::{BackupError, Client, Options};
use tenon_proto::control::v1::{
    AddMemberRequest, ClusterStatus, InitRequest, RemoveMemberRequest, TransferRequest,
};
use tenon_replica::seal::key_of;
use tenon_reporter::pretty::format_size;

use crate::agents::format_labels;
use crate::args::{BackupArgs, ClusterCommand, Output};
use crate::coordinators::{CoordinatorCommands, unavailable};
use crate::exit::{Exit, Failure};
use crate::inspect::{format_table, print_output};
use crate::kubeconfig::kubeconfig;
use crate::remote::{self, Remote};
use crate::terminal;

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
        ClusterCommand::Backup(args) => return write_backup(remote, args).await,
        ClusterCommand::Ready(args) => return check_ready(remote, args.output).await,
        ClusterCommand::Kubeconfig(_)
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

async fn write_backup(remote: &Remote, args: &BackupArgs) -> Result<Exit, Failure> {
    let cannot = |error: &dyn std::fmt::Display| {
        let path = args.file.display();
        Failure::new(Exit::Environment, format!("cannot write {path}: {error}"))
    };
    if args.file.exists() {
        let message = format!("{} already exists", args.file.display());
        return Err(Failure::new(Exit::Usage, message));
    }
    // The backup gets its final name after it is complete.
    let mut part = args.file.clone().into_os_string();
    part.push(".part");
    let part = Path::new(&part);
    // A file left by a crash could have other permissions.
    let _ = fs::remove_file(part);
    let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(part);
    let mut file = BufWriter::new(made.map_err(|error| cannot(&error))?);
    let mut size = 0;
    let taken = remote
        .client
        .backup(|piece| {
            size += piece.len() as u64;
            file.write_all(piece)
        })
        .await;
    let written = match taken {
        Ok(()) => file.flush().and_then(|()| file.get_ref().sync_all()),
        Err(error) => {
            let _ = fs::remove_file(part);
            return Err(match error {
                BackupError::Cluster(error) => error.into(),
                BackupError::Write(error) => cannot(&error),
            });
        }
    };
    written.and_then(|()| fs::rename(part, &args.file)).map_err(|error| cannot(&error))?;
    terminal::note(&format!("{} written to {}", format_size(size), args.file.display()));
    if File::open(&args.file).is_ok_and(|file| key_of(&mut BufReader::new(file)).is_some()) {
        terminal::note(
            "the backup does not contain the cluster's secrets key, which is needed to restore it: keep a copy of the key in another place",
        );
    }
    Ok(Exit::Success)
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
