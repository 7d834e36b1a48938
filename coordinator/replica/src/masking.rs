//! Removes Secrets from everything that is stored or shown (invariant 9).
//!
//! The agent already masks the output of steps. This module handles results and messages, into
//! which a task can copy a Secret:
//!
//! 1. Before a text is stored, each Secret in it is replaced with a placeholder. The log, the state
//!    and the events only contain placeholders.
//! 2. In the Pod specification for an agent, the placeholders are replaced with the Secrets again.
//! 3. Users see `***` instead of the placeholders.
//!
//! The module [`tenon_tekton::mask`] defines which values are considered secret, also for the
//! output of steps.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;
use tenon_engine::custom::{ExecutorResponse, Phase};
use tenon_engine::report::{Outcome, StepEnd};
use tenon_engine::{Event, Report};
use tenon_tekton::budget::{Budget, LIMIT_EXCEEDED, MAX_OPERATIONS};
use tenon_tekton::mask::{Form, Masker};
use tenon_tekton::v1::ParamValue;

use crate::report_size::fail_step;

/// Text that users see instead of a Secret.
const MASK: &str = "***";
/// Minimum length in bytes for a secret value to be assigned a stable placeholder number.
const MIN_NUMBERED_BYTES: usize = 4;
/// Maximum number of different secret values in one report that are looked up in the conditions of
/// the run. Further ones are always hidden.
const MAX_COMPARED_VALUES: usize = 32;
/// Maximum total size, in bytes, of the secret values that one task gets through results.
const MAX_REVEALED_BYTES: usize = 8 << 20;
/// The bytes that each placeholder counts towards [`MAX_REVEALED_BYTES`], besides its value.
const BYTES_PER_PLACEHOLDER: usize = 64;
/// The opening delimiter of a placeholder, which replaces a secret value in stored text. Both
/// delimiters are Unicode private-use characters, so they have no meaning in YAML or program
/// output.
///
/// The key between the delimiters is usually the number of a secret value or of one of its
/// encodings. It can also describe the escaped characters in a value.
const PLACEHOLDER_START: char = tenon_engine::task_cache::HIDDEN_SECRET_MARK;
const PLACEHOLDER_END: char = '\u{F7E1}';

/// The secret values of a run, which must not be stored or shown in plain text.
pub(crate) struct SecretValues {
    /// The secret values, indexed by placeholder number. Encoded forms use higher numbers.
    /// Placeholders are persisted, so these values and their order must never change.
    numbered: Vec<String>,
    /// Finds secret values in text, including encoded forms such as Base64. Encoded forms use the
    /// placeholder numbers after those in `numbered`. Its search index is built on first use.
    masker: LazyLock<Masker, Box<dyn FnOnce() -> Masker + Send>>,
    /// Whether the values are replaced with `***`, from which they cannot be restored.
    is_irreversible: bool,
}

impl SecretValues {
    pub(crate) fn new(values: Vec<String>) -> SecretValues {
        let mut numbered: Vec<String> = values
            .iter()
            .flat_map(|value| [value.trim().to_owned(), value.clone()])
            .filter(|value| value.len() >= MIN_NUMBERED_BYTES)
            .collect();
        numbered.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        numbered.dedup();
        let build = move || Masker::new(values.iter().map(String::as_bytes));
        SecretValues { numbered, masker: LazyLock::new(Box::new(build)), is_irreversible: false }
    }

    /// Builds the search index now, unless it exists. This can take seconds.
    pub(crate) fn build_index(&self) {
        LazyLock::force(&self.masker);
    }

    /// Returns whether a search can begin at once: the index is built, or no value is long enough.
    pub(crate) fn has_index(&self) -> bool {
        self.numbered.is_empty() || LazyLock::get(&self.masker).is_some()
    }

    /// Creates values that get no placeholders. A placeholder could pass a value that is only meant
    /// for approved tasks to other tasks.
    pub(crate) fn irreversible(values: Vec<String>) -> SecretValues {
        SecretValues { is_irreversible: true, ..SecretValues::new(values) }
    }

    /// Estimates the memory of the search index in bytes.
    pub(crate) fn index_size(&self) -> usize {
        self.masker.size()
    }

