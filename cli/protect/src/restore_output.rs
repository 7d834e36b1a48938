//! Prints what `tenon runs restore` has changed, or what it would change with `--dry-run`.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tenon_blobs::Inventory;
use tenon_engine::RunId;
use tenon_process::terminal;

use crate::RestoreRequest;
use crate::change_report::restore_command;
use crate::restore_plan::{KeptEntry, Plan};

/// Describes to the user what a restore changes in one directory.
pub struct RestoreOutcome {
    /// The directory that was saved before the run.
    path: PathBuf,
    /// The directory into which the files are restored. It differs from `path` if the user has
    /// selected a new directory.
    to: PathBuf,
    restored: Vec<RestoredEntry>,
    removed: Vec<RemovedEntry>,
    kept: Vec<KeptEntry>,
    /// Whether the restore changes any files.
    is_changed: bool,
}

struct RestoredEntry {
    path: PathBuf,
    /// Whether the file or directory did not exist immediately before the restore.
    was_missing: bool,
    is_directory: bool,
}

struct RemovedEntry {
    path: PathBuf,
    is_directory: bool,
}

impl RestoreOutcome {
    /// Describes what a restore changes according to its plan. `present` contains the files before
    /// the restore, and `wanted` those of the snapshot.
    pub fn new(
        path: &Path,
        to: &Path,
        plan: Plan,
        present: &Inventory,
        wanted: &Inventory,
    ) -> RestoreOutcome {
        let is_changed = !plan.is_empty();
        let is_directory = |entries: &Inventory, path: &Path| {
            entries.get(path).is_some_and(|entry| entry.is_directory())
        };
        let restored = plan.restored.into_iter().map(|path| RestoredEntry {
            was_missing: present.get(&path).is_none(),
            is_directory: is_directory(wanted, &path),
            path,
        });
        let removed = plan.removed.into_iter();
        let removed =
            removed.map(|path| RemovedEntry { is_directory: is_directory(present, &path), path });
        RestoreOutcome {
            path: path.to_owned(),
            to: to.to_owned(),
            restored: restored.collect(),
            removed: removed.collect(),
            kept: plan.kept,
            is_changed,
        }
    }

    /// Describes a directory in which the restore changes nothing.
    pub fn unchanged(path: &Path) -> RestoreOutcome {
        RestoreOutcome::new(
            path,
            path,
            Plan::default(),
            &Inventory::default(),
            &Inventory::default(),
        )
    }

    fn is_empty(&self) -> bool {
        self.restored.is_empty() && self.removed.is_empty() && self.kept.is_empty()
    }

    fn to_json(&self) -> Value {
        let restored = self.restored.iter().map(|entry| {
            let was = if entry.was_missing { "removed" } else { "changed" };
            json!({"path": entry.path.to_string_lossy(), "was": was})
        });
        let kept = self.kept.iter().map(|kept| {
            let former = kept.former.as_ref().map(|former| former.to_string_lossy());
            json!({"path": kept.path.to_string_lossy(), "former": former})
        });
        let removed = self.removed.iter().map(|entry| entry.path.to_string_lossy());
        json!({
            "path": self.path,
            "to": self.to,
            "restored": restored.collect::<Vec<_>>(),
            "removed": removed.collect::<Vec<_>>(),
            "kept": kept.collect::<Vec<_>>(),
        })
    }

    /// Formats one line for each changed file, sorted by path. If a whole directory is created or
    /// removed, it has only one line.
    fn lines(&self) -> String {
        let mut lines: Vec<(&Path, String)> = Vec::new();
        let line = |sign: char, path: &Path, is_directory| {
            format!("{sign} {}{}\n", format_path(path), if is_directory { "/" } else { "" })
        };
        for (at, RestoredEntry { path, was_missing, is_directory }) in
            self.restored.iter().enumerate()
        {
            let next = self.restored.get(at + 1);
            let has_content = next.is_some_and(|next| next.path.starts_with(path));
            if !(*is_directory && *was_missing && has_content) {
                let sign = if *was_missing { '+' } else { '~' };
                lines.push((path, line(sign, path, *is_directory)));
            }
        }
        for (at, RemovedEntry { path, is_directory }) in self.removed.iter().enumerate() {
            let next = self.removed.get(at + 1);
            if !next.is_some_and(|next| next.path.starts_with(path)) {
                lines.push((path, line('-', path, *is_directory)));
            }
        }
        for KeptEntry { path, former, .. } in &self.kept {
            let former = former.as_ref().map_or_else(String::new, |former| {
                format!("; the former version is {}", format_path(former))
            });
            let line = format!(
                "! {} was changed after the run, so it is kept{former}\n",
                format_path(path)
            );
            lines.push((path, line));
        }
        lines.sort_by_key(|(path, _)| *path);
        lines.into_iter().map(|(_, line)| line).collect()
    }
}

/// Formats a path for the terminal. Escapes control characters, because file names could use them
/// to manipulate the terminal.
fn format_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.as_ref() {
        "" => ".".to_owned(),
        plain if plain.chars().any(char::is_control) => plain.escape_debug().to_string(),
        plain => plain.to_owned(),
    }
}

/// The changes of a restore in all directories.
pub struct RestoreReport<'a> {
    pub(crate) run: RunId,
    pub(crate) request: &'a RestoreRequest,
    pub(crate) outcomes: Vec<RestoreOutcome>,
}

impl RestoreReport<'_> {
    pub fn to_json(&self) -> Value {
        let directories: Vec<Value> = self.outcomes.iter().map(RestoreOutcome::to_json).collect();
        json!({"run": self.run, "dryRun": self.request.dry_run, "directories": directories})
    }

    /// Lists the changes in each directory. The lines are the same with `--dry-run`.
    pub fn to_text(&self) -> String {
        let outcomes = &self.outcomes;
        let changed: Vec<&RestoreOutcome> =
            outcomes.iter().filter(|outcome| !outcome.is_empty()).collect();
        match changed[..] {
            [] => "nothing to do: all files are unchanged\n".to_owned(),
            [only] if outcomes.len() == 1 => only.lines(),
            _ => changed.iter().map(|it| format!("{}:\n{}", it.to.display(), it.lines())).collect(),
        }
    }

    /// Prints the numbers of changed files to stderr, and the command that reverts the changes.
    pub fn print_summary(&self, state_dir: &Path) {
        let RestoreReport { run, request, outcomes } = self;
        let count = |of: fn(&RestoreOutcome) -> usize| outcomes.iter().map(of).sum::<usize>();
        let mut text = match request.undo {
            true => format!("restore of run {run} undone: "),
            false => format!("state before run {run}: "),
        };
        let files = count(|it| it.restored.iter().filter(|entry| !entry.is_directory).count());
        text.push_str(&format!("{files} {} restored", if files == 1 { "file" } else { "files" }));
        let removed = count(|it| it.removed.iter().filter(|entry| !entry.is_directory).count());
        if removed > 0 {
            text.push_str(&format!(", {removed} removed"));
        }
        let kept = count(|it| it.kept.len());
        if kept > 0 {
            text.push_str(&format!(", {kept} kept because you have changed them"));
        }
        if request.dry_run {
            text.push_str(" (dry run: nothing was changed)");
        }
        terminal::note(&text);
        if outcomes.iter().any(|outcome| outcome.is_changed)
            && !(request.dry_run || request.undo || request.to.is_some())
        {
            let command = restore_command(state_dir, *run);
            terminal::note(&format!("`{command} --undo` reverts this"));
        }
    }
}
