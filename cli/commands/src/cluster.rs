//! The command `tenon cluster`: creates, inspects, changes and backs up a cluster.

mod backup_file;
mod progress;

use std::time::Duration;

use tenon_client::connect::urls;
use tenon_client::{Client, Options};
use tenon_fault::codes;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    AddMemberRequest, ClusterStatus, InitRequest, LostFiles, Member, RemoveMemberRequest, Storage,
    TransferRequest,
};
use tenon_reporter::pretty::format_size;

use crate::agent_labels::format_labels;
use crate::args::{ClusterCommand, Output};
use crate::coordinators::CoordinatorCommands;
use crate::kubeconfig::kubeconfig;
use crate::output::{format_table, print_output};
use crate::remote::{self, Remote};

pub use backup_file::{SECRETS_KEY_NOTE, confirm_backup};
pub use progress::ByteProgress;

/// The timeout for fetching status details that only the leader knows. If it expires, the output
/// omits those details.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which the progress of a removal is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Executes a subcommand of `tenon cluster`.
pub fn cluster(
    command: &ClusterCommand,
    server: Option<&str>,
    coordinators: &CoordinatorCommands,
) -> Result<Exit, Failure> {
    match command {
        ClusterCommand::Restore(args) => return (coordinators.restore)(args),
        ClusterCommand::ListBackups(args) => return (coordinators.list_backups)(args),
        ClusterCommand::VerifyBackup(args) => return (coordinators.verify_backup)(args),
        ClusterCommand::Recover(args) => return (coordinators.recover)(args),
        ClusterCommand::ResetAdmin(args) => {
            return (coordinators.reset_admin)(&args.data_dir);
        }
        ClusterCommand::Init(args) if args.data_dir.is_some() => {
            return (coordinators.init)(args);
        }
        _ => {}
    }
    let server = server.ok_or_else(|| remote::needs_cluster("cluster"))?;
    if let ClusterCommand::Backup(args) = command
        && let Some(to) = &args.to
    {
        return (coordinators.backup)(args, to, server);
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
            (remove_member(client, request).await?, args.output)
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

/// Removes a coordinator, and shows the progress while the others copy its files.
async fn remove_member(
    client: &Client,
    request: RemoveMemberRequest,
) -> Result<ClusterStatus, Failure> {
    let progress = ByteProgress::new();
    let mut activity = format!("checking that the others have the files of {}", request.member);
    loop {
        // The leader waits for several seconds before it reports the progress.
        let mut removal = std::pin::pin!(client.remove(request.clone()));
        let result = loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut removal).await {
                Ok(result) => break result,
                Err(_) => progress.show(&activity, 0),
            }
        };
        match result {
            Err(error) if error.code() == codes::CONFLICT_FILES_COPYING => {
                activity = error.to_string();
                if !terminal::stderr_is_live() {
                    terminal::note(&activity);
                }
            }
            result => return Ok(result?),
        }
    }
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
/// coordinators, the agents, and the state of the store by which tasks are placed. If the leader does
/// not respond, the status stays as it is.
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
        status.disconnected_agents = theirs.disconnected_agents;
        status.storage = theirs.storage.or(status.storage.take());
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
    text.extend(status.storage.as_ref().map(format_storage));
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
            [
                member.id.to_string(),
                member.name.clone(),
                member.role.clone(),
                format_member_state(status, member),
                member.url.clone(),
            ]
        })
        .collect();
    text.push('\n');
    text.push_str(&format_table(&["ID", "NODE", "ROLE", "STATE", "URL"], &members));
    for member in &status.members {
        if let Some(files) = member.files.as_ref().filter(|files| !files.problem.is_empty()) {
            let problem = format!("{} cannot store all files: {}", member.name, files.problem);
            text.push_str(&format_problem(&problem));
        }
    }
    text.push('\n');
    text.push_str(&format_agents(status));
    text
}

/// Formats the health of the store, and the number of objects whose files are lost.
fn format_storage(storage: &Storage) -> String {
    let mut text = format!("storage {}", storage.state);
    if storage.state != "available" && !storage.url.is_empty() {
        text.push_str(": tasks that need it wait");
    }
    text.push('\n');
    let LostFiles { claims, artifacts, cached_tasks } = storage.lost.unwrap_or_default();
    let lost = [(claims, "claim"), (artifacts, "artifact"), (cached_tasks, "cached task")];
    let lost: Vec<String> = lost
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }))
        .collect();
    if !lost.is_empty() {
        text.push_str(&format!("files are lost: {}\n", lost.join(", ")));
    }
    text
}

