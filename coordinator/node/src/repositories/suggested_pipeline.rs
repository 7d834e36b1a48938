//! Generates the pipeline that `tenon init` would write for a commit. The generator only reads
//! files, and executes nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use tenon_init::{GITHUB_DIRECTORY, Origin, Project, is_generated_directory};
use tokio::runtime::Handle as Runtime;
use tokio::time::{Duration, Instant, timeout_at};

use super::checkout::{Checkout, MAX_FILE_BYTES};

/// How many levels of subdirectories are searched for project files.
const MAX_DEPTH: usize = 4;
/// The maximum number of paths that the generator gets.
const MAX_PATHS: usize = 5_000;
/// The timeout for fetching all files that the generator reads.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a suggested pipeline, in bytes.
const MAX_PIPELINE_BYTES: usize = 256 << 10;

/// Returns the pipeline as YAML. `None` if a file cannot be fetched or a limit is exceeded, because
/// the result could then differ from that of `tenon init`.
pub async fn suggest_pipeline(checkout: &Checkout) -> Option<String> {
    let all_paths = checkout.list_files().await.ok()?;
    let mut paths: Vec<String> = all_paths.iter().filter(|path| is_listed(path)).cloned().collect();
    paths.sort_by_key(|path| path.matches('/').count());
    paths.truncate(MAX_PATHS);
    let deadline = Instant::now() + READ_TIMEOUT;
    tokio::task::block_in_place(|| {
        let texts = RefCell::new(BTreeMap::<String, String>::new());
        let is_incomplete = Cell::new(false);
        let read = |path: &str| {
            let mut texts = texts.borrow_mut();
            let is_new = !texts.contains_key(path) && all_paths.iter().any(|known| known == path);
            if is_new && !is_incomplete.get() {
                let stored_bytes: usize = texts.values().map(String::len).sum();
                match Runtime::current().block_on(timeout_at(deadline, checkout.read_file(path))) {
                    Ok(Ok(Some(text))) if stored_bytes + text.len() <= MAX_FILE_BYTES => {
                        texts.insert(path.to_owned(), text);
                    }
                    _ => is_incomplete.set(true),
                }
            }
            texts.get(path).cloned().ok_or_else(|| "the file does not exist".to_owned())
        };
        let plan = tenon_init::plan(&Project::new(paths, &read), Origin::Automatic).ok()?;
        (!is_incomplete.get() && plan.pipeline.len() <= MAX_PIPELINE_BYTES).then_some(plan.pipeline)
    })
}

/// Returns whether `tenon init` would find a file when it searches a project.
fn is_listed(path: &str) -> bool {
    let directories = path.rsplit('/').skip(1);
    path.starts_with(GITHUB_DIRECTORY)
        || directories.clone().count() <= MAX_DEPTH
            && !directories.into_iter().any(is_generated_directory)
}
