//! Reads and writes named files in an object store, for data other than chunks.

use std::path::PathBuf;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _};
use url::Url;

use super::{ObjectStore, is_not_found};
use crate::{ChunkId, Error, Result};

/// The number of objects in one page of a listing.
const PAGE_SIZE: usize = 1000;

impl ObjectStore {
    /// Creates a store for an existing directory on this machine.
    pub fn in_directory(dir: &std::path::Path) -> Result<ObjectStore> {
        let absolute = dir.canonicalize().map_err(Error::io("open", dir))?;
        let url = Url::from_file_path(absolute).map_err(|()| Error::Address {
            url: dir.display().to_string(),
            reason: "the path is not absolute".to_owned(),
        })?;
        ObjectStore::new(url.as_str(), [])
    }

    /// Restricts the store to one of its folders.
    #[must_use]
    pub fn into_folder(mut self, folder: &str) -> ObjectStore {
        self.root = self.file(folder);
        self
    }

    /// Returns the directory of the store, if it is on this machine.
    pub fn directory(&self) -> Option<PathBuf> {
        self.url.starts_with("file:").then(|| format!("/{}", self.root).into())
    }

    /// Returns the names of the files in a folder and below it, without their folders. Each name
    /// comes with the time of the last write, in seconds since 1970 by the clock of the store.
    pub fn list_files(&self, folder: &str) -> Result<Vec<(String, i64)>> {
        let (objects, path) = (self.objects.clone(), self.file(folder));
        self.wait("list files", async move {
            let files = objects.list(Some(&path)).map_ok(|object| {
                let name = object.location.filename().unwrap_or_default();
                (name.to_owned(), object.last_modified.timestamp())
            });
            files.try_collect().await
        })
    }

    /// Returns the name of the file that contains a chunk.
    pub fn chunk_file(id: &ChunkId) -> String {
        let name = id.to_string();
        format!("chunks/{}/{name}", &name[..2])
    }

    /// Lists the objects in a folder and below it, without holding all of them in memory.
    pub(super) fn list_pages(
        &self,
        folder: &str,
    ) -> impl Iterator<Item = Result<Vec<ObjectMeta>>> + use<'_> {
        let (objects, path) = (self.objects.clone(), self.file(folder));
        // The listing must be created on the threads of the store.
        let listed = stream::once(async move { objects.list(Some(&path)) }).flatten();
        let mut pages = Some(listed.chunks(PAGE_SIZE).boxed());
        std::iter::from_fn(move || {
            let mut rest = pages.take()?;
            let next = self.wait("list files", async move {
                let page = rest.next().await.unwrap_or_default();
                Ok((page.into_iter().collect::<object_store::Result<Vec<_>>>()?, rest))
            });
            match next {
                Ok((page, _)) if page.is_empty() => None,
                Ok((page, rest)) => {
                    pages = Some(rest);
                    Some(Ok(page))
                }
                Err(error) => Some(Err(error)),
            }
        })
    }

    /// Returns those of the objects that still exist.
    pub(super) fn retain_existing(&self, listed: Vec<ObjectMeta>) -> Result<Vec<ObjectMeta>> {
        let objects = self.objects.clone();
        self.wait("find existing files", async move {
            let mut existing = Vec::new();
            for object in listed {
                match objects.head(&object.location).await {
                    Ok(object) => existing.push(object),
                    Err(error) if is_not_found(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(existing)
        })
    }

    pub(super) fn file(&self, name: &str) -> Path {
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
        self.remove_paths(names.iter().map(|name| self.file(name)).collect())
    }

    /// Tries to delete all objects, even if one fails.
    pub(super) fn remove_paths(&self, paths: Vec<Path>) -> Result<()> {
        if paths.is_empty() {
            return Ok(());
        }
        let objects = self.objects.clone();
        self.wait("delete files", async move {
            let results = objects.delete_stream(stream::iter(paths).map(Ok).boxed());
            let results: Vec<_> = results.collect().await;
            let mut errors = results.into_iter().filter_map(std::result::Result::err);
            errors.find(|error| !is_not_found(error)).map_or(Ok(()), Err)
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
