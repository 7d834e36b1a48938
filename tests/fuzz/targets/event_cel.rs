//! Evaluates arbitrary text as an expression about a Git event, such as `on-cel-expression`.
#![no_main]

use std::collections::HashMap;

use libfuzzer_sys::fuzz_target;
use tenon_cel::{CostBudget, Library, with_expression};

fuzz_target!(|text: &str| {
    let meter = CostBudget::default().meter();
    let _ = with_expression(text, Library::Extended, &meter, |mut expression| {
        expression.define("event", || "push")?;
        let paths = vec!["README.md", "src/é.rs"];
        expression.define("files", || HashMap::from([("all", paths)]))?;
        Ok(expression.evaluate()?.json().is_ok())
    });
});
