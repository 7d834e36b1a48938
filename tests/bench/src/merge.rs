//! Measures the merge of 256 layers that each change one of 100,000 files. The baseline restores
//! the merged workspace from the same store on the local disk.
//!
//! The merge calls the same functions as a coordinator. It runs in a process of its own, so that the
//! peak memory does not include the preparation.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use tenon_blobs::{LocalStore, Options, SnapshotId, merge, restore, save, save_layer};

use crate::Result;
use crate::figure::{Figure, Goal};
use crate::files::{file_path, write_files};
use crate::process::own_peak_resident;
use crate::setting::Setting;

/// The first argument with which this program only merges. The store and the snapshots follow.
pub const SUBCOMMAND: &str = "merge-layers";
const FILES: usize = 100_000;
const FILE_BYTES: usize = 1_000;
const ROWS: usize = 256;

pub fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let count = setting.scale(FILES).max(ROWS);
    let changed = Vec::from_iter((0..ROWS).map(|row| row * count / ROWS));
    let store_dir = setting.dir("merge-store")?;
    let sources = save_sources(setting, &store_dir, count, &changed)?;

    rustix::fs::sync();
    let mut child = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
    child.arg(SUBCOMMAND).arg(&store_dir).args(sources.iter().map(SnapshotId::to_string));
    let output = child.output().map_err(|error| format!("start the merge: {error}"))?;
    let (merged, seconds, megabytes): (String, f64, f64) =
        serde_json::from_slice(&output.stdout)
            .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;

    let (store, target) = (open_store(&store_dir)?, setting.dir("merge-result")?);
    // An agent does not sync a copy either.
    let options = Options { sync: false, ..Options::default() };
    let began = Instant::now();
    restore(parse_id(&merged)?, &target, &store, None, &options)
        .map_err(|error| format!("restore the merged files: {error}"))?;
    let baseline = began.elapsed().as_secs_f64();
    for number in changed {
        let content = std::fs::read(file_path(&target, number));
        if content.ok() != Some(number.to_string().into_bytes()) {
            return Err(format!("the merge has lost the change of file {number}"));
        }
    }
    let subject = format!("merge of {ROWS} changes to {count} files");
    Ok(vec![
        Figure::new(&subject, seconds, "s", Goal::AtMost(baseline)).beside("one restore", baseline),
        Figure::new(format!("{subject}: peak memory"), megabytes, "MB", Goal::AtMost(200.0)),
    ])
}

/// Saves a workspace of `count` files, and a layer for each changed file. Returns them in this order.
fn save_sources(
    setting: &Setting,
    store_dir: &Path,
    count: usize,
    changed: &[usize],
) -> Result<Vec<SnapshotId>> {
    let (store, options) = (open_store(store_dir)?, Options::default());
    let failed = |error| format!("save a workspace: {error}");
    let workspace = setting.dir("merge-workspace")?;
    write_files(&workspace, 0..count, FILE_BYTES, 1)?;
    let mut sources = vec![save(&workspace, &store, None, &options).map_err(failed)?.id];
    for &number in changed {
        // A layer contains only the changed file and its directories, so a row needs no other files.
        let copy = setting.dir("merge-row")?;
        write_files(&copy, number..=number, FILE_BYTES, 1)?;
        let start = save(&copy, &store, None, &options).map_err(failed)?.id;
        std::fs::write(file_path(&copy, number), number.to_string())
            .map_err(|error| format!("change a file: {error}"))?;
        sources.push(save_layer(&copy, Some(start), &store, None, &options).map_err(failed)?.id);
    }
    Ok(sources)
}

/// Merges independent layers and stores the result. Prints its ID, the seconds, and the peak memory
/// of this process in MB.
pub fn merge_and_print(mut arguments: impl Iterator<Item = String>) -> Result<()> {
    let usage = || format!("usage: {SUBCOMMAND} STORE BASE LAYER..");
    let store = open_store(Path::new(&arguments.next().ok_or_else(usage)?))?;
    let sources = arguments.map(|id| parse_id(&id)).collect::<Result<Vec<_>>>()?;
    let (base, layers) = sources.split_first().ok_or_else(usage)?;
    let failed = |error| format!("merge: {error}");
    let began = Instant::now();
    let merged = merge(Some(*base), layers, &[], &|_, _| false, &store).map_err(failed)?;
    merged.description.store(merged.id, &store).map_err(failed)?;
    let seconds = began.elapsed().as_secs_f64();
    println!("{}", serde_json::json!([merged.id.to_string(), seconds, own_peak_resident()?]));
    Ok(())
}

fn open_store(dir: &Path) -> Result<LocalStore> {
    LocalStore::open(dir, 0).map_err(|error| format!("open {}: {error}", dir.display()))
}

fn parse_id(text: &str) -> Result<SnapshotId> {
    text.parse().map_err(|_| format!("{text} is not the ID of a snapshot"))
}
