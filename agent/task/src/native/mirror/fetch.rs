//! The step's part of a Git mirror: fetches a revision into a private repository, and stores the
//! new objects in the mirror.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::collections::BTreeSet;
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
use crate::native::git::{local_git, run_checked};
use crate::native::git_fetch::{FetchRequest, ObjectFormat, WHOLE_HISTORY};
use crate::native::git_revision::list_refs;

/// The number of packs at which a mirror is reduced to the latest clone.
const MAX_PACKS: usize = 64;
/// The maximum number of commits and tags that a mirror reports to the server.
const MAX_TIPS: usize = 20_000;

/// The mirror that the agent has offered to this step.
pub(in crate::native) struct Mirror(Offer);

/// A private repository with exactly the objects of one clone. It is deleted when the value is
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

    fn has_objects(&self) -> bool {
        !self.0.manifest.tips.is_empty()
    }

    /// Fetches from the server. Fails only if the server is unreachable or denies access
    /// to the repository. After any other problem, it returns `None`, and the caller fetches without
    /// a mirror.
    pub async fn fetch(
        &self,
        remote: &GitConfig,
        request: &FetchRequest,
    ) -> Result<Option<Fetched>> {
        let remote = &with_pack_settings(remote.clone());
        let mut remark = None;
        if self.has_objects() {
            if let Ok(fetched) = self.fetch_new_objects(remote, request).await {
                return Ok(Some(fetched));
            }
            list_refs(remote, &[]).await?;
            remark = Some("the agent's mirror was unusable, and is replaced".to_owned());
        }
        Ok(self.fetch_everything(remote, request, remark).await.ok())
    }

    async fn fetch_everything(
        &self,
        remote: &GitConfig,
        request: &FetchRequest,
        remark: Option<String>,
    ) -> Result<Fetched> {
        let fetched = Fetched::create(remote, request, remark).await?;
        // The clone does not depend on the update of the mirror.
        let _ = self.save(&fetched.repository, Manifest::default());
        Ok(fetched)
    }

    async fn fetch_new_objects(
        &self,
        remote: &GitConfig,
        request: &FetchRequest,
    ) -> Result<Fetched> {
        let known = &self.0.manifest;
        let combined = links_dir().join("combined.git");
        create_repository(&combined, request.format).await?;
        add_known_objects(&combined, known).map_err(file_error)?;
        let mut explicit = request.clone();
        if explicit.depth == 0 {
            explicit.depth = WHOLE_HISTORY;
        }
        fetch_one_pack(remote, &explicit, &combined).await?;

        let url = combined.display().to_string();
        let local = GitConfig { url, protocols: "file".to_owned(), ..local_git() };
        let mut fetched =
            Fetched::create(&with_pack_settings(local), &request.for_copy(), None).await?;

        let new_bytes = list_packs(&combined).next().and_then(|pack| pack.metadata().ok());
        let kilobytes = new_bytes.map_or(0, |metadata| metadata.len()).div_ceil(1000);
        fetched.remark = Some(format!("fetched {kilobytes} kB; the agent's mirror had the rest"));
        // The clone does not depend on the update of the mirror.
        let _ = if known.packs.len() < MAX_PACKS {
            self.save(&combined, known.clone())
        } else {
            self.save(&fetched.repository, Manifest::default())
        };
        // This file names the server and the revision.
        copy_file(&combined, &fetched.repository, "FETCH_HEAD").map_err(file_error)?;
        Ok(fetched)
    }

    /// Makes the mirror consist of `manifest` and the result of the only fetch into `repository`.
    fn save(&self, repository: &Path, mut manifest: Manifest) -> io::Result<()> {
        // The files are links to those of the mirror, so they must not be replaced.
        let open = |extension: &str| {
            let path = links_dir().join(format!("{}.{extension}", self.0.next));
            File::options().write(true).open(path)
        };
        if let Some(pack) = list_packs(repository).next() {
            for extension in PACK_EXTENSIONS {
                io::copy(&mut File::open(pack.with_extension(extension))?, &mut open(extension)?)?;
            }
            manifest.packs.push(self.0.next);
        }
        let mut seen = BTreeSet::new();
        let tips = read_tips(repository)?.into_iter().chain(manifest.tips);
        manifest.tips = tips.filter(|tip| seen.insert(tip.clone())).take(MAX_TIPS).collect();
        manifest.shallow = ignore_missing(fs::read_to_string(repository.join("shallow")))?;
        io::Write::write_all(&mut open(MANIFEST_EXTENSION)?, &serde_json::to_vec(&manifest)?)
    }
}

