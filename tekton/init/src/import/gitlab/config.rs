//! Resolves `include`, `extends`, `!reference` and `default` in a GitLab CI file.

use std::collections::BTreeSet;
use std::rc::Rc;

use tenon_tekton::budget::Budget;

use super::known;
use crate::import::jobs::check_job_count;
use crate::import::limits::limit_note;
use crate::import::yaml::{self, MAX_COPIED_SIZE, MAX_DEPTH, Node, Value};
use crate::project::{Project, is_inside};
use crate::{Note, codes};

/// The keys at the top of the file that are not jobs.
const GLOBAL_KEYS: [&str; 5] = ["default", "include", "stages", "variables", "workflow"];
/// The defaults that older GitLab CI files define at the top level.
const GLOBAL_DEFAULT_KEYS: [&str; 5] =
    ["image", "services", "cache", "before_script", "after_script"];
/// The keys that jobs inherit from `default`.
const DEFAULT_KEYS: [&str; 11] = [
    "hooks",
    "id_tokens",
    "image",
    "services",
    "cache",
    "before_script",
    "after_script",
    "artifacts",
    "retry",
    "timeout",
    "tags",
];
/// Maximum number of included files, as on GitLab.
const MAX_INCLUDES: usize = 150;
/// Maximum length of a chain of `extends`, as on GitLab.
const MAX_INHERITANCE: usize = 11;

/// A job with its inherited values.
pub struct Definition {
    pub id: String,
    pub node: Node,
    /// The templates and references that could not be resolved.
    pub gaps: Vec<Note>,
}

/// A configuration with all included files.
pub struct Config {
    pub root: Node,
    /// The total size of the values that were copied for `extends` and `!reference`.
    copied_size: usize,
    budget: Rc<Budget>,
}

impl Config {
    pub fn load(project: &Project<'_>, root: Node, gaps: &mut Vec<Note>) -> Result<Config, Note> {
        let mut config = Config {
            root: add_includes(project, root, &[], &mut 0, gaps)?,
            copied_size: 0,
            budget: Rc::clone(&project.budget),
        };
        for key in ["variables", "workflow"] {
            let Some(mut node) = config.root.get(key).cloned() else { continue };
            config.replace_references(&mut node, 0, gaps)?;
            gaps.extend(known::find_input_gap(&node));
            if let Value::Map(entries) = &mut config.root.value {
                entries.retain(|(name, _)| name != key);
                entries.push((key.to_owned(), node));
            }
        }
        Ok(config)
    }

    /// Returns all jobs with their inherited values.
    pub fn jobs(&mut self) -> Result<Vec<Definition>, Note> {
        let is_job = |name: &&String| {
            !name.starts_with('.')
                && !GLOBAL_KEYS.contains(&name.as_str())
                && !GLOBAL_DEFAULT_KEYS.contains(&name.as_str())
        };
        let names: Vec<String> =
            self.root.entries().iter().map(|(name, _)| name).filter(is_job).cloned().collect();
        check_job_count(names.len(), &self.root.location)?;
        let mut jobs = Vec::new();
        for name in names {
            let mut gaps = Vec::new();
            let Some(mut job) = self.inherit(&name, 0, &mut gaps)? else { continue };
            self.replace_references(&mut job, 0, &mut gaps)?;
            self.add_defaults(&mut job);
            self.count_copy(&job)?;
            self.replace_references(&mut job, 0, &mut gaps)?;
            jobs.push(Definition { id: name, node: job, gaps });
        }
        Ok(jobs)
    }

    fn count_copy(&mut self, node: &Node) -> Result<(), Note> {
        self.copied_size += node.size();
        let message = "`extends` and `!reference` create too many values";
        if self.copied_size > MAX_COPIED_SIZE {
            Err(node.location.note(codes::INIT_INVALID_FILE, message))
        } else {
            Ok(())
        }
    }

    /// Returns a job or template, merged with the templates that it extends.
    fn inherit(
        &mut self,
        name: &str,
        depth: usize,
        gaps: &mut Vec<Note>,
    ) -> Result<Option<Node>, Note> {
        let searched = self.budget.charge_operations(self.root.entries().len());
        searched.map_err(|exceeded| limit_note(exceeded, &self.root.location))?;
        let Some(job) = self.root.get(name).cloned() else { return Ok(None) };
        self.count_copy(&job)?;
        if depth > MAX_INHERITANCE {
            let message = format!(
                "the `extends` of {name} form a cycle or have more than {MAX_INHERITANCE} levels"
            );
            return Err(job.location.note(codes::INIT_INVALID_FILE, message));
        }
        let mut merged = Node::default();
        for parent in job.items_of("extends") {
            let name = parent.text().unwrap_or_default();
            match self.inherit(name, depth + 1, gaps)? {
                Some(template) => merge(&mut merged, template, &self.budget)?,
                None => self.add_undefined(&format!("the template {name}"), parent, gaps)?,
            }
        }
        merge(&mut merged, job, &self.budget)?;
        Ok(Some(merged))
    }

