//! Generates the pipeline that `tenon init` would write for a commit. The generator only reads
//! files, and executes nothing.

use std::collections::BTreeSet;

use serde::Serialize;
use tenon_init::{GITHUB_DIRECTORY, is_generated_directory};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::ChildStdin;
use tokio::sync::Semaphore;
use tokio::time::{Duration, timeout};

use super::checkout::{Checkout, MAX_FILE_BYTES};
use super::generator::{GeneratorMessage, spawn_generator};

/// How many levels of subdirectories are searched for project files.
const MAX_DEPTH: usize = 4;
/// The maximum number of paths that the generator gets.
const MAX_PATHS: usize = 5_000;
/// The timeout for a suggestion, which includes fetching the files that the generator reads.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a suggested pipeline, in bytes.
const MAX_PIPELINE_BYTES: usize = 256 << 10;
/// The maximum size of all messages of a generator, in bytes.
const MAX_OUTPUT_BYTES: u64 = 2 << 20;

/// Limits the number of generators that run at the same time.
static GENERATOR_PERMITS: Semaphore = Semaphore::const_new(2);

/// Returns the pipeline as YAML. `None` if a file cannot be fetched or a limit is exceeded, because
/// the result could then differ from that of `tenon init`.
pub async fn suggest_pipeline(checkout: &Checkout) -> Option<String> {
    let pipeline = timeout(TIMEOUT, generate(checkout)).await.ok()??;
    (pipeline.len() <= MAX_PIPELINE_BYTES).then_some(pipeline)
}

async fn generate(checkout: &Checkout) -> Option<String> {
    let _permit = GENERATOR_PERMITS.acquire().await.ok()?;
    let all_paths: BTreeSet<String> = checkout.list_files().await.ok()?.into_iter().collect();
    let mut paths: Vec<&String> = all_paths.iter().filter(|path| is_listed(path)).collect();
    paths.sort_by_cached_key(|path| path.matches('/').count());
    paths.truncate(MAX_PATHS);
    let mut generator = spawn_generator().ok()?;
    let mut input = generator.stdin.take()?;
    let mut output = BufReader::new(generator.stdout.take()?.take(MAX_OUTPUT_BYTES)).lines();
    send(&mut input, &paths).await?;
    let mut remaining_bytes = MAX_FILE_BYTES;
    loop {
        let line = output.next_line().await.ok()??;
        let path = match serde_json::from_str::<GeneratorMessage>(&line).ok()? {
            GeneratorMessage::Read(path) => path,
            GeneratorMessage::Pipeline(pipeline) => return Some(pipeline),
        };
        let text = if all_paths.contains(&path) {
            Some(checkout.read_file(&path).await.ok()??)
        } else {
            None
        };
        remaining_bytes = remaining_bytes.checked_sub(text.as_ref().map_or(0, String::len))?;
        send(&mut input, &text).await?;
    }
}

/// Sends a value to the generator. Returns `None` if the generator has ended.
async fn send(input: &mut ChildStdin, value: &(impl Serialize + Sync)) -> Option<()> {
    let mut line = serde_json::to_vec(value).ok()?;
    line.push(b'\n');
    input.write_all(&line).await.ok()
}

/// Returns whether `tenon init` would find a file when it searches a project.
fn is_listed(path: &str) -> bool {
    let directories = path.rsplit('/').skip(1);
    path.starts_with(GITHUB_DIRECTORY)
        || directories.clone().count() <= MAX_DEPTH
            && !directories.into_iter().any(is_generated_directory)
}
