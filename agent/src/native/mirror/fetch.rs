//! The step's part of a Git mirror: fetches a revision into a private repository, and stores the
//! new objects in the mirror.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tenon_resolve::git::GitConfig;
use tenon_steps::{Error, Result};

use super::{
    EXCHANGE_DIR, LINKS_DIR, MANIFEST_EXTENSION, Manifest, OFFER_FILE, Offer, PACK_EXTENSIONS,
    URL_HASH_VARIABLE, hash,
};
use crate::codes;
use crate::native::git::{WHOLE_HISTORY, fetch_revision, local_git, run_checked};
use crate::native::git_revision::list_refs;

/// The number of packs or revisions at which a mirror is reduced to the latest revision.
const MAX_FETCHES: usize = 64;
const WANTED_REF: &str = "refs/mirror/wanted";

/// The mirror that the agent has offered to this step.
pub(in crate::native) struct Mirror(Offer);

/// A private repository with exactly the objects of one revision. It is deleted when the value is
/// dropped.
pub(in crate::native) struct Fetched {
    repository: PathBuf,
    /// The line for the step's log, unless the mirror was empty.
    pub remark: Option<String>,
}

impl Mirror {
    /// Returns `None` if the step has no mirror for this URL.
    pub fn open(url: &str) -> Option<Mirror> {
        std::env::var(URL_HASH_VARIABLE).ok().filter(|offered| *offered == hash(url))?;
        let offer = fs::read(links_dir().join(OFFER_FILE)).ok()?;
        serde_json::from_slice(&offer).ok().map(Mirror)
    }

    pub fn has_objects(&self) -> bool {
        !self.0.manifest.tips.is_empty()
    }

    /// Fetches `refspec` from the server. Fails only if the server is unreachable or denies access
    /// to the repository. After any other problem, it returns `None`, and the caller fetches without
    /// a mirror.
    pub async fn fetch(
        &self,
        remote: &GitConfig,
        refspec: &str,
        depth: u32,
    ) -> Result<Option<Fetched>> {
        let remote = &with_pack_settings(remote.clone());
        let mut remark = None;
        if self.has_objects() {
            if let Ok(fetched) = self.fetch_new_objects(remote, refspec, depth).await {
                return Ok(Some(fetched));
            }
            list_refs(remote, &[]).await?;
            remark = Some("the agent's mirror was unusable, and is replaced".to_owned());
        }
        Ok(self.fetch_everything(remote, refspec, depth, remark).await.ok())
    }

    async fn fetch_everything(
        &self,
        remote: &GitConfig,
        refspec: &str,
        depth: u32,
        remark: Option<String>,
    ) -> Result<Fetched> {
        let fetched = Fetched::create(remark).await?;
        fetch_revision(remote, &fetched.repository, refspec, depth).await?;
        // The clone does not depend on the update of the mirror.
        let _ = self.save(&fetched.repository, Manifest::default());
        Ok(fetched)
    }

    async fn fetch_new_objects(
        &self,
        remote: &GitConfig,
        refspec: &str,
        depth: u32,
    ) -> Result<Fetched> {
        let known = &self.0.manifest;
        let combined = links_dir().join("combined.git");
        create_repository(&combined).await?;
        add_known_objects(&combined, known).map_err(file_error)?;
        let requested_depth = if depth == 0 { WHOLE_HISTORY } else { depth };
        fetch_revision(remote, &combined, refspec, requested_depth).await?;

        let mut fetched = Fetched::create(None).await?;
        let tip = read_tip(&combined).map_err(file_error)?;
        fs::write(combined.join(WANTED_REF), tip + "\n").map_err(file_error)?;
        let url = combined.display().to_string();
        let local = GitConfig { url, protocols: "file".to_owned(), ..local_git() };
        fetch_revision(&with_pack_settings(local), &fetched.repository, WANTED_REF, depth).await?;
        // Git does not fetch from a shallow repository without a depth, but may still succeed.
        read_tip(&fetched.repository).map_err(file_error)?;
        // This file names the server and the revision.
        copy_file(&combined, &fetched.repository, "FETCH_HEAD").map_err(file_error)?;

        let new_bytes = find_pack(&combined).and_then(|pack| pack.metadata().ok());
        let kilobytes = new_bytes.map_or(0, |metadata| metadata.len()).div_ceil(1000);
        fetched.remark = Some(format!("fetched {kilobytes} kB; the agent's mirror had the rest"));
        // The clone does not depend on the update of the mirror.
        let _ = if known.packs.len().max(known.tips.len()) < MAX_FETCHES {
            self.save(&combined, known.clone())
        } else {
            self.save(&fetched.repository, Manifest::default())
        };
        Ok(fetched)
    }

