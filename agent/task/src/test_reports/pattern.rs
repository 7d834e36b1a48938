//! Matches the pattern of a test report against a path, one name at a time.

use tenon_blobs::{Globs, SearchCost};

/// The maximum number of names in a pattern.
const MAX_NAMES: usize = 256;

/// A pattern for absolute paths in the containers.
pub struct Pattern {
    /// The longest directory without wildcards with which the pattern starts.
    pub directory: String,
    /// The patterns for the names below this directory. `None` stands for `**`.
    names: Vec<Option<Globs>>,
}

/// The result of comparing an entry of a directory with a pattern.
#[derive(Default)]
pub struct Progress {
    /// Whether the entry matches the last name of the pattern.
    pub is_complete: bool,
    /// The positions in the pattern that follow the other names which the entry matches.
    pub advanced: Vec<usize>,
    /// The positions of the `**` that match the entry if it is a directory.
    pub repeated: Vec<usize>,
}

impl Pattern {
    /// Parses a pattern in which only the characters in `wildcards` have a special meaning. Returns
    /// `None` if it can match no file.
    pub fn parse(pattern: &str, wildcards: &[char]) -> Option<Pattern> {
        let mut parts: Vec<&str> = Vec::new();
        for part in pattern.split('/') {
            match part {
                "" | "." => {}
                ".." => _ = parts.pop().filter(|parent| !parent.contains(wildcards))?,
                "**" if parts.last() == Some(&"**") => {}
                _ if parts.len() == MAX_NAMES => return None,
                _ => parts.push(part),
            }
        }
        if *parts.last()? == "**" {
            parts.push("*");
        }
        // The last part is the file name, even if it contains no wildcard.
        let fixed = parts.iter().position(|part| part.contains(wildcards));
        let (directory, names) = parts.split_at(fixed.unwrap_or(parts.len() - 1));
        let compile = |part: &&str| {
            let glob = part.replace('\\', "\\\\");
            let glob = if wildcards.contains(&'[') { glob } else { glob.replace('[', "\\[") };
            (*part != "**").then(|| Globs::new([glob])).transpose().ok()
        };
        let names = names.iter().map(compile).collect::<Option<_>>()?;
        Some(Pattern { directory: format!("/{}", directory.join("/")), names })
    }

    /// Compares a name with the pattern at each of the `positions`. The first position is 0.
    pub fn advance(&self, positions: &[usize], name: &[u8], cost: &mut SearchCost) -> Progress {
        let mut progress = Progress::default();
        for mut position in positions.iter().copied() {
            if let Some(None) = self.names.get(position) {
                progress.repeated.push(position);
                position += 1;
            }
            let Some(Some(glob)) = self.names.get(position) else { continue };
            if glob.matching(name, cost).is_empty() {
                continue;
            }
            if position + 1 == self.names.len() {
                progress.is_complete = true;
            } else {
                progress.advanced.push(position + 1);
            }
        }
        progress
    }
}
