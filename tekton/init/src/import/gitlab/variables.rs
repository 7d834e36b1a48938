//! Translates the variables of a GitLab job, including those of `parallel`.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tenon_tekton::budget::{Budget, ELEMENT_SIZE};

use crate::import::MAX_COMBINATIONS;
use crate::import::script::JobScript;
use crate::import::yaml::Node;
use crate::pipeline::EnvValue;
use crate::{codes, shell};

/// The maximum depth of nested variable references.
const MAX_INDIRECTION: usize = 8;
/// Maximum length in bytes of a value with its variables expanded.
const MAX_VALUE_LENGTH: usize = 1 << 16;

/// The variables of a job in the order of their definition.
#[derive(Clone)]
pub struct Variables {
    all: Vec<Variable>,
    /// If the budget is exceeded, variables are no longer expanded, and the import fails.
    budget: Rc<Budget>,
}

#[derive(Clone)]
struct Variable {
    name: String,
    value: String,
    /// True if `$NAME` in the value refers to another variable.
    is_expanded: bool,
}

impl Variables {
    pub fn new(budget: &Rc<Budget>) -> Variables {
        Variables { all: Vec::new(), budget: Rc::clone(budget) }
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.all.retain(|other| other.name != name);
        self.all.push(Variable {
            name: name.to_owned(),
            value: value.to_owned(),
            is_expanded: true,
        });
    }

    /// Adds an entry of the mapping `variables`.
    pub fn add(&mut self, (name, node): &(String, Node)) {
        self.set(name, node.text().or(node.text_of("value")).unwrap_or_default());
        if let Some(last) = self.all.last_mut() {
            last.is_expanded = node.text_of("expand") != Some("false");
        }
    }

    pub fn to_map(&self) -> BTreeMap<&str, &str> {
        self.all.iter().map(|it| (it.name.as_str(), it.value.as_str())).collect()
    }

    /// Expands references to the known variables in `text`. References to unknown variables are
    /// left unchanged.
    pub fn expand(&self, text: &str) -> String {
        let mut text = text.to_owned();
        if !text.contains('$')
            || self.budget.charge_operations(ELEMENT_SIZE * self.all.len()).is_err()
        {
            return text;
        }
        let values = self.to_map();
        for _ in 0..MAX_INDIRECTION {
            let inserted = Cell::new(0_usize);
            let replace = |name: &str| {
                let Some(value) = values.get(name) else { return format!("${{{name}}}") };
                inserted.set(inserted.get().saturating_add(value.len()));
                if inserted.get() > MAX_VALUE_LENGTH { String::new() } else { (*value).to_owned() }
            };
            let expanded = replace_references(&text, str::to_owned, replace);
            let is_charged = self.budget.charge_operations(text.len()).is_ok()
                && self.budget.charge_size(inserted.get().min(MAX_VALUE_LENGTH)).is_ok();
            if !is_charged
                || inserted.get().max(expanded.len()) > MAX_VALUE_LENGTH
                || expanded == text
            {
                break;
            }
            text = expanded;
        }
        text
    }

    /// Returns the variables that need no shell expansion, for use as a sidecar's environment.
    pub fn to_env(&self) -> Vec<(String, EnvValue)> {
        let value =
            |it: &Variable| if it.is_expanded { self.expand(&it.value) } else { it.value.clone() };
        let variables = self.all.iter().filter(|it| shell::is_variable_name(&it.name));
        let is_charged =
            |variable: &&Variable| self.budget.charge(&(&variable.name, &variable.value)).is_ok();
        variables
            .take_while(is_charged)
            .map(|it| (it.name.clone(), EnvValue::Text(value(it))))
            .collect()
    }

