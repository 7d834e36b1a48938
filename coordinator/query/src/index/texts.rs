//! Stores texts that many rows contain only once.

use std::collections::HashMap;
use std::sync::Arc;

/// A string interner. Index rows store the numeric ID of a string instead of the string itself.
#[derive(Debug, Default)]
pub(super) struct InternedTexts {
    numbers: HashMap<Arc<str>, u32>,
    all: Vec<Arc<str>>,
}

impl InternedTexts {
    /// Returns the ID of a string, interning the string if it is new.
    pub fn intern(&mut self, text: &str) -> u32 {
        if let Some(known) = self.numbers.get(text) {
            return *known;
        }
        // Memory is exhausted before 2^32 different texts exist.
        let number = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        let text: Arc<str> = text.into();
        self.numbers.insert(text.clone(), number);
        self.all.push(text);
        number
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn find(&self, text: &str) -> Option<u32> {
        self.numbers.get(text).copied()
    }

    pub fn get(&self, number: u32) -> &str {
        self.all.get(number as usize).map_or("", |text| text)
    }
}
