//! Decodes and parses arbitrary bytes as a test report in JUnit or TAP format.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tenon_task::test_reports::{decode, parse};

fuzz_target!(|bytes: &[u8]| {
    if let Err(error) = parse(&decode(bytes).0) {
        assert!(error.line > 0);
    }
});
