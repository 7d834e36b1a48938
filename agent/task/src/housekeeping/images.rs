//! Decides which images are deleted when the disk is nearly full.
//!
//! Unnamed images that are not part of another image are deleted first. Then follow the images that
//! tasks have used, starting with the least recently used one. An image that no task has ever used
//! belongs to someone else and is kept.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tenon_tekton::pod::image_matches;

/// The time for which an image is kept after its last use, in milliseconds. A container that is
/// about to start may need it.
pub const MIN_UNUSED_MS: i64 = 10 * 60 * 1000;
/// The age at which an image without a name can be deleted, in milliseconds. A newer one may be
/// part of an image that is being built.
pub const MIN_UNNAMED_AGE_MS: i64 = 60 * 60 * 1000;

/// The minimum interval between writes of an image's last-use time to disk, in milliseconds.
const WRITE_INTERVAL_MS: i64 = 60 * 1000;

/// A container image on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalImage {
    /// The ID that the container engine has assigned to the image.
    pub id: String,
    /// All names of the image, with tags and with digests.
    pub names: Vec<String>,
    /// The time at which the image was created, in milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// Whether a container uses the image, so that it cannot be deleted.
    pub in_use: bool,
}

/// Returns the images that can be deleted to free disk space, in deletion order. `used` maps image
/// IDs to their last-use times. Images that match a pattern in `keep` are excluded.
pub fn removable_images(
    images: Vec<LocalImage>,
    used: &BTreeMap<String, i64>,
    keep: &[String],
    now_ms: i64,
) -> Vec<LocalImage> {
    let is_kept = |image: &LocalImage| {
        let mut names = image.names.iter();
        names.any(|name| keep.iter().any(|pattern| image_matches(pattern, name)))
    };
    let mut ranked: Vec<((bool, i64), LocalImage)> = images
        .into_iter()
        .filter(|image| !image.in_use && !is_kept(image))
        .filter_map(|image| match (used.get(&image.id), image.names.is_empty()) {
            (Some(&last), is_unnamed) if last + MIN_UNUSED_MS <= now_ms => {
                Some(((!is_unnamed, last), image))
            }
            (None, true) if image.created_ms + MIN_UNNAMED_AGE_MS <= now_ms => {
                Some(((false, image.created_ms), image))
            }
            _ => None,
        })
        .collect();
    ranked.sort_by(|(a, one), (b, other)| (a, &one.id).cmp(&(b, &other.id)));
    ranked.into_iter().map(|(_, image)| image).collect()
}

/// The last-use time of each image. The times are saved to a file at most once per
/// [`WRITE_INTERVAL_MS`] per image.
#[derive(Debug, Default)]
pub struct ImageUsage {
    path: PathBuf,
    used: BTreeMap<String, i64>,
    written: BTreeMap<String, i64>,
}

impl ImageUsage {
    /// Loads the images' last-use times from the agent's directory. If the file is unreadable, the
    /// times are lost, so some images may be deleted and pulled again.
    pub fn open(data_dir: &Path) -> ImageUsage {
        let path = data_dir.join("images.json");
        let used = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let used: BTreeMap<String, i64> = used.unwrap_or_default();
        ImageUsage { path, written: used.clone(), used }
    }

    /// Records that a task is using an image. Writes to the file are throttled to one per
    /// [`WRITE_INTERVAL_MS`] for each image.
    pub fn record_use(&mut self, id: &str, now_ms: i64) -> io::Result<()> {
        self.used.insert(id.to_owned(), now_ms);
        match self.written.get(id) {
            Some(written) if now_ms < written.saturating_add(WRITE_INTERVAL_MS) => Ok(()),
            _ => self.write(),
        }
    }

    /// Returns the time at which a task has last used each image, by image ID. Times are in
    /// milliseconds since the Unix epoch.
    pub fn used(&self) -> &BTreeMap<String, i64> {
        &self.used
    }

    /// Removes the records of images for which `exists` returns false, and writes all changes to
    /// the file.
    pub fn save(&mut self, exists: impl Fn(&str) -> bool) -> io::Result<()> {
        self.used.retain(|id, _| exists(id));
        if self.used == self.written { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> io::Result<()> {
        let draft = self.path.with_extension("draft");
        fs::write(&draft, serde_json::to_vec(&self.used)?)?;
        fs::rename(&draft, &self.path)?;
        self.written.clone_from(&self.used);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 100 * MIN_UNNAMED_AGE_MS;

    fn image(id: &str, names: &[&str]) -> LocalImage {
        let names = names.iter().map(|&name| name.to_owned()).collect();
        LocalImage { id: id.to_owned(), names, ..LocalImage::default() }
    }

    #[test]
    fn unnamed_and_least_recently_used_images_are_removed_first() {
        let images = vec![
            image("new", &["r/new:1"]),
            image("old", &["r/old:1"]),
            image("others", &["theirs:1"]),
            image("pinned", &["r/base:1", "x:1"]),
            image("just", &["r/just:1"]),
            LocalImage { in_use: true, ..image("busy", &["r/busy:1"]) },
            LocalImage { created_ms: NOW - 1, ..image("being-built", &[]) },
            image("unnamed", &[]),
            image("was-ours", &[]),
        ];
        let used = [
            ("new", 20),
            ("old", 10),
            ("pinned", 1),
            ("busy", 2),
            ("was-ours", 5),
            ("just", NOW - 1),
        ];
        let used = used.map(|(id, at)| (id.to_owned(), at)).into();
        let keep = ["r/base:*".to_owned()];
        let order = removable_images(images, &used, &keep, NOW);
        let order: Vec<&str> = order.iter().map(|image| image.id.as_str()).collect();
        assert_eq!(order, ["unnamed", "was-ours", "old", "new"]);
    }

    #[test]
    fn image_usage_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mut record = ImageUsage::open(dir.path());
        record.record_use("a", 1).unwrap();
        record.record_use("b", 2).unwrap();
        let at_once = ImageUsage::open(dir.path());
        assert_eq!(at_once.used(), &[("a".to_owned(), 1), ("b".to_owned(), 2)].into());
        record.record_use("a", 1 + WRITE_INTERVAL_MS).unwrap();
        assert_eq!(ImageUsage::open(dir.path()).used()["a"], 1 + WRITE_INTERVAL_MS);
        record.record_use("a", 3).unwrap();
        record.save(|_| true).unwrap();
        let mut again = ImageUsage::open(dir.path());
        assert_eq!(again.used(), &[("a".to_owned(), 3), ("b".to_owned(), 2)].into());
        again.save(|id| id == "b").unwrap();
        assert_eq!(ImageUsage::open(dir.path()).used().len(), 1);
        fs::write(dir.path().join("images.json"), "not json").unwrap();
        assert!(ImageUsage::open(dir.path()).used().is_empty());
    }
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::assert_nothing_is_lost;

    fn rewrite_uses(json: &[u8]) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("images.json"), json).unwrap();
        serde_json::to_vec(ImageUsage::open(dir.path()).used()).unwrap()
    }

    #[test]
    fn image_uses_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("agent-image-uses", rewrite_uses)]);
    }
}
