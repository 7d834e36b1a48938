//! The events of a watch. The server sends each event as a line of JSON or as a WebSocket frame.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::accept::ResponseFormat;
use crate::kinds::ResourceKind;
use crate::status::Status;
use crate::table::{metadata_only, watch_event_table};
use crate::version::ResourceVersion;

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEventType {
    /// The object was created, or has started to match the selector.
    Added,
    /// The object was changed.
    Modified,
    /// The object was deleted, or does not match the selector anymore. The event contains its last
    /// state.
    Deleted,
}

/// Creates the events of one watch.
#[derive(Clone, Debug)]
pub struct WatchEventWriter {
    kind: &'static ResourceKind,
    format: ResponseFormat,
    /// Whether the table's column definitions were already sent in an earlier watch event.
    has_sent_columns: bool,
}

impl WatchEventWriter {
    /// Starts a watch for objects of `kind`.
    pub fn new(kind: &'static ResourceKind, format: ResponseFormat) -> Self {
        WatchEventWriter { kind, format, has_sent_columns: false }
    }

    /// Creates the event for a changed object.
    pub fn change(&mut self, change: WatchEventType, object: &Value, now: Timestamp) -> Value {
        let name = match change {
            WatchEventType::Added => "ADDED",
            WatchEventType::Modified => "MODIFIED",
            WatchEventType::Deleted => "DELETED",
        };
        let object = match self.format {
            ResponseFormat::Json => object.clone(),
            ResponseFormat::Metadata(version) => metadata_only(object, version),
            ResponseFormat::Table(style) => {
                let is_first = !std::mem::replace(&mut self.has_sent_columns, true);
                watch_event_table(self.kind, object, style, now, is_first)
            }
        };
        json!({"type": name, "object": object})
    }

    /// Creates a bookmark event, which tells the client that it has received all changes up to
    /// `version`.
    ///
    /// Set `ends_initial` to mark the end of the initial objects. Clients that requested them wait
    /// for this marker.
    pub fn bookmark(&mut self, version: ResourceVersion, ends_initial: bool) -> Value {
        let mut metadata = json!({"resourceVersion": version.to_string()});
        if ends_initial {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = json!({"metadata": metadata});
        let object = match self.format {
            ResponseFormat::Json => json!({
                "kind": self.kind.kind,
                "apiVersion": self.kind.api_version(),
                "metadata": metadata,
            }),
            ResponseFormat::Metadata(version) => metadata_only(&object, version),
            ResponseFormat::Table(style) => json!({
                "kind": "Table",
                "apiVersion": format!("meta.k8s.io/{}", style.version),
                "metadata": {"resourceVersion": version.to_string()},
                "columnDefinitions": null,
                "rows": [{"cells": [], "object": metadata_only(&object, style.version)}],
            }),
        };
        json!({"type": "BOOKMARK", "object": object})
    }

    /// Creates the last event of a watch that ends because of an error.
    pub fn error(status: &Status) -> Value {
        json!({"type": "ERROR", "object": status.to_json()})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;
    use crate::table::{IncludedObject, TableFormat};

    #[test]
    fn only_the_first_table_contains_column_definitions() {
        let kind = kinds::find("tekton.dev", "v1", "taskruns").unwrap();
        let style = TableFormat { version: "v1", include: IncludedObject::Metadata };
        let mut watch = WatchEventWriter::new(kind, ResponseFormat::Table(style));
        let run = json!({"metadata": {"name": "a", "resourceVersion": "5"}, "spec": {}});
        let now = Timestamp::UNIX_EPOCH;
        let first = watch.change(WatchEventType::Added, &run, now);
        assert_eq!((&first["type"], &first["object"]["kind"]), (&"ADDED".into(), &"Table".into()));
        assert_eq!(first["object"]["metadata"]["resourceVersion"], "5");
        assert_eq!(first["object"]["columnDefinitions"].as_array().unwrap().len(), 5);
        let next = watch.change(WatchEventType::Deleted, &run, now);
        assert!(next["object"]["columnDefinitions"].is_null() && next["type"] == "DELETED");
        assert!(next["object"]["rows"][0]["object"].get("spec").is_none());
    }

    #[test]
    fn a_bookmark_marks_the_end_of_the_initial_objects() {
        let kind = kinds::find("tekton.dev", "v1", "taskruns").unwrap();
        let mut watch = WatchEventWriter::new(kind, ResponseFormat::Json);
        let version = ResourceVersion::complete(1);
        let object = json!({
            "kind": "TaskRun", "apiVersion": "tekton.dev/v1",
            "metadata": {"resourceVersion": "2047", "annotations": {"k8s.io/initial-events-end": "true"}},
        });
        assert_eq!(watch.bookmark(version, true), json!({"type": "BOOKMARK", "object": object}));
        assert!(watch.bookmark(version, false)["object"]["metadata"].get("annotations").is_none());
        let error = WatchEventWriter::error(&Status::expired(5, 900));
        assert_eq!((&error["type"], &error["object"]["code"]), (&"ERROR".into(), &410.into()));
    }
}
