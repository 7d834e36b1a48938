//! Tests that the program refuses wrong options before it starts any long work.

use std::process::Command;

#[test]
fn a_misspelled_measurement_is_an_error() {
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    let output = xtask.args(["bench", "push", "--only", "imgae"]).output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
    assert!(message.contains("--only needs one of start, rust, node, readme"), "{message}");
}
