//! Prints notes for the user that can appear at any time, such as connection errors. While a live
//! display uses the terminal, the notes appear inside it.

use std::sync::{Arc, Mutex, PoisonError};

use tenon_process::terminal;

/// Prints notes for the user, either on stderr or inside a live display.
#[derive(Default)]
pub struct NoticeOutput {
    display: Mutex<Option<Arc<Mutex<String>>>>,
}

impl NoticeOutput {
    /// Prints a note to the live display if one is set, or else to stderr.
    pub fn print(&self, text: &str) {
        let display = self.display.lock().unwrap_or_else(PoisonError::into_inner);
        match &*display {
            Some(note) => {
                text.clone_into(&mut note.lock().unwrap_or_else(PoisonError::into_inner));
            }
            None => terminal::note(text),
        }
    }

    /// Selects where later notes appear: inside the given live display, or on stderr if it is
    /// `None`.
    pub fn redirect_to(&self, display: Option<Arc<Mutex<String>>>) {
        *self.display.lock().unwrap_or_else(PoisonError::into_inner) = display;
    }
}
