//! Translates Tekton's reasons and messages into the words that Tenon shows to people.
//!
//! Objects, events and JSON keep Tekton's texts, because programs compare them. Terminals, commit
//! statuses and chats show the result of [`describe`].

use crate::failed_start;

/// The suffix of the warning "NAME is not in the files" for a run that is submitted to a cluster.
pub const NONE_STORED: &str = ", and the cluster has none stored in the run's namespace";

/// The reasons of Tekton and Kubernetes, each with its description for a status without a message.
const REASONS: &[(&str, &str)] = &[
    ("Succeeded", ""),
    ("Completed", ""),
    ("Failed", ""),
    ("Cancelled", ""),
    ("TaskRunCancelled", ""),
    ("PipelineRunCancelled", ""),
    ("StepFailed", "a step failed"),
    ("StepOOM", "out of memory"),
    ("SidecarFailed", "a sidecar failed"),
    ("SidecarOOM", "a sidecar ran out of memory"),
    ("FailureIgnored", "failure ignored"),
    ("TaskRunTimeout", "timeout exceeded"),
    ("PipelineRunTimeout", "timeout exceeded"),
    ("TaskRunImagePullFailed", "cannot pull an image"),
    ("InvalidImageName", "invalid image name"),
    ("CreateContainerConfigError", "could not start"),
    ("CreateContainerError", "could not start"),
    ("CreateRunFailed", "could not start"),
    ("PodCreationFailed", "could not start"),
    ("PodAdmissionFailed", "not allowed"),
    ("PodEvicted", "evicted"),
    ("CouldntGetPipeline", "cannot load the Pipeline"),
    ("CouldntGetTask", "cannot load a Task"),
    ("TaskRunResolutionFailed", "cannot load the Task"),
    ("PipelineValidationFailed", "invalid Pipeline"),
    ("TaskRunValidationFailed", "invalid Task"),
    ("InvalidParamValue", "invalid param"),
    ("TaskRunResultLargerThanAllowedLimit", "results too large"),
    ("PipelineRunPending", "not released yet"),
    ("TaskRunPending", "not released yet"),
    ("When Expressions evaluated to false", "`when` is false"),
    ("Parent Tasks were skipped", "an earlier task was skipped"),
    ("PipelineRun was stopping", "another task did not succeed"),
    ("PipelineRun was cancelled", "the run was cancelled"),
    ("PipelineRun was gracefully cancelled", "the run was cancelled"),
    ("PipelineRun was gracefully stopped", "the run was stopped"),
    ("PipelineRun Tasks timeout has been reached", "the run timed out"),
    ("PipelineRun Finally timeout has been reached", "`finally` timed out"),
    ("Results were missing", "a result is missing"),
    ("Matrix Parameters have an empty array", "its matrix is empty"),
];

