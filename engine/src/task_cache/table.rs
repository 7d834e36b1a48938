//! The table of cached results with its indexes, and the choice of the results to evict.
//!
//! Each namespace has its own limits. If all namespaces together exceed a limit of the cluster, the
//! fullest one loses results.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::inputs::MAX_CANDIDATES;
use super::limits::{Amounts, find_exceeded};
use super::usage::Usage;
use super::{CachedResult, TaskLimits};
use crate::Time;

/// The last use and the key of results. The least recently used one comes first.
type UseOrder = BTreeSet<(Time, String)>;
/// The keys of results, each after the name of its group.
type Groups = BTreeSet<(String, String)>;

/// All cached results. Tasks in different namespaces always have different keys.
#[derive(Clone, Debug, Default)]
pub(super) struct ResultTable {
    pub limits: TaskLimits,
    results: BTreeMap<String, Arc<CachedResult>>,
    by_use: UseOrder,
    by_base_key: Groups,
    /// The results by [`super::TaskTraits::task`].
    by_task: Groups,
    namespaces: BTreeMap<String, Namespace>,
    /// For each of the amounts, the namespaces in the order of their usage.
    rankings: [BTreeSet<(u128, String)>; 3],
    totals: Amounts,
    /// The keys of the results that have changed, and must be stored or deleted.
    pub changed_keys: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
struct Namespace {
    usage: Usage,
    main_usage: Usage,
    of_main_branches: UseOrder,
    of_others: UseOrder,
}

impl PartialEq for ResultTable {
    fn eq(&self, other: &ResultTable) -> bool {
        self.results == other.results
    }
}

impl ResultTable {
    /// Creates a table from stored results.
    pub fn new(limits: TaskLimits, results: impl IntoIterator<Item = CachedResult>) -> ResultTable {
        let mut table = ResultTable { limits, ..ResultTable::default() };
        results.into_iter().for_each(|result| table.insert(result));
        table.changed_keys.clear();
        table
    }

    pub fn get(&self, key: &str) -> Option<&CachedResult> {
        self.results.get(key).map(Arc::as_ref)
    }

    /// Returns all results, sorted by key.
    pub fn values(&self) -> impl Iterator<Item = &CachedResult> {
        self.results.values().map(Arc::as_ref)
    }

    pub fn share_values(&self) -> Vec<Arc<CachedResult>> {
        self.results.values().cloned().collect()
    }

    /// Returns the results of the tasks with declared inputs that have this base key, sorted by key.
    pub fn with_base_key(&self, base_key: &str) -> impl Iterator<Item = &CachedResult> {
        self.find_group(&self.by_base_key, base_key)
    }

    /// Returns the results with this [`super::TaskTraits::task`], sorted by key.
    pub fn of_task(&self, task: &str) -> impl Iterator<Item = &CachedResult> {
        self.find_group(&self.by_task, task)
    }

