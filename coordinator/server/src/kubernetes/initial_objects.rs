//! The objects that existed when a watch started, and that its client has not received yet.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::cache::CachedObject;

/// A queue of unsent objects. It does not keep the objects of the watch cache alive, because slow
/// clients could otherwise hold any number of replaced versions in memory.
#[derive(Default)]
pub struct InitialObjects(VecDeque<UnsentObject>);

enum UnsentObject {
    /// An object that is not in the watch cache, so the queue must keep it in memory.
    Own(Arc<CachedObject>),
    Cached(Weak<CachedObject>),
}

/// The error for an unsent object that is no longer in memory, because the watch cache has
/// replaced or evicted it.
#[derive(Debug)]
pub struct ObjectFreed;

impl InitialObjects {
    pub fn new(objects: Vec<Arc<CachedObject>>) -> InitialObjects {
        let to_unsent = |object: Arc<CachedObject>| {
            if Arc::strong_count(&object) == 1 {
                UnsentObject::Own(object)
            } else {
                UnsentObject::Cached(Arc::downgrade(&object))
            }
        };
        InitialObjects(objects.into_iter().map(to_unsent).collect())
    }

    /// Returns the memory, in bytes, of the objects that only this queue keeps alive.
    pub fn own_bytes(&self) -> usize {
        let size = |unsent: &UnsentObject| match unsent {
            UnsentObject::Own(object) => object.kept_bytes(),
            UnsentObject::Cached(_) => 0,
        };
        self.0.iter().map(size).sum()
    }

    /// Returns the memory of the queue itself in bytes.
    pub fn queue_bytes(&self) -> usize {
        self.0.capacity() * size_of::<UnsentObject>()
    }

    /// Removes and returns the next object, or `None` if the queue is empty.
    pub fn pop(&mut self) -> Result<Option<Arc<CachedObject>>, ObjectFreed> {
        match self.0.pop_front() {
            None => Ok(None),
            Some(UnsentObject::Own(object)) => Ok(Some(object)),
            Some(UnsentObject::Cached(object)) => object.upgrade().map(Some).ok_or(ObjectFreed),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_kubernetes::ResourceVersion;

    use super::*;

    #[test]
    fn a_watch_only_keeps_the_objects_alive_for_which_its_client_is_charged() {
        let object = |name: &str| CachedObject::new(name.into(), ResourceVersion::complete(1));
        let [current, replaced, own] = ["current", "replaced", "own"].map(object);
        let own_bytes = own.kept_bytes();
        let mut queue = InitialObjects::new(vec![current.clone(), own, replaced.clone()]);
        assert_eq!(queue.own_bytes(), own_bytes);

        drop(replaced);
        assert_eq!(queue.pop().unwrap().unwrap().value(), current.value());
        assert_eq!(*queue.pop().unwrap().unwrap().value(), "own");
        assert!(queue.pop().is_err());
        assert!(queue.pop().unwrap().is_none());
    }
}