/// Messages with their translations. The first matching pattern applies. Each `*` matches any text,
/// which `$1`, `$2` and so on insert into the translation. `$$` inserts the translated last match.
const MESSAGES: &[(&str, &str)] = &[
    // A Secret that is withheld from the run is not missing, so the rest of the message is omitted.
    ("the Secret * is limited to *; the * in TaskRun *", "the Secret $1 is limited to $2"),
    ("the Secret * is limited to *; MountVolume.*", "the Secret $1 is limited to $2"),
    (
        "the * \"*\" in TaskRun \"*\" failed to start. The pod errored with the message: \"*.\"",
        "$1 $2 could not start: $$",
    ),
    (
        "the * \"*\" in TaskRun \"*\" failed to pull the image \"*\". The pod errored with the \
         message: \"*.\"",
        "$1 $2 failed to pull the image \"$4\": $5",
    ),
    ("MountVolume.SetUp failed for volume \"*\" : *", "cannot mount the volume $1: $$"),
    ("secret \"*\" not found", "Secret \"$1\" not found"),
    ("configmap \"*\" not found", "ConfigMap \"$1\" not found"),
    ("couldn't find key * in * */*", "$2 \"$4\" has no key \"$1\""),
    ("failed to create task run pod \"*\": *. Maybe *", "the task could not start: $2"),
    ("\"*-*\" exited with code *: OOMKilled*", "$1 $2 ran out of memory$4"),
    ("\"*-*\" exited with code *: Error*", "$1 $2 exited with code $3$4"),
    ("\"*-*\" exited with code *", "$1 $2 exited with code $3"),
    (
        "\"step-*\" exited because the step exceeded the specified timeout limit*",
        "step $1 timed out$2",
    ),
    ("All Steps have completed executing", "all steps have ended"),
    ("TaskRun \"*\" failed to finish within \"*\"*", "the task exceeded its timeout of $2$3"),
    ("PipelineRun \"*\" failed to finish within \"*\"*", "the run exceeded its timeout of $2$3"),
    (
        "PipelineRun \"*\" failed due to tasks failed to finish within \"*\"*",
        "the tasks exceeded their timeout of $2$3",
    ),
    ("TaskRun \"*\" was cancelled. ", "the task was cancelled"),
    ("TaskRun \"*\" was cancelled. *", "$$"),
    ("TaskRun \"*\" was cancelled*", "the task was cancelled$2"),
    ("PipelineRun \"*\" was cancelled*", "the run was cancelled$2"),
    (
        "*Run cancelled as the PipelineRun it belongs to has been cancelled.",
        "the run was cancelled",
    ),
    ("*Run cancelled as the PipelineRun it belongs to has timed out.*", "the run timed out$2"),
    ("Error retrieving pipeline for pipelinerun *: *", "cannot load the Pipeline: $$"),
    (
        "Pipeline * can't be Run; it contains * that don't exist: Couldn't retrieve * \"*\": *",
        "cannot load the $3 \"$4\": $$",
    ),
    ("resolver failed to get * : error requesting remote resource: *", "$2"),
];

/// The limit of translations within translations, which bounds the work for a crafted message.
const MAX_DEPTH: u8 = 3;

/// Describes the status of a run or a task in Tenon's words. With an empty `message`, the result is
/// short enough for a table, and is empty if the reason only repeats the status.
///
/// Unknown texts, such as the error codes of Tenon and the reasons of custom tasks, are kept.
pub fn describe(reason: &str, message: &str) -> String {
    let known = REASONS.iter().find(|(tekton, _)| *tekton == reason).map(|(_, words)| *words);
    if message.is_empty() {
        return known.unwrap_or(reason).to_owned();
    }
    let text = (failed_start::parse_message(message).map(str::to_owned))
        .or_else(|| describe_counts(message))
        .unwrap_or_else(|| translate(message, MAX_DEPTH));
    match known {
        Some(words) if reason == "FailureIgnored" => format!("{words}: {text}"),
        None if !reason.is_empty() => format!("{reason}: {text}"),
        _ => text,
    }
}

fn translate(message: &str, depth: u8) -> String {
    let mut rules = MESSAGES.iter().filter(|_| depth > 0);
    let found = rules.find_map(|(pattern, words)| Some((capture(pattern, message)?, *words)));
    let Some((captures, words)) = found else { return message.to_owned() };
    let mut text = String::new();
    let mut characters = words.chars();
    while let Some(character) = characters.next() {
        if character != '$' {
            text.push(character);
            continue;
        }
        match characters.next().and_then(|digit| digit.to_digit(10)) {
            Some(number) => text.extend(captures.get(number as usize - 1).copied()),
            None => text.extend(captures.last().map(|last| translate(last, depth - 1))),
        }
    }
    text
}

/// Returns the text for each `*` of a pattern, or `None` if the pattern does not match all of `text`.
/// Each `*` except the last one matches as little as possible.
fn capture<'t>(pattern: &str, text: &'t str) -> Option<Vec<&'t str>> {
    let mut literals = pattern.split('*');
    let mut rest = text.strip_prefix(literals.next()?)?;
    let Some(last) = literals.next_back() else { return rest.is_empty().then(Vec::new) };
    let mut captures = Vec::new();
    for literal in literals {
        let (before, after) = rest.split_once(literal)?;
        captures.push(before);
        rest = after;
    }
    captures.push(rest.strip_suffix(last)?);
    Some(captures)
}

