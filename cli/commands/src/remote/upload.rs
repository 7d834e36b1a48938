//! Uploads the local directories that a run on a cluster uses as workspaces.
//!
//! The coordinators store the files as chunks, and only receive the chunks that they do not have
//! yet. The run starts with a copy of these files.

use std::path::Path;
use std::sync::atomic::Ordering;

use tenon_blobs::{ChunkStore, Options, SaveResult};
use tenon_engine::declared_paths::CLEAN_COPY;
use tenon_input::ResolvedPath;
use tenon_intake::{directory, is_directory, sent};
use tenon_process::exit::Failure;
use tenon_process::signals::Signals;
use tenon_process::terminal;
use tenon_protect::upload::{CleanUpload, IGNORE_FILE, OmittedFiles, SecretFiles, UploadRequest};
use tenon_proto::control::v1::GetRunObjectsRequest;
use tenon_reporter::pretty::format_size;

use super::Remote;
use super::transfer::{TransferError, transfer};

/// Uploads the local directories that the user has bound to workspaces. Returns the workspaces for the
/// run request, which refer to the uploaded files. For the workspaces in `clean`, uploads a clean copy.
pub async fn upload_directories(
    remote: &Remote,
    workspaces: &[(String, String)],
    clean: &[String],
    secrets: &SecretFiles,
    state_dir: &Path,
    quiet: bool,
    signals: &mut Signals,
) -> Result<Vec<(String, String)>, Failure> {
    let mut known = Vec::with_capacity(workspaces.len());
    for (name, source) in workspaces {
        if !is_directory(source) {
            known.push((name.clone(), source.clone()));
            continue;
        }
        // The run always gets a copy, even without the suffix `:copy`.
        let source = Path::new(directory(source).0);
        let request = UploadRequest {
            workspace: name.clone(),
            source: ResolvedPath::pinned(source).real,
            is_clean: clean.contains(name),
            secrets: secrets.clone(),
            state_dir: state_dir.to_owned(),
        };
        let mut upload = CleanUpload::create(request, signals).await?;
        let omitted = std::mem::take(&mut upload.omitted);
        let saved = upload_directory(remote, name, source, upload, quiet, signals).await?;
        if !quiet {
            terminal::note(&format_summary(name, &saved, &omitted));
            omitted.report_secret_files(name);
        }
        known.push((name.clone(), sent(&saved.id.to_string())));
    }
    Ok(known)
}

async fn upload_directory(
    remote: &Remote,
    name: &str,
    dir: &Path,
    upload: CleanUpload,
    quiet: bool,
    signals: &mut Signals,
) -> Result<SaveResult, Failure> {
    let options = Options::default();
    let progress = options.progress.clone();
    let work = move |store: &dyn ChunkStore, options: &Options| upload.save(store, options);
    let text = |sent| {
        let [files, all, read] = [&progress.files, &progress.bytes, &progress.read]
            .map(|count| count.load(Ordering::Relaxed));
        match files {
            0 => format!("workspace {name}: looking for files"),
            _ => format!(
                "workspace {name}: {} of {} in {files} files, {} sent",
                format_size(read.min(all)),
                format_size(all),
                format_size(sent),
            ),
        }
    };
    transfer(remote, quiet, signals, options, work, text).await.map_err(|why| {
        if matches!(why, TransferError::Cancelled) {
            terminal::note("cancelled; no run was submitted");
        }
        why.into_failure(&format!("-w {name}={}", dir.display()))
    })
}

/// Returns the message that tells the user what was uploaded for a workspace.
fn format_summary(name: &str, saved: &SaveResult, omitted: &OmittedFiles) -> String {
    let mut text = format!(
        "workspace {name}: {} files, {}; {} sent",
        saved.files,
        format_size(saved.bytes),
        format_size(saved.new_bytes)
    );
    if omitted.excluded > 0 {
        text.push_str(&format!("; {} excluded by {IGNORE_FILE}", omitted.excluded));
    }
    if omitted.ignored > 0 {
        let remedy = format!("`!PATH` in {IGNORE_FILE} includes one");
        text.push_str(&format!("; {} ignored by Git ({remedy})", omitted.ignored));
    }
    if saved.skipped > 0 {
        text.push_str(&format!("; {} sockets or device nodes skipped", saved.skipped));
    }
    if saved.changed > 0 {
        text.push_str(&format!("; {} files changed during the upload", saved.changed));
    }
    text
}

/// Returns the workspaces that the annotations of an earlier run name.
pub async fn find_clean_copies(remote: &Remote, run: &str) -> Result<Vec<String>, Failure> {
    let request = GetRunObjectsRequest { id: run.to_owned() };
    let yaml = remote.client.get_run_objects(request).await?.yaml;
    let values =
        yaml.lines().filter_map(|line| line.trim().strip_prefix(CLEAN_COPY)?.strip_prefix(':'));
    let names = values.flat_map(|value| value.split(','));
    Ok(names.map(|name| name.trim_matches([' ', '"', '\'']).to_owned()).collect())
}
