//! Tests of programs that use the HTTP API: a client that is generated from the OpenAPI document,
//! and the example that loads events into DuckDB. The stories are in `tests/consumers/`.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tenon_tests::{Tenon, binary, finish_within};

/// Timeout for a whole story. Each of its commands and requests has a shorter one.
const STORY_TIMEOUT: Duration = Duration::from_secs(330);

/// Runs a story with the Python environment that `cargo xtask test --system` creates.
fn run_story(name: &str) {
    let tenon = Tenon::host();
    let mut python = tenon.program(std::env::var_os("TENON_PYTHON").unwrap_or("python3".into()));
    python.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("consumers").join(name));
    python.current_dir(tenon.dir()).env("TENON", binary()).env("PYTHONDONTWRITEBYTECODE", "1");
    // Requests to the cluster must not use the proxy of the developer.
    python.env("no_proxy", "127.0.0.1").stdout(Stdio::piped()).stderr(Stdio::piped());
    finish_within(python.spawn().unwrap(), STORY_TIMEOUT).expect(0);
}

#[test]
fn a_generated_client_can_call_every_operation() {
    run_story("generated_client.py");
}

#[test]
fn the_duckdb_example_loads_each_event_once_and_answers_six_questions() {
    run_story("duckdb_example.py");
}
