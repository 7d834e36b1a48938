//! Determines which chunks an object store has, regardless of their age.

use std::collections::HashSet;
use std::future::ready;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;

use super::{CHUNKS, MAX_CONCURRENT_REQUESTS, ObjectStore, is_not_found};
use crate::{ChunkId, Error, Result};

impl ObjectStore {
    /// Returns the IDs of all chunks that are objects of their own.
    pub fn list_chunks(&self) -> Result<HashSet<ChunkId>> {
        let mut ids = HashSet::new();
        self.visit_chunks(&mut |id| _ = ids.insert(id))?;
        Ok(ids)
    }

    /// Calls `visit` for each chunk that is an object of its own.
    pub fn visit_chunks(&self, visit: &mut dyn FnMut(ChunkId)) -> Result<()> {
        for page in self.list_pages(CHUNKS) {
            let page = page?;
            page.iter().filter_map(|it| it.location.filename()?.parse().ok()).for_each(&mut *visit);
        }
        Ok(())
    }

    /// Returns the IDs in `ids` that the store does not have. Needs one request for each ID.
    pub fn absent_chunks(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        let paths: Vec<_> = ids.iter().map(|id| (*id, self.path(id))).collect();
        let objects = self.objects.clone();
        self.wait("find existing chunks", async move {
            let requests = stream::iter(paths).map(|(id, path)| {
                let objects = objects.clone();
                async move {
                    match objects.head(&path).await {
                        Ok(_) => Ok(None),
                        Err(error) if is_not_found(&error) => Ok(Some(id)),
                        Err(error) => Err(error),
                    }
                }
            });
            let responses = requests.buffered(MAX_CONCURRENT_REQUESTS);
            responses.try_filter_map(|absent| ready(Ok(absent))).try_collect().await
        })
    }

    /// Fails if the bucket or the directory of the store is not available. Requests for single
    /// chunks cannot detect this, because they only respond that the chunk does not exist.
    pub fn check_available(&self) -> Result<()> {
        let directory = url::Url::parse(&self.url).ok().filter(|url| url.scheme() == "file");
        if directory.and_then(|url| url.to_file_path().ok()).is_some_and(|path| !path.is_dir()) {
            let reason = "the directory does not exist".to_owned();
            return Err(Error::Remote { action: format!("open {}", self.url), reason });
        }
        let (objects, root) = (self.objects.clone(), self.root.clone());
        self.wait("list the objects", async move {
            objects.list_with_delimiter(Some(&root)).await.map(drop)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChunkStore as _, EncodedChunk};

    #[test]
    fn an_absent_chunk_differs_from_a_store_that_is_not_available() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("store");
        let store = ObjectStore::new(&format!("file://{}", dir.display()), []).unwrap();
        let [one, two] = [b"one", b"two"].map(|content| EncodedChunk::new(content).unwrap());
        store.put(std::slice::from_ref(&one)).unwrap();
        assert_eq!(store.list_chunks().unwrap(), HashSet::from([one.id]));
        assert_eq!(store.absent_chunks(&[one.id, two.id]).unwrap(), [two.id]);
        store.check_available().unwrap();

        std::fs::rename(&dir, parent.path().join("elsewhere")).unwrap();
        assert!(store.check_available().unwrap_err().is_transient());
    }
}
