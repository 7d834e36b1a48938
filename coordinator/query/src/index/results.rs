//! Groups runs into the results of Tekton Results.
//!
//! A manual run can ask for any result. If that result belongs to a run of a repository, the manual
//! run gets a result of its own instead, regardless of which run is older.

use std::collections::{HashMap, HashSet};

use tenon_engine::RunId;

use super::{Index, OWN_RESULT, Row, format_uid, parse_uid};

/// The names of results that belong to runs of repositories.
#[derive(Debug, Default)]
pub(super) struct ReservedResults {
    /// The UIDs of the runs. A UID always names the result with only that run.
    uids: HashSet<u128>,
    /// The number of runs for each interned namespace and name of a result.
    names: HashMap<(u32, u32), u32>,
}

impl ReservedResults {
    pub fn add(&mut self, row: &Row) {
        if self.uids.insert(row.uid) {
            *self.names.entry((row.namespace, row.result)).or_default() += 1;
        }
    }

    /// Does nothing if the row was not added.
    pub fn remove(&mut self, row: &Row) {
        if self.uids.remove(&row.uid)
            && let Some(runs) = self.names.get_mut(&(row.namespace, row.result))
        {
            *runs = runs.saturating_sub(1);
        }
    }
}

impl Index {
    /// Returns the interned name of the result to which a run belongs, or [`OWN_RESULT`].
    pub(super) fn result_of(&self, row: &Row) -> u32 {
        let ReservedResults { uids, names } = &self.reserved_results;
        if row.result == OWN_RESULT || uids.is_empty() || uids.contains(&row.uid) {
            return row.result;
        }
        let is_reserved = names.get(&(row.namespace, row.result)).is_some_and(|runs| *runs > 0)
            || parse_uid(self.texts.get(row.result)).is_some_and(|uid| uids.contains(&uid));
        if is_reserved { OWN_RESULT } else { row.result }
    }

    pub(super) fn result_name_of(&self, row: &Row) -> String {
        match self.result_of(row) {
            OWN_RESULT => format_uid(row.uid),
            named => self.texts.get(named).to_owned(),
        }
    }

    /// Returns the name of the result to which a run belongs, or `None` if the run is unknown.
    pub fn result_name(&self, run: RunId) -> Option<String> {
        Some(self.result_name_of(self.rows.get(self.find(run).ok()?)?))
    }

    /// Returns the runs in the Tekton Results `Result` called `name`, sorted by ID. If `name` is
    /// the UID of a run, returns only that run.
    ///
    /// If `namespace` is `None`, all namespaces are searched.
    pub fn in_result(&self, namespace: Option<&str>, name: &str) -> Vec<RunId> {
        let namespace = namespace.map(|namespace| self.texts.find(namespace));
        let is_in_namespace = |row: &&Row| {
            !row.is_removed && namespace.is_none_or(|namespace| namespace == Some(row.namespace))
        };
        let (result, uid) = (self.texts.find(name).filter(|it| *it != OWN_RESULT), parse_uid(name));
        let has_result =
            |row: &&Row| result == Some(row.result) && self.result_of(row) == row.result;
        let has_uid = |row: &&Row| uid.is_some_and(|uid| row.uid == uid);
        let rows = || self.rows.iter().filter(is_in_namespace);
        match rows().find(has_uid) {
            Some(row) => vec![row.run],
            None => rows().filter(has_result).map(|row| row.run).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::{Run, RunOrigin};

    use super::*;
    use crate::RunFacts;

    /// Returns a run that asks for the result `d1` in all possible ways.
    fn run(number: u64, repository: &str, pipeline: &str, from_fork: bool) -> RunFacts {
        let origin = RunOrigin { pipeline: pipeline.into(), from_fork, ..RunOrigin::default() };
        let labels = ["triggers.tekton.dev/triggers-eventid", "tenon.dev/delivery"];
        let run = Run {
            id: RunId(ulid::Ulid::from_parts(number, 0)).to_string(),
            namespace: "team".to_owned(),
            repository: repository.to_owned(),
            result: "team/results/d1".to_owned(),
            labels: labels.map(|key| (key.to_owned(), "d1".to_owned())).into(),
            origin: Some(origin),
            ..Run::default()
        };
        RunFacts::of(&run).unwrap()
    }

    #[test]
    fn nested_runs_and_changed_reruns_of_a_fork_cannot_choose_their_result() {
        for facts in [run(1, "shop", "", true), run(2, "", "", true)] {
            assert_eq!(facts.result, facts.uid);
        }
    }

    #[test]
    fn a_result_is_reserved_while_a_run_of_a_repository_belongs_to_it() {
        let (manual, pushed) = (run(1, "", "", false), run(2, "shop", "ci", false));
        let mut index = Index::default();
        for facts in [&manual, &pushed, &pushed] {
            index.put(facts);
        }
        assert_eq!(index.in_result(Some("team"), "d1"), [pushed.run]);
        index.compact();
        assert_eq!(index.result_name(manual.run), Some(manual.uid));
        index.remove(pushed.run);
        assert_eq!(index.in_result(Some("team"), "d1"), [manual.run]);
    }
}
