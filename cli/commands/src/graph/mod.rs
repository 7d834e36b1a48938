//! The command `tenon graph`: shows the dependencies between the tasks of a Pipeline, as text,
//! Graphviz, Mermaid or JSON.
//!
//! The crate `tekton` determines the dependencies. This module only draws them.

mod ascii;
mod markup;

use serde::Serialize;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::graph::Graph;
use tenon_tekton::load::Document;
use tenon_tekton::object::Object;
use tenon_tekton::v1::{PipelineSpec, PipelineTask};

use crate::args::{GraphArgs, GraphFormat};

/// The tasks of a Pipeline and their dependencies, in the form that is needed to draw them.
#[derive(Debug, Serialize)]
pub struct PipelineGraph {
    /// The name of the Pipeline.
    pub pipeline: String,
    /// The tasks of the Pipeline, each after the tasks that it depends on.
    pub tasks: Vec<TaskNode>,
    /// The `finally` tasks, which run after all other tasks, even if some have failed.
    pub finally: Vec<TaskNode>,
}

/// A task of a Pipeline, as it is drawn in the graph.
#[derive(Debug, Serialize)]
pub struct TaskNode {
    /// The name of the task.
    pub name: String,
    /// The names of the tasks that must be complete before this task starts.
    pub after: Vec<String>,
    /// The number of tasks in the longest chain of dependencies before this task.
    pub level: usize,
    /// Whether the task has a matrix, and therefore runs several times.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub matrix: bool,
    /// Whether the task has `when` expressions, and may therefore be skipped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub when: bool,
}

/// Executes the command `tenon graph`.
pub fn graph(args: &GraphArgs) -> Result<Exit, Failure> {
    let bundle = tenon_input::load_valid(&args.files.file, &args.files.feature_flag)?;
    let mut drawings = Vec::new();
    for document in &bundle.documents {
        let Some((name, spec)) = find_pipeline(document) else {
            continue;
        };
        if args.pipeline.as_ref().is_none_or(|wanted| *wanted == name) {
            drawings.push(build_graph(name, spec)?);
        }
    }
    if drawings.is_empty() {
        let message = match &args.pipeline {
            Some(name) => format!("no Pipeline \"{name}\" in the files"),
            None => "the files contain no Pipeline".to_owned(),
        };
        return Err(Failure::new(Exit::Usage, message));
    }
    let texts: Vec<String> = match args.output {
        GraphFormat::Json => vec![terminal::to_json(&drawings)?],
        GraphFormat::Ascii => drawings.iter().map(ascii::draw).collect(),
        GraphFormat::Dot => drawings.iter().map(markup::to_dot).collect(),
        GraphFormat::Mermaid => drawings.iter().map(markup::to_mermaid).collect(),
    };
    if args.output == GraphFormat::Ascii {
        terminal::print(&texts.join("\n"))?;
    } else {
        terminal::print_data(&texts.join("\n"))?;
    }
    Ok(Exit::Success)
}

/// Returns the name and the specification of a Pipeline. The document can be a Pipeline, or a
/// PipelineRun that contains one.
fn find_pipeline(document: &Document) -> Option<(String, &PipelineSpec)> {
    match &document.object {
        Object::Pipeline(pipeline) => Some((document.name().to_owned(), &pipeline.spec)),
        Object::PipelineRun(run) => {
            let name = match document.name() {
                "" => run.metadata.generate_name.trim_end_matches('-').to_owned(),
                name => name.to_owned(),
            };
            run.spec.pipeline_spec.as_ref().map(|spec| (name, spec))
        }
        _ => None,
    }
}

/// Creates the graph of a Pipeline from its specification.
pub fn build_graph(pipeline: String, spec: &PipelineSpec) -> Result<PipelineGraph, Failure> {
    let invalid = |error: tenon_tekton::graph::GraphError| {
        Failure::new(Exit::Validation, format!("{pipeline}: {error}"))
    };
    let tasks = Graph::build(&spec.tasks).map_err(invalid)?;
    let finally = Graph::build_finally(&spec.finally).map_err(invalid)?;
    Ok(PipelineGraph {
        tasks: build_nodes(&tasks, &spec.tasks),
        finally: build_nodes(&finally, &spec.finally),
        pipeline,
    })
}

fn build_nodes(graph: &Graph, tasks: &[PipelineTask]) -> Vec<TaskNode> {
    let mut levels = vec![0; graph.len()];
    let mut nodes = Vec::with_capacity(graph.len());
    for task in graph.topological_order() {
        let after = graph.predecessors(task);
        levels[task] = after.iter().map(|before| levels[*before] + 1).max().unwrap_or(0);
        let name = graph.name(task);
        let declared = tasks.iter().find(|declared| declared.name == name);
        nodes.push(TaskNode {
            name: name.to_owned(),
            after: after.iter().map(|before| graph.name(*before).to_owned()).collect(),
            level: levels[task],
            matrix: declared.is_some_and(|task| task.matrix.is_some()),
            when: declared.is_some_and(|task| !task.when.is_empty()),
        });
    }
    // The sort is stable, so tasks of the same level keep their order.
    nodes.sort_by_key(|node| node.level);
    nodes
}

#[cfg(test)]
mod tests;