    fn find_group<'a>(
        &'a self,
        groups: &'a Groups,
        name: &str,
    ) -> impl Iterator<Item = &'a CachedResult> {
        let members = groups.range((name.to_owned(), String::new())..);
        let members = members.take_while(move |(group, _)| group == name);
        members.filter_map(|(_, key)| self.get(key))
    }

    /// Changes a result, if it exists. Its key must stay the same.
    pub fn change(&mut self, key: &str, change: impl FnOnce(&mut CachedResult)) {
        if let Some(mut result) = self.remove(key) {
            change(&mut result);
            self.insert(result);
        }
    }

    /// Adds a new result, and evicts the results that have expired or exceed a limit.
    pub fn add(&mut self, result: CachedResult) {
        self.remove_expired(result.stored);
        self.add_within_limits(result);
    }

    fn add_within_limits(&mut self, mut result: CachedResult) {
        self.remove(&result.key);
        self.remove_redundant_bases(&mut result);
        let mut alone = Usage::default();
        alone.add(&result);
        let limits = self.limits;
        let is_main = result.is_of_main_branch();
        let own_limits = if is_main { limits.of_main_branches() } else { limits.of_namespace() };
        // A result that can never fit must not evict the others.
        if find_exceeded(alone.amounts(), own_limits).is_some() {
            return;
        }
        let namespace = result.namespace.clone();
        let base_key = result.inputs.as_ref().map(|inputs| inputs.base_key.clone());
        self.insert(result);
        if let Some(base_key) = base_key {
            self.remove_surplus_inputs(&base_key);
        }
        while let Some(key) = self.find_victim_in(&namespace).or_else(|| self.find_victim()) {
            self.remove(&key);
        }
    }

    /// Removes the bases of the snapshots that are already counted. Otherwise, two snapshots could
    /// charge their files to each other.
    fn remove_redundant_bases(&self, result: &mut CachedResult) {
        let usage = self.namespaces.get(&result.namespace).map(|namespace| &namespace.usage);
        let bases: BTreeSet<String> = result.bases.values().map(|base| base.id.clone()).collect();
        let is_counted = |id: &str| bases.contains(id) || usage.is_some_and(|it| it.contains(id));
        let workspaces = &result.workspaces;
        result
            .bases
            .retain(|volume, _| workspaces.get(volume).is_some_and(|it| !is_counted(&it.id)));
    }

    fn remove_expired(&mut self, now: Time) {
        while let Some((_, key)) = self.by_use.first()
            && self.get(key).is_some_and(|oldest| oldest.is_expired(now))
        {
            self.remove(&key.clone());
        }
    }

    /// Keeps only the most recently used results with this base key.
    fn remove_surplus_inputs(&mut self, base_key: &str) {
        let mut results: Vec<&CachedResult> = self.with_base_key(base_key).collect();
        results.sort_by_key(|result| Reverse((result.used, result.stored)));
        let surplus = results.into_iter().skip(MAX_CANDIDATES).map(|result| result.key.clone());
        for key in surplus.collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    /// Returns the key of the next result to evict, if a namespace exceeds its limits.
    fn find_victim_in(&self, name: &str) -> Option<String> {
        let namespace = self.namespaces.get(name)?;
        if find_exceeded(namespace.main_usage.amounts(), self.limits.of_main_branches()).is_some() {
            return namespace.of_main_branches.first().map(|(_, key)| key.clone());
        }
        find_exceeded(namespace.usage.amounts(), self.limits.of_namespace())?;
        namespace.first_to_evict()
    }

    /// Returns the key of the next result to evict, if the cluster exceeds its limits.
    fn find_victim(&self) -> Option<String> {
        let exceeded = find_exceeded(self.totals, self.limits.of_cluster())?;
        let (_, fullest) = self.rankings.get(exceeded)?.last()?;
        self.namespaces.get(fullest)?.first_to_evict()
    }

    fn insert(&mut self, result: CachedResult) {
        self.remove(&result.key);
        self.update_indexes(&result, true);
        self.results.insert(result.key.clone(), Arc::new(result));
    }

    pub fn remove(&mut self, key: &str) -> Option<CachedResult> {
        let result = self.results.remove(key)?;
        self.update_indexes(&result, false);
        Some(Arc::unwrap_or_clone(result))
    }

    /// Adds a result to all indexes, or removes it from them.
    fn update_indexes(&mut self, result: &CachedResult, is_added: bool) {
        let key = || result.key.clone();
        set_member(&mut self.by_use, (result.used, key()), is_added);
        if let Some(inputs) = &result.inputs {
            set_member(&mut self.by_base_key, (inputs.base_key.clone(), key()), is_added);
        }
        if let Some(traits) = &result.traits {
            set_member(&mut self.by_task, (traits.task.clone(), key()), is_added);
        }
        self.changed_keys.insert(key());

        let name = &result.namespace;
        let namespace = self.namespaces.entry(name.clone()).or_default();
        let before = namespace.usage.amounts();
        namespace.update(result, is_added);
        let after = namespace.usage.amounts();
        let is_empty = namespace.of_main_branches.is_empty() && namespace.of_others.is_empty();
        for (index, ranking) in self.rankings.iter_mut().enumerate() {
            self.totals[index] = self.totals[index] - before[index] + after[index];
            ranking.remove(&(before[index], name.clone()));
            set_member(ranking, (after[index], name.clone()), !is_empty);
        }
        if is_empty {
            self.namespaces.remove(name);
        }
    }
}

impl Namespace {
    fn update(&mut self, result: &CachedResult, is_added: bool) {
        let count = if is_added { Usage::add } else { Usage::remove };
        count(&mut self.usage, result);
        let order = if result.is_of_main_branch() {
            count(&mut self.main_usage, result);
            &mut self.of_main_branches
        } else {
            &mut self.of_others
        };
        set_member(order, (result.used, result.key.clone()), is_added);
    }

    /// Returns the key of the least recently used result. Those of main branches come last.
    fn first_to_evict(&self) -> Option<String> {
        let first = self.of_others.first().or(self.of_main_branches.first());
        first.map(|(_, key)| key.clone())
    }
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, value: T, is_member: bool) {
    if is_member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

/// Combines two lists of cached results, and evicts those that exceed the limits. If both contain
/// the same key, the result that was used last is kept.
pub fn merge(
    known: Vec<CachedResult>,
    new: Vec<CachedResult>,
    limits: TaskLimits,
    now: Time,
) -> Vec<CachedResult> {
    let mut results: Vec<CachedResult> = known.into_iter().chain(new).collect();
    results.retain(|result| !result.is_expired(now));
    results.sort_by_key(|result| (result.stored, result.used));
    let mut table = ResultTable::new(limits, []);
    for result in results {
        if table.get(&result.key).is_none_or(|before| before.used <= result.used) {
            table.add_within_limits(result);
        }
    }
    table.results.into_values().map(Arc::unwrap_or_clone).collect()
}

#[cfg(test)]
mod tests;
