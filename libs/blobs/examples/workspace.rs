//! Compares saving and restoring a workspace with `tar | zstd`. `cargo xtask bench workspace`
//! builds and runs this program, and displays its output, which has one JSON object per line.
//!
//! The files are created in the directory from the first argument, or in the directory for
//! temporary files. They have 1 GB in total and are 10,000 in number. Half of them are similar to
//! text, and the others are random. Both methods use the same disk, and sync it at the end. They
//! alternate, and each result is the median of all rounds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use serde_json::json;
use tenon_blobs::{LocalStore, Options, SnapshotIndex, restore, save};

const FILES: u64 = 10_000;
const BYTES: u64 = 1_000_000_000;
const ROUNDS: u64 = 3;

type Failure = Box<dyn std::error::Error>;

/// The results of a round: the seconds of `tar | zstd` and of a faster variant, and the result of
/// `measure_tenon`.
type Round = ([f64; 2], [f64; 2], [f64; 6]);

fn main() -> Result<(), Failure> {
    let parent = std::env::args_os().nth(1).map_or_else(std::env::temp_dir, PathBuf::from);
    let home = tempfile::tempdir_in(parent)?;
    let tree = home.path().join("tree");
    let bytes = create_files(&tree)?;
    eprintln!("{FILES} files, {bytes} bytes");
    let mut rounds: Vec<Round> = Vec::new();
    for number in 0..ROUNDS {
        let tar = measure_tar(home.path(), &tree, "-q")?;
        let fast = measure_fast_tar(home.path(), &tree)?;
        let round = measure_tenon(home.path(), &tree, number)?;
        eprintln!("round {}: tar {tar:.2?}, -1 -T0 {fast:.2?}, ours {round:.2?}", number + 1);
        rounds.push((tar, fast, round));
    }
    let middle = |of: &dyn Fn(&Round) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    let rate = |seconds: f64| bytes as f64 / 1e6 / seconds;
    let tar = middle(&|(tar, ..)| tar[0] + tar[1]);
    let fast = middle(&|(_, fast, _)| fast[0] + fast[1]);
    let whole = middle(&|(.., ours)| ours[0] + ours[1]);
    let again = middle(&|(.., ours)| ours[2] + ours[3]);
    let part = |at: usize| middle(&move |(.., ours)| ours[at]);
    let (pack, unpack) = (middle(&|(tar, ..)| tar[0]), middle(&|(tar, ..)| tar[1]));
    let line = |name: &str, value: f64, unit: &str, rival: Option<(&str, f64)>, limit| {
        let rival = rival.map(|(name, value)| json!({"name": name, "value": value}));
        let limit: Option<f64> = limit;
        let goal = if limit.is_some() { "atLeast" } else { "none" };
        let (name, unit) = (format!("workspace: {name}"), unit.to_owned());
        println!(
            "{}",
            json!({"name": name, "value": value, "unit": unit, "rival": rival, "goal": goal,
                   "limit": limit})
        );
    };
    line("save", rate(part(0)), "MB/s", Some(("tar | zstd", rate(pack))), None);
    line("restore", rate(part(1)), "MB/s", Some(("zstd | tar", rate(unpack))), None);
    let rival = Some(("tar | zstd", 1.0));
    line("save and restore, speed", tar / whole, "×", rival, Some(0.8));
    line("save and restore with 95 % unchanged, speed", tar / again, "×", rival, Some(5.0));
    let rival = Some(("tar | zstd -1 -T0", 1.0));
    line("save and restore, speed", fast / whole, "×", rival, None);
    line("save and restore with 95 % unchanged, speed", fast / again, "×", rival, None);
    line("save with 95 % unchanged", part(2), "s", Some(("tar | zstd", pack)), None);
    line("restore with 95 % unchanged", part(3), "s", Some(("zstd | tar", unpack)), None);
    line("stored", part(4), "MB", None, None);
    line("stored in addition for the 5 %", part(5), "MB", None, None);
    Ok(())
}

/// Saves and restores the directory, changes 5 % of the files, and does both again. Returns the
/// four durations in seconds, and the size of the chunks that each save has stored, in megabytes.
fn measure_tenon(home: &Path, tree: &Path, round: u64) -> Result<[f64; 6], Failure> {
    let (packs, copy) = (home.join("packs"), home.join("copy"));
    let options = Options::default();
    sync()?;
    let start = Instant::now();
    let store = LocalStore::open(&packs, 0)?;
    let saved = save(tree, &store, None, &options)?;
    sync()?;
    let save_time = start.elapsed();
    let start = Instant::now();
    let restored = restore(saved.id, &copy, &store, None, &options)?;
    sync()?;
    let restore_time = start.elapsed();
    check(home, tree)?;
    change_files(tree, round)?;
    // The index is written and read again, as if a new process continued.
    saved.index.store(&home.join("index-tree"))?;
    restored.index.store(&home.join("index-copy"))?;
    sync()?;
    let start = Instant::now();
    let index = SnapshotIndex::load(&home.join("index-tree"));
    let again = save(tree, &store, index.as_ref(), &options)?;
    sync()?;
    let again_time = start.elapsed();
    let start = Instant::now();
    let index = SnapshotIndex::load(&home.join("index-copy"));
    restore(again.id, &copy, &store, index.as_ref(), &options)?;
    sync()?;
    let restore_again_time = start.elapsed();
    check(home, tree)?;
    drop(store);
    std::fs::remove_dir_all(packs)?;
    std::fs::remove_dir_all(copy)?;
    let seconds =
        [save_time, restore_time, again_time, restore_again_time].map(|t| t.as_secs_f64());
    let [one, two, three, four] = seconds;
    Ok([one, two, three, four, saved.new_bytes as f64 / 1e6, again.new_bytes as f64 / 1e6])
}

