//! Reads and writes named files in an object store, for data other than chunks.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::{ObjectStore, is_not_found};
use crate::Result;

impl ObjectStore {
    fn file(&self, name: &str) -> Path {
        name.split('/').fold(self.root.clone(), |path, part| path.join(part))
    }

    /// Writes a file. Replaces an existing one.
    pub fn put_file(&self, name: &str, content: Bytes) -> Result<()> {
        let (objects, path) = (self.objects.clone(), self.file(name));
        self.wait("write a file", async move { objects.put(&path, content.into()).await.map(drop) })
    }

    /// Returns the content of a file, or `None` if it does not exist.
    pub fn get_file(&self, name: &str) -> Result<Option<Bytes>> {
        let (objects, path) = (self.objects.clone(), self.file(name));
        self.wait("read a file", async move {
            match objects.get(&path).await {
                Ok(object) => object.bytes().await.map(Some),
                Err(error) if is_not_found(&error) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    /// Deletes files. Ignores files that do not exist.
    pub fn remove_files(&self, names: &[String]) -> Result<()> {
        let objects = self.objects.clone();
        let paths: Vec<_> = names.iter().map(|name| Ok(self.file(name))).collect();
        self.wait("delete files", async move {
            let removed = objects.delete_stream(stream::iter(paths).boxed());
            removed
                .map(|result| match result {
                    Err(error) if !is_not_found(&error) => Err(error),
                    _ => Ok(()),
                })
                .try_collect::<Vec<()>>()
                .await
                .map(drop)
        })
    }

    /// Returns the store's URL without the user name, password and query string.
    pub fn address(&self) -> &str {
        &self.url
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_can_be_written_read_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        for url in ["memory:///a".to_owned(), format!("file://{}", dir.path().display())] {
            let store = ObjectStore::new(&url, []).unwrap();
            assert_eq!(store.get_file("x/1").unwrap(), None);
            store.put_file("x/1", Bytes::from_static(b"one")).unwrap();
            store.put_file("x/1", Bytes::from_static(b"two")).unwrap();
            assert_eq!(store.get_file("x/1").unwrap().unwrap(), "two");
            store.remove_files(&["x/0".to_owned(), "x/1".to_owned()]).unwrap();
            assert_eq!(store.get_file("x/1").unwrap(), None);
        }
    }
}