    /// Replaces the secret values in an agent's report with placeholders.
    ///
    /// `is_compared` identifies values that the run compares task results against, for example in a
    /// `when` expression. These values are left in results, because a placeholder would break the
    /// comparison. They are already visible in the run's definition.
    ///
    /// [`needs_index`] must know each text that this function searches.
    pub(crate) fn hide(
        &self,
        report: &mut Report,
        is_compared: impl Fn(&str) -> bool,
        budget: &Budget,
    ) {
        let is_compared = limit_comparisons(is_compared);
        match report {
            Report::StepEnded { end, .. } => {
                let StepEnd { task_results, step_results, message, artifacts, .. } = end;
                let artifacts = artifacts.iter_mut().flat_map(|it| [&mut it.step, &mut it.task]);
                let results = task_results.values_mut().chain(step_results.values_mut());
                for text in results.chain(artifacts) {
                    self.hide_text(text, &is_compared, budget);
                }
                self.hide_text(message, &|_| false, budget);
                if budget.is_exceeded() {
                    fail_step(end, search_limit_message());
                }
            }
            Report::Observed { observation, .. } => {
                for text in observation.texts_mut() {
                    self.hide_text(text, &|_| false, budget);
                }
            }
            Report::Prepared { prepared, .. } => {
                let images = prepared.pulls.iter_mut().map(|pull| &mut pull.image);
                images.for_each(|image| self.hide_text(image, &|_| false, budget));
            }
            Report::Warning { message, .. } => self.mask(message, budget),
            Report::Hosts { hosts, .. } => {
                hosts.texts_mut().for_each(|text| self.mask(text, budget));
            }
            Report::Tested { tests, .. } => {
                tests
                    .warnings
                    .iter_mut()
                    .for_each(|warning| self.hide_text(warning, &|_| false, budget));
                for failure in &mut tests.failures {
                    self.hide_text(&mut failure.name, &|_| false, budget);
                    self.hide_text(&mut failure.message, &|_| false, budget);
                }
            }
            Report::DirectoryCachesSaved { caches, .. } => {
                let problems = caches.iter_mut().filter_map(|saved| saved.problem.as_mut());
                problems.for_each(|problem| self.mask(problem, budget));
            }
            Report::Ended { outcome, workspaces, directory_caches, inputs, .. } => {
                for used in directory_caches {
                    self.mask(&mut used.path, budget);
                    used.source
                        .iter_mut()
                        .chain(&mut used.message)
                        .for_each(|it| self.mask(it, budget));
                }
                if let Some(inputs) = inputs {
                    inputs
                        .miss
                        .iter_mut()
                        .chain(&mut inputs.problem)
                        .for_each(|it| self.mask(it, budget));
                }
                let messages = workspaces.iter_mut().filter_map(|used| used.message.as_mut());
                messages.for_each(|message| self.hide_text(message, &|_| false, budget));
                if let Outcome::Refused { message, .. } | Outcome::Infra { message, .. } = outcome {
                    self.hide_text(message, &|_| false, budget);
                }
            }
            _ => {}
        }
    }

    /// Replaces the secret values in an executor's answer with placeholders.
    pub(crate) fn hide_secrets_in_answer(
        &self,
        answer: &mut ExecutorResponse,
        is_compared: impl Fn(&str) -> bool,
        budget: &Budget,
    ) {
        let is_compared = limit_comparisons(is_compared);
        answer.results.values_mut().for_each(|text| self.hide_text(text, &is_compared, budget));
        self.hide_text(&mut answer.reason, &|_| false, budget);
        self.hide_text(&mut answer.message, &|_| false, budget);
        if budget.is_exceeded() && answer.phase == Phase::Succeeded {
            answer.results.clear();
            answer.phase = Phase::Failed;
            (answer.reason, answer.message) = (LIMIT_EXCEEDED.to_owned(), search_limit_message());
        }
    }

    /// Replaces the secret values in a text with `***`.
    pub(crate) fn mask(&self, text: &mut String, budget: &Budget) {
        self.hide_text(text, &|_| false, budget);
        mask_text(text);
    }

