//! Partial responses. Clients select fields with, for example,
//! `fields=records.name,records.data.value.metadata`.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::tekton::results::v1alpha2::{
    ListRecordsResponse, ListResultsResponse, Record, RecordListSummary, RecordSummary,
    Result as RunResult,
};

/// Maximum number of names in a mask. It also limits the depth, because the methods are recursive.
const MAX_NAMES: usize = 200;
/// Maximum length of a mask in bytes. Each record in a response repeats the selected names.
const MAX_BYTES: usize = 2 << 10;

/// A field mask: the response fields that a client has selected, each with a nested mask for its
/// subfields. An empty mask selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mask(BTreeMap<String, Mask>);

impl Mask {
    /// Parses the selected fields in a request, such as `records.name,records.data`.
    pub fn new(text: &str) -> Result<Mask> {
        if text.len() > MAX_BYTES || text.split([',', '.']).count() > MAX_NAMES {
            let message = format!(
                "the field mask exceeds the limit of {MAX_NAMES} names or {MAX_BYTES} bytes"
            );
            return Err(Fault::new(codes::INVALID_PARAMETER, message)
                .hint("select a parent field instead of its subfields")
                .field("fields"));
        }
        let mut paths: Vec<&str> =
            text.split(',').map(str::trim).filter(|path| !path.is_empty()).collect();
        paths.sort_unstable();
        // If a complete field is selected, paths to its subfields are redundant.
        paths.dedup_by(|path, whole| {
            path.strip_prefix(*whole).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        });
        let mut mask = Mask::default();
        for path in paths {
            path.split('.')
                .fold(&mut mask, |mask, field| mask.0.entry(field.to_owned()).or_default());
        }
        Ok(mask)
    }

    /// Returns the mask for the subfields of a field, or `None` if the client has not selected the
    /// field.
    fn field(&self, field: &str) -> Option<&Mask> {
        if self.0.is_empty() { Some(self) } else { self.0.get(field) }
    }

    /// Returns a JSON value with only the selected fields. Selected fields that do not exist become
    /// `null`.
    fn json(&self, value: &Json) -> Json {
        if self.0.is_empty() {
            return value.clone();
        }
        let wanted = self.0.iter().map(|(field, mask)| {
            (field.clone(), mask.json(value.get(field).unwrap_or(&Json::Null)))
        });
        wanted.collect::<Map<_, _>>().into()
    }
}

/// A response that supports field masks.
pub trait PartialResponse {
    /// Removes the fields that the client has not selected.
    fn retain_fields(&mut self, mask: &Mask);
}

macro_rules! clear_unselected {
    ($message:ident, $mask:ident, $($name:literal $field:ident),*) => {
        $(if $mask.field($name).is_none() {
            $message.$field = Default::default();
        })*
    };
}

fn retain_item_fields<T: PartialResponse>(items: &mut Vec<T>, mask: Option<&Mask>) {
    match mask {
        Some(mask) => items.iter_mut().for_each(|item| item.retain_fields(mask)),
        None => items.clear(),
    }
}

impl PartialResponse for Record {
    fn retain_fields(&mut self, mask: &Mask) {
        clear_unselected!(self, mask, "name" name, "id" id, "uid" uid, "etag" etag, "data" data,
            "created_time" created_time, "updated_time" updated_time, "create_time" create_time,
            "update_time" update_time);
        if let (Some(mask), Some(data)) = (mask.field("data"), &mut self.data) {
            clear_unselected!(data, mask, "type" r#type, "value" value);
            let value = mask.field("value").filter(|mask| !mask.0.is_empty());
            if let Some(mask) = value
                && let Ok(json) = serde_json::from_slice::<Json>(&data.value)
            {
                data.value = mask.json(&json).to_string().into_bytes();
            }
        }
    }
}

impl PartialResponse for RunResult {
    fn retain_fields(&mut self, mask: &Mask) {
        clear_unselected!(self, mask, "name" name, "id" id, "uid" uid, "etag" etag,
            "annotations" annotations, "created_time" created_time, "updated_time" updated_time, "create_time" create_time,
            "update_time" update_time, "summary" summary);
        if let (Some(mask), Some(summary)) = (mask.field("summary"), &mut self.summary) {
            summary.retain_fields(mask);
        }
    }
}

impl PartialResponse for RecordSummary {
    fn retain_fields(&mut self, mask: &Mask) {
        clear_unselected!(self, mask, "record" record, "type" r#type, "start_time" start_time,
            "end_time" end_time, "status" status, "annotations" annotations);
    }
}

impl PartialResponse for ListRecordsResponse {
    fn retain_fields(&mut self, mask: &Mask) {
        clear_unselected!(self, mask, "next_page_token" next_page_token);
        retain_item_fields(&mut self.records, mask.field("records"));
    }
}

impl PartialResponse for ListResultsResponse {
    fn retain_fields(&mut self, mask: &Mask) {
        clear_unselected!(self, mask, "next_page_token" next_page_token);
        retain_item_fields(&mut self.results, mask.field("results"));
    }
}

impl PartialResponse for RecordListSummary {
    fn retain_fields(&mut self, mask: &Mask) {
        clear_unselected!(self, mask, "summary" summary);
    }
}

#[cfg(test)]
mod tests {
    use tenon_proto::tekton::results::v1alpha2::Any;

    use super::*;

    #[test]
    fn only_selected_fields_are_kept() {
        let value = br#"{"metadata":{"name":"a","uid":"u"},"spec":{}}"#.to_vec();
        let record = Record {
            name: "n".to_owned(),
            etag: "e".to_owned(),
            data: Some(Any { r#type: "t".to_owned(), value }),
            ..Record::default()
        };
        let list =
            ListRecordsResponse { records: vec![record], next_page_token: "next".to_owned() };
        let kept = |fields: &str| {
            let mut list = list.clone();
            list.retain_fields(&Mask::new(fields).unwrap());
            list
        };
        assert_eq!(kept(" "), list);
        assert_eq!(kept("records.name, records, next_page_token"), list);
        let part = kept("records.name,records.data.value.metadata.name,records.data.value.status");
        let data = part.records[0].data.as_ref().unwrap();
        assert_eq!(data.value, br#"{"metadata":{"name":"a"},"status":null}"#);
        assert_eq!((&*part.records[0].name, &*part.records[0].etag, &*data.r#type), ("n", "", ""));
        assert_eq!(part.next_page_token, "");
        assert!(kept("next_page_token").records.is_empty());
    }

    #[test]
    fn deep_wide_and_long_masks_are_refused() {
        for text in ["a.".repeat(MAX_NAMES), "a,".repeat(MAX_NAMES), "a".repeat(MAX_BYTES + 1)] {
            assert_eq!(Mask::new(&text).unwrap_err().code(), "invalid/parameter");
        }
        let deepest = Mask::new(&"a.".repeat(MAX_NAMES - 1)).unwrap().json(&Json::Null);
        assert_eq!(deepest.to_string().matches('{').count(), MAX_NAMES);
    }
}
