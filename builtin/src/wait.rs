//! The custom task `Wait`, which waits for a time, for the response of a web server, or for a file.

use std::path::{Component, PathBuf};

use serde_json::Value;
use tenon_engine::Time;
use tenon_tekton::duration::GoDuration;
use url::Url;

use crate::fields::{FieldError, TaskFields, text};
use crate::when::TaskTime;

/// Default interval between two checks of the condition that a task waits for, in milliseconds.
const DEFAULT_INTERVAL_MS: i64 = 10_000;
/// Minimum interval between two checks of the condition that a task waits for, in milliseconds.
const MIN_INTERVAL_MS: i64 = 1_000;

/// The settings of a `Wait` task, parsed from its fields.
#[derive(Clone, Debug, PartialEq)]
pub struct WaitOptions {
    /// What the task waits for. The task succeeds when this condition is met.
    pub condition: WaitCondition,
    /// The interval between two checks of the condition, in milliseconds.
    pub interval: i64,
    /// The time at which the task fails if the condition is still not met.
    deadline: Option<TaskTime>,
}

/// The condition that a `Wait` task waits for.
#[derive(Clone, Debug, PartialEq)]
pub enum WaitCondition {
    /// The task waits until this time.
    Time(TaskTime),
    /// The task waits until a web server sends the expected response.
    Response {
        /// The URL to which the task sends requests.
        url: Url,
        /// The expected HTTP status. `None` accepts all statuses from 200 to 299.
        status: Option<u16>,
        /// The expected content of the response.
        content: ContentCondition,
    },
    /// The task waits until a file exists in its only workspace.
    File {
        /// The path of the file relative to the workspace.
        path: PathBuf,
        /// The expected content of the file.
        content: ContentCondition,
    },
}

/// The expected content of a response or a file. All conditions must be met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContentCondition {
    /// A text that the content must contain.
    contains: Option<String>,
    /// A JSON pointer to a field that must exist, such as `/status/phase`. The content must be
    /// JSON.
    field: Option<String>,
    /// The value that this JSON field must have.
    equals: Option<String>,
}

impl WaitOptions {
    /// Parses the fields of a `Wait` task. Returns `None` if the condition is not known yet,
    /// because it contains variables.
    ///
    /// # Errors
    /// Returns all invalid fields.
    pub fn parse(task_fields: &TaskFields) -> Result<Option<WaitOptions>, Vec<FieldError>> {
        let mut fields = task_fields.read();
        let given: Vec<&str> =
            ["until", "url", "file"].into_iter().filter(|it| fields.has(it)).collect();
        if given.len() != 1 {
            let message = match given.len() {
                0 => "the condition is missing".to_owned(),
                _ => format!("only one condition is allowed, not {}", given.join(" and ")),
            };
            let field = given.get(1).copied().unwrap_or_default();
            fields.add_error(
                FieldError::new(field, message).help("set one of the params until, url or file"),
            );
        }
        let time = |value: &Value| TaskTime::parse(&text(value)?);
        let until = fields.take("until", time);
        let url = fields.take("url", parse_url);
        let file = fields.take("file", parse_path);
        let status = fields.take("status", |value| {
            let text = text(value)?;
            let status = text.parse().ok().filter(|status| (100..600).contains(status));
            status
                .ok_or_else(|| format!("{text:?} is not a valid HTTP status; use for example 200"))
        });
        let content = ContentCondition {
            contains: fields.text("contains"),
            field: fields.take("field", parse_pointer),
            equals: fields.text("equals"),
        };
        let interval = fields.take("every", |value| {
            let text = text(value)?;
            let interval = GoDuration::parse(&text)?.as_millis();
            match interval >= MIN_INTERVAL_MS {
                true => Ok(interval),
                false => Err(format!("{text} is too short: the minimum is 1s")),
            }
        });
        let deadline = fields.take("deadline", time);
        let needs = |field, required: &[&str]| {
            let is_alone =
                fields.has(field) && !required.iter().any(|required| fields.has(required));
            is_alone.then(|| {
                FieldError::new(field, format!("can only be used with {}", required.join(" or ")))
            })
        };
        let misplaced = [
            needs("status", &["url"]),
            needs("contains", &["url", "file"]),
            needs("field", &["url", "file"]),
            needs("equals", &["field"]),
            needs("every", &["url", "file"]),
        ];
        misplaced.into_iter().flatten().for_each(|error| fields.add_error(error));
        fields.end()?;
        let condition = match (until, url, file) {
            (Some(when), ..) => WaitCondition::Time(when),
            (_, Some(url), _) => WaitCondition::Response { url, status, content },
            (.., Some(path)) => WaitCondition::File { path, content },
            _ => return Ok(None),
        };
        Ok(Some(WaitOptions {
            condition,
            interval: interval.unwrap_or(DEFAULT_INTERVAL_MS),
            deadline,
        }))
    }

    /// The time at which the task fails if the condition is still not met. `start` is the time when
    /// the task started.
    pub fn deadline(&self, start: Time) -> Option<Time> {
        self.deadline.map(|deadline| deadline.to_time(start))
    }
}

fn parse_url(value: &Value) -> Result<Url, String> {
    let text = text(value)?;
    let url = Url::parse(&text).map_err(|error| format!("invalid URL: {error}"))?;
    match url.scheme() {
        // The URL is visible to everyone who can see the run.
        _ if url.password().is_some() => Err("the URL must not contain a password".to_owned()),
        "http" | "https" => Ok(url),
        other => Err(format!("unsupported URL scheme {other}: use https or http")),
    }
}

