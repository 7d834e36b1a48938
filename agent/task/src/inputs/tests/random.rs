//! Edits a project at random, and compares each run of a task that declares its inputs, cached or
//! not, with a plain run in a copy of the project.
//!
//! `SEED` selects the edits, and `EDITS` their number.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tenon_blobs::ChunkId;
use tenon_proto::agent::v1::CachedInputs;

use super::{Project, dump, set_mode, write};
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

/// Changes a directory in a way that depends on all of its inputs.
fn run_task(dir: &Path) {
    let hash = ChunkId::of(format!("{:?}", inputs(&dump(dir))).as_bytes());
    let mut random = Random(hash);
    // Most tasks leave their inputs alone.
    if random.below(3) == 0 {
        let path = clear(dir, random.pick(&["src/a", "src/d", "x.in"]));
        if random.below(2) == 0 {
            write(&path, "formatted");
        }
    }
    // Some tasks delete their earlier outputs, and the others keep them.
    if random.below(2) == 0 {
        clear(dir, "parts");
    }
    write(&clear(dir, random.pick(&["parts/a", "parts/b"])), "part");
    write(&clear(dir, "out/sum"), &hash.to_string());
    set_mode(&dir.join("out/sum"), random.pick(&[0o644, 0o755]));
    symlink(random.pick(&["sum", "../src/a"]), clear(dir, "out/link")).unwrap();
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
fn inputs(files: &Files) -> Files {
    let is_input = |path: &Path| {
        path.starts_with("src") && !path.starts_with("src/tmp")
            || path.iter().any(|name| name.as_encoded_bytes().ends_with(b".in"))
    };
    let mut view = files.clone();
    view.retain(|path, _| files.keys().any(|below| below.starts_with(path) && is_input(below)));
    view
}

#[test]
fn a_task_with_inputs_leaves_the_files_of_a_plain_run_or_fails() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (seed, edits) = (number("SEED").unwrap_or(1), number("EDITS").unwrap_or(150));
    println!("SEED={seed} EDITS={edits}");
    let mut random = Random(ChunkId::of(&seed.to_le_bytes()));
    // Saving a result waits for the disk.
    let home = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let mut project = Project::inside(home, PATTERNS);
    let (real, plain) = (project.real(), project.home.path().join("plain"));
    let chunks = project.home.path().join("chunks");
    let _open_store = tenon_blobs::LocalStore::open_shared(&chunks, 0, Default::default()).unwrap();
    let (mut results, mut commits) = (Vec::<CachedInputs>::new(), vec![Files::new()]);
    let (mut hits, mut refusals) = (0, 0);
    for _ in 0..edits {
        if random.below(3) == 0 {
            check_out(&real, &commits[random.below(commits.len())]);
        }
        edit(&real, &mut random);
        let before = dump(&real);
        check_out(&plain, &before);
        run_task(&plain);

        let digest = project.begin().lookup.state.inputs_digest();
        project.candidates = results.iter().rev().take(4).cloned().collect();
        let mut same = results.iter().filter(|result| result.digest.starts_with(&digest));
        let mut expected = dump(&plain);
        if same.any(|result| project.use_result(result).unwrap()) {
            hits += 1;
        } else {
            match project.try_run(run_task) {
                Ok(result) => results.push(result),
                Err(error) => {
                    assert!(error.to_string().starts_with("it would replace"), "{error}");
                    refusals += 1;
                    expected.clone_from(&before);
                }
            }
        }
        assert_eq!(dump(&real), expected, "{before:#?}");
        commits.push(before);
    }
    println!("{hits} of {edits} runs used a cached result, and {refusals} were refused");
    assert!(refusals * 5 <= edits, "most runs must succeed");
    assert!(hits * 10 >= edits && hits * 5 <= edits * 4, "both hits and misses must be common");
}
