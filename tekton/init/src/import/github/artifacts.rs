//! Translates `actions/upload-artifact` into an artifact that users can download.

use super::context::{JobContext, Status, Target};
use crate::codes;
use crate::import::script::PROJECT_DIRECTORY;
use crate::import::yaml::Node;
use crate::pipeline::Artifact;
use crate::project::is_inside;

/// The name that GitHub gives to an artifact without a name.
const DEFAULT_NAME: &str = "artifact";

/// Adds the artifact of an upload step to the task.
pub fn declare(context: &mut JobContext<'_>, step: &Node, inputs: &Node) {
    let text = context.expand(inputs.text_of("path").unwrap_or_default(), Target::Text);
    let text = text.unwrap_or_default().replace(&format!("{PROJECT_DIRECTORY}/"), "");
    let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
    let paths: Vec<String> = lines.map(str::to_owned).collect();
    let mut included = paths.iter().filter(|path| !path.starts_with('!')).peekable();
    if included.peek().is_none() || !included.all(|path| is_inside(&context.script.resolve(path))) {
        let message = "this artifact cannot be downloaded, because it is outside of the project";
        return context.note(step, codes::INIT_FIELD, message);
    }
    // Names that depend on the run, for example on its commit, are replaced by the default name.
    let name = inputs.text_of("name").and_then(|name| context.expand(name, Target::Text).ok());
    let name = name.unwrap_or_else(|| DEFAULT_NAME.to_owned());
    let options = options(context, step, inputs);
    // The name is compared with those of all earlier artifacts.
    let comparisons = (256 + name.len()).saturating_mul(context.script.task.artifacts.len());
    if context.workflow.project.budget.charge_operations(comparisons).is_err() {
        return;
    }
    context.script.task.add_artifact(Artifact { name, paths, options });
}

/// Translates the condition and the optional inputs of an upload step. Invalid values are omitted.
fn options(
    context: &mut JobContext<'_>,
    step: &Node,
    inputs: &Node,
) -> Vec<(&'static str, String)> {
    let condition = step.text_of("if").unwrap_or("true");
    let runs = [Status::Success, Status::Failure]
        .map(|status| context.condition(condition, status).truth());
    let when = match runs {
        [_, Some(false)] => Some("on-success"),
        [Some(false), _] => Some("on-failure"),
        _ => None,
    };
    let mut input = |key: &'static str, is_valid: fn(&str) -> bool| {
        context.constant(inputs, key).filter(|value| is_valid(value)).map(|value| (key, value))
    };
    // If the condition is only known when the task runs, the files may be missing on purpose.
    let missing = match runs.contains(&None) {
        true => Some(("if-no-files-found", "ignore".to_owned())),
        false => input("if-no-files-found", |value| ["error", "ignore"].contains(&value)),
    };
    let options = [
        when.map(|when| ("when", when.to_owned())),
        input("retention-days", |value| value.parse::<u32>().is_ok()),
        missing,
        input("include-hidden-files", |value| value == "true"),
    ];
    options.into_iter().flatten().collect()
}
