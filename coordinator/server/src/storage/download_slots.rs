//! Limits the downloads of files that a coordinator serves at once.
//!
//! Each download needs memory, and a thread from the pool that all other requests use too. Further
//! downloads wait without either.

use tenon_fault::{Fault, Result, codes};
use tenon_limits::{Limit, Permit, Pool};

const MAX_DOWNLOADS: Limit = Limit::count("a coordinator", 64, "downloads");
const MAX_DOWNLOADS_PER_NAMESPACE: Limit = Limit::count("a namespace", 16, "downloads");
const MAX_LIST_BYTES: Limit = Limit::bytes("the lists of files of all active downloads", 512 << 20);
const MAX_LIST_BYTES_PER_NAMESPACE: Limit =
    Limit::bytes("the lists of files of a namespace's active downloads", 256 << 20);

/// The active downloads and the memory for their lists of files, by namespace.
pub struct DownloadSlots {
    pub downloads: Pool<String>,
    list_bytes: Pool<String>,
}

impl Default for DownloadSlots {
    fn default() -> DownloadSlots {
        DownloadSlots {
            downloads: Pool::new(MAX_DOWNLOADS, MAX_DOWNLOADS_PER_NAMESPACE),
            list_bytes: Pool::new(MAX_LIST_BYTES, MAX_LIST_BYTES_PER_NAMESPACE),
        }
    }
}

impl DownloadSlots {
    /// Reserves the memory for a list of files. Only whole MiB count, so small lists always fit.
    pub fn reserve_memory(&self, namespace: &str, bytes: usize) -> Result<Permit> {
        let counted = u32::try_from(bytes - bytes % (1 << 20)).unwrap_or(u32::MAX);
        self.list_bytes.try_acquire(Some(namespace.to_owned()), counted).map_err(|exceeded| {
            Fault::new(codes::OVERLOADED_DOWNLOADS, exceeded.to_string())
                .hint("repeat the download later")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_lists_of_files_share_a_memory_limit_that_small_ones_ignore() {
        let slots = DownloadSlots::default();
        let fill = |namespace| slots.reserve_memory(namespace, 256 << 20).unwrap();
        let refusal = |namespace| slots.reserve_memory(namespace, 1 << 20).err();
        let first = fill("a");
        assert_eq!(refusal("a").unwrap().code(), "overloaded/downloads");
        let second = fill("b");
        assert_eq!(refusal("c").unwrap().code(), "overloaded/downloads");
        slots.reserve_memory("a", 1000).unwrap();
        drop((first, second));
        assert!(refusal("a").is_none());
    }
}