    /// Makes the mirror consist of `manifest` and the result of the only fetch into `repository`.
    fn save(&self, repository: &Path, mut manifest: Manifest) -> io::Result<()> {
        // The files are links to those of the mirror, so they must not be replaced.
        let open = |extension: &str| {
            let path = links_dir().join(format!("{}.{extension}", self.0.next));
            File::options().write(true).open(path)
        };
        if let Some(pack) = find_pack(repository) {
            for extension in PACK_EXTENSIONS {
                io::copy(&mut File::open(pack.with_extension(extension))?, &mut open(extension)?)?;
            }
            manifest.packs.push(self.0.next);
        }
        let tip = read_tip(repository)?;
        if !manifest.tips.contains(&tip) {
            manifest.tips.push(tip);
        }
        manifest.shallow = ignore_missing(fs::read_to_string(repository.join("shallow")))?;
        io::Write::write_all(&mut open(MANIFEST_EXTENSION)?, &serde_json::to_vec(&manifest)?)
    }
}

/// Ends this step's access to its mirror, if it has one.
pub(in crate::native) fn close() -> Result<()> {
    ignore_missing(fs::remove_dir_all(links_dir())).map_err(file_error)
}

impl Fetched {
    async fn create(remark: Option<String>) -> Result<Fetched> {
        let fetched = Fetched { repository: Path::new(EXCHANGE_DIR).join("fetched.git"), remark };
        create_repository(&fetched.repository).await?;
        Ok(fetched)
    }

    /// Copies the revision into the new repository in `dir`, as if it had been fetched there.
    pub async fn copy_to(&self, dir: &Path, refspec: &str) -> Result<()> {
        let target = dir.join(".git");
        let copy_files = || {
            for entry in fs::read_dir(self.repository.join("objects/pack"))? {
                let path = Path::new("objects/pack").join(entry?.file_name());
                copy_file(&self.repository, &target, path)?;
            }
            ignore_missing(copy_file(&self.repository, &target, "shallow"))?;
            copy_file(&self.repository, &target, "FETCH_HEAD")
        };
        copy_files().map_err(|error| {
            Error::new(codes::STEP_FILE, format!("cannot write the repository: {error}"))
        })?;
        if let Some((_, local_ref)) = refspec.split_once(':') {
            run_checked(&local_git(), dir, &["update-ref", local_ref, "FETCH_HEAD"]).await?;
        }
        Ok(())
    }
}

impl Drop for Fetched {
    fn drop(&mut self) {
        // The agent removes what remains, together with the other files of the attempt.
        let _ = fs::remove_dir_all(&self.repository);
    }
}

fn links_dir() -> PathBuf {
    Path::new(EXCHANGE_DIR).join(LINKS_DIR)
}

/// Makes each fetch store one pack, without waiting for the disk.
fn with_pack_settings(mut git: GitConfig) -> GitConfig {
    let settings = [("fetch.unpackLimit", "1"), ("core.fsync", "none")];
    git.settings.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    git
}

async fn create_repository(path: &Path) -> Result<()> {
    fs::create_dir(path).map_err(file_error)?;
    run_checked(&local_git(), path, &["init", "--quiet", "--bare", "--template=", "."]).await?;
    Ok(())
}

/// Lets a new repository read the packs of the mirror, and tell the server which commits it has.
fn add_known_objects(repository: &Path, known: &Manifest) -> io::Result<()> {
    let objects = format!("{}\n", links_dir().join("objects").display());
    fs::write(repository.join("objects/info/alternates"), objects)?;
    if !known.shallow.is_empty() {
        fs::write(repository.join("shallow"), &known.shallow)?;
    }
    fs::create_dir(repository.join("refs/mirror"))?;
    known.tips.iter().enumerate().try_for_each(|(index, tip)| {
        fs::write(repository.join(format!("refs/mirror/{index}")), format!("{tip}\n"))
    })
}

/// Returns the ID of the commit or tag that was fetched into a repository.
fn read_tip(repository: &Path) -> io::Result<String> {
    let lines = fs::read_to_string(repository.join("FETCH_HEAD"))?;
    let (tip, _) = lines.split_once('\t').ok_or_else(|| io::Error::other("nothing was fetched"))?;
    Ok(tip.to_owned())
}

/// Returns the path of a repository's own pack, or `None` if the server has sent no objects.
fn find_pack(repository: &Path) -> Option<PathBuf> {
    let files = fs::read_dir(repository.join("objects/pack")).ok()?;
    files.flatten().map(|file| file.path()).find(|path| path.extension() == Some("pack".as_ref()))
}

fn copy_file(from: &Path, to: &Path, name: impl AsRef<Path>) -> io::Result<()> {
    fs::copy(from.join(&name), to.join(&name)).map(drop)
}

fn ignore_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn file_error(error: io::Error) -> Error {
    Error::new(codes::STEP_FILE, format!("{EXCHANGE_DIR}: {error}"))
}
