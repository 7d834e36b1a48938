//! The command `tenon artifacts`: lists, downloads and removes the files that tasks have saved, either
//! on this machine or on a cluster.

mod cluster;
mod local;
mod output;

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;
use tenon_blobs::{ChunkStore, Options, RestoreResult, SnapshotId};
use tenon_confined::ConfinedDir;
use tenon_engine::artifacts::sanitize_name;
use tenon_process::exit::{Exit, Failure};
use tenon_process::{machine, terminal};
use tenon_protect::Destination;
use tenon_proto::control::v1::{Artifact, ListArtifactsRequest, NamespaceArtifacts, Run};
use tenon_reporter::pretty::format_size;

use crate::args::{
    ArtifactsCommand, ArtifactsDownloadArgs, ArtifactsListArgs, ArtifactsRemoveArgs,
};
use crate::output::print_output;
use crate::remote;
use crate::run_source::{self, RunSource};

/// Access to stored artifacts, either on this machine or on a cluster.
trait ArtifactSource {
    /// Lists at most `limit` artifacts that match the request, newest first.
    fn list(&self, request: ListArtifactsRequest, limit: usize) -> Result<Vec<Artifact>, Failure>;

    /// Writes the files of an artifact to `to`, which is the open directory of the download.
    fn download(&self, download: &Download, to: ConfinedDir) -> Result<(), Failure>;

    fn remove(&self, artifact: &Artifact) -> Result<(), Failure>;

    /// Returns the storage in use by namespace, and the limit of each namespace in bytes, if any.
    fn usage(&self) -> Result<(Vec<NamespaceArtifacts>, Option<u64>), Failure>;
}

/// An artifact with the directory to which it is downloaded.
#[derive(Clone)]
struct Download {
    artifact: Artifact,
    snapshot: SnapshotId,
    directory: Destination,
}

impl Download {
    /// Writes the files to the directory. They belong to the current user.
    fn restore(
        &self,
        to: &ConfinedDir,
        store: &dyn ChunkStore,
        options: &Options,
    ) -> tenon_blobs::Result<RestoreResult> {
        let options = Options { umask: Some(machine::umask()), ..options.clone() };
        tenon_blobs::restore_into(self.snapshot, to, self.directory.path(), store, None, &options)
    }
}

/// Executes a subcommand of `tenon artifacts`.
pub fn execute_artifacts(
    command: &ArtifactsCommand,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    let source: Box<dyn ArtifactSource> = match server {
        Some(server) => Box::new(cluster::ClusterArtifacts { server }),
        None => Box::new(local::LocalArtifacts::new(state_dir)),
    };
    let runs = || run_source::open(server, state_dir);
    match command {
        ArtifactsCommand::List(args) => list(&*source, &*runs()?, args)?,
        ArtifactsCommand::Download(args) => download(&*source, &*runs()?, args)?,
        ArtifactsCommand::Remove(args) => remove(&*source, &*runs()?, args)?,
        ArtifactsCommand::Usage(args) => {
            let (namespaces, limit) = source.usage()?;
            print_output(args.output, &namespaces, || output::format_usage(&namespaces, limit))?;
        }
        ArtifactsCommand::Limits(args) => {
            let server = server.ok_or_else(|| remote::needs_cluster("artifacts limits"))?;
            let storage = cluster::update_limits(server, args)?;
            print_output(args.output, &storage, || output::format_limits(&storage))?;
        }
    }
    Ok(Exit::Success)
}

fn list(
    source: &dyn ArtifactSource,
    runs: &dyn RunSource,
    args: &ArtifactsListArgs,
) -> Result<(), Failure> {
    let run = args.run.as_deref().map(|run| runs.find(run)).transpose()?;
    let request = ListArtifactsRequest {
        namespace: args.namespace.clone().unwrap_or_default(),
        run: run.map(|run| run.id).unwrap_or_default(),
        name: args.name.clone().unwrap_or_default(),
        ..ListArtifactsRequest::default()
    };
    let mut artifacts = source.list(request, args.limit.saturating_add(1))?;
    let has_more = artifacts.len() > args.limit;
    artifacts.truncate(args.limit);
    print_output(args.output, &artifacts, || {
        let names =
            if args.run.is_none() { find_run_names(runs, &artifacts) } else { BTreeMap::new() };
        output::format_list(&artifacts, &names)
    })?;
    if has_more {
        terminal::note("there are more artifacts; use --limit to list them");
    }
    Ok(())
}

/// Returns the names that other commands show for the runs of the artifacts, by run ID. A run that
/// cannot be read keeps the name of its object.
fn find_run_names<'a>(
    runs: &dyn RunSource,
    artifacts: &'a [Artifact],
) -> BTreeMap<&'a str, String> {
    let mut names = BTreeMap::new();
    for artifact in artifacts {
        names.entry(artifact.run.as_str()).or_insert_with(|| {
            let run = runs.get(&Run { id: artifact.run.clone(), ..Run::default() });
            run.map_or_else(|_| artifact.run_name.clone(), |run| run.shown_name().to_owned())
        });
    }
    names
}

