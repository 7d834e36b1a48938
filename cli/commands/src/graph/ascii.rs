//! Draws the dependencies between the tasks of a Pipeline as text. Tasks are grouped by the length
//! of the longest dependency chain before them, and each task lists the tasks that it waits for.
//!
//! Lines between boxes would be unreadable with a few dozen tasks. Groups stay readable with
//! hundreds.

use super::{PipelineGraph, TaskNode};

/// Draws the dependencies between the tasks of a Pipeline as text.
pub fn draw(drawing: &PipelineGraph) -> String {
    let mut out = format!("{}\n", drawing.pipeline);
    let widest = drawing
        .tasks
        .iter()
        .chain(&drawing.finally)
        .map(|node| task_label(node).chars().count())
        .max()
        .unwrap_or(0);
    let mut levels: Vec<(String, Vec<&TaskNode>)> = Vec::new();
    for node in &drawing.tasks {
        match levels.get_mut(node.level) {
            Some((_, nodes)) => nodes.push(node),
            None => levels.push(((node.level + 1).to_string(), vec![node])),
        }
    }
    if !drawing.finally.is_empty() {
        levels.push(("finally".to_owned(), drawing.finally.iter().collect()));
    }
    let count = levels.len();
    for (position, (title, nodes)) in levels.into_iter().enumerate() {
        let last = position + 1 == count;
        let (branch, trunk) = if last { ("└─", "  ") } else { ("├─", "│ ") };
        out.push_str(&format!("{branch} {title}\n"));
        for (index, node) in nodes.iter().enumerate() {
            let twig = if index + 1 == nodes.len() { "└─" } else { "├─" };
            let label = task_label(node);
            let line = match node.after.is_empty() {
                true => format!("{trunk}   {twig} {label}"),
                false => {
                    let fill = " ".repeat(widest - label.chars().count());
                    format!("{trunk}   {twig} {label}{fill}  ← {}", node.after.join(", "))
                }
            };
            out.push_str(line.trim_end());
            out.push('\n');
        }
    }
    out
}

/// Returns a task's label in the graph: its name, followed by markers for a matrix or `when`
/// expressions.
fn task_label(node: &TaskNode) -> String {
    let matrix = if node.matrix { " ×" } else { "" };
    let when = if node.when { " ?" } else { "" };
    format!("{}{matrix}{when}", node.name)
}
