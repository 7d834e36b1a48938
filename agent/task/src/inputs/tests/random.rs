//! Edits a project at random, and compares each cached result with a fresh run.
//!
//! `SEED` selects the edits, and `EDITS` their number.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tenon_blobs::ChunkId;

use super::{Project, dump, save, set_mode, write};
use crate::directories::remove_tree;

const PATTERNS: &str = "src, !src/tmp, **/*.in";
/// The paths that are edited. Each of them can become a file, a directory or a link.
const PATHS: [&str; 14] = [
    "src/a",
    "src/b",
    "src/d",
    "src/d/c",
    "src/tmp",
    "src/tmp/t",
    "x.in",
    "docs/y.in",
    "docs/readme",
    "docs",
    "out/sum",
    "out/link",
    "out",
    "notes",
];

type Files = BTreeMap<PathBuf, String>;

struct Random(ChunkId);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = ChunkId::of(&self.0.0);
        usize::from(u16::from_le_bytes([self.0.0[0], self.0.0[1]])) % limit
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// Removes the entry at a path, and turns its parents into directories.
fn clear(root: &Path, path: &str) -> PathBuf {
    let mut current = root.to_owned();
    for name in Path::new(path).parent().unwrap() {
        current.push(name);
        if !fs::symlink_metadata(&current).is_ok_and(|it| it.is_dir()) {
            remove_tree(&current).unwrap();
            fs::create_dir(&current).unwrap();
        }
    }
    remove_tree(&root.join(path)).unwrap();
    root.join(path)
}

fn edit(root: &Path, random: &mut Random) {
    let (path, files) = (random.pick(&PATHS), dump(root));
    let state = files.get(Path::new(path));
    match (random.below(7), state) {
        (0, _) => drop(clear(root, path)),
        (1, _) => symlink(random.pick(&["a", "../notes", "/missing"]), clear(root, path)).unwrap(),
        (2, _) => fs::create_dir(clear(root, path)).unwrap(),
        (3, Some(state)) if !state.starts_with("link") => {
            set_mode(&root.join(path), random.pick(&[0o700, 0o755, 0o775]));
        }
        (4, Some(_)) => {
            let moved = root.with_file_name("moved");
            fs::rename(root.join(path), &moved).unwrap();
            fs::rename(&moved, clear(root, random.pick(&PATHS))).unwrap();
        }
        _ => write(&clear(root, path), random.pick(&["", "one", "two"])),
    }
}

/// Changes a directory in a way that depends on everything in it, and on nothing else.
fn run_task(view: &Path) {
    let hash = ChunkId::of(format!("{:?}", dump(view)).as_bytes());
    let mut random = Random(hash);
    // Most tasks leave their inputs alone.
    for _ in 0..random.pick(&[0, 0, 1, 3]) {
        edit(view, &mut random);
    }
    write(&clear(view, "out/sum"), &hash.to_string());
    set_mode(&view.join("out/sum"), random.pick(&[0o644, 0o555]));
    symlink(random.pick(&["sum", "../src/a"]), clear(view, "out/link")).unwrap();
}

/// Makes a directory equal to the result of [`dump`].
fn check_out(root: &Path, files: &Files) {
    remove_tree(root).unwrap();
    fs::create_dir(root).unwrap();
    for (path, state) in files {
        let (path, parts) = (root.join(path), state.splitn(3, ' ').collect::<Vec<_>>());
        match parts[0] {
            "link" => symlink(parts[2], &path).unwrap(),
            "file" => write(&path, parts[2]),
            _ => fs::create_dir(&path).unwrap(),
        }
        if parts[0] != "link" {
            set_mode(&path, u32::from_str_radix(parts[1], 8).unwrap());
        }
    }
}

/// Returns the entries that [`PATTERNS`] select, without using the code under test.
fn expected_view(files: &Files) -> Files {
    let is_input = |path: &Path| {
        path.starts_with("src") && !path.starts_with("src/tmp")
            || path.iter().any(|name| name.as_encoded_bytes().ends_with(b".in"))
    };
    let mut view = files.clone();
    view.retain(|path, _| files.keys().any(|below| below.starts_with(path) && is_input(below)));
    view
}

