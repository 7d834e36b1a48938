//! Finds the links among the inputs that work in the workspace, but not in its view.
//!
//! Links are only resolved in the list of the inputs, and never by the file system.

use std::collections::HashMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use tokio_util::sync::CancellationToken;

use super::listing::Kind;
use super::patterns::Selection;
use super::scan::check_cancelled;
use super::source::Source;
use super::workspace::{Workspace, as_path};

/// The maximum number of names in the path of a target, including those in the links on its way.
const MAX_NAMES: usize = 256;

/// Returns the first link whose target exists but is not an input, and this target.
pub fn find_hidden_target<'a>(
    workspace: &'a Workspace,
    source: &Source,
    selection: &Selection<'_>,
    cancel: &CancellationToken,
) -> io::Result<Option<(&'a Path, PathBuf)>> {
    let entries = workspace.inputs.iter().filter(|entry| entry.kind() == Kind::Link);
    let links = entries.clone().map(|link| (link.path(), as_path(&link.content))).collect();
    let mut finder = source.open(workspace)?;
    // The path can continue behind a link that is not an input.
    let mut exists = |target: &Path| {
        target.ancestors().filter(|path| !path.as_os_str().is_empty()).any(|path| {
            let found = finder.find(path, &[]).ok().flatten();
            found.is_some_and(|found| path == target || found.kind() == Kind::Link)
        })
    };
    for link in entries {
        check_cancelled(cancel)?;
        if let Some(target) = resolve(workspace, &links, link.path())
            && !target.as_os_str().is_empty()
            && !selection.includes_file(&target)?
            && exists(&target)
        {
            return Ok(Some((link.path(), target)));
        }
    }
    Ok(None)
}

/// Returns the path to which a link leads in the steps, or `None` if it leaves the workspace.
fn resolve<'a>(
    workspace: &Workspace,
    links: &HashMap<&Path, &'a Path>,
    link: &'a Path,
) -> Option<PathBuf> {
    let mut pending: Vec<Component<'a>> = link.components().rev().collect();
    let mut resolved = PathBuf::new();
    for _ in 0..MAX_NAMES {
        match pending.pop() {
            None => return Some(resolved),
            Some(Component::Normal(name)) => resolved.push(name),
            Some(Component::ParentDir) => resolved.pop().then_some(())?,
            Some(_) => {}
        }
        let Some(mut target) = links.get(resolved.as_path()).copied() else { continue };
        resolved.pop();
        if target.is_absolute() {
            let mount = workspace.mounts.iter().find(|mount| target.starts_with(&mount.target))?;
            target = target.strip_prefix(&mount.target).ok()?;
            resolved = as_path(&mount.path).to_owned();
        }
        pending.extend(target.components().rev());
    }
    None
}
