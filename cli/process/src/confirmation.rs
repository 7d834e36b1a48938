//! Asks the user questions that can be answered with yes or no.

use std::io::{self, BufRead};

use crate::terminal;

/// Prints a question, and returns whether the user has answered with yes.
pub fn confirm(question: &str) -> bool {
    terminal::prompt(&format!("{question} [y/N] "));
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
