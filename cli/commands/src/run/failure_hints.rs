//! Suggests options of `tenon run` that can solve the problem of a failed run.

use std::collections::BTreeSet;

use tenon_engine::wording::{MissingSecret, describe};
use tenon_tekton::Object;

/// The reason that a TaskRun has in its status if its image cannot be pulled.
const IMAGE_PULL_FAILED: &str = "TaskRunImagePullFailed";

/// Returns suggestions for the user if tasks have failed because an image or a Secret is missing.
/// `objects` are the final objects of the run. Kubernetes does not support `--image-map`.
pub fn find_hints(objects: &[Object], is_on_kubernetes: bool) -> BTreeSet<String> {
    let task_runs = objects.iter().filter_map(|object| match object {
        Object::TaskRun(run) => run.status.as_ref(),
        _ => None,
    });
    let conditions = task_runs.flat_map(|status| &status.conditions);
    conditions
        .filter_map(|condition| find_hint(&condition.reason, &condition.message, is_on_kubernetes))
        .collect()
}

/// The messages are those of Tekton and the kubelet. A condition has no field for the image or the
/// Secret.
fn find_hint(reason: &str, message: &str, is_on_kubernetes: bool) -> Option<String> {
    if reason == IMAGE_PULL_FAILED || reason == tenon_task::codes::INFRA_IMAGE_PULL {
        let image = quoted_after(message, "failed to pull the image ");
        let image = image.filter(|image| !image.is_empty()).unwrap_or("IMAGE");
        return (!is_on_kubernetes).then(|| format!(
            "to use another image or registry, write the line `{image} REPLACEMENT` to a file: --image-map FILE"
        ));
    }
    let description = describe(reason, message);
    let MissingSecret { name, key } = MissingSecret::find(&description)?;
    Some(format!("to set the values of the Secret {name}: --secret {name}:{key}=VARIABLE"))
}

/// Returns the text in quotes that follows `start` in a message, or `None` if there is none.
fn quoted_after<'m>(message: &'m str, start: &str) -> Option<&'m str> {
    let (_, rest) = message.split_once(&format!("{start}\""))?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_the_option_and_the_missing_object() {
        let pull =
            "the step \"s\" in TaskRun \"r\" failed to pull the image \"a/b:1\". The pod errored";
        assert!(find_hint(IMAGE_PULL_FAILED, pull, false).unwrap().contains("`a/b:1 REPLACEMENT`"));
        assert_eq!(find_hint(IMAGE_PULL_FAILED, pull, true), None);
        let unnamed = find_hint(IMAGE_PULL_FAILED, &pull.replace("a/b:1", ""), false);
        assert!(unnamed.unwrap().contains("`IMAGE REPLACEMENT`"));
        let secret = "the step \"s\" in TaskRun \"r\" failed to start. \
                      The pod errored with the message: \"secret \"tok\" not found.\"";
        let hint = find_hint("CreateContainerConfigError", secret, true).unwrap();
        assert!(hint.ends_with("--secret tok:KEY=VARIABLE"), "{hint}");
        assert_eq!(find_hint("Failed", "\"step-s\" exited with code 1", false), None);
    }
}
