//! Keeps a few fields of all stored objects of one kind in memory, so that anonymous requests do not
//! have to decrypt and parse these objects.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use serde::de::DeserializeOwned;
use tenon_fault::Result;
use tenon_node::Handle;
use tenon_replica::replica::{ChangedSubject, ObjectKey, StoredObject};
use tenon_service::blocking;

/// The stored objects of one kind as values of `T`, which declares the fields to keep.
pub struct ObjectCache<T> {
    kind: &'static str,
    content: Mutex<Content<T>>,
}

struct Content<T> {
    /// The log index up to which `objects` is current. `None` until all objects have been read.
    index: Option<u64>,
    objects: BTreeMap<ObjectKey, T>,
}

impl<T: DeserializeOwned + Send + 'static> ObjectCache<T> {
    /// Creates a cache that is filled when it is first read.
    pub fn new(kind: &'static str) -> Arc<ObjectCache<T>> {
        let content = Mutex::new(Content { index: None, objects: BTreeMap::new() });
        Arc::new(ObjectCache { kind, content })
    }

    /// Calls `read` with the objects, including all changes that this coordinator has applied.
    pub async fn read<R: Send + 'static>(
        self: &Arc<Self>,
        node: &Handle,
        read: impl FnOnce(&BTreeMap<ObjectKey, T>) -> R + Send + 'static,
    ) -> Result<R> {
        let (cache, node) = (Arc::clone(self), node.clone());
        blocking(move || {
            let mut content = cache.content.lock().unwrap_or_else(PoisonError::into_inner);
            content.update(&node, cache.kind)?;
            Ok(read(&content.objects))
        })
        .await
    }
}

impl<T: DeserializeOwned> Content<T> {
    /// Reads the objects that have changed. After an error, the next call reads all objects.
    fn update(&mut self, node: &Handle, kind: &str) -> Result<()> {
        let index = node.changes().version();
        if let Some(changes) = self.index.take().and_then(|known| node.changes().since(known)) {
            for (_, subject) in changes {
                if let ChangedSubject::Object(key) = subject
                    && key.kind == kind
                {
                    self.objects.remove(&*key);
                    self.objects.extend(node.stored_object(&key)?.and_then(parse));
                }
            }
        } else {
            self.objects.clear();
            node.visit_stored_objects(kind, None, &mut |object| {
                self.objects.extend(parse(object));
                ControlFlow::Continue(())
            })?;
        }
        self.index = Some(index);
        Ok(())
    }
}

/// Returns `None` for an object of a newer release that this one cannot parse.
fn parse<T: DeserializeOwned>(object: StoredObject) -> Option<(ObjectKey, T)> {
    Some((object.key, T::deserialize(&*object.content).ok()?))
}