/// Checks that a workspace has the changes of the task, and that nothing else has changed.
fn check_merge(before: &Files, view: &Files, after: &Files) {
    let seen = expected_view(before);
    let is_directory = |state: &String| state.starts_with("directory");
    for path in before.keys().chain(view.keys()).chain(after.keys()) {
        let has_content = after.keys().any(|it| it.parent() == Some(path.as_path()));
        let expected = match (seen.get(path), view.get(path), before.get(path)) {
            (None, Some(new), Some(old)) if is_directory(new) && is_directory(old) => Some(old),
            (_, Some(new), _) => Some(new),
            (Some(_), None, old) => old.filter(|_| has_content),
            (None, None, old) => old,
        };
        assert_eq!(after.get(path), expected, "{path:?} in {before:#?} with the view {view:#?}");
    }
}

/// Describes a file or link by its path, kind and content. Returns `None` for a directory.
fn identify(path: &Path, state: &str) -> Option<String> {
    let parts: Vec<&str> = state.splitn(3, ' ').collect();
    (parts[0] != "directory").then(|| format!("{} {} {}", path.display(), parts[0], parts[2]))
}

/// Returns whether a task would replace a file that is neither an input nor one of its `outputs`.
/// Otherwise, adds its new outputs.
fn is_refused(before: &Files, view: &Files, outputs: &mut HashSet<String>) -> bool {
    let seen = expected_view(before);
    let created = || view.iter().filter(|(path, _)| !seen.contains_key(*path));
    let replaces_other_file = created().any(|(path, state)| {
        let old = before.get(path).and_then(|old| identify(path, old));
        old.is_some_and(|old| !outputs.contains(&old) && Some(old) != identify(path, state))
    });
    if !replaces_other_file {
        outputs.extend(created().filter_map(|(path, state)| identify(path, state)));
    }
    replaces_other_file
}

#[test]
fn no_cached_result_differs_from_a_fresh_run() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (seed, edits) = (number("SEED").unwrap_or(1), number("EDITS").unwrap_or(300));
    println!("SEED={seed} EDITS={edits}");
    let mut random = Random(ChunkId::of(&seed.to_le_bytes()));
    // Saving a result waits for the disk.
    let home = || tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let (cached, fresh) = (Project::inside(home(), PATTERNS), Project::inside(home(), PATTERNS));
    let chunks = cached.home.path().join("chunks");
    let _open_store = tenon_blobs::LocalStore::open_shared(&chunks, 0, Default::default()).unwrap();
    let (mut results, mut commits, mut hits) = (HashMap::new(), vec![Files::new()], 0);
    let (mut outputs, mut refusals) = (HashSet::new(), 0);
    for _ in 0..edits {
        if random.below(3) == 0 {
            check_out(&cached.real(), &commits[random.below(commits.len())]);
        }
        edit(&cached.real(), &mut random);
        let before = dump(&cached.real());
        check_out(&fresh.real(), &before);
        let (files, effects) = fresh.run_steps(|view| {
            assert_eq!(dump(view), expected_view(&before));
            run_task(view);
        });
        let error = files.apply_views(&effects).err().map(|error| error.to_string());
        let (view, after) = (dump(&files.view(0).files()), dump(&fresh.real()));
        let has_refused = error.as_ref().is_some_and(|it| it.starts_with("it would replace"));
        assert_eq!(has_refused, is_refused(&before, &view, &mut outputs), "{before:#?} {view:#?}");
        if has_refused {
            refusals += 1;
            assert_eq!(after, before);
        } else if error.is_none() {
            check_merge(&before, &view, &after);
        }

        let applied = if let Some(result) = results.get(&cached.begin().state.digest()) {
            hits += 1;
            cached.use_result(result)
        } else {
            let (files, effects) = cached.run_steps(run_task);
            results.insert(files.state.digest(), save(&files, &effects));
            files.apply_views(&effects).map(drop)
        };
        let applied = applied.err().map(|error| error.to_string());
        assert_eq!((applied, dump(&cached.real())), (error, after), "{before:#?}");
        if has_refused {
            // The user deletes the outputs, so that most runs succeed.
            remove_tree(&cached.real().join("out")).unwrap();
        }
        commits.push(before);
    }
    println!("{hits} of {edits} runs used a cached result, and {refusals} were refused");
    assert!(refusals > 0 && refusals * 2 <= edits, "most runs must succeed, but not all");
    assert!(hits * 5 >= edits && hits * 5 <= edits * 4, "both hits and misses must be common");
}
