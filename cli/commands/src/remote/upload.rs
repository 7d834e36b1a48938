//! Uploads the local directories that a run on a cluster uses as workspaces.
//!
//! The coordinators store the files as chunks, and only receive the chunks that they do not have
//! yet. The run starts with a copy of these files.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use tenon_blobs::{ChunkStore, Ignore, Options, SaveResult, save};
use tenon_intake::{directory, is_directory, sent};
use tenon_reporter::pretty::format_size;

use super::Remote;
use super::clean_upload::CleanUpload;
use super::transfer::{TransferError, transfer};
use crate::exit::{Exit, Failure};
use crate::input::ResolvedPath;
use crate::signals::Signals;
use crate::{input, terminal};

/// The name of the ignore file, whose patterns exclude workspace files from the upload.
const IGNORE_FILE: &str = ".tenonignore";

/// Uploads the local directories that the user has bound to workspaces, except the files in
/// `secrets`. Returns the workspaces for the run request, which refer to the uploaded files.
/// For the workspaces in `clean`, uploads a clean copy.
pub async fn upload_directories(
    remote: &Remote,
    workspaces: &[(String, String)],
    clean: &[String],
    secrets: &[PathBuf],
    quiet: bool,
    signals: &mut Signals,
) -> Result<Vec<(String, String)>, Failure> {
    let mut known = Vec::with_capacity(workspaces.len());
    for (name, source) in workspaces {
        let source = match is_directory(source) {
            true => {
                // The run always gets a copy, even without the suffix `:copy`.
                let source = Path::new(directory(source).0);
                let is_clean = clean.contains(name);
                let saved =
                    upload_directory(remote, name, source, is_clean, secrets, quiet, signals)
                        .await?;
                let secrets = files_inside(source, secrets);
                if !quiet {
                    terminal::note(&format_summary(name, &saved, !secrets.is_empty()));
                    secrets.iter().for_each(|file| {
                        let file = file.display();
                        terminal::note(&format!(
                            "workspace {name}: {file} defines Secrets, so it is not sent with the other files"
                        ));
                    });
                }
                sent(&saved.id.to_string())
            }
            false => source.clone(),
        };
        known.push((name.clone(), source));
    }
    Ok(known)
}

/// Returns the `files` that are inside `dir`, as paths relative to `dir`.
fn files_inside(dir: &Path, files: &[PathBuf]) -> Vec<PathBuf> {
    let Ok(dir) = dir.canonicalize() else { return Vec::new() };
    // Values of Secrets may also come from environment variables, which have no path.
    let there = files.iter().filter_map(|file| file.canonicalize().ok());
    let mut inside: Vec<PathBuf> =
        there.filter_map(|file| Some(file.strip_prefix(&dir).ok()?.to_owned())).collect();
    inside.sort();
    inside.dedup();
    inside
}

async fn upload_directory(
    remote: &Remote,
    name: &str,
    dir: &Path,
    is_clean: bool,
    secrets: &[PathBuf],
    quiet: bool,
    signals: &mut Signals,
) -> Result<SaveResult, Failure> {
    let from = ResolvedPath::pinned(dir).real;
    let ignore = ignored_files(dir, secrets)?;
    let copy = if is_clean {
        Some(CleanUpload::create(name, from.clone(), ignore.clone(), signals).await?)
    } else {
        None
    };
    // Patterns such as `*.pack` must not damage the repository of a clean copy.
    let (from, ignore) = match &copy {
        Some(copy) => (copy.files.clone(), Ignore::default()),
        None => (from, ignore),
    };
    let options = Options { shared: true, ignore, refuses_links: true, ..Options::default() };
    let progress = options.progress.clone();
    let work = move |store: &dyn ChunkStore, options: &Options| save(&from, store, None, options);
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
        why.into_failure(&format!("-w {name}={}", dir.display()), "does not accept directories")
    })
}

/// Returns the rules that exclude files in `dir` from the upload: the `.tenonignore` patterns and
/// the files that contain Secrets.
pub fn ignored_files(dir: &Path, secrets: &[PathBuf]) -> Result<Ignore, Failure> {
    let secrets = files_inside(dir, secrets);
    Ok(secrets.iter().fold(read_ignore_file(dir)?, |ignore, file| ignore.and(file)))
}

/// Reads the upload exclusion patterns from a directory's `.tenonignore` file.
fn read_ignore_file(dir: &Path) -> Result<Ignore, Failure> {
    let file = dir.join(IGNORE_FILE);
    match input::ProjectDirectory::containing(dir).and_then(|project| project.read(&file)) {
        // File names may have any encoding. If the text cannot be decoded, its bytes are used
        // unchanged.
        Ok(bytes) => match input::decode_text(&bytes) {
            Some(text) => Ignore::parse(text.as_bytes()),
            None => Ignore::parse(&bytes),
        }
        .map_err(|error| Failure::new(Exit::Usage, format!("{}: {error}", file.display()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Ignore::default()),
        Err(error) => {
            Err(Failure::new(Exit::Usage, format!("cannot read {}: {error}", file.display())))
        }
    }
}

/// Returns the message that tells the user what was uploaded for a workspace.
fn format_summary(name: &str, saved: &SaveResult, has_secrets: bool) -> String {
    let mut text = format!(
        "workspace {name}: {} files, {}; {} sent",
        saved.files,
        format_size(saved.bytes),
        format_size(saved.new_bytes)
    );
    match saved.ignored {
        0 => {}
        count if has_secrets => text.push_str(&format!("; {count} excluded")),
        count => text.push_str(&format!("; {count} excluded by {IGNORE_FILE}")),
    }
    if saved.skipped > 0 {
        text.push_str(&format!("; {} sockets or device nodes skipped", saved.skipped));
    }
    if saved.changed > 0 {
        text.push_str(&format!("; {} files changed during the upload", saved.changed));
    }
    text
}
