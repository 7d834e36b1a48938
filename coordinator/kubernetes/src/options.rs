//! Query parameters and option objects of requests. Unknown parameters are ignored, as in
//! Kubernetes.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_labels::LabelSelector;

use crate::selector::{FieldSelector, parse_label_selector};
use crate::status::{Status, StatusCause};
use crate::table::IncludedObject;
use crate::version::ResourceVersion;

/// The options of a list or watch request.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Whether the request is a watch.
    pub watch: bool,
    /// Selects objects by their labels.
    pub labels: LabelSelector,
    /// Selects objects by their fields.
    pub fields: FieldSelector,
    /// For a list, the minimum resource version. For a watch, the version to start after. If
    /// `None`, any version is allowed, and a watch starts by sending the existing objects.
    pub resource_version: Option<ResourceVersion>,
    /// Whether a list must match the requested resource version exactly. The server can only serve
    /// the latest version.
    pub is_exact: bool,
    /// Whether a watch starts by sending the existing objects, followed by an annotated bookmark
    /// event.
    pub send_initial_events: bool,
    /// Whether a watch sends bookmarks, which are events that only contain the current version.
    pub bookmarks: bool,
    /// The duration of a watch in seconds.
    pub timeout_seconds: Option<u32>,
    /// The part of each object that the response includes if the client requests a table.
    pub include: IncludedObject,
}

/// Query parameters as pairs of name and value.
#[derive(Clone, Copy)]
struct Parameters<'a>(&'a [(String, String)]);

impl<'a> Parameters<'a> {
    fn text(self, name: &str) -> &'a str {
        self.0.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Whether the parameter is present with a value other than `0` and `false`.
    fn is_set(self, name: &str) -> bool {
        let value = self.0.iter().find(|(known, _)| known == name);
        value.is_some_and(|(_, value)| !["0", "false"].contains(&&**value))
    }

    fn number(self, name: &str) -> Result<Option<u64>, Status> {
        match self.text(name) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                Status::bad_request(format!(
                    "{name}: Invalid value: {text:?}: must be a non-negative integer"
                ))
            }),
        }
    }

    fn dry_run(self) -> Result<bool, Status> {
        dry_run(self.0.iter().filter(|(name, _)| name == "dryRun").map(|(_, value)| value.as_str()))
    }
}

fn dry_run<'a>(values: impl Iterator<Item = &'a str>) -> Result<bool, Status> {
    let mut is_dry = false;
    for value in values.filter(|value| !value.is_empty()) {
        if value != "All" {
            let message =
                format!("dryRun: Unsupported value: {value:?}: supported values: \"All\"");
            return Err(Status::bad_request(message));
        }
        is_dry = true;
    }
    Ok(is_dry)
}

impl ListOptions {
    /// Parses the percent-decoded query parameters of a request.
    pub fn read(parameters: &[(String, String)]) -> Result<Self, Status> {
        let parameters = Parameters(parameters);
        let watch = parameters.is_set("watch");
        let resource_version = ResourceVersion::parse(parameters.text("resourceVersion"))?;
        let send_initial_events = watch && parameters.is_set("sendInitialEvents");
        let timeout = parameters.number("timeoutSeconds")?.filter(|seconds| *seconds > 0);
        let is_exact = match parameters.text("resourceVersionMatch") {
            "" | "NotOlderThan" => false,
            "Exact" if !watch && resource_version.is_some() => true,
            "Exact" => {
                let message = "resourceVersionMatch: Forbidden: \"Exact\" requires a list request with a resourceVersion other than 0";
                return Err(Status::bad_request(message));
            }
            other => {
                let message = format!(
                    "resourceVersionMatch: Unsupported value: {other:?}: supported values: \"Exact\", \"NotOlderThan\""
                );
                return Err(Status::bad_request(message));
            }
        };
        Ok(ListOptions {
            watch,
            labels: parse_label_selector(parameters.text("labelSelector"))?,
            fields: FieldSelector::parse(parameters.text("fieldSelector"))?,
            resource_version,
            is_exact,
            send_initial_events,
            bookmarks: parameters.is_set("allowWatchBookmarks"),
            timeout_seconds: timeout.map(|seconds| u32::try_from(seconds).unwrap_or(u32::MAX)),
            include: IncludedObject::parse(parameters.text("includeObject"))?,
        })
    }
}

