//! The command `tenon dev up`: starts the coordinators and agents of a development cluster, and
//! stops them when the command ends.

use std::fs;
use std::future::Future;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use tenon_client::{Client, Options};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::listen;
use tenon_process::terminal;
use tenon_proto::control::v1::{DrainAgentRequest, InitRequest, UncordonAgentRequest};
use tokio::signal::unix::SignalKind;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::backend::select_backend;
use super::process::Process;
use super::{Fleet, FleetDirectory, FleetProcess};
use crate::args::{DevUpArgs, Output};
use crate::policy::create_policy;
use crate::secrets_key::load_or_create_key;

/// Timeout for the whole development cluster to become ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a restarted agent gets to stop the steps that it left running when it was killed.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The environment variable for the disk usage threshold at which an agent removes unused images.
const IMAGE_GC_HIGH: &str = "TENON_AGENT_IMAGE_GC_HIGH";
/// The interval between status requests while the development cluster starts.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// The directory for the files with which the backend is checked before the agents start.
const CHECK_DIRECTORY: &str = "backend-check";

/// Executes `tenon dev up`.
pub async fn up(args: &DevUpArgs, directory: &FleetDirectory) -> Result<Exit, Failure> {
    // Invalid options must be reported before any data is deleted or created.
    let policy = create_policy(&args.policy, args.backend, "tenon dev up")?;
    // Listens for signals before there are processes that must be stopped.
    let ended = listen_for_signals()?;
    let _lock = directory.lock()?;
    tokio::pin!(ended);
    let backend = tokio::select! {
        backend = select_backend(args, policy, directory.0.join(CHECK_DIRECTORY)) => backend?,
        () = &mut ended => return Ok(Exit::Cancelled),
    };
    if args.fresh {
        delete_data(directory)?;
    }
    let fleet = plan_fleet(args, directory)?;
    directory.write_fleet(&fleet)?;
    let mut processes = Vec::new();
    let started = tokio::select! {
        started = start_processes(args, backend, directory, &fleet, &mut processes) => started,
        () = &mut ended => {
            stop_all(processes).await;
            return Ok(Exit::Cancelled);
        }
    };
    if let Err(failure) = started.and_then(|()| print_ready(args, directory, &fleet)) {
        stop_all(processes).await;
        return Err(failure);
    }
    let mut dead = watch_processes(&mut processes, ended).await;
    terminal::note("stopping the development cluster");
    dead.extend(stop_together(take_agents(&mut processes)).await);
    processes.extend(clean_up_after_agents(dead, directory, &fleet).await);
    stop_all(processes).await;
    Ok(Exit::Success)
}

/// Monitors the processes until a shutdown signal arrives. Any that exit unexpectedly are reported,
/// removed from `processes` and returned.
async fn watch_processes(
    processes: &mut Vec<Process>,
    ended: impl Future<Output = ()>,
) -> Vec<Process> {
    let stop = CancellationToken::new();
    let mut watched = JoinSet::new();
    for mut process in processes.drain(..) {
        let stop = stop.clone();
        watched.spawn(async move {
            let said = stop.run_until_cancelled(process.wait_for_end()).await;
            (process, said)
        });
    }
    tokio::pin!(ended);
    let mut dead = Vec::new();
    loop {
        tokio::select! {
            () = &mut ended, if !stop.is_cancelled() => stop.cancel(),
            next = watched.join_next(), if !watched.is_empty() => match next {
                Some(Ok((process, Some(said)))) => {
                    terminal::note(&said);
                    dead.push(process);
                }
                Some(Ok((process, None))) => processes.push(process),
                Some(Err(_)) | None => {}
            },
            else => return dead,
        }
    }
}