/// Formats the table of all agents, followed by the problems of those that are not ready.
fn format_agents(status: &ClusterStatus) -> String {
    let rows: Vec<[String; 6]> = status
        .agents
        .iter()
        .chain(&status.disconnected_agents)
        .map(|agent| {
            let disk = agent.disk_free_bytes.zip(agent.disk_total_bytes);
            [
                agent.name.clone(),
                agent.state.clone(),
                format!("{}/{}", agent.running, agent.slots),
                disk.map(|(free, total)| format!("{}/{}", format_size(free), format_size(total)))
                    .unwrap_or_default(),
                agent.backends.join(","),
                format_labels(&agent.labels),
            ]
        })
        .collect();
    if rows.is_empty() {
        return "no agents\n".to_owned();
    }
    let mut text =
        format_table(&["AGENT", "STATE", "RUNNING", "DISK FREE", "BACKENDS", "LABELS"], &rows);
    for agent in status.agents.iter().filter(|agent| !agent.not_ready_because.is_empty()) {
        text.push_str(&format_problem(&format!(
            "{} is not ready: {}",
            agent.name, agent.not_ready_because
        )));
    }
    text
}

/// Formats a problem as a paragraph of its own.
fn format_problem(problem: &str) -> String {
    format!("\n{}", terminal::indent_text(problem, 0))
}

/// Describes whether a member has the log and the files of the cluster.
fn format_member_state(status: &ClusterStatus, member: &Member) -> String {
    let missing_files = member.files.as_ref().and_then(|files| match files.state.as_str() {
        "complete" => None,
        "copying" => {
            let percent = files.copied_chunks.saturating_mul(100) / files.total_chunks.max(1);
            Some(format!("copying files ({percent}%)"))
        }
        "failed" => Some("cannot store files".to_owned()),
        _ => Some("checking files".to_owned()),
    });
    // Only the leader knows the progress of the other members.
    let is_known = !member.progress.is_empty() || member.matched > 0;
    match missing_files {
        Some(files) if member.id == status.leader => format!("leads, {files}"),
        None if member.id == status.leader => "leads".to_owned(),
        _ if !is_known => "-".to_owned(),
        _ if !member.active && member.files.is_none() => "does not answer".to_owned(),
        _ if member.matched < status.commit => format!("{} behind", status.commit - member.matched),
        Some(files) => files,
        None if member.files.is_none() => "files unknown".to_owned(),
        None => "up to date".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_proto::control::v1::{Agent, MemberFiles};

    #[test]
    fn a_member_is_only_up_to_date_with_all_files() {
        let member = |id, state: Option<&str>| Member {
            id,
            matched: 10,
            active: true,
            files: state.map(|state| MemberFiles {
                state: state.to_owned(),
                copied_chunks: 1,
                total_chunks: 4,
                ..MemberFiles::default()
            }),
            ..Member::default()
        };
        let members = vec![member(1, Some("copying"))];
        let status = ClusterStatus { leader: 1, commit: 10, members, ..ClusterStatus::default() };
        assert_eq!(format_member_state(&status, &status.members[0]), "leads, copying files (25%)");
        for (files, expected) in [
            (None, "files unknown"),
            (Some("checking"), "checking files"),
            (Some("copying"), "copying files (25%)"),
            (Some("failed"), "cannot store files"),
            (Some("complete"), "up to date"),
        ] {
            assert_eq!(format_member_state(&status, &member(2, files)), expected);
        }
    }

    #[test]
    fn a_status_shows_the_store_lost_files_disks_and_agents_that_are_down() {
        let agent = |name: &str, state: &str, disk: Option<u64>| Agent {
            name: name.into(),
            state: state.into(),
            disk_free_bytes: disk,
            disk_total_bytes: disk.map(|free| free * 2),
            ..Agent::default()
        };
        let status = ClusterStatus {
            cluster_id: "01JD0000000000000000000000".into(),
            storage: Some(Storage {
                state: "read-only".into(),
                url: "s3://bucket".into(),
                lost: Some(LostFiles { claims: 1, artifacts: 2, cached_tasks: 0 }),
                ..Storage::default()
            }),
            agents: vec![agent("a1", "up", Some(100))],
            disconnected_agents: vec![agent("a2", "down", None)],
            ..ClusterStatus::default()
        };
        let text = format_status(&status);
        for part in [
            "storage read-only: tasks that need it wait\n",
            "files are lost: 1 claim, 2 artifacts\n",
            &format!("{}/{}\n", format_size(100), format_size(200)),
            "a2     down",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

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
            files: None,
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