    /// Inserts placeholders. If the search exceeds the budget, the whole text becomes `***`.
    fn hide_text(&self, text: &mut String, stays: &dyn Fn(&str) -> bool, budget: &Budget) {
        remove_forged_placeholders(text);
        if text.is_empty() {
            return;
        }
        self.mask_coloured(text, budget);
        let mut hidden = String::new();
        let mut done = 0;
        let mut from = 0;
        while let Ok(Some((found, form))) = self.masker.find_within(text.as_bytes(), from, budget) {
            from = found.end;
            // If a match starts or ends within a character, the text does not really contain the
            // value.
            let Some(value) = text.get(found.clone()) else { continue };
            if stays(value) {
                continue;
            }
            let numbered = self.numbered.binary_search_by(|other| {
                value.len().cmp(&other.len()).then_with(|| other.as_str().cmp(value))
            });
            let key = match (numbered.ok(), form) {
                (Some(number), _) => Some(number.to_string()),
                (None, Form::Whole(number)) => Some((self.numbered.len() + number).to_string()),
                (None, Form::Escaped(number)) => self.masker.describe_escaped(number, value),
            };
            if let Some(key) = key {
                hidden.push_str(&text[done..found.start]);
                hidden.push_str(&if self.is_irreversible {
                    MASK.to_owned()
                } else {
                    placeholder(&key)
                });
                done = found.end;
            }
        }
        if budget.is_exceeded() {
            MASK.clone_into(text);
        } else if done > 0 {
            hidden.push_str(&text[done..]);
            *text = hidden;
        }
    }

    /// Replaces the secret values that have colour codes inside with `***`. No placeholder can
    /// describe them.
    fn mask_coloured(&self, text: &mut String, budget: &Budget) {
        let all = self.masker.find_coloured_within(text.as_bytes(), budget).unwrap_or_default();
        let (mut masked, mut done) = (String::new(), 0);
        for found in all.into_iter().filter(|found| text.get(found.clone()).is_some()) {
            masked.extend([&text[done..found.start], MASK]);
            done = found.end;
        }
        text.replace_range(..done, &masked);
    }

    /// Returns the secret text that the placeholder with this key stands for.
    fn value(&self, key: &str) -> Option<String> {
        if key.contains(':') {
            return self.masker.restore_escaped(key);
        }
        let number: usize = key.parse().ok()?;
        match number.checked_sub(self.numbered.len()) {
            None => self.numbered.get(number).cloned(),
            Some(form) => String::from_utf8(self.masker.form(form)?.to_vec()).ok(),
        }
    }

    /// Replaces the placeholders in a JSON text with the secret values.
    pub(crate) fn reveal_in_json(&self, json: String) -> Result<String, TooManySecrets> {
        self.reveal_selected(json, |_| true)
    }

    fn reveal_selected(
        &self,
        json: String,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<String, TooManySecrets> {
        if !json.contains(PLACEHOLDER_START) {
            return Ok(json);
        }
        let mut bytes = 0;
        let revealed = replace_placeholders(&json, |key| {
            bytes += BYTES_PER_PLACEHOLDER;
            if bytes > MAX_REVEALED_BYTES {
                return None;
            }
            let value = self.value(key)?;
            bytes += value.len();
            let quoted = Value::from(is_selected(&value).then_some(value)?).to_string();
            Some(quoted[1..quoted.len() - 1].to_owned())
        });
        if bytes > MAX_REVEALED_BYTES { Err(TooManySecrets) } else { Ok(revealed) }
    }
}

/// Returns whether [`SecretValues::hide`] may have to search a text of this report. Agents mask the
/// output of steps themselves.
pub(crate) fn needs_index(report: &Report) -> bool {
    match report {
        Report::StepEnded { end, .. } => {
            !(end.task_results.is_empty() && end.step_results.is_empty() && end.message.is_empty())
                || end.artifacts.is_some()
        }
        Report::Ended { outcome, workspaces, directory_caches, inputs, .. } => {
            matches!(outcome, Outcome::Refused { .. } | Outcome::Infra { .. })
                || workspaces.iter().any(|used| used.message.is_some())
                || !directory_caches.is_empty()
                || inputs.is_some()
        }
        Report::Prepared { prepared, .. } => !prepared.pulls.is_empty(),
        Report::Observed { .. }
        | Report::Tested { .. }
        | Report::Hosts { .. }
        | Report::Warning { .. }
        | Report::DirectoryCachesSaved { .. } => true,
        _ => false,
    }
}

/// The error for a task whose placeholders stand for too much text. The budget of a run only counts
/// the placeholders, which can be much shorter than the secret values.
#[derive(Debug, thiserror::Error)]
#[error(
    "the secret values that results pass to this task exceed the limit of {} MiB: mount the Secret \
     instead",
    MAX_REVEALED_BYTES >> 20
)]
pub struct TooManySecrets;