/// How the server handles unknown fields in an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldValidation {
    /// The request fails.
    Strict,
    /// The response contains a warning for each field.
    #[default]
    Warn,
    /// The fields are ignored without a warning.
    Ignore,
}

/// The options of a create, update or patch request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOptions {
    /// Whether the server only validates the object and does not store it.
    pub dry_run: bool,
    /// How the server handles unknown fields.
    pub field_validation: FieldValidation,
    /// Whether a server-side apply may change the fields of other managers.
    pub force: bool,
}

impl WriteOptions {
    /// Parses the percent-decoded query parameters of a request.
    pub fn read(parameters: &[(String, String)]) -> Result<Self, Status> {
        let parameters = Parameters(parameters);
        let field_validation = match parameters.text("fieldValidation") {
            "" | "Warn" => FieldValidation::Warn,
            "Strict" => FieldValidation::Strict,
            "Ignore" => FieldValidation::Ignore,
            other => {
                let message = format!(
                    "fieldValidation: Unsupported value: {other:?}: supported values: \"\", \"Ignore\", \"Strict\", \"Warn\""
                );
                return Err(Status::bad_request(message));
            }
        };
        let force = parameters.is_set("force");
        Ok(WriteOptions { dry_run: parameters.dry_run()?, field_validation, force })
    }
}

/// Maximum length of the name of a field manager in bytes. Kubernetes has the same limit.
const MAX_FIELD_MANAGER_BYTES: usize = 128;

/// Returns the name under which a client owns the fields that it writes. As in Kubernetes, the
/// default is the product in the header `User-Agent`. May be empty.
pub fn field_manager(parameters: &[(String, String)], user_agent: &str) -> Result<String, Status> {
    let name = Parameters(parameters).text("fieldManager");
    if name.is_empty() {
        let product = user_agent.split('/').next().unwrap_or(user_agent);
        return Ok(product[..product.floor_char_boundary(MAX_FIELD_MANAGER_BYTES)].to_owned());
    }
    if name.len() > MAX_FIELD_MANAGER_BYTES {
        return Err(Status::bad_request(format!(
            "fieldManager: Too long: may not be more than {MAX_FIELD_MANAGER_BYTES} bytes"
        )));
    }
    Ok(name.to_owned())
}

/// The options of a delete request. The field `propagationPolicy` is ignored: clients cannot choose
/// how dependent objects are deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Whether the server only checks the request and does not delete the object.
    pub dry_run: bool,
    /// The expected UID of the object. If it is empty, any UID is accepted.
    pub uid: String,
    /// The expected resource version of the object. If it is empty, any version is accepted.
    pub resource_version: String,
}

impl DeleteOptions {
    /// Parses the query parameters and the optional body of a request.
    pub fn read(parameters: &[(String, String)], body: Option<&Value>) -> Result<Self, Status> {
        let body = body.unwrap_or(&Value::Null);
        let precondition = |name| {
            let value = body["preconditions"][name].as_str();
            value.unwrap_or_default().to_owned()
        };
        let in_body = body["dryRun"].as_array().into_iter().flatten();
        let in_body = dry_run(in_body.map(|value| value.as_str().unwrap_or("?")))?;
        Ok(DeleteOptions {
            dry_run: Parameters(parameters).dry_run()? || in_body,
            uid: precondition("uid"),
            resource_version: precondition("resourceVersion"),
        })
    }
}

/// The options of a request for the output of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// The name of the container. May be empty.
    pub container: String,
    /// Whether the response also contains future output, until the container has ended.
    pub follow: bool,
    /// Whether each line begins with its time.
    pub timestamps: bool,
    /// The maximum age of the lines in seconds.
    pub since_seconds: Option<u64>,
    /// Only log lines from this time onwards are returned.
    pub since: Option<Timestamp>,
    /// The maximum number of lines, counted from the end.
    pub tail_lines: Option<u64>,
    /// The maximum size of the response in bytes.
    pub limit_bytes: Option<u64>,
}