/// Translates a message such as `Tasks Completed: 3 (Failed: 1, Cancelled 0), Skipped: 0`.
fn describe_counts(message: &str) -> Option<String> {
    let parts = capture("Tasks Completed: * (Failed: *, Cancelled *), Skipped: *", message)?;
    let [completed, failed, cancelled, rest] = parts[..] else { return None };
    let (failed, ignored) = failed.split_once(" (Ignored: ").unwrap_or((failed, "0"));
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (skipped, rest) = rest.split_at(digits);
    let number = |text: &str| text.trim_end_matches(')').parse::<u32>().ok();
    let (failed, ignored, cancelled) = (number(failed)?, number(ignored)?, number(cancelled)?);
    let counts = [
        (failed.checked_sub(ignored)?, "failed"),
        (ignored, "failed with `onError: continue`"),
        (cancelled, "cancelled"),
        (number(completed)?.checked_sub(failed)?.checked_sub(cancelled)?, "succeeded"),
        (number(skipped)?, "skipped"),
    ];
    let mut listed = Vec::new();
    for (count, word) in counts.into_iter().filter(|(count, _)| *count > 0) {
        let noun = match count {
            _ if !listed.is_empty() => "",
            1 => " task",
            _ => " tasks",
        };
        listed.push(format!("{count}{noun} {word}"));
    }
    let listed = if listed.is_empty() { "no task ran".to_owned() } else { listed.join(", ") };
    let invalid = rest.strip_prefix(", Failed Validation: ").and_then(|rest| rest.split_once(' '));
    Some(match invalid {
        Some((count, details)) => format!("{listed}, {count} could not start {details}"),
        None => listed + rest,
    })
}

/// A Secret, or a key of a Secret, without which a task could not start.
#[derive(Debug, PartialEq, Eq)]
pub struct MissingSecret<'t> {
    /// The name of the Secret.
    pub name: &'t str,
    /// The missing key, or the placeholder `KEY` if the whole Secret is missing.
    pub key: &'t str,
}