/// Replaces the placeholders in a stored JSON text with the secret values of the run.
pub fn reveal_in_json(json: String, values: Vec<String>) -> Result<String, TooManySecrets> {
    SecretValues::new(values).reveal_in_json(json)
}

/// Returns the key of each placeholder in a text, with the secret value that it stands for. The
/// value is `None` for an encoding or a part of a value.
pub fn placeholder_values(text: &str, values: Vec<String>) -> BTreeMap<String, Option<String>> {
    let numbered = SecretValues::new(values).numbered;
    let mut found = BTreeMap::new();
    replace_placeholders(text, |key| {
        let value = || numbered.get(key.parse::<usize>().ok()?).cloned();
        found.entry(key.to_owned()).or_insert_with(value);
        None
    });
    found
}

/// Returns the placeholder of each secret value, starting with the longest value.
pub fn placeholders_by_value(values: Vec<String>) -> Vec<(String, String)> {
    let numbered = SecretValues::new(values).numbered.into_iter().enumerate();
    numbered.map(|(number, value)| (value, placeholder(&number.to_string()))).collect()
}

/// Adapts the placeholders in a JSON text to another run, which has the secret `values`. `wanted`
/// maps the key of each placeholder to the value that it must stand for in that run.
pub fn translate_placeholders(
    json: &str,
    wanted: &BTreeMap<String, String>,
    values: Vec<String>,
) -> String {
    let numbered = SecretValues::new(values).numbered;
    replace_placeholders(json, |key| {
        let value = wanted.get(key)?;
        if let Some(number) = numbered.iter().position(|known| known == value) {
            return Some(placeholder(&number.to_string()));
        }
        // The value is too short to be masked.
        let quoted = Value::from(value.as_str()).to_string();
        Some(quoted[1..quoted.len() - 1].to_owned())
    })
}

/// Restores the secret values in a JSON text that also occur in the text `public`. All other
/// secret values keep their placeholders.
pub fn reveal_public_values(
    json: String,
    values: Vec<String>,
    public: &str,
) -> Result<String, TooManySecrets> {
    SecretValues::new(values)
        .reveal_selected(json, limit_comparisons(|value| public.contains(value)))
}

/// Wraps a search through the conditions of a run, so that it runs only once for each value, and for
/// at most [`MAX_COMPARED_VALUES`] values.
fn limit_comparisons(is_compared: impl Fn(&str) -> bool) -> impl Fn(&str) -> bool {
    let answers = RefCell::new(BTreeMap::<String, bool>::new());
    move |value: &str| {
        let mut answers = answers.borrow_mut();
        if !answers.contains_key(value) && answers.len() < MAX_COMPARED_VALUES {
            answers.insert(value.to_owned(), is_compared(value));
        }
        answers.get(value) == Some(&true)
    }
}

/// Removes the placeholders from a text that a task or a person has written. Their author could
/// otherwise insert any Secret of the run into a later task.
fn remove_forged_placeholders(text: &mut String) {
    mask_text(text);
    // Arrays and objects in results are JSON, in which the opening delimiter can be escaped.
    for escaped in [r"\uf7e0", r"\uf7E0", r"\uF7e0", r"\uF7E0"] {
        if text.contains(escaped) {
            *text = text.replace(escaped, r"\ufffd");
        }
    }
}

