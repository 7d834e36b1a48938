//! Generates the pipeline that `tenon init` would write for a commit. The generator only reads
//! files, and executes nothing.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_init::{GITHUB_DIRECTORY, Origin, Project, is_generated_directory};
use tenon_service::parser::{Job, JobLimits, SMALL_JOB, Worker};
use tokio::runtime::Handle as Runtime;
use tokio::sync::Semaphore;
use tokio::task::block_in_place;
use tokio::time::{Duration, Instant, timeout_at};

use super::checkout::{Checkout, MAX_FILE_BYTES};
use crate::GitService;

/// How many levels of subdirectories are searched for project files.
const MAX_DEPTH: usize = 4;
/// The maximum number of paths that the generator gets.
const MAX_PATHS: usize = 5_000;
/// The timeout for a suggestion, which includes fetching the files that the generator reads.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a suggested pipeline, in bytes.
const MAX_PIPELINE_BYTES: usize = 256 << 10;

/// Limits the number of generators that run at the same time.
static GENERATOR_PERMITS: Semaphore = Semaphore::const_new(2);

/// The job that generates a pipeline for a project with these paths.
#[derive(Serialize, Deserialize)]
pub struct SuggestPipeline(Vec<String>);

impl Job for SuggestPipeline {
    const NAME: &str = "suggest";
    const LIMITS: JobLimits = SMALL_JOB;
    /// The path of a file. The answer is its text, or `null` if it does not exist.
    type Question = String;
    type Output = Option<String>;

    fn execute(self, worker: &Worker) -> Option<String> {
        let texts = RefCell::new(BTreeMap::<String, Option<String>>::new());
        let read = |path: &str| -> Result<String, String> {
            let mut texts = texts.borrow_mut();
            let text = texts.entry(path.to_owned()).or_insert_with(|| worker.ask(&path)?);
            text.clone().ok_or_else(|| "the file does not exist".to_owned())
        };
        // The coordinator fetches each file separately, so this preview searches no source files.
        let plan = tenon_init::plan(&Project::new(self.0, &read), Origin::Automatic).ok()?;
        (plan.pipeline.len() <= MAX_PIPELINE_BYTES).then_some(plan.pipeline)
    }
}

/// Returns the pipeline as YAML. `None` if a file cannot be fetched or a limit is exceeded, because
/// the result could then differ from that of `tenon init`.
pub async fn suggest_pipeline(handle: &GitService, checkout: &Checkout) -> Option<String> {
    let deadline = Instant::now() + TIMEOUT;
    let _permit = timeout_at(deadline, GENERATOR_PERMITS.acquire()).await.ok()?.ok()?;
    let all_paths = timeout_at(deadline, checkout.list_files()).await.ok()?.ok()?;
    let all_paths: BTreeSet<String> = all_paths.into_iter().collect();
    let mut paths: Vec<&String> = all_paths.iter().filter(|path| is_listed(path)).collect();
    paths.sort_by_cached_key(|path| path.matches('/').count());
    let job = SuggestPipeline(paths.into_iter().take(MAX_PATHS).cloned().collect());
    let mut remaining_bytes = MAX_FILE_BYTES;
    let mut read = |path: &str| -> Option<String> {
        let text = Runtime::current().block_on(timeout_at(deadline, checkout.read_file(path)));
        let text = text.ok()?.ok()??;
        remaining_bytes = remaining_bytes.checked_sub(text.len())?;
        Some(text)
    };
    let mut lacks_file = false;
    let mut answer = |path: String| -> Value {
        if lacks_file || !all_paths.contains(&path) {
            return Value::Null;
        }
        let text = read(&path);
        lacks_file = text.is_none();
        json!(text)
    };
    let pipeline = block_in_place(|| handle.cluster.parsers().start()?.run(&job, &mut answer));
    pipeline.ok()?.filter(|_| !lacks_file)
}

/// Returns whether `tenon init` would find a file when it searches a project.
fn is_listed(path: &str) -> bool {
    let directories = path.rsplit('/').skip(1);
    path.starts_with(GITHUB_DIRECTORY)
        || directories.clone().count() <= MAX_DEPTH
            && !directories.into_iter().any(is_generated_directory)
}