    /// Adds the variables to a task. Variables that refer to other variables, or that look like
    /// placeholders, are exported in the script instead, in dependency order.
    pub fn apply(&self, job: &Node, script: &mut JobScript) {
        for Variable { name, .. } in
            self.all.iter().filter(|variable| !shell::is_variable_name(&variable.name))
        {
            let message = format!("{name} is not set, because a shell rejects this name");
            script.task.gaps.push(job.location.note(codes::INIT_VARIABLE, message));
        }
        let valid = self.all.iter().filter(|it| shell::is_variable_name(&it.name));
        let (mut pending, simple): (Vec<_>, Vec<_>) = valid
            .partition(|variable| variable.value.contains('$') || variable.value.contains("{{"));
        script
            .task
            .env
            .extend(simple.iter().map(|it| (it.name.clone(), EnvValue::Text(it.value.clone()))));
        let mut names: BTreeSet<&str> =
            pending.iter().map(|variable| variable.name.as_str()).collect();
        while !pending.is_empty() {
            let is_ready = |it: &&Variable| {
                self.budget.charge_operations(8 * (ELEMENT_SIZE + it.value.len())).is_err()
                    || shell::variables(&it.value)
                        .all(|name| name == it.name || !names.contains(name))
            };
            let Variable { name, value, is_expanded } =
                pending.remove(pending.iter().position(is_ready).unwrap_or(0));
            names.remove(name.as_str());
            let word = if *is_expanded { to_shell_word(value) } else { shell::quote(value) };
            script.push(format!("export {name}={word}"));
        }
    }
}

/// Quotes `text` as a shell word that expands variable references and nothing else, as GitLab does.
pub fn to_shell_word(text: &str) -> String {
    format!("\"{}\"", replace_references(text, shell::escape, |name| format!("${{{name}}}")))
}

/// Rewrites `text` by mapping its variable references (`$NAME`, `${NAME}`) and its literal parts
/// separately. `$$` is a literal dollar sign.
pub fn replace_references(
    text: &str,
    literal: impl Fn(&str) -> String,
    reference: impl Fn(&str) -> String,
) -> String {
    let (mut result, mut pending, mut rest) = (String::new(), String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        pending.push_str(before);
        let end = after.find(|c| !shell::is_name_character(c)).unwrap_or(after.len());
        let braced = after.strip_prefix('{').and_then(|inner| {
            let (name, rest) = inner.split_at(inner.find(|c| !shell::is_name_character(c))?);
            Some((name, rest.strip_prefix('}')?))
        });
        let (name, remainder) = braced.unwrap_or(after.split_at(end));
        if shell::is_variable_name(name) {
            result.extend([literal(&std::mem::take(&mut pending)), reference(name)]);
            rest = remainder;
        } else {
            pending.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    result + &literal(&(pending + rest))
}

/// The variables that differ between the instances of a job.
pub type Combination = Vec<(String, String)>;

/// Returns the variables of each instance of a job, or `None` if there are too many instances.
pub fn combinations(job: &Node, budget: &Budget) -> Option<Vec<Combination>> {
    let Some(parallel) = job.get("parallel") else { return Some(vec![Vec::new()]) };
    let mut all: Vec<Combination> = Vec::new();
    if let Some(count) = parallel.text() {
        let count = count.parse().ok().filter(|count| *count <= MAX_COMBINATIONS)?;
        all.extend((1..=count).map(|index: usize| {
            vec![
                ("CI_NODE_INDEX".to_owned(), index.to_string()),
                ("CI_NODE_TOTAL".to_owned(), count.to_string()),
            ]
        }));
    }
    for entry in parallel.items_of("matrix") {
        let mut product = vec![Combination::new()];
        for (name, _) in entry.entries() {
            budget.charge_operations(entry.entries().len() * 8).ok()?;
            let values = entry.texts_of(name);
            if all.len() + product.len() * values.len() > MAX_COMBINATIONS {
                return None;
            }
            budget.charge_copies(&product, values.len()).ok()?;
            budget.charge_copies(&values, product.len()).ok()?;
            budget.charge_copies(name, product.len() * values.len()).ok()?;
            let extend = |base: &Combination, value: &str| {
                [base.clone(), vec![(name.clone(), value.to_owned())]].concat()
            };
            product = product
                .iter()
                .flat_map(|base| values.iter().map(|value| extend(base, value)))
                .collect();
        }
        all.extend(product);
    }
    (1..=MAX_COMBINATIONS).contains(&all.len()).then_some(all)
}
