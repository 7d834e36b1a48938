//! The agent's part of a Git mirror: gives a step links to its files, and deletes outdated files.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::TaskInvocation;
use tenon_tekton::pod::Pod;

use super::key::MirrorKey;
use super::{
    EXCHANGE_DIR, LINKS_DIR, MANIFEST_EXTENSION, Manifest, OFFER_FILE, Offer, PACK_EXTENSIONS,
    URL_HASH_VARIABLE,
};
use crate::native::plan::set_variable;
use crate::pod::{Bind, PodPlan};
use crate::pool::Pool;
use crate::running_attempt::Attempt;

/// The directory of an attempt that is mounted at [`EXCHANGE_DIR`].
const EXCHANGE_SOURCE: &str = "git-mirror";
const MAX_MANIFEST_BYTES: u64 = 4 << 20;

/// Lets the first step of an attempt use a mirror, if it is a `git-clone` that may have one. After
/// an error, the step clones without a mirror. The containers must be able to mount the agent's
/// files.
pub(crate) async fn offer(
    attempt: &Attempt<'_>,
    task: &TaskInvocation,
    pod: &Pod,
    plan: &mut PodPlan,
) {
    let Some(MirrorKey { name, url_hash }) = MirrorKey::of(task, pod, plan) else { return };
    let data_dir = attempt.options.data_dir.clone();
    let root = attempt.dir.root().to_owned();
    let linked = tokio::task::spawn_blocking(move || {
        let links = Path::new(EXCHANGE_SOURCE).join(LINKS_DIR);
        let links = ConfinedDir::open(&root)?.find_or_create_shared(links)?.into_directory()?;
        let mirror = Pool::new(&data_dir, &format!("git-mirrors-{name}"))?.lock("mirror")?;
        link_files(&ConfinedDir::open(mirror.path())?, &links)
    });
    if let Err(error) = linked.await.map_err(io::Error::other).flatten() {
        tracing::warn!(task_run = %pod.task_run, %error, "cannot use the Git mirror");
        return;
    }
    let Some(step) = plan.steps.first_mut() else { return };
    step.binds.push(Bind::new(attempt.dir.root().join(EXCHANGE_SOURCE), EXCHANGE_DIR, false));
    set_variable(step, URL_HASH_VARIABLE, &url_hash);
}

/// Fills the directory `links` for one step. The caller must have locked the mirror.
fn link_files(mirror: &ConfinedDir, links: &ConfinedDir) -> io::Result<()> {
    let (mut manifest, next) = remove_outdated_files(mirror)?;
    let packs = links.find_or_create_shared("objects/pack")?.into_directory()?;
    let names = manifest.packs.iter().flat_map(|number| pack_files(*number));
    let linked = names.into_iter().try_for_each(|name| packs.hard_link(&mirror.find(&name)?, name));
    match linked {
        // The step replaces a mirror that lacks a file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => manifest = Manifest::default(),
        linked => linked?,
    }
    for name in pack_files(next).into_iter().chain([manifest_file(next)]) {
        // The step can run as any user. Other users of the machine cannot enter the parents.
        mirror.create_new(&name, 0o666)?;
        links.hard_link(&mirror.find(&name)?, name)?;
    }
    links.write(OFFER_FILE, &serde_json::to_vec(&Offer { manifest, next })?, 0o644)
}

/// Deletes the files that are neither part of the mirror nor being written. Returns the manifest of
/// the mirror, and an unused number.
fn remove_outdated_files(mirror: &ConfinedDir) -> io::Result<(Manifest, u64)> {
    // For each number, whether a step still has a link to one of its files.
    let mut numbers = BTreeMap::<u64, bool>::new();
    for (name, metadata) in mirror.entries()? {
        let number = name.to_str().and_then(|name| name.split('.').next()?.parse().ok());
        if let Some(number) = number {
            *numbers.entry(number).or_default() |= metadata.nlink() > 1;
        }
    }
    let read_manifest = |number: &u64| {
        let json = mirror.read(manifest_file(*number), MAX_MANIFEST_BYTES).ok()?;
        Some((*number, serde_json::from_slice::<Manifest>(&json).ok()?))
    };
    let (newest, manifest) = numbers.keys().rev().find_map(read_manifest).unwrap_or_default();
    for (&number, &is_linked) in &numbers {
        if number == newest || number > newest && is_linked {
            continue;
        }
        mirror.remove_tree(manifest_file(number))?;
        if !manifest.packs.contains(&number) {
            pack_files(number).into_iter().try_for_each(|name| mirror.remove_tree(name))?;
        }
    }
    let highest = numbers.keys().next_back().copied().unwrap_or_default();
    Ok((manifest, highest.saturating_add(1)))
}

fn pack_files(number: u64) -> [String; 2] {
    PACK_EXTENSIONS.map(|extension| format!("{number}.{extension}"))
}

fn manifest_file(number: u64) -> String {
    format!("{number}.{MANIFEST_EXTENSION}")
}