/// Restarts killed agents so that they can stop the steps they left running, which no other process
/// can do. Returns the restarted agents.
async fn clean_up_after_agents(
    dead: Vec<Process>,
    directory: &FleetDirectory,
    fleet: &Fleet,
) -> Vec<Process> {
    let is_left = |process: &&Process| {
        let pods = directory.0.join("agents").join(&process.name).join("pods");
        fs::read_dir(pods).is_ok_and(|mut entries| entries.next().is_some())
    };
    let mut again = Vec::new();
    for process in dead.iter().filter(is_left) {
        terminal::note(&format!(
            "restarting {} to stop the steps that it left behind",
            process.name
        ));
        again.extend(process.restart());
    }
    let emptied = async {
        let client = Client::new(&[&fleet.server], Options::default())?;
        for Process { name, .. } in &again {
            let (name, deadline) = (name.clone(), "0s".to_owned());
            client.drain_agent(DrainAgentRequest { name, deadline }).await?;
        }
        let emptied =
            wait_until(CLEANUP_TIMEOUT, async || Ok(!again.iter().any(|one| is_left(&one)))).await;
        // The next cluster in this directory uses the same agents.
        for Process { name, .. } in &again {
            client.uncordon_agent(UncordonAgentRequest { name: name.clone() }).await?;
        }
        emptied
    };
    let _ = tokio::time::timeout(2 * CLEANUP_TIMEOUT, emptied).await;
    for process in dead.iter().filter(is_left) {
        terminal::note(&format!(
            "steps of {} may still be running (`docker ps --filter label=tenon.owner`): `tenon dev up` with the same \
             directory takes them over",
            process.name
        ));
    }
    again
}

/// Returns a future that completes when the cluster must stop, because the user presses Ctrl-C or
/// `tenon dev down` sends a signal.
fn listen_for_signals() -> Result<impl Future<Output = ()>, Failure> {
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

fn delete_data(directory: &FleetDirectory) -> Result<(), Failure> {
    for name in ["coordinators", "agents", CHECK_DIRECTORY, "logs", "fleet.json", "secrets.key"] {
        let path = directory.0.join(name);
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        match removed {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            removed => removed.map_err(|error| directory.unusable(&error))?,
        }
    }
    Ok(())
}

/// Chooses the names, addresses and log files of all processes. A coordinator that already has data
/// in this directory keeps its address.
fn plan_fleet(args: &DevUpArgs, directory: &FleetDirectory) -> Result<Fleet, Failure> {
    let logs = directory.0.join("logs");
    fs::create_dir_all(&logs).map_err(|error| directory.unusable(&error))?;
    let part = |name: String, url: String| FleetProcess {
        log: logs.join(format!("{name}.log")),
        name,
        url,
    };
    let before = directory.read_fleet().map(|fleet| fleet.coordinators).unwrap_or_default();
    let wanted = args.coordinators as usize;
    let coordinators: Vec<FleetProcess> = if before.is_empty() {
        // The ports stay in use until all are assigned, so that none is assigned twice.
        let mut held = Vec::new();
        for _ in 0..wanted {
            let listener = TcpListener::bind("127.0.0.1:0").and_then(|listener| {
                let address = listener.local_addr()?;
                Ok((listener, address))
            });
            held.push(listener.map_err(|error| directory.unusable(&error))?);
        }
        let urls = held.iter().map(|(_, address)| format!("http://{address}"));
        urls.enumerate().map(|(index, url)| part(format!("c{}", index + 1), url)).collect()
    } else if before.len() == wanted {
        before.iter().try_for_each(|one| check_port(&one.name, &one.url))?;
        before.into_iter().map(|one| part(one.name, one.url)).collect()
    } else {
        let message = format!(
            "the development cluster in {} has {} coordinators, not {wanted}",
            directory.0.display(),
            before.len()
        );
        return Err(Failure::new(Exit::Usage, message)
            .hint("--fresh deletes it; --dir selects another directory"));
    };
    let urls: Vec<&str> = coordinators.iter().map(|one| one.url.as_str()).collect();
    Ok(Fleet {
        pid: std::process::id(),
        server: urls.join(","),
        agents: (1..=args.agents).map(|n| part(format!("a{n}"), String::new())).collect(),
        coordinators,
    })
}

/// Checks that no other program uses the port of an existing coordinator. The coordinator cannot
/// use another port, because the others know its address.
fn check_port(name: &str, url: &str) -> Result<(), Failure> {
    let address = url.trim_start_matches("http://");
    match TcpListener::bind(address) {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            let port = address.rsplit(':').next().unwrap_or_default();
            let message = format!("port {port} is in use, but coordinator {name} needs it");
            Err(Failure::new(Exit::Environment, message).hint(format!(
                "stop the program that uses the port (`ss -ltnp sport = :{port}` shows it), or use --fresh to delete this \
                 cluster with its runs, or --dir to create another one"
            )))
        }
        // The coordinator reports all other errors itself.
        _ => Ok(()),
    }
}