fn parse_path(value: &Value) -> Result<PathBuf, String> {
    let path = PathBuf::from(text(value)?);
    let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
    match is_inside && !path.as_os_str().is_empty() {
        true => Ok(path),
        false => {
            Err("must be a relative path in the task's workspace, for example out/ready.txt"
                .to_owned())
        }
    }
}

fn parse_pointer(value: &Value) -> Result<String, String> {
    let text = text(value)?;
    match text.starts_with('/') {
        true => Ok(text),
        false => Err(format!("{text:?} is not a JSON pointer; use for example /status/phase")),
    }
}

/// Whether an HTTP status is the expected one. `None` accepts all statuses from 200 to 299.
pub fn is_expected_status(expected: Option<u16>, status: u16) -> bool {
    expected.map_or((200..300).contains(&status), |expected| expected == status)
}

impl ContentCondition {
    /// Returns whether no conditions are set, in which case any content matches.
    pub fn accepts_all(&self) -> bool {
        *self == ContentCondition::default()
    }

    /// Checks whether a response or a file has the expected content. Returns the value of the
    /// requested JSON field, if there is one.
    ///
    /// # Errors
    /// Returns the condition that is not met. The message contains no part of the content, because
    /// it could be confidential.
    pub fn check(&self, body: &str) -> Result<Option<String>, String> {
        if self.contains.as_ref().is_some_and(|expected| !body.contains(expected)) {
            return Err("without the expected text".to_owned());
        }
        let Some(field) = &self.field else { return Ok(None) };
        let json: Value =
            serde_json::from_str(body).map_err(|_| "that is not valid JSON".to_owned())?;
        let value = json.pointer(field).filter(|value| !value.is_null());
        let value = value.ok_or_else(|| format!("without the field {field}"))?;
        let value = text(value).unwrap_or_else(|_| value.to_string());
        match &self.equals {
            Some(expected) if *expected != value => Err(format!("with another value in {field}")),
            _ => Ok(Some(value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(fields: &Value) -> Result<Option<WaitOptions>, Vec<String>> {
        let task_fields =
            TaskFields::from_custom_run(&json!({"spec": {"customSpec": {"spec": fields}}}));
        WaitOptions::parse(&task_fields).map_err(|errors| {
            errors.into_iter().map(|it| format!("{}: {}", it.field, it.message)).collect()
        })
    }

    #[test]
    fn a_task_has_exactly_one_condition() {
        let wait = parse(&json!({"until": "10m", "deadline": "1h"})).unwrap().unwrap();
        assert_eq!(wait.condition, WaitCondition::Time(TaskTime::After(600_000)));
        assert_eq!(wait.deadline(Time(0)), Some(Time(3_600_000)));
        for (fields, error) in [
            (json!({}), ": the condition is missing"),
            (
                json!({"until": "1m", "url": "http://a/"}),
                "url: only one condition is allowed, not until and url",
            ),
            (json!({"url": "ftp://a/"}), "url: unsupported URL scheme ftp: use https or http"),
            (json!({"url": "http://u:p@a/"}), "url: the URL must not contain a password"),
            (
                json!({"file": "../x"}),
                "file: must be a relative path in the task's workspace, for example out/ready.txt",
            ),
            (
                json!({"file": "/etc/passwd"}),
                "file: must be a relative path in the task's workspace, for example out/ready.txt",
            ),
            (json!({"until": "1m", "status": 200}), "status: can only be used with url"),
            (
                json!({"url": "http://a/", "status": 20}),
                "status: \"20\" is not a valid HTTP status; use for example 200",
            ),
            (json!({"url": "http://a/", "equals": "x"}), "equals: can only be used with field"),
            (
                json!({"url": "http://a/", "field": "x"}),
                "field: \"x\" is not a JSON pointer; use for example /status/phase",
            ),
            (
                json!({"url": "http://a/", "every": "1ms"}),
                "every: 1ms is too short: the minimum is 1s",
            ),
        ] {
            assert_eq!(parse(&fields).unwrap_err()[0], error, "{fields}");
        }
    }

    #[test]
    fn the_content_of_a_response_is_checked() {
        let content = |fields: Value| match parse(&fields).unwrap().unwrap().condition {
            WaitCondition::Response { content, .. } => content,
            other => panic!("{other:?}"),
        };
        let body = r#"{"status":{"phase":"Ready","tries":3}}"#;
        let with = |more: Value| {
            let mut fields = json!({"url": "http://a/"});
            fields.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            content(fields).check(body)
        };
        assert_eq!(with(json!({})), Ok(None));
        assert_eq!(with(json!({"contains": "Ready"})), Ok(None));
        assert_eq!(with(json!({"contains": "Gone"})), Err("without the expected text".into()));
        assert_eq!(with(json!({"field": "/status/tries", "equals": 3})), Ok(Some("3".into())));
        assert_eq!(with(json!({"field": "/status/phase"})), Ok(Some("Ready".into())));
        assert!(with(json!({"field": "/status/phase", "equals": "Done"})).is_err());
        assert!(with(json!({"field": "/nothing"})).is_err());
        assert!(
            is_expected_status(None, 204)
                && !is_expected_status(None, 301)
                && is_expected_status(Some(404), 404)
        );
    }
}
