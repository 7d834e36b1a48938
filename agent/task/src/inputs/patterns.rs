//! Matches the paths of a workspace against the patterns of `tenon.dev/inputs`, without I/O.
//!
//! A pattern matches a whole path, and a directory includes everything below it. If several patterns
//! match a path or its parents, the last one decides. A name with brackets, such as `[slug]`, matches
//! both as a class of characters and literally.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_blobs::{Globs, SearchCost, TooManyPatterns};

use super::workspace::{Workspace, as_path};

/// The maximum number of ways in which the brackets of one pattern are interpreted.
const MAX_READINGS: usize = 8;
/// The start of a pattern that does not need to match anything.
pub const OPTIONAL_PREFIX: &str = "optional:";

/// The patterns of a task, compiled for one workspace.
pub struct Selection<'a> {
    globs: Globs,
    /// The rule for each of the globs.
    rules: Vec<Rule>,
    /// Matches the directories in which an including pattern can match something.
    parents: Globs,
    /// The position in `rules` for each glob of `parents`.
    parent_rules: Vec<usize>,
    workspace: &'a Workspace,
    cost: Mutex<SearchCost>,
    /// Whether each pattern of the task has matched a path.
    matched: Vec<AtomicBool>,
}

struct Rule {
    includes: bool,
    /// The position in the list of the task, or `None` for a rule that the task has not listed.
    pattern: Option<usize>,
}

/// The position of the last rule that matches a path or one of its parents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Decision(Option<usize>);

impl<'a> Selection<'a> {
    /// Compiles the patterns of a task. A list that only excludes files starts from all files.
    pub fn new(patterns: &[String], workspace: &'a Workspace) -> Result<Self, TooManyPatterns> {
        let only_excludes = !patterns.is_empty() && patterns.iter().all(|it| it.starts_with('!'));
        let listed = patterns.iter().enumerate().map(|(at, text)| (Some(at), text.as_str()));
        let (mut globs, mut rules) = (Vec::new(), Vec::new());
        let (mut parents, mut parent_rules) = (Vec::new(), Vec::new());
        for (pattern, text) in only_excludes.then_some((None, ".")).into_iter().chain(listed) {
            let (includes, text) = text.strip_prefix('!').map_or((true, text), |it| (false, it));
            let text = text.strip_prefix(OPTIONAL_PREFIX).map_or(text, str::trim_start);
            let mounts = workspace.mounts.iter();
            let resolved =
                mounts.filter_map(|mount| resolve(text, &mount.target, as_path(&mount.path)));
            for names in resolved.flat_map(readings) {
                for length in (1..names.len()).filter(|_| includes) {
                    parents.push(names[..length].join(&b'/'));
                    parent_rules.push(rules.len());
                    if names[length - 1] == b"**" {
                        break;
                    }
                }
                globs.push(names.join(&b'/'));
                rules.push(Rule { includes, pattern });
            }
        }
        let (globs, parents) = (Globs::new(globs)?, Globs::new(parents)?);
        let (cost, matched) = (Mutex::default(), patterns.iter().map(|_| false.into()).collect());
        Ok(Selection { globs, rules, parents, parent_rules, workspace, cost, matched })
    }

    /// Returns for each pattern whether it has matched a path so far.
    pub fn matched(&self) -> impl Iterator<Item = bool> {
        self.matched.iter().map(|flag| flag.load(Ordering::Relaxed))
    }

    fn cost(&self) -> MutexGuard<'_, SearchCost> {
        self.cost.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the patterns have taken too much work so far.
    pub fn check_cost(&self) -> io::Result<()> {
        self.cost().check().map_err(io::Error::other)
    }

    fn matching(&self, globs: &Globs, path: &Path) -> Vec<usize> {
        globs.matching(path.as_os_str().as_bytes(), &mut self.cost())
    }