impl LogOptions {
    /// Parses the percent-decoded query parameters of a request.
    pub fn read(parameters: &[(String, String)]) -> Result<Self, Status> {
        let parameters = Parameters(parameters);
        let container = parameters.text("container").to_owned();
        if parameters.is_set("previous") {
            let message = format!(
                "previous terminated container {container:?} not found: steps are not restarted; each retry of a TaskRun has its own pod"
            );
            return Err(Status::bad_request(message));
        }
        let since = match parameters.text("sinceTime") {
            "" => None,
            text => Some(text.parse::<Timestamp>().map_err(|_| {
                Status::bad_request(format!(
                    "sinceTime: Invalid value: {text:?}: must be a time in the format of RFC 3339"
                ))
            })?),
        };
        let options = LogOptions {
            container,
            follow: parameters.is_set("follow"),
            timestamps: parameters.is_set("timestamps"),
            since_seconds: parameters.number("sinceSeconds")?,
            since,
            tail_lines: parameters.number("tailLines")?,
            limit_bytes: parameters.number("limitBytes")?,
        };
        let mut causes = Vec::new();
        if options.since.is_some() && options.since_seconds.is_some() {
            let message = "at most one of `sinceTime` or `sinceSeconds` may be specified";
            causes.push(StatusCause::forbidden("sinceSeconds", message));
        }
        for (field, number) in
            [("sinceSeconds", options.since_seconds), ("limitBytes", options.limit_bytes)]
        {
            if number == Some(0) {
                causes.push(StatusCause::invalid(field, &0.into(), "must be greater than 0"));
            }
        }
        match causes.is_empty() {
            true => Ok(options),
            false => Err(Status::invalid_options("PodLogOptions", causes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parameters(text: &str) -> Vec<(String, String)> {
        let pairs = text.split('&').filter(|part| !part.is_empty());
        pairs
            .map(|part| part.split_once('=').unwrap_or((part, "")))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    #[test]
    fn options_of_lists_and_watches_are_parsed() {
        let read = |text| ListOptions::read(&parameters(text));
        let wait = read("watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&timeoutSeconds=30").unwrap();
        assert!(wait.watch && wait.send_initial_events && wait.bookmarks && !wait.is_exact);
        assert_eq!((wait.timeout_seconds, wait.resource_version), (Some(30), None));
        assert!(!read("watch=0").unwrap().watch && read("watch").unwrap().watch);
        assert!(read("resourceVersion=5&resourceVersionMatch=Exact").unwrap().is_exact);
        assert_eq!(read("includeObject=Object&limit=500").unwrap().include, IncludedObject::Object);
        for wrong in [
            "resourceVersion=x",
            "resourceVersionMatch=Exact",
            "resourceVersionMatch=x",
            "timeoutSeconds=-1",
            "labelSelector=a in",
            "includeObject=x",
        ] {
            assert_eq!(read(wrong).unwrap_err().code, 400, "{wrong}");
        }
    }

    #[test]
    fn options_of_writes_and_deletes_are_parsed() {
        let strict = WriteOptions::read(&parameters("dryRun=All&fieldValidation=Strict")).unwrap();
        assert_eq!(
            strict,
            WriteOptions { dry_run: true, field_validation: FieldValidation::Strict, force: false }
        );
        assert!(WriteOptions::read(&parameters("dryRun=Some")).is_err());
        assert!(WriteOptions::read(&parameters("fieldValidation=strict")).is_err());
        let body = json!({"propagationPolicy": "Background", "dryRun": ["All"], "preconditions": {"uid": "u"}});
        let options = DeleteOptions::read(&[], Some(&body)).unwrap();
        assert_eq!(
            (options.dry_run, options.uid.as_str(), options.resource_version.as_str()),
            (true, "u", "")
        );
        assert_eq!(
            DeleteOptions::read(&parameters("gracePeriodSeconds=1"), None),
            Ok(DeleteOptions::default())
        );
    }

    #[test]
    fn options_of_log_requests_are_parsed() {
        let read = |text| LogOptions::read(&parameters(text));
        let some = read("container=step-a&follow=true&timestamps=true&tailLines=0&sinceSeconds=10")
            .unwrap();
        assert!(some.follow && some.timestamps);
        assert_eq!((some.tail_lines, some.since_seconds), (Some(0), Some(10)));
        for (wrong, code) in [
            ("previous=true", 400),
            ("sinceTime=yesterday", 400),
            ("tailLines=-1", 400),
            ("limitBytes=0", 422),
            ("sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z", 422),
        ] {
            assert_eq!(read(wrong).unwrap_err().code, code, "{wrong}");
        }
    }
}