fn search_limit_message() -> String {
    format!(
        "searching the results for Secrets exceeds the limit of {MAX_OPERATIONS} operations: pass \
         large values in a workspace, and move data that is not confidential to a ConfigMap"
    )
}

fn placeholder(key: &str) -> String {
    format!("{PLACEHOLDER_START}{key}{PLACEHOLDER_END}")
}

/// Replaces each placeholder in `text` with the result of calling `with` on its key. If `with`
/// returns `None`, the placeholder is left unchanged.
fn replace_placeholders(text: &str, mut with: impl FnMut(&str) -> Option<String>) -> String {
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(PLACEHOLDER_START) {
        replaced.push_str(before);
        let end = after.trim_start_matches(|c: char| c.is_ascii_digit() || ":.".contains(c));
        let key = &after[..after.len() - end.len()];
        let end = end.strip_prefix(PLACEHOLDER_END).filter(|_| !key.is_empty());
        let found = end.and_then(|after| Some((with(key)?, after)));
        rest = match found {
            Some((value, after)) => {
                replaced.push_str(&value);
                after
            }
            None => {
                replaced.push(PLACEHOLDER_START);
                after
            }
        };
    }
    replaced.push_str(rest);
    replaced
}

/// Replaces the placeholders for secret values in an event with `***`.
pub(crate) fn mask_event(event: &mut Event) {
    for text in [&mut event.message, &mut event.display_name, &mut event.description] {
        text.iter_mut().for_each(mask_text);
    }
    event.cancellation.iter_mut().flat_map(|cancelled| &mut cancelled.message).for_each(mask_text);
    let pulls = event.prepared.iter_mut().flat_map(|prepared| &mut prepared.pulls);
    pulls.for_each(|pull| mask_text(&mut pull.image));
    event.tests.iter_mut().flat_map(|tests| &mut tests.warnings).for_each(mask_text);
    for failure in event.tests.iter_mut().flat_map(|tests| &mut tests.failures) {
        mask_text(&mut failure.name);
        mask_text(&mut failure.message);
    }
    for value in event.results.iter_mut().flat_map(|results| results.values_mut()) {
        mask_value(value);
    }
    for value in event.matrix.iter_mut().flat_map(|cell| cell.params.values_mut()) {
        mask_value(value);
    }
    // The labels and params of a run were already masked when it was submitted.
    event.requested_labels.iter_mut().flat_map(|labels| labels.values_mut()).for_each(mask_text);
}

