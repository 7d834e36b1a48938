//! Checks whether this machine has the programs that a new pipeline needs without containers.

use std::path::Path;
use std::time::Duration;

use tenon_process::terminal;

/// The directories searched for programs when steps run without containers.
const PROGRAM_DIRECTORIES: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// Timeout for the Docker daemon to respond. `tenon init` checks this to know whether steps will
/// run in containers.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(2);

/// Warns about missing `programs` if steps will run directly on this machine instead of in
/// containers.
pub fn warn_about_missing_programs(programs: &[&str]) {
    let home = std::env::var("HOME").unwrap_or_default();
    // Steps cannot access the home directory, not even through a link.
    let is_seen = |tool: &str| {
        PROGRAM_DIRECTORIES
            .iter()
            .filter_map(|dir| Path::new(dir).join(tool).canonicalize().ok())
            .any(|program| home.len() < 2 || !program.starts_with(&home))
    };
    let missing: Vec<&str> = programs.iter().copied().filter(|tool| !is_seen(tool)).collect();
    if missing.is_empty() || has_docker() {
        return;
    }
    terminal::note(&format!(
        "no Docker daemon responds, so steps run without containers and cannot find {}: they only see programs in \
         system directories such as /usr/bin, not in your home directory",
        missing.join(", ")
    ));
}

fn has_docker() -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.is_ok_and(|runtime| {
        runtime.block_on(async {
            let answer = tokio::time::timeout(DOCKER_TIMEOUT, tenon_docker_backend::connect());
            matches!(answer.await, Ok(Ok(_)))
        })
    })
}
