//! Keeps a separate value, such as a budget, for each key that is in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// A map that creates its values on demand. Each new key removes the unused values.
pub struct PerKey<K, V> {
    values: Mutex<BTreeMap<K, Arc<V>>>,
    is_unused: fn(&Arc<V>) -> bool,
}

impl<K, V> Default for PerKey<K, V> {
    /// Creates a map whose values are unused if only the map refers to them.
    fn default() -> Self {
        PerKey { values: Mutex::default(), is_unused: |value| Arc::strong_count(value) == 1 }
    }
}

impl<K: Ord, V> PerKey<K, V> {
    /// Creates a map for values that can be in use without a reference to them.
    pub fn new(is_unused: fn(&Arc<V>) -> bool) -> Self {
        PerKey { values: Mutex::default(), is_unused }
    }

    pub fn get_or_create(&self, key: K, create: impl FnOnce() -> Arc<V>) -> Arc<V> {
        let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        if !values.contains_key(&key) {
            values.retain(|_, value| !(self.is_unused)(value));
        }
        Arc::clone(values.entry(key).or_insert_with(create))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_removes_only_the_unused_values() {
        let map = PerKey::default();
        let get = |key, value: u8| map.get_or_create(key, || Arc::new(value));
        let (_used, _) = (get("used", 1), *get("unused", 1));
        get("new", 1);
        assert_eq!((*get("used", 2), *get("unused", 2)), (1, 2));
    }
}
