//! Finds out from which source files the steps of an attempt have built their caches.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use super::sources::{self, Record, Source, Workspace};

/// What a cache stores about the workspaces of a successful attempt.
pub struct SourceState {
    /// The encoded records of the files that kept their content while the steps ran.
    pub records: Vec<u8>,
    /// The modification time and path of the oldest source that a step has replaced with an old
    /// file, as `mv` and `cp -p` do.
    pub replaced: Option<(i64, PathBuf)>,
}

impl SourceState {
    /// Compares the workspaces with their state at `ready_ns`, before the first step.
    pub fn after_steps(workspaces: &[Workspace], ready_ns: i64) -> SourceState {
        let (mut records, mut replaced) = (Vec::new(), Vec::new());
        for workspace in workspaces {
            let sources = workspace.scan_again(ready_ns);
            let (before, after) = (by_path(&workspace.sources), by_path(&sources));
            for source in &sources {
                let Some(before) = before.get(source.path.as_path()) else {
                    records.extend((!workspace.is_own).then(|| source.record.clone()));
                    continue;
                };
                records.extend(record_if_unchanged(workspace, before, source, ready_ns));
                // For a link, build tools compare the modification time of its target.
                let target = source.leads_to.as_deref().and_then(|path| after.get(path));
                let time = target.copied().unwrap_or(source).record.modified_ns;
                if time < ready_ns && has_other_content(before, source) {
                    replaced.push((time, source.path.clone()));
                }
            }
        }
        let replaced = replaced.into_iter().min();
        if replaced.is_some() {
            // The next attempt may move any other file over a source. Without records, all files
            // count as changed.
            records.clear();
        }
        SourceState { records: sources::encode(records), replaced }
    }
}

fn by_path(sources: &[Source]) -> HashMap<&Path, &Source> {
    sources.iter().map(|source| (source.path.as_path(), source)).collect()
}

/// Returns whether a file has changed in another way than by `chmod`.
fn has_other_content(before: &Source, after: &Source) -> bool {
    let status = |it: &Source| (it.record.inode, it.record.modified_ns, it.size);
    let is_chmod = before.attributes != after.attributes && status(before) == status(after);
    !after.is_directory && !is_chmod && before.record.fingerprint != after.record.fingerprint
}

/// Returns the record of a source, or `None` if the steps may have seen several versions of it.
fn record_if_unchanged(
    workspace: &Workspace,
    before: &Source,
    after: &Source,
    ready_ns: i64,
) -> Option<Record> {
    let (old, new) = (&before.record, &after.record);
    // The agent itself has changed the status of its own files when it set their times.
    let is_touched =
        if workspace.is_own { new.changed_ns > ready_ns } else { new.changed_ns != old.changed_ns };
    // Only the time of the last status change shows that a step has put the original file back.
    let is_put_back = is_touched
        && !after.is_directory
        && (before.attributes, old.modified_ns) == (after.attributes, new.modified_ns);
    let has_same_content = old.fingerprint == new.fingerprint;
    if !workspace.is_own {
        return (has_same_content && !is_put_back).then(|| new.clone());
    }
    let is_unchanged = (has_same_content || after.is_directory)
        && !is_put_back
        && (old.inode, before.size) == (new.inode, after.size)
        && new.modified_ns <= old.modified_ns;
    is_unchanged.then(|| Record { inode: 0, changed_ns: 0, ..old.clone() })
}
