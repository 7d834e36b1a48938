//! The dependency graph of the tasks of a Pipeline. Its edges come from `runAfter` and from
//! references to results.
//!
//! A graph has no cycles, missing tasks or duplicate tasks. It does not contain the state of the
//! tasks.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use crate::v1::PipelineTask;
use crate::{codes, resultref};

/// The reason why the tasks of a Pipeline do not form a valid dependency graph. The messages are
/// the same as in Tekton.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GraphError {
    /// Two tasks of the Pipeline have the same name.
    #[error("task {task} is already present in Graph, can't add it again: duplicate pipeline task")]
    Duplicate {
        /// The name that both tasks have.
        task: String,
    },
    /// Some tasks depend on each other in a cycle, so none of them could start.
    #[error("cycle detected; task {task:?} depends on {}", quoted(.on))]
    Cycle {
        /// The first task in alphabetical order that could never start because of the cycle.
        task: String,
        /// The dependencies of `task` that are also blocked by the cycle, sorted by name.
        on: Vec<String>,
    },
    /// A task depends on a task that does not exist.
    #[error(
        "couldn't add link between {task} and {dependency}: task {task} depends on {dependency} but {dependency} wasn't present in Pipeline"
    )]
    MissingTask {
        /// The task with the invalid dependency.
        task: String,
        /// The name of the missing task.
        dependency: String,
    },
}

impl GraphError {
    /// Returns a code that identifies the type of error. It does not change between versions.
    pub fn code(&self) -> &'static str {
        match self {
            GraphError::Duplicate { .. } => codes::GRAPH_DUPLICATE,
            GraphError::Cycle { .. } => codes::GRAPH_CYCLE,
            GraphError::MissingTask { .. } => codes::GRAPH_MISSING_TASK,
        }
    }
}

fn quoted(names: &[String]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    names.join(", ")
}

/// Returns the names of the tasks that must finish before a PipelineTask can start.
pub fn dependencies(task: &PipelineTask) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = task.run_after.iter().cloned().collect();
    resultref::visit_task(task, &mut |text| {
        names.extend(resultref::in_text(text).map(|reference| reference.pipeline_task));
    });
    names
}

/// The dependency graph of the tasks in a Pipeline. Each task is identified by its index in the
/// list of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Graph {
    names: Vec<String>,
    previous: Vec<Vec<usize>>,
    next: Vec<Vec<usize>>,
}

impl Graph {
    /// Creates the dependency graph of the tasks in `spec.tasks` of a Pipeline.
    pub fn build(tasks: &[PipelineTask]) -> Result<Graph, GraphError> {
        Self::from_edges(
            tasks.iter().map(|task| task.name.clone()).collect(),
            &tasks.iter().map(dependencies).collect::<Vec<_>>(),
        )
    }

    /// Creates the graph of the tasks in `spec.finally` of a Pipeline. They do not depend on each
    /// other, so all of them can start at the same time.
    pub fn build_finally(tasks: &[PipelineTask]) -> Result<Graph, GraphError> {
        Self::from_edges(
            tasks.iter().map(|task| task.name.clone()).collect(),
            &vec![BTreeSet::new(); tasks.len()],
        )
    }

    /// Creates a dependency graph from the name of each task and the names of the tasks that it
    /// depends on.
    pub fn from_edges(
        names: Vec<String>,
        dependencies: &[BTreeSet<String>],
    ) -> Result<Graph, GraphError> {
        let mut index: HashMap<&str, usize> = HashMap::with_capacity(names.len());
        for (i, name) in names.iter().enumerate() {
            if index.insert(name, i).is_some() {
                return Err(GraphError::Duplicate { task: name.clone() });
            }
        }
        let mut previous = vec![Vec::new(); names.len()];
        let mut next = vec![Vec::new(); names.len()];
        let mut missing = None;
        for (i, wanted) in dependencies.iter().enumerate() {
            for dependency in wanted {
                match index.get(dependency.as_str()) {
                    Some(&before) => {
                        previous[i].push(before);
                        next[before].push(i);
                    }
                    None => {
                        missing.get_or_insert((i, dependency));
                    }
                }
            }
        }
        let graph = Graph { previous, next, names };
        // Tekton reports a cycle before a missing task.
        graph.check_cycles()?;
        match missing {
            Some((i, dependency)) => Err(GraphError::MissingTask {
                task: graph.names[i].clone(),
                dependency: dependency.clone(),
            }),
            None => Ok(graph),
        }
    }

    fn check_cycles(&self) -> Result<(), GraphError> {
        let order = self.topological_order();
        if order.len() == self.len() {
            return Ok(());
        }
        let mut reached = vec![false; self.len()];
        for task in order {
            reached[task] = true;
        }
        let first =
            (0..self.len()).filter(|task| !reached[*task]).min_by_key(|task| &self.names[*task]);
        match first {
            None => Ok(()),
            Some(task) => {
                let on: BTreeSet<&String> = self.previous[task]
                    .iter()
                    .filter(|before| !reached[**before])
                    .map(|before| &self.names[*before])
                    .collect();
                Err(GraphError::Cycle {
                    task: self.names[task].clone(),
                    on: on.into_iter().cloned().collect(),
                })
            }
        }
    }

    /// Returns the indexes of all tasks, sorted so that each task comes after its dependencies.
    /// If there is a cycle, the tasks that can never start are omitted.
    pub fn topological_order(&self) -> Vec<usize> {
        let mut waiting: Vec<usize> = self.previous.iter().map(Vec::len).collect();
        let mut order: Vec<usize> = (0..self.len()).filter(|task| waiting[*task] == 0).collect();
        let mut at = 0;
        while let Some(&task) = order.get(at) {
            at += 1;
            for &after in &self.next[task] {
                waiting[after] -= 1;
                if waiting[after] == 0 {
                    order.push(after);
                }
            }
        }
        order
    }