    /// Adds the gap for a missing template. Each use of a template repeats its gaps.
    fn add_undefined(&self, what: &str, node: &Node, gaps: &mut Vec<Note>) -> Result<(), Note> {
        let message = format!("{what} is ignored, because no imported file defines it");
        let gap = node.location.note(codes::INIT_INCLUDE, message);
        let charged = self.budget.charge_size(gap.memory_bytes());
        gaps.push(gap);
        charged.map_err(|exceeded| limit_note(exceeded, &node.location))
    }

    /// Adds the values that a job inherits from `default`. A key with the value null counts as missing.
    fn add_defaults(&self, job: &mut Node) {
        if let Value::Map(entries) = &mut job.value {
            entries.retain(|(_, node)| node.value != Value::Null);
        }
        for key in DEFAULT_KEYS {
            let global = self.root.get(key).filter(|_| GLOBAL_DEFAULT_KEYS.contains(&key));
            let default = self.root.get("default").and_then(|all| all.get(key)).or(global);
            let default = default.filter(|_| !job.has(key) && inherits(job, "default", key));
            if let (Some(default), Value::Map(entries)) = (default, &mut job.value) {
                entries.push((key.to_owned(), default.clone()));
            }
        }
    }

    fn replace_references(
        &mut self,
        node: &mut Node,
        depth: usize,
        gaps: &mut Vec<Note>,
    ) -> Result<(), Note> {
        if depth > MAX_DEPTH {
            return Err(node.location.note(
                codes::INIT_INVALID_FILE,
                "the `!reference` tags form a cycle or are nested too deeply",
            ));
        }
        match &mut node.value {
            Value::Reference(path) => {
                let keys: Vec<&str> = path.iter().filter_map(Node::text).collect();
                let start = self.inherit(keys.first().unwrap_or(&""), 0, gaps)?;
                let target = start
                    .as_ref()
                    .and_then(|it| keys.iter().skip(1).try_fold(it, |it, key| it.get(key)));
                if target.is_none() {
                    let what = format!("the reference to {}", keys.join("."));
                    self.add_undefined(&what, node, gaps)?;
                }
                node.value = target.map(|it| it.value.clone()).unwrap_or_default();
                self.replace_references(node, depth + 1, gaps)
            }
            Value::List(items) => {
                items.iter_mut().try_for_each(|it| self.replace_references(it, depth + 1, gaps))
            }
            Value::Map(entries) => entries
                .iter_mut()
                .try_for_each(|it| self.replace_references(&mut it.1, depth + 1, gaps)),
            _ => Ok(()),
        }
    }
}

/// Returns whether a job inherits a key from the section `default` or `variables`.
pub fn inherits(job: &Node, section: &str, key: &str) -> bool {
    let Some(inherit) = job.get("inherit").filter(|it| it.has(section)) else { return true };
    inherit.text_of(section) == Some("true") || inherit.texts_of(section).contains(&key)
}

/// Deep-merges `update` into `base`. Mappings are merged recursively; all other values are
/// replaced.
fn merge(base: &mut Node, update: Node, budget: &Budget) -> Result<(), Note> {
    base.location = update.location;
    match (&mut base.value, update.value) {
        (Value::Map(entries), Value::Map(updates)) => {
            for (key, node) in updates {
                let searched = budget.charge_operations(entries.len());
                searched.map_err(|exceeded| limit_note(exceeded, &node.location))?;
                match entries.iter_mut().find(|(other, _)| *other == key) {
                    Some((_, existing)) => merge(existing, node, budget)?,
                    None => entries.push((key, node)),
                }
            }
        }
        (value, update) => *value = update,
    }
    Ok(())
}

/// Resolves the local `include` entries of a GitLab CI file and merges the file on top of them.
/// `parents` are the files that include this one, and `count` counts all includes.
fn add_includes(
    project: &Project<'_>,
    root: Node,
    parents: &[&str],
    count: &mut usize,
    gaps: &mut Vec<Note>,
) -> Result<Node, Note> {
    let chain = [parents, &[&*root.location.file]].concat();
    let mut included = BTreeSet::new();
    let mut merged = Node::default();
    for entry in root.items_of("include") {
        let path = entry.text().or(entry.text_of("local")).filter(|it| !it.contains("://"));
        let path = path.map(|it| it.trim_start_matches("./").trim_start_matches('/'));
        let path = path.filter(|it| {
            is_inside(it) && !it.contains(['*', '$']) && !entry.has("inputs") && !entry.has("rules")
        });
        let Some(path) = path else {
            let message = "the include is ignored; only local files without wildcards, inputs and rules are imported";
            gaps.push(entry.location.note(codes::INIT_INCLUDE, message));
            continue;
        };
        if chain.contains(&path) || !included.insert(path) {
            continue;
        }
        *count += 1;
        if *count > MAX_INCLUDES {
            return Err(entry.location.note(
                codes::INIT_INVALID_FILE,
                format!("more than {MAX_INCLUDES} files are included"),
            ));
        }
        merge(
            &mut merged,
            add_includes(project, yaml::read(project, path)?, &chain, count, gaps)?,
            &project.budget,
        )?;
    }
    merge(&mut merged, root, &project.budget)?;
    Ok(merged)
}