async fn start_processes(
    args: &DevUpArgs,
    backend_options: &[&str],
    directory: &FleetDirectory,
    fleet: &Fleet,
    processes: &mut Vec<Process>,
) -> Result<(), Failure> {
    let path = |parts: &[&str]| parts.iter().fold(directory.0.clone(), |dir, part| dir.join(part));
    let text = |path: PathBuf| path.display().to_string();
    let key = path(&["secrets.key"]);
    load_or_create_key(Some(&key), None, &directory.0)?;
    let is_new = !path(&["coordinators", "c1", "node.json"]).exists();
    for part in &fleet.coordinators {
        let listen = part.url.trim_start_matches("http://");
        let dir = text(path(&["coordinators", &part.name]));
        let arguments =
            ["coordinator", "--name", &part.name, "--listen", listen, "--data-dir", &dir];
        let mut arguments = arguments.map(str::to_owned).to_vec();
        arguments.extend(["--secrets-key".to_owned(), text(key.clone())]);
        // The coordinators share this disk, and store nothing important.
        arguments.extend(["--disk-reserve", "none"].map(str::to_owned));
        let mut process = Process::start(&part.name, &arguments, &part.log)?;
        let listening = process.wait_until_listening().await;
        processes.push(process);
        terminal::note(&format!("coordinator {} listens on {}", part.name, listening?));
    }
    if is_new {
        let first = Client::new(&[&fleet.coordinators[0].url], Options::default())?;
        let peers = fleet.coordinators[1..].iter().map(|part| part.url.clone()).collect();
        first.init(InitRequest { peers }).await?;
    }
    let client = Client::new(&[&fleet.server], Options::default())?;
    wait_until(STARTUP_TIMEOUT, async || {
        for part in &fleet.coordinators {
            let node = Client::new(&[&part.url], Options::default())?;
            let status = node.status().await?;
            let voters = status.members.iter().filter(|member| member.role == "voter").count();
            if !status.ready || voters < fleet.coordinators.len() {
                return Ok(false);
            }
        }
        Ok(true)
    })
    .await?;
    terminal::note(&format!("a cluster of {} is ready", fleet.coordinators.len()));
    for part in &fleet.agents {
        let dir = text(path(&["agents", &part.name]));
        let arguments =
            ["agent", "--name", &part.name, "--server", &fleet.server, "--data-dir", &dir];
        let mut arguments = arguments.map(str::to_owned).to_vec();
        arguments.extend(backend_options.iter().map(ToString::to_string));
        arguments.extend(args.policy.to_arguments());
        arguments.extend(image_options(std::env::var_os(IMAGE_GC_HIGH).is_some()));
        processes.push(Process::start(&part.name, &arguments, &part.log)?);
    }
    let mut told = 0;
    wait_until(STARTUP_TIMEOUT, async || {
        let up = connected_agents(&client).await?;
        let up = fleet.agents.iter().filter(|part| up.contains(&part.name)).count();
        if up > told {
            told = up;
            terminal::note(&format!("{up} of {} agents are connected", fleet.agents.len()));
        }
        Ok(up == fleet.agents.len())
    })
    .await
    .map_err(|failure| match processes.last() {
        Some(agent) if !fleet.agents.is_empty() && failure.exit == Exit::Environment => {
            agent.failure("has not connected")
        }
        _ => failure,
    })
}