    /// Returns the decision for a path, given that of its parent.
    pub fn decide(&self, path: &Path, parent: Decision) -> Decision {
        let mut decision = parent;
        for position in self.matching(&self.globs, path) {
            decision = decision.max(Decision(Some(position)));
            if let Some(pattern) = self.rules[position].pattern {
                self.matched[pattern].store(true, Ordering::Relaxed);
            }
        }
        decision
    }

    /// Returns whether an entry belongs in the view, even if it is an empty directory.
    pub fn includes(&self, path: &Path, decision: Decision) -> bool {
        decision.0.is_some_and(|position| self.rules[position].includes) || self.is_required(path)
    }

    /// Returns whether a file at this path is an input.
    pub fn includes_file(&self, path: &Path) -> io::Result<bool> {
        let mut decision = Decision::default();
        for path in path.ancestors().filter(|it| !it.as_os_str().is_empty()) {
            self.check_cost()?;
            decision = self.decide(path, decision);
        }
        Ok(self.includes(path, decision))
    }

    /// Returns whether the containers need an entry, regardless of the patterns.
    pub fn is_required(&self, path: &Path) -> bool {
        self.workspace.required.iter().any(|required| as_path(required) == path)
    }

    /// Returns whether another volume is mounted over the content of a directory.
    pub fn is_covered(&self, path: &Path) -> bool {
        let Workspace { mount_points, mounts, .. } = self.workspace;
        mount_points.iter().any(|mount_point| as_path(mount_point) == path)
            && !mounts.iter().any(|mount| as_path(&mount.path).starts_with(path))
    }

    /// Returns whether a directory that is not included can contain entries that are.
    pub fn may_include_below(&self, path: &Path, decision: Decision) -> bool {
        let mut parents = self.matching(&self.parents, path).into_iter();
        parents.any(|position| Decision(Some(self.parent_rules[position])) > decision)
            || self.workspace.required.iter().any(|required| as_path(required).starts_with(path))
    }
}

/// Converts a pattern to the globs for each name of a path in the workspace. Containers see the
/// directory `mounted` of the workspace at `target`. Returns `None` for a path outside of `target`.
fn resolve(pattern: &str, target: &str, mounted: &Path) -> Option<Vec<Vec<u8>>> {
    let mut names = pattern.split('/').filter(|name| !matches!(*name, "" | "."));
    if pattern.starts_with('/') {
        for expected in target.split('/').filter(|name| !name.is_empty()) {
            if names.next().is_some_and(|name| name != expected) {
                return None;
            }
        }
    }
    let mut globs: Vec<Vec<u8>> = mounted.iter().map(|name| escape(name.as_bytes())).collect();
    globs.extend(names.map(|name| name.as_bytes().to_vec()));
    if globs.is_empty() {
        globs.push(b"*".to_vec());
    }
    Some(globs)
}

/// Returns the variants of a pattern in which the brackets of each name are either classes or
/// literal. With too many such names, either all brackets are literal or none.
fn readings(names: Vec<Vec<u8>>) -> Vec<Vec<Vec<u8>>> {
    let literal: Vec<Vec<u8>> = names.iter().map(|name| escape_brackets(name)).collect();
    let mut readings = vec![names.clone()];
    for index in 0..names.len() {
        if literal[index] == names[index] {
            continue;
        }
        if readings.len() == MAX_READINGS {
            return vec![names, literal];
        }
        for mut reading in readings.clone() {
            reading[index].clone_from(&literal[index]);
            readings.push(reading);
        }
    }
    readings
}

/// Escapes the brackets of a glob, unless its author has already escaped something in it.
fn escape_brackets(glob: &[u8]) -> Vec<u8> {
    if glob.contains(&b'\\') {
        return glob.to_vec();
    }
    glob.split(|byte| *byte == b'[').collect::<Vec<_>>().join(&b"\\["[..])
}

/// Returns the glob that matches exactly this name.
fn escape(name: &[u8]) -> Vec<u8> {
    let mut glob = Vec::new();
    for byte in name {
        glob.extend(b"*?[\\".contains(byte).then_some(b'\\'));
        glob.push(*byte);
    }
    glob
}
