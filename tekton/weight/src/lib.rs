//! Estimates the memory and the work that a value costs, for the budget of a run.
//!
//! The results are part of the replicated rules, so a change needs a new generation. This code reads
//! every byte of every run. It is a separate crate so that debug builds can optimise it cheaply.

#![forbid(unsafe_code)]

use std::cell::Cell;
use std::io;

use serde::Serialize;
use serde_json::ser::Formatter;

/// The size in bytes that each item of a list and each field of an object adds to its content.
pub const ELEMENT_SIZE: usize = 32;
/// The size in bytes that each object adds to its fields, because unset fields need memory too.
pub const OBJECT_SIZE: usize = 384;
/// An object with more fields than this is a map, such as labels. Each further field counts as
/// [`OBJECT_SIZE`], because the entries of a map need more memory than the fields of a struct.
const MAX_STRUCT_FIELDS: usize = 100;

/// The cost of a value. It is derived from the JSON form, so that it includes every field.
pub struct Weight {
    /// The approximate memory in bytes.
    pub size: usize,
    /// The sum of the squared lengths of all lists of objects. Steps, params, volumes and similar
    /// objects are found by name with a linear search.
    pub comparisons: usize,
}

impl Weight {
    /// Returns the cost of a text.
    ///
    /// This function is not generic, so the loop over the bytes of a text is compiled in this crate.
    /// Unoptimised crates reuse that code for the texts in all other values.
    #[inline(never)]
    pub fn of_text(text: &str) -> Weight {
        Weight::of(&text)
    }

    /// Returns the cost of a value.
    pub fn of(value: &impl Serialize) -> Weight {
        let (size, comparisons) = (Cell::new(0), Cell::new(0));
        let counter = ElementCounter {
            size: &size,
            comparisons: &comparisons,
            open_lists: Vec::new(),
            open_objects: Vec::new(),
            is_list_item: false,
        };
        let mut serializer = serde_json::Serializer::with_formatter(ByteCounter(&size), counter);
        // Only maps whose keys are not strings cannot be serialized. No budget has room for them.
        let size = value.serialize(&mut serializer).map_or(usize::MAX, |()| size.get());
        Weight { size, comparisons: comparisons.get() }
    }
}

fn increase(counter: &Cell<usize>, amount: usize) -> io::Result<()> {
    counter.set(counter.get().saturating_add(amount));
    Ok(())
}

/// Counts the bytes of JSON text without storing them.
struct ByteCounter<'a>(&'a Cell<usize>);

impl io::Write for ByteCounter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        increase(self.0, bytes.len()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Counts the objects, fields and list items of JSON text.
struct ElementCounter<'a> {
    size: &'a Cell<usize>,
    comparisons: &'a Cell<usize>,
    /// The number of objects in each list that has not ended yet.
    open_lists: Vec<usize>,
    /// The number of fields in each object that has not ended yet.
    open_objects: Vec<usize>,
    /// True if the next value is an item of a list.
    is_list_item: bool,
}

impl Formatter for ElementCounter<'_> {
    fn begin_array<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        self.open_lists.push(0);
        Ok(())
    }

    fn end_array<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        let objects = self.open_lists.pop().unwrap_or(0);
        increase(self.comparisons, objects.saturating_mul(objects))
    }

    fn begin_array_value<W: ?Sized + io::Write>(&mut self, _: &mut W, _: bool) -> io::Result<()> {
        self.is_list_item = true;
        increase(self.size, ELEMENT_SIZE)
    }

    fn begin_object<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        if let Some(objects) = self.open_lists.last_mut().filter(|_| self.is_list_item) {
            *objects += 1;
        }
        self.open_objects.push(0);
        increase(self.size, OBJECT_SIZE)
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        let fields = self.open_objects.pop().unwrap_or(0);
        increase(self.size, fields.saturating_sub(MAX_STRUCT_FIELDS) * OBJECT_SIZE)
    }

    fn begin_object_key<W: ?Sized + io::Write>(&mut self, _: &mut W, _: bool) -> io::Result<()> {
        self.is_list_item = false;
        if let Some(fields) = self.open_objects.last_mut() {
            *fields += 1;
        }
        increase(self.size, ELEMENT_SIZE)
    }
}

#[cfg(test)]
mod tests {
    use super::Weight;

    #[test]
    fn a_text_counts_with_its_quotes_and_escapes() {
        assert_eq!(Weight::of_text("a\nü").size, r#""a\nü""#.len());
    }
}