/// Returns the agent flags that disable image garbage collection, unless the user has set a
/// threshold. The agents share one Docker daemon, so one could otherwise delete images that another
/// needs.
fn image_options(said: bool) -> Vec<String> {
    if said { Vec::new() } else { ["--image-gc-high", "100"].map(str::to_owned).to_vec() }
}

/// Returns the names of all connected agents. Asks the leader, because only the leader knows them.
async fn connected_agents(client: &Client) -> Result<Vec<String>, Failure> {
    let mut status = client.status().await?;
    if status.role != "leader" && !status.leader_url.is_empty() {
        status = Client::new(&[&status.leader_url], Options::default())?.status().await?;
    }
    let up = status.agents.into_iter().filter(|agent| agent.state == "up");
    Ok(up.map(|agent| agent.name).collect())
}

/// Polls a condition until it is true. Fails if this takes longer than `limit`.
async fn wait_until(
    limit: Duration,
    mut holds: impl AsyncFnMut() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let deadline = tokio::time::Instant::now() + limit;
    loop {
        let asked = holds().await;
        if matches!(asked, Ok(true)) {
            return Ok(());
        }
        if tokio::time::Instant::now() >= deadline {
            asked?;
            let message =
                format!("the development cluster is not ready after {} s", limit.as_secs());
            return Err(Failure::new(Exit::Environment, message));
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

fn print_ready(args: &DevUpArgs, directory: &FleetDirectory, fleet: &Fleet) -> Result<(), Failure> {
    terminal::note(&format!("all data is in {}, with the logs in logs/", directory.0.display()));
    match args.output {
        Output::Pretty => {
            terminal::print(&format!("export TENON_SERVER={}\n", fleet.server))?;
            terminal::note(
                "ready; execute this line in another terminal, and then `tenon run -f FILE`",
            );
            if cfg!(feature = "web") {
                terminal::note(&format!("the web page: {}/", fleet.coordinators[0].url));
            }
            terminal::note("Ctrl-C or `tenon dev down` stops the cluster");
        }
        Output::Json | Output::Yaml => {
            let mut line = serde_json::json!({"dir": directory.0});
            let fleet = serde_json::to_value(fleet).unwrap_or_default();
            if let (Some(line), serde_json::Value::Object(fleet)) = (line.as_object_mut(), fleet) {
                line.extend(fleet);
            }
            terminal::print_data(&format!("{line}\n"))?;
        }
    }
    Ok(())
}

/// Stops all processes of the cluster. The agents stop first, so that they can still report to the
/// coordinators how their steps have ended.
async fn stop_all(mut processes: Vec<Process>) {
    stop_together(take_agents(&mut processes)).await;
    stop_together(processes).await;
}

fn take_agents(processes: &mut Vec<Process>) -> Vec<Process> {
    processes.extract_if(.., |process| process.name.starts_with('a')).collect()
}

/// Stops several processes concurrently. Returns the processes that were killed instead of exiting
/// on their own.
async fn stop_together(processes: Vec<Process>) -> Vec<Process> {
    let mut ending = JoinSet::new();
    for mut process in processes {
        ending.spawn(async move {
            let was_killed = process.stop().await;
            (process, was_killed)
        });
    }
    let ended = ending.join_all().await;
    ended.into_iter().filter(|(_, was_killed)| *was_killed).map(|(process, _)| process).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_reported() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = other.local_addr().unwrap();
        let url = format!("http://{address}");
        let failure = check_port("c2", &url).unwrap_err();
        let port = address.port().to_string();
        assert!(failure.message.contains(&port) && failure.message.contains("c2"), "{failure:?}");
        drop(other);
        check_port("c2", &url).unwrap();
    }
}