/// Returns the artifacts of a run that have one of the given names, or all of its artifacts if there
/// are no names. Fails if a name is unknown.
fn select(
    source: &dyn ArtifactSource,
    runs: &dyn RunSource,
    run: &str,
    names: &[String],
) -> Result<Vec<Artifact>, Failure> {
    let run = runs.find(run)?;
    let request = ListArtifactsRequest { run: run.id.clone(), ..ListArtifactsRequest::default() };
    let mut artifacts = source.list(request, usize::MAX)?;
    if artifacts.is_empty() {
        return Err(Failure::new(
            Exit::Usage,
            format!("run {} has no artifacts", run.shown_name()),
        )
        .hint("a task saves the files that its annotation tenon.dev/artifacts names"));
    }
    artifacts.sort_by(|one, other| one.name.cmp(&other.name));
    if let Some(unknown) = names.iter().find(|name| artifacts.iter().all(|it| it.name != **name)) {
        let known: Vec<&str> = artifacts.iter().map(|it| it.name.as_str()).collect();
        return Err(Failure::new(
            Exit::Usage,
            format!("run {} has no artifact {unknown:?}", run.shown_name()),
        )
        .hint(format!("its artifacts are {}", known.join(", "))));
    }
    artifacts.retain(|artifact| names.is_empty() || names.contains(&artifact.name));
    Ok(artifacts)
}

fn download(
    source: &dyn ArtifactSource,
    runs: &dyn RunSource,
    args: &ArtifactsDownloadArgs,
) -> Result<(), Failure> {
    let downloads = plan_downloads(&select(source, runs, &args.run, &args.names)?, args)?;
    let (mut results, mut text) = (Vec::new(), String::new());
    for download in &downloads {
        source.download(download, download.directory.create()?)?;
        let Download { artifact: Artifact { name, files, bytes, .. }, directory, .. } = download;
        let directory = directory.path();
        results.push(json!({"name": name, "directory": directory, "files": files, "bytes": bytes}));
        let (files, size) = (output::count(*files, "file"), format_size(*bytes));
        text += &format!("downloaded {name} to {} ({files}, {size})\n", directory.display());
    }
    print_output(args.output, &results, || text)
}

/// Chooses a directory for each artifact, and checks that no existing file would be overwritten.
///
/// Artifacts without files are skipped with a note, unless the user has named them or the run has no
/// others.
fn plan_downloads(
    artifacts: &[Artifact],
    args: &ArtifactsDownloadArgs,
) -> Result<Vec<Download>, Failure> {
    let has_files = |artifact: &Artifact| artifact.snapshot.is_some() && !artifact.lost;
    let may_skip = args.names.is_empty() && artifacts.iter().any(has_files);
    let mut downloads = Vec::new();
    for artifact in artifacts {
        if artifact.lost && may_skip {
            terminal::note(&format!(
                "the cluster has lost the files of artifact {}",
                artifact.name
            ));
            continue;
        }
        let Some(snapshot) = artifact.snapshot.as_ref().and_then(|id| id.parse().ok()) else {
            let message = output::describe_problem(artifact);
            if !may_skip {
                return Err(Failure::new(Exit::Usage, message));
            }
            terminal::note(&message);
            continue;
        };
        let name = sanitize_name(&artifact.name);
        let namesakes = artifacts.iter().filter(|other| other.name == artifact.name);
        // The artifacts of different local runs can have the same ID.
        let name = if namesakes.clone().count() == 1 {
            name
        } else if namesakes.filter(|other| other.id == artifact.id).count() == 1 {
            format!("{name}-{}", artifact.id)
        } else {
            format!("{name}-{}-{}", artifact.id, artifact.run)
        };
        let directory = Destination::new(&args.to, Some(name.as_ref()))
            .map_err(|failure| failure.hint("select another directory with --to"))?;
        downloads.push(Download { artifact: artifact.clone(), snapshot, directory });
    }
    Ok(downloads)
}

fn remove(
    source: &dyn ArtifactSource,
    runs: &dyn RunSource,
    args: &ArtifactsRemoveArgs,
) -> Result<(), Failure> {
    let run = runs.find(&args.run)?.id;
    let selected = select(source, runs, &run, &args.names)?;
    let (artifacts, kept): (Vec<_>, Vec<_>) =
        selected.into_iter().partition(|artifact| artifact.run == run);
    for Artifact { name, run, .. } in kept {
        let message =
            format!("artifact {name} belongs to the earlier run {run}, and was not removed");
        if artifacts.is_empty() {
            return Err(Failure::new(Exit::Usage, message).hint("remove it from that run"));
        }
        terminal::note(&message);
    }
    artifacts.iter().try_for_each(|artifact| source.remove(artifact))?;
    let describe = |it: &Artifact| format!("removed {} ({})\n", it.name, format_size(it.bytes));
    print_output(args.output, &artifacts, || artifacts.iter().map(describe).collect())
}
