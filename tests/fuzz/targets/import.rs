//! Imports arbitrary text as a GitHub Actions workflow and as a GitLab CI file.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tenon_init::{GITLAB_FILE, Origin, Project, plan};

fuzz_target!(|text: &str| {
    // The text after the first null byte is the content of all other files, such as includes.
    let (main, other) = text.split_once('\0').unwrap_or((text, ""));
    for file in [".github/workflows/ci.yml", GITLAB_FILE] {
        let read = |path: &str| Ok(if path == file { main } else { other }.to_owned());
        let files = [file.to_owned()];
        let _ = plan(&Project::new(files.to_vec(), &read), Origin::CiFiles(&files));
    }
});