    /// Returns the number of tasks in the graph.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns true if the graph has no tasks.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the name of the task with this index.
    pub fn name(&self, task: usize) -> &str {
        &self.names[task]
    }

    /// Returns the index of the task with this name. The search is linear, so store the index if
    /// you need it again.
    pub fn index(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }

    /// Returns the tasks that must finish before this task can start.
    pub fn predecessors(&self, task: usize) -> &[usize] {
        &self.previous[task]
    }

    /// Returns the tasks that wait directly for this task.
    pub fn successors(&self, task: usize) -> &[usize] {
        &self.next[task]
    }

    /// Returns the tasks that can start now, because all their dependencies are done. `done[i]` is
    /// true if task `i` has succeeded, failed or been skipped.
    pub fn schedulable(&self, done: &[bool]) -> Vec<usize> {
        let is_done = |task: usize| done.get(task).copied().unwrap_or(false);
        (0..self.len())
            .filter(|&task| !is_done(task) && self.previous[task].iter().all(|&b| is_done(b)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(edges: &[(&str, &[&str])]) -> Result<Graph, GraphError> {
        let names = edges.iter().map(|(name, _)| (*name).to_owned()).collect();
        let deps: Vec<BTreeSet<String>> = edges
            .iter()
            .map(|(_, deps)| deps.iter().map(|dep| (*dep).to_owned()).collect())
            .collect();
        Graph::from_edges(names, &deps)
    }

    fn error_text(edges: &[(&str, &[&str])]) -> String {
        graph(edges).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn errors_have_the_same_text_as_in_tekton() {
        assert_eq!(
            error_text(&[("a", &["b"]), ("b", &["a"])]),
            r#"cycle detected; task "a" depends on "b""#
        );
        assert_eq!(error_text(&[("a", &["a"])]), r#"cycle detected; task "a" depends on "a""#);
        assert_eq!(
            error_text(&[("z", &[]), ("b", &["c", "z"]), ("c", &["d", "b"]), ("d", &["b"])]),
            r#"cycle detected; task "b" depends on "c""#
        );
        assert_eq!(
            error_text(&[("x", &["y"])]),
            "couldn't add link between x and y: task x depends on y but y wasn't present in Pipeline"
        );
        assert_eq!(
            error_text(&[("x", &[]), ("x", &[])]),
            "task x is already present in Graph, can't add it again: duplicate pipeline task"
        );
        // A cycle is reported before a missing task.
        assert!(error_text(&[("a", &["b"]), ("b", &["a"]), ("c", &["no"])]).starts_with("cycle"));
    }

    #[test]
    fn tasks_are_schedulable_after_their_dependencies() {
        let graph =
            graph(&[("d", &["b", "c"]), ("b", &["a"]), ("c", &["a"]), ("a", &[])]).expect("a DAG");
        assert_eq!(graph.schedulable(&[false; 4]), [3]);
        assert_eq!(graph.schedulable(&[false, false, false, true]), [1, 2]);
        assert_eq!(graph.schedulable(&[false, true, true, true]), [0]);
        assert!(graph.schedulable(&[true; 4]).is_empty());
        assert_eq!(graph.topological_order(), [3, 1, 2, 0]);
    }

    use proptest::prelude::*;

    /// Generates random dependencies between up to 12 tasks.
    fn any_edges() -> impl Strategy<Value = Vec<BTreeSet<usize>>> {
        (1usize..12).prop_flat_map(|count| {
            prop::collection::vec(prop::collection::btree_set(0..count, 0..3), count)
        })
    }

    /// Returns true if a task depends on itself, directly or indirectly. Computes the transitive
    /// closure as a simple reference implementation.
    fn has_cycle(edges: &[BTreeSet<usize>]) -> bool {
        let count = edges.len();
        let mut reach: Vec<Vec<bool>> = (0..count)
            .map(|from| (0..count).map(|to| edges[from].contains(&to)).collect())
            .collect();
        for via in 0..count {
            for from in 0..count {
                for to in 0..count {
                    reach[from][to] |= reach[from][via] && reach[via][to];
                }
            }
        }
        (0..count).any(|task| reach[task][task])
    }

    proptest! {
        #[test]
        fn cycles_are_rejected_and_other_graphs_are_sorted(edges in any_edges()) {
            let names: Vec<String> = (0..edges.len()).map(|i| format!("t{i}")).collect();
            let deps: Vec<BTreeSet<String>> = edges
                .iter()
                .map(|deps| deps.iter().map(|dep| names[*dep].clone()).collect())
                .collect();
            let built = Graph::from_edges(names, &deps);
            prop_assert_eq!(built.is_err(), has_cycle(&edges));
            let Ok(graph) = built else { return Ok(()) };
            let order = graph.topological_order();
            prop_assert_eq!(order.len(), graph.len());
            // Running all schedulable tasks repeatedly must reach every task after its
            // dependencies.
            let mut done = vec![false; graph.len()];
            let mut rounds = 0;
            while done.iter().any(|is_done| !is_done) {
                let wave = graph.schedulable(&done);
                prop_assert!(!wave.is_empty() && rounds <= graph.len());
                for task in wave {
                    prop_assert!(graph.predecessors(task).iter().all(|before| done[*before]));
                    done[task] = true;
                }
                rounds += 1;
            }
            for (at, task) in order.iter().enumerate() {
                for before in graph.predecessors(*task) {
                    prop_assert!(order[..at].contains(before));
                }
            }
        }
    }
}