/// Replaces the placeholders for secret values in all strings of a JSON value with `***`.
pub(crate) fn mask_json(value: &mut Value) {
    match value {
        Value::String(text) => mask_text(text),
        Value::Array(items) => items.iter_mut().for_each(mask_json),
        Value::Object(entries) => entries.values_mut().for_each(mask_json),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Returns true if a result contains a placeholder for a secret value.
pub fn is_hidden(value: &ParamValue) -> bool {
    match value {
        ParamValue::String(text) => text.contains(PLACEHOLDER_START),
        ParamValue::Array(items) => items.iter().any(|text| text.contains(PLACEHOLDER_START)),
        ParamValue::Object(entries) => {
            entries.values().any(|text| text.contains(PLACEHOLDER_START))
        }
    }
}

fn mask_value(value: &mut ParamValue) {
    match value {
        ParamValue::String(text) => mask_text(text),
        ParamValue::Array(items) => items.iter_mut().for_each(mask_text),
        ParamValue::Object(entries) => entries.values_mut().for_each(mask_text),
    }
}

fn mask_text(text: &mut String) {
    if text.contains(PLACEHOLDER_START) {
        *text =
            replace_placeholders(text, |_| Some(MASK.to_owned())).replace(PLACEHOLDER_START, "");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn hide(secrets: &SecretValues, text: &str) -> String {
        let mut text = text.to_owned();
        secrets.hide_text(&mut text, &|value| value == "compared", &Budget::new());
        text
    }

    #[test]
    fn values_are_hidden_masked_and_revealed() {
        let secrets = SecretValues::new(vec!["hunter2\"\n".to_owned(), "hunter".to_owned()]);
        let text = hide(&secrets, "a hunter2\"\n b hunter c");
        assert!(!text.contains("hunter"));
        // This is the format of placeholders from earlier releases.
        assert_eq!(secrets.reveal_in_json(placeholder("0")).unwrap(), "hunter2\\\"\\n");

        let revealed = secrets.reveal_in_json(json!({ "k": text }).to_string()).unwrap();
        let mut shown = json!({"k": [text]});
        mask_json(&mut shown);
        assert_eq!(shown, json!({"k": ["a ***\n b *** c"]}));
        let revealed: Value = serde_json::from_str(&revealed).unwrap();
        assert_eq!(revealed, json!({"k": "a hunter2\"\n b hunter c"}));
    }

    #[test]
    fn escaped_values_are_revealed_in_their_original_form() {
        let secrets = SecretValues::new(vec!["Kä'tz\"chen/99".to_owned()]);
        for written in [
            r#"{"a": "K\u00e4'tz\"chen/99"}"#,
            r#"{"a": "K\u00E4'tz\"chen\/99"}"#,
            r#"P='Kä'\''tz"chen/99'"#,
            r#"P=$'K\303\244\'tz"chen/99'"#,
            r#"{"a": "{\"b\": \"K\\u00e4'tz\\\"chen/99\"}"}"#,
        ] {
            let text = hide(&secrets, written);
            assert!(!text.contains("chen") && !text.contains("e4"), "{text}");
            let revealed = secrets.reveal_in_json(json!({ "k": text }).to_string()).unwrap();
            let revealed: Value = serde_json::from_str(&revealed).unwrap();
            assert_eq!(revealed, json!({ "k": written }));
            let mut shown = text;
            mask_text(&mut shown);
            assert!(shown.contains("***") && !shown.contains(PLACEHOLDER_START), "{shown}");
        }
    }

    #[test]
    fn a_task_cannot_write_a_placeholder() {
        let secrets = SecretValues::new(vec!["hunter2".to_owned()]);
        assert_eq!(hide(&secrets, &placeholder("0")), "***");
        let array = hide(&secrets, r#"["\uf7e00\uf7e1", "\uF7E00\uF7E1"]"#);
        let array: Value = serde_json::from_str(&array).unwrap();
        assert!(!secrets.reveal_in_json(array.to_string()).unwrap().contains("hunter2"));
    }

    #[test]
    fn results_hide_the_same_values_as_logs() {
        let secrets = SecretValues::new(vec!["TOKEN=made-up-value # for the registry".to_owned()]);
        let hide = |text: &str| {
            let mut text = text.to_owned();
            secrets.hide_text(&mut text, &|_| false, &Budget::new());
            text
        };
        let hidden = hide("is made-up-value");
        assert!(!hidden.contains("made-up"), "{hidden}");
        assert_eq!(secrets.reveal_in_json(hidden).unwrap(), "is made-up-value");
        assert_eq!(hide("is made-\x1b[31mup\x1b[0m-value."), "is ***.");
    }

    #[test]
    fn reports_about_caches_are_masked() {
        let text = "a/hunter2";
        let ended = json!({"Ended": {
            "time": "2026-01-02T03:04:05.678Z",
            "outcome": "Ran",
            "directory_caches": [{"path": text, "source": text, "message": text}],
            "inputs": {"miss": text, "problem": text},
        }});
        let mut report: Report = serde_json::from_value(ended).unwrap();
        SecretValues::new(vec!["hunter2".to_owned()]).hide(&mut report, |_| false, &Budget::new());
        assert_eq!(json!(report).to_string().matches("a/***").count(), 5);
    }

    /// Returns pairs of Secrets and a result that almost matches them at every position.
    fn slow_searches() -> [(SecretValues, BTreeMap<String, String>); 2] {
        let lines = (0..20).map(|line| format!("{}x{line}", "!".repeat(1_000))).collect();
        let long = vec![format!("{}b", "a".repeat(32_000))];
        [(lines, "!".repeat(3_500)), (long, "a".repeat(1_000_000))]
            .map(|(values, text)| (SecretValues::new(values), [("out".to_owned(), text)].into()))
    }

    #[test]
    fn a_step_fails_if_searching_its_results_takes_too_long() {
        for (secrets, task_results) in slow_searches() {
            let end = StepEnd { task_results, ..StepEnd::default() };
            let mut report = Report::StepEnded { time: tenon_engine::Time(0), end };
            secrets.hide(&mut report, |_| false, &Budget::new());
            let Report::StepEnded { end, .. } = report else { unreachable!() };
            assert_eq!((end.exit_code, end.task_results.len()), (1, 0));
            assert!(end.message.contains("limit of 500000000 operations"), "{}", end.message);
        }
    }

    #[test]
    fn a_custom_task_fails_if_searching_its_results_takes_too_long() {
        let [(secrets, results), _] = slow_searches();
        let mut answer =
            ExecutorResponse { phase: Phase::Succeeded, results, ..Default::default() };
        secrets.hide_secrets_in_answer(&mut answer, |_| false, &Budget::new());
        assert_eq!((answer.phase, answer.results.len()), (Phase::Failed, 0));
    }

    #[test]
    fn a_text_that_cannot_be_searched_is_hidden_completely() {
        let [(secrets, results), _] = slow_searches();
        assert_eq!(hide(&secrets, &results["out"]), "***");
        assert_eq!(hide(&secrets, "!!!!!!!! short"), "!!!!!!!! short");
    }

    #[test]
    fn short_values_and_other_text_do_not_change() {
        let secrets = SecretValues::new(vec!["abc".to_owned(), String::new()]);
        assert_eq!(hide(&secrets, "abc"), "abc");
        assert_eq!(secrets.reveal_in_json("{}".to_owned()).unwrap(), "{}");
    }

    #[test]
    fn compared_values_are_not_hidden() {
        let secrets = SecretValues::new(vec!["compared".to_owned(), "hunter2".to_owned()]);
        let shown = hide(&secrets, "compared hunter2");
        assert!(shown.starts_with("compared ") && !shown.contains("hunter2"));
    }

    #[test]
    fn the_conditions_are_searched_once_for_each_value() {
        let searches = std::cell::Cell::new(0);
        let is_compared = limit_comparisons(|_| {
            searches.set(searches.get() + 1);
            true
        });
        let values = (0..100).chain(0..100).map(|number| number.to_string());
        assert_eq!(values.filter(|value| is_compared(value)).count(), 2 * MAX_COMPARED_VALUES);
        assert_eq!(searches.get(), MAX_COMPARED_VALUES);
    }

    #[test]
    fn the_revealed_values_have_a_size_limit() {
        let secrets = SecretValues::new(vec!["x".repeat(5_000)]);
        assert_eq!(secrets.reveal_in_json(placeholder("0").repeat(10)).unwrap().len(), 50_000);
        assert!(secrets.reveal_in_json(placeholder("0").repeat(2_000)).is_err());
    }

    /// This test times out if each opening delimiter causes a search through the rest of the text.
    #[test]
    fn many_beginnings_of_placeholders_are_read_once() {
        let mut text = "\u{F7E0}¡".repeat(200_000);
        mask_text(&mut text);
        assert_eq!(text, "¡".repeat(200_000));
    }

    #[test]
    fn incomplete_placeholders_are_removed() {
        for text in ["\u{F7E0}", "\u{F7E1}x\u{F7E0}", "\u{F7E0}x\u{F7E1}", "\u{F7E0}9"] {
            let mut shown = text.to_owned();
            mask_text(&mut shown);
            assert!(!shown.contains(PLACEHOLDER_START));
        }
    }

    #[test]
    fn only_a_step_with_results_needs_the_index() {
        let secrets = SecretValues::new(vec!["s3cret-word".to_owned()]);
        for results in [vec![], vec![("out".to_owned(), "text".to_owned())]] {
            let expected = !results.is_empty();
            let end = StepEnd { task_results: results.into_iter().collect(), ..StepEnd::default() };
            let mut report = Report::StepEnded { time: tenon_engine::Time(0), end };
            assert_eq!(needs_index(&report), expected);
            secrets.hide(&mut report, |_| false, &Budget::new());
            assert_eq!(secrets.has_index(), expected);
        }
    }
}
