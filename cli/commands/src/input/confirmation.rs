//! Asks the user questions that can be answered with yes or no.

use std::io::{self, BufRead, IsTerminal, Write};

/// Returns whether there is a terminal on which the user can read and answer a question.
pub fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints a question, and returns whether the user has answered with yes.
pub fn confirm(question: &str) -> bool {
    // The user can answer even if the question cannot be printed.
    let _ = write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stderr().flush());
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