impl<'t> MissingSecret<'t> {
    /// Finds the missing Secret in a text that ends with the result of [`describe`].
    pub fn find(description: &'t str) -> Option<MissingSecret<'t>> {
        let (_, end) = description.rsplit_once("Secret \"")?;
        let (name, key) = match end.strip_suffix("\" not found") {
            Some(name) => (name, "KEY"),
            None => end.strip_suffix('"')?.split_once("\" has no key \"")?,
        };
        // The author of a pull request chooses these names, and people paste the suggested command.
        let is_plain = |text: &str| {
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric());
        (is_name && is_plain(name) && is_plain(key)).then_some(MissingSecret { name, key })
    }

    /// Says how to store the Secret for the runs of a cluster's namespace.
    pub fn advice(&self, namespace: &str) -> String {
        let MissingSecret { name, key } = self;
        format!(
            "to store the missing Secret in the namespace {namespace}: \
             tenon secrets set {name}:{key} --namespace {namespace}"
        )
    }

    /// Says why a listener's run that counts as a fork's may lack the Secret, although it exists.
    pub fn advice_for_fork(&self, listener: &str, namespace: &str) -> String {
        let cause = "the run counts as that of a fork, so it does not get the stored Secrets";
        // The name of a listener in another namespace has the form `NAMESPACE/NAME`.
        if listener.contains('/') {
            return cause.to_owned();
        }
        format!(
            "{cause}; if only trusted people can start its trigger, an operator can run: \
             tenon listeners allow {listener} -n {namespace} --fork-secret TRIGGER:{}",
            self.name
        )
    }
}

/// Returns a name for a command that people paste, or a placeholder if it is unsafe in a shell. A
/// payload can have chosen the name.
pub(crate) fn as_argument(name: &str) -> &str {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    if is_plain && !name.starts_with('-') { name } else { "NAME" }
}

/// Says that a task cannot start because its claim does not exist, and how to create the claim.
pub fn describe_missing_claim(name: &str, namespace: &str) -> String {
    format!(
        "claim {name:?} has not been created, so its tasks cannot start: run `tenon claims create {} \
         -n {namespace}`, or bind a volumeClaimTemplate if only this run needs the files",
        as_argument(name)
    )
}

/// Says that a task cannot start because its ServiceAccount does not exist, and how to create it.
pub fn describe_missing_service_account(name: &str) -> String {
    format!(
        "serviceaccount {name:?} not found, so its tasks cannot start: create it in the run's \
         namespace with `kubectl create serviceaccount {}`, add it to the run's files, or remove \
         serviceAccountName",
        as_argument(name)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(why: &str) -> String {
        let message = format!(
            "the step \"push\" in TaskRun \"ci-x-test\" failed to start. The pod errored with the \
             message: \"{why}.\""
        );
        describe("CreateContainerConfigError", &message)
    }

    #[test]
    fn the_end_of_a_run_counts_its_tasks() {
        for (counts, expected) in [
            ("3 (Failed: 1, Cancelled 0), Skipped: 0", "1 task failed, 2 succeeded"),
            ("2 (Failed: 0, Cancelled 2), Skipped: 1", "2 tasks cancelled, 1 skipped"),
            (
                "2 (Failed: 2 (Ignored: 1), Cancelled 0), Skipped: 0; stopped early",
                "1 task failed, 1 failed with `onError: continue`; stopped early",
            ),
            (
                "1 (Failed: 0, Cancelled 0), Skipped: 0, Failed Validation: 1 (no result (r))",
                "1 task succeeded, 1 could not start (no result (r))",
            ),
        ] {
            assert_eq!(describe("Failed", &format!("Tasks Completed: {counts}")), expected);
        }
    }

    #[test]
    fn the_end_of_a_task_names_no_pod_and_no_task_run() {
        let cancelled = "TaskRun \"r\" was cancelled. TaskRun cancelled as the PipelineRun it \
                         belongs to has timed out.";
        let pull = "the step \"s\" in TaskRun \"r\" failed to pull the image \"a:1\". The pod \
                    errored with the message: \"no \"a\".\"";
        for (reason, message, expected) in [
            ("StepFailed", "\"step-a-b\" exited with code 7: Error", "step a-b exited with code 7"),
            ("StepOOM", "\"step-a\" exited with code 137: OOMKilled", "step a ran out of memory"),
            ("TaskRunCancelled", cancelled, "the run timed out"),
            ("TaskRunImagePullFailed", pull, "step s failed to pull the image \"a:1\": no \"a\""),
            ("CreateContainerConfigError", "", "could not start"),
        ] {
            assert_eq!(describe(reason, message), expected);
        }
    }

    #[test]
    fn a_withheld_secret_is_not_reported_as_missing() {
        let message = "the Secret npm is limited to tag v*; the step \"s\" in TaskRun \"r\" failed to \
                       start. The pod errored with the message: \"secret \"npm\" not found.\"";
        assert_eq!(describe("", message), "the Secret npm is limited to tag v*");
    }

    #[test]
    fn unknown_texts_are_kept() {
        assert_eq!(describe("infra/disk", "it costs $1 *"), "infra/disk: it costs $1 *");
        let impossible = "Tasks Completed: 1 (Failed: 2, Cancelled 0), Skipped: 0";
        assert_eq!(describe("Failed", impossible), impossible);
    }

    #[test]
    fn a_missing_secret_is_recognised_unless_its_name_is_unsafe_in_a_shell() {
        let whole = refused("secret \"npm\" not found");
        assert_eq!(whole, "step push could not start: Secret \"npm\" not found");
        assert_eq!(MissingSecret::find(&whole), Some(MissingSecret { name: "npm", key: "KEY" }));
        let key = refused("couldn't find key token in Secret acme/npm");
        let advice = MissingSecret::find(&key).unwrap().advice("acme");
        assert!(advice.ends_with("tenon secrets set npm:token --namespace acme"), "{advice}");
        let mount = "MountVolume.SetUp failed for volume \"v\" : secret \"tls\" not found";
        assert_eq!(MissingSecret::find(&describe("", mount)).unwrap().name, "tls");
        for other in ["secret \"$(id)\" not found", "configmap \"npm\" not found"] {
            assert_eq!(MissingSecret::find(&refused(other)), None, "{other}");
        }
    }
}
