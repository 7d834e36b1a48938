//! Makes the sources that a layer has changed newer than the outputs of independent layers.
//!
//! Build tools compare times, and would otherwise trust an output that was built without the change.
//! A merge cannot know which files a tool has read, so it ranks each changed file by how likely it is
//! a source. Times only move forward, and the files of one rank in dependent layers keep their order.

use super::caches::Caches;
use super::changes::{Changes, StampKind, Time};
use super::git;
use super::register::Follows;
use super::tree::TreePath;

const SOURCE_EXTENSIONS: &str = "ac am asm c cc cjs clj cmake cpp cs css cts cxx dart erl ex exs f90 \
    go gradle graphql h hpp hs in java js jsx kt kts l lua m md mjs mk ml mts php pl proto py pyx rb rs \
    rst s scala scss sh sql svelte swift tex toml ts tsx vue y yaml yml zig";
const OUTPUT_EXTENSIONS: &str = "a class d dll exe jar log o obj pyc so stamp wasm";
const OUTPUT_DIRECTORIES: &str =
    ".venv _build build dist node_modules obj out site-packages target";

const SECOND: i128 = 1_000_000_000;
/// The resolution of times in JavaScript.
const MILLISECOND: i128 = 1_000_000;

/// A file must be newer than the files of all lower ranks that independent layers have written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rank {
    /// A cache, or a new file that does not look like a source.
    NewOutput,
    EditedOutput,
    NewSource,
    /// An edited file whose name does not show its purpose.
    Edited,
    EditedSource,
}

const RANKS: [Rank; 5] =
    [Rank::NewOutput, Rank::EditedOutput, Rank::NewSource, Rank::Edited, Rank::EditedSource];

impl Rank {
    fn of(path: &TreePath, kind: StampKind, caches: &Caches) -> Option<Rank> {
        if kind == StampKind::Other || git::is_in_repository(path) {
            return None;
        }
        let is_among =
            |words: &str, name: &[u8]| words.split(' ').any(|word| word.as_bytes() == name);
        let name = path.name();
        let dot = name.iter().rposition(|byte| *byte == b'.');
        let extension = dot.map_or(&[][..], |dot| &name[dot + 1..]);
        let mut directories = path.names().rev().skip(1);
        let is_output = is_among(OUTPUT_EXTENSIONS, extension)
            || directories.any(|name| is_among(OUTPUT_DIRECTORIES, name));
        let is_source = !is_output && is_among(SOURCE_EXTENSIONS, extension);
        Some(match kind {
            StampKind::Created if !is_source => Rank::NewOutput,
            _ if caches.part_with(path).is_some() => Rank::NewOutput,
            StampKind::Created => Rank::NewSource,
            _ if is_output => Rank::EditedOutput,
            StampKind::Edited { is_executable: true } if dot.is_none() => Rank::EditedOutput,
            _ if is_source => Rank::EditedSource,
            _ => Rank::Edited,
        })
    }

    /// Returns the first time that is later than `time`. Some tools only compare seconds, but the
    /// next second can be in the future. An output with such a time would hide the next edit.
    fn time_after(self, time: i128) -> i128 {
        let unit =
            if matches!(self, Rank::Edited | Rank::EditedSource) { SECOND } else { MILLISECOND };
        (time.div_euclid(unit) + 1) * unit
    }
}

/// Moves the times in `changes` forward where a file could make a stale output look fresh.
pub(super) fn order(changes: &mut Changes, caches: &Caches, layers: usize, follows: Follows<'_>) {
    let mut files: [Vec<Vec<&mut Time>>; RANKS.len()] =
        std::array::from_fn(|_| (0..layers).map(|_| Vec::new()).collect());
    for (path, change) in changes {
        for (layer, stamp) in change.time.iter_mut() {
            if let Some(rank) = Rank::of(path, stamp.kind, caches) {
                files[rank as usize][layer].push(&mut stamp.time);
            }
        }
    }
    // For each layer: the latest time in the lower ranks, and the latest time that was moved.
    let (mut latest, mut moved) = (vec![None::<i128>; layers], vec![None::<i128>; layers]);
    for (rank, mut files) in RANKS.into_iter().zip(files) {
        for (layer, times) in files.iter_mut().enumerate().filter(|(_, times)| !times.is_empty()) {
            let bounds = (0..layers).filter_map(|other| {
                if other == layer || follows(layer, other) {
                    moved[other].map(|time| time + MILLISECOND)
                } else if follows(other, layer) {
                    None
                } else {
                    latest[other].map(|time| rank.time_after(time))
                }
            });
            if let Some(earliest) = bounds.max() {
                moved[layer] = moved[layer].max(move_forward(times, earliest));
            }
        }
        for (latest, times) in latest.iter_mut().zip(&files) {
            *latest = (*latest).max(times.iter().map(|time| nanoseconds(**time)).max());
        }
    }
}

/// Moves times to `earliest` or later, and keeps their order. Returns the latest moved time.
fn move_forward(times: &mut [&mut Time], mut earliest: i128) -> Option<i128> {
    times.sort_unstable();
    let mut last = None;
    for equal in times.chunk_by_mut(|a, b| a == b) {
        if nanoseconds(*equal[0]) >= earliest {
            break;
        }
        let seconds = i64::try_from(earliest.div_euclid(SECOND)).unwrap_or(i64::MAX);
        for time in equal {
            **time = (seconds, earliest.rem_euclid(SECOND) as u32);
        }
        last = Some(earliest);
        // A microsecond, so that many files do not reach far into the future.
        earliest += 1_000;
    }
    last
}

fn nanoseconds((seconds, nanoseconds): Time) -> i128 {
    i128::from(seconds) * SECOND + i128::from(nanoseconds)
}
