//! Evaluates arbitrary text as the `cel` of a `when` expression.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tenon_expression::{Error, check, is_true};

fuzz_target!(|text: &str| {
    let is_wrong = matches!(is_true(text), Err(Error::Wrong(_)));
    assert_eq!(check(text).is_err(), is_wrong);
});
