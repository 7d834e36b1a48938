//! Decodes sequences, and mappings with arbitrary keys.

use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess};

use super::path::Path;
use super::{Decoder, DeserializeError};
use crate::budget::{MAX_SIZE, OBJECT_SIZE};
use crate::load::node::{Entry, Node};

/// Provides the items of a YAML list to serde, one after another.
pub(super) struct Items<'de, 'c> {
    parent: Decoder<'de, 'c>,
    items: std::iter::Enumerate<std::slice::Iter<'de, Node>>,
}

impl<'de, 'c> Items<'de, 'c> {
    pub(super) fn new(parent: Decoder<'de, 'c>, items: &'de [Node]) -> Self {
        Items { parent, items: items.iter().enumerate() }
    }
}

impl<'de> SeqAccess<'de> for Items<'de, '_> {
    type Error = DeserializeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DeserializeError> {
        let Some((index, node)) = self.items.next() else {
            return Ok(None);
        };
        // An item as short as `{}` can become a struct with many fields.
        let size = &self.parent.context.size;
        size.set(size.get() + size_of::<T::Value>());
        if size.get() > MAX_SIZE {
            return Ok(None);
        }
        seed.deserialize(Decoder {
            node,
            path: &Path::Index(self.parent.path, index),
            ..self.parent
        })
        .map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

/// Feeds the entries of a YAML mapping with user-defined keys to serde.
pub(super) struct Entries<'de, 'c> {
    parent: Decoder<'de, 'c>,
    entries: std::slice::Iter<'de, Entry>,
    current: Option<&'de Entry>,
}

impl<'de, 'c> Entries<'de, 'c> {
    pub(super) fn new(parent: Decoder<'de, 'c>, entries: &'de [Entry]) -> Self {
        Entries { parent, entries: entries.iter(), current: None }
    }
}

impl<'de> MapAccess<'de> for Entries<'de, '_> {
    type Error = DeserializeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DeserializeError> {
        // The first entry of a map allocates room for several.
        let size = &self.parent.context.size;
        if self.current.is_none() && self.entries.len() > 0 {
            size.set(size.get() + OBJECT_SIZE);
        }
        self.current = self.entries.next().filter(|_| size.get() <= MAX_SIZE);
        match self.current {
            None => Ok(None),
            Some(entry) => {
                let key = serde::de::value::BorrowedStrDeserializer::new(&entry.key);
                seed.deserialize(key).map(Some)
            }
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DeserializeError> {
        let Some(entry) = self.current else {
            return Err(DeserializeError::custom("the value was requested before its key"));
        };
        seed.deserialize(Decoder {
            node: &entry.value,
            path: &Path::Key(self.parent.path, &entry.key),
            ..self.parent
        })
    }
}
