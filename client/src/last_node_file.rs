//! Remembers in a file which coordinator of a cluster has responded last, so that the next `tenon`
//! command tries it first.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The maximum number of lines in the file. Each line is for one cluster.
const MAX_LINES: usize = 50;

/// A cache file that records which coordinator of each cluster responded last. Clusters are
/// identified by the coordinator list that the user specified.
///
/// The file is always replaced as a whole, so several processes can share it. A damaged or missing
/// file may slow commands down, but never changes their results.
#[derive(Clone, Debug)]
pub struct LastNodeFile {
    file: PathBuf,
    /// The list of coordinators that the user has specified, separated by commas.
    list: String,
}

impl LastNodeFile {
    /// Opens the cache file for the cluster with these coordinator URLs.
    ///
    /// Returns `None` if there is only one coordinator, since no cache is needed. Also returns
    /// `None` if a URL contains credentials, which must not be stored.
    pub fn open(file: &Path, urls: &[String]) -> Option<LastNodeFile> {
        let has_choice = urls.len() > 1 && urls.iter().all(|url| !url.contains('@'));
        has_choice.then(|| LastNodeFile { file: file.to_owned(), list: urls.join(",") })
    }

    /// Returns the URL of the coordinator that responded last, or `None` if the file contains none
    /// for this cluster.
    pub fn read(&self) -> Option<String> {
        let text = fs::read_to_string(&self.file).ok()?;
        let node = text.lines().find_map(|line| self.parse_line(line))?;
        self.list.split(',').find(|url| *url == node).map(str::to_owned)
    }

    /// Records `url` as the last coordinator that responded. URLs that are not in the user's
    /// coordinator list are ignored.
    pub fn store(&self, url: &str) {
        if self.list.split(',').any(|known| known == url) && self.read().as_deref() != Some(url) {
            // If the file cannot be written, the next command starts with the first coordinator.
            let _ = self.write(url);
        }
    }

    fn parse_line<'l>(&self, line: &'l str) -> Option<&'l str> {
        line.split_once(' ').filter(|(list, _)| *list == self.list).map(|(_, node)| node)
    }

    fn write(&self, url: &str) -> io::Result<()> {
        let old_text = fs::read_to_string(&self.file).unwrap_or_default();
        let others =
            old_text.lines().filter(|line| self.parse_line(line).is_none()).take(MAX_LINES - 1);
        let mut text = format!("{} {url}\n", self.list);
        others.for_each(|line| text.extend([line, "\n"]));
        if let Some(dir) = self.file.parent() {
            fs::create_dir_all(dir)?;
        }
        let new_file = self.file.with_extension(format!("{}.new", std::process::id()));
        let mut options = fs::OpenOptions::new();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(&new_file)?;
        let written =
            file.write_all(text.as_bytes()).and_then(|()| fs::rename(&new_file, &self.file));
        written.inspect_err(|_| drop(fs::remove_file(&new_file)))
    }
}
