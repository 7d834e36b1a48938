//! Selects the files that kubectl should store on a cluster.
//!
//! The commands name each file. For a directory, kubectl would also read hidden files, files
//! without objects, and runs, which would start.

use std::collections::BTreeSet;

use crate::category::Category;
use crate::command_line::CommandLine;
use crate::objects::{Installation, Object};
use crate::report::{Finding, list_names, with_objects};
use crate::secrets::has_placeholder;

/// With more files, the command reads their names from the report in JSON.
const MAX_FILES_IN_COMMAND: usize = 40;

/// Returns whether applying the object would start a run or store a placeholder.
fn is_left_out(object: &Object) -> bool {
    let is_run = matches!(&*object.kind, "PipelineRun" | "TaskRun" | "CustomRun");
    matches!(object.category, Category::Supported | Category::Template)
        && (is_run || has_placeholder(object))
}

fn is_needed(object: &Object) -> bool {
    matches!(object.category, Category::Supported | Category::Settings | Category::ExternalSecret)
        && !is_left_out(object)
}

fn files_with(installation: &Installation, filter: fn(&Object) -> bool) -> BTreeSet<&str> {
    let objects = installation.objects.iter().filter(|object| filter(object));
    objects.map(|object| object.file.as_str()).collect()
}

/// Returns the files that can be applied as they are.
pub fn files_to_apply(installation: &Installation) -> Vec<String> {
    let [needed, left_out] =
        [is_needed, is_left_out].map(|filter| files_with(installation, filter));
    needed.difference(&left_out).map(|&file| file.to_owned()).collect()
}

fn apply_command<'a>(
    namespace: Option<&str>,
    files: impl IntoIterator<Item = &'a str>,
) -> CommandLine {
    let files = files.into_iter().map(|file| if file == "<stdin>" { "FILE" } else { file });
    CommandLine::new("kubectl --context tenon apply").namespace(namespace).options("-f", files)
}

/// Returns the steps that store the objects on a cluster. `files` is from [`files_to_apply`].
pub fn steps(installation: &Installation, files: &[String]) -> Vec<Finding> {
    let needed = files_with(installation, is_needed);
    if needed.is_empty() {
        return Vec::new();
    }
    let objects = || installation.objects.iter();
    let mut details = Vec::new();
    let namespace = installation.namespace.as_deref();
    let stored = || objects().filter(|object| is_needed(object) && object.is_namespaced());
    if stored().any(|object| object.namespace.is_none()) {
        details.push(
            "Objects without a namespace go to \"default\". For another one, create this report \
             with --namespace."
                .to_owned(),
        );
    }
    let foreign =
        stored().filter(|object| namespace.is_some() && object.namespace.as_deref() != namespace);
    let foreign = list_names(foreign.map(|object| object.file.as_str()).collect::<BTreeSet<_>>());
    if !foreign.is_empty() {
        details.push(format!(
            "With -n, kubectl refuses the objects of other namespaces. Apply those without it: \
             {foreign}"
        ));
    }
    let left_out = files_with(installation, is_left_out);
    let omitted = list_names(left_out.difference(&needed).copied());
    if !omitted.is_empty() {
        details.push(format!("This omits files with runs or with placeholder Secrets: {omitted}"));
    }
    let unneeded = files_with(installation, |object| !is_needed(object) && !is_left_out(object));
    let mixed = list_names(unneeded.intersection(&needed).copied());
    if !mixed.is_empty() {
        details.push(format!(
            "Some files also contain kinds that Tenon does not use. If kubectl refuses those, it exits \
             with 1, but applies the others: {mixed}"
        ));
    }
    let apply = if files.len() > MAX_FILES_IN_COMMAND {
        CommandLine::new("tenon validate --offline -o json")
            .options("-f", &installation.paths)
            .code(r#"| jq -r '.installation.filesToApply[] | @sh "-f \(.)"'"#)
            .code("| xargs kubectl --context tenon apply")
            .namespace(namespace)
    } else {
        apply_command(namespace, files.iter().map(String::as_str))
    };
    let step = Finding::new(
        "apply",
        "Store the objects on your Tenon cluster. Do not apply whole directories: kubectl would \
         start their runs, and read hidden files that this report has skipped.",
    );
    let connect = [CommandLine::new("tenon cluster kubeconfig --merge")];

    let obstacles =
        objects().filter(|object| is_left_out(object) && needed.contains(&*object.file));
    let edit = Finding::new(
        "apply-after-removal",
        "First remove these objects from their files, because applying them starts a run or stores \
         a placeholder. Then apply the rest of the files.",
    )
    .about(obstacles);
    let apply_edited = [apply_command(namespace, needed.intersection(&left_out).copied())];
    if files.is_empty() {
        return vec![edit.details(details).commands(connect).commands(apply_edited)];
    }
    let mut steps = vec![step.details(details).commands(connect).commands([apply])];
    steps.extend(with_objects([edit.commands(apply_edited)]));
    steps
}