/// Ends this step's access to its mirror, if it has one.
pub(in crate::native) fn close() -> Result<()> {
    ignore_missing(fs::remove_dir_all(links_dir())).map_err(file_error)
}

impl Fetched {
    async fn create(
        source: &GitConfig,
        request: &FetchRequest,
        remark: Option<String>,
    ) -> Result<Fetched> {
        let fetched = Fetched { repository: Path::new(EXCHANGE_DIR).join("fetched.git"), remark };
        create_repository(&fetched.repository, request.format).await?;
        fetch_one_pack(source, request, &fetched.repository).await?;
        run_checked(&local_git(), &fetched.repository, &["pack-refs", "--all"]).await?;
        Ok(fetched)
    }

    /// Copies the refs and objects into the new repository in `dir`.
    pub fn copy_to(&self, dir: &Path) -> Result<()> {
        let target = dir.join(".git");
        let copy_files = || {
            for entry in fs::read_dir(self.repository.join("objects/pack"))? {
                let path = Path::new("objects/pack").join(entry?.file_name());
                copy_file(&self.repository, &target, path)?;
            }
            ignore_missing(copy_file(&self.repository, &target, "shallow"))?;
            copy_file(&self.repository, &target, "packed-refs")?;
            copy_file(&self.repository, &target, "FETCH_HEAD")
        };
        copy_files().map_err(|error| {
            Error::new(codes::STEP_FILE, format!("cannot write the repository: {error}"))
        })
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

async fn create_repository(path: &Path, format: ObjectFormat) -> Result<()> {
    fs::create_dir(path).map_err(file_error)?;
    format.init(path, &["--bare"]).await
}

async fn fetch_one_pack(source: &GitConfig, request: &FetchRequest, to: &Path) -> Result<()> {
    request.fetch(source, to).await?;
    // Git can need a second request for tags.
    if list_packs(to).count() > 1 {
        run_checked(&local_git(), to, &["repack", "-adlq", "--no-write-bitmap-index"]).await?;
    }
    Ok(())
}

/// Lets a new repository read the packs of the mirror, and tell the server which commits it has.
fn add_known_objects(repository: &Path, known: &Manifest) -> io::Result<()> {
    let objects = format!("{}\n", links_dir().join("objects").display());
    fs::write(repository.join("objects/info/alternates"), objects)?;
    if !known.shallow.is_empty() {
        fs::write(repository.join("shallow"), &known.shallow)?;
    }
    let tips = known.tips.iter().enumerate();
    let refs: Vec<_> = tips.map(|(index, tip)| format!("{tip} refs/mirror/{index}\n")).collect();
    fs::write(repository.join("packed-refs"), refs.concat())
}

/// Returns the IDs of the commits and tags that were fetched into a repository.
fn read_tips(repository: &Path) -> io::Result<Vec<String>> {
    let bytes = fs::read(repository.join("FETCH_HEAD"))?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.lines().filter_map(|line| Some(line.split_once('\t')?.0.to_owned())).collect())
}

/// Returns the paths of a repository's own packs. There are none if the server has sent no objects.
fn list_packs(repository: &Path) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(repository.join("objects/pack")).into_iter().flatten().flatten();
    files.map(|file| file.path()).filter(|path| path.extension() == Some("pack".as_ref()))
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