fn measure_fast_tar(home: &Path, tree: &Path) -> Result<[f64; 2], Failure> {
    measure_tar(home, tree, "-q -1 -T0")
}

/// Archives the directory and extracts it again. Returns both durations in seconds.
fn measure_tar(home: &Path, tree: &Path, zstd: &str) -> Result<[f64; 2], Failure> {
    sync()?;
    let start = Instant::now();
    shell(home, &format!("tar -C {} -cf - . | zstd {zstd} -o tree.tar.zst", tree.display()))?;
    sync()?;
    let pack = start.elapsed();
    let start = Instant::now();
    shell(home, "mkdir copy && zstd -q -dc tree.tar.zst | tar -C copy -xpf -")?;
    sync()?;
    let unpack = start.elapsed();
    check(home, tree)?;
    std::fs::remove_file(home.join("tree.tar.zst"))?;
    std::fs::remove_dir_all(home.join("copy"))?;
    Ok([pack.as_secs_f64(), unpack.as_secs_f64()])
}

fn check(home: &Path, tree: &Path) -> Result<(), Failure> {
    shell(home, &format!("diff -rq {} copy", tree.display()))
}

fn sync() -> Result<(), Failure> {
    shell(Path::new("/"), "sync")
}

fn shell(dir: &Path, line: &str) -> Result<(), Failure> {
    let status = Command::new("sh").arg("-c").arg(line).current_dir(dir).status()?;
    if status.success() { Ok(()) } else { Err(format!("`{line}` ended with {status}").into()) }
}

/// Random numbers that only depend on a seed.
struct Random(blake3::OutputReader);

impl Random {
    fn new(seed: u64) -> Random {
        Random(blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof())
    }

    fn below(&mut self, limit: u64) -> u64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        u64::from_le_bytes(bytes) % limit
    }
}

fn path(tree: &Path, number: u64) -> PathBuf {
    tree.join(format!("d{:02}/e{}/f{number}", number / 500, number / 50 % 10))
}

/// Creates files with sizes from two kilobytes to some megabytes, as in a build directory: most
/// files are small, but most bytes are in large files.
fn create_files(tree: &Path) -> Result<u64, Failure> {
    let mut random = Random::new(7);
    let mut size = || {
        let doublings = (0..12).take_while(|_| random.below(100) < 62).count() as u32;
        (1024_u64 << doublings) + random.below(1024 << doublings)
    };
    let sizes: Vec<u64> = (0..FILES).map(|_| size()).collect();
    let share = BYTES as f64 / sizes.iter().sum::<u64>() as f64;
    let mut total = 0;
    for (number, size) in (0..).zip(sizes) {
        let file = path(tree, number);
        let content = content(number, (size as f64 * share) as usize);
        std::fs::create_dir_all(file.parent().unwrap_or(tree))?;
        std::fs::write(file, &content)?;
        total += content.len() as u64;
    }
    Ok(total)
}

/// Returns the content of a file. Every second file is similar to text, with frequent and rare
/// words. The others cannot be compressed.
fn content(seed: u64, size: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    let mut content = vec![0; size];
    if seed.is_multiple_of(2) {
        random.0.fill(&mut content);
        return content;
    }
    let mut letters = Random::new(1);
    let words: Vec<Vec<u8>> = (0..4096)
        .map(|_| (0..2 + letters.below(9)).map(|_| b'a' + letters.below(26) as u8).collect())
        .collect();
    content.clear();
    let mut numbers = vec![0; 4096];
    while content.len() < size {
        random.0.fill(&mut numbers);
        for pair in numbers.as_chunks::<2>().0 {
            content.extend_from_slice(&words[usize::from(pair[0]) * usize::from(pair[1]) / 16]);
            content.push(if pair[1] % 11 == 0 { b'\n' } else { b' ' });
        }
    }
    content.truncate(size);
    content
}

/// Replaces 5 % of the files by others of the same size.
fn change_files(tree: &Path, round: u64) -> Result<(), Failure> {
    for number in (round..FILES).step_by(20) {
        let file = path(tree, number);
        let size = file.metadata()?.len() as usize;
        std::fs::write(file, content(number + 20 * FILES * (round + 1), size))?;
    }
    Ok(())
}
