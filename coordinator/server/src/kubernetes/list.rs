//! Handles `list` requests. A long list is read and sent in parts, so that it is never in memory as
//! a whole.

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use tenon_fault::Fault;
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::{Status, table};
use tenon_service::{blocking, is_definition};

use super::errors::Result;
use super::read::{ListPage, ObjectSelection, read_definitions_page, read_page, to_api_version};
use super::responses::{self, current_time};
use super::{KubernetesCall, KubernetesState, helm};

/// Writes the JSON of a list. Its metadata comes last, because it contains the token for the next
/// request.
struct ListWriter {
    state: KubernetesState,
    wanted: ObjectSelection,
    format: ResponseFormat,
    /// The number of items after which the list ends, or `None` if the client wants all.
    limit: Option<usize>,
    /// The number of items so far.
    count: usize,
    /// The token for the next part.
    next: String,
}

/// Handles a `list` request.
pub async fn handle_list(
    call: KubernetesCall,
    wanted: ObjectSelection,
    format: ResponseFormat,
) -> Result<Response> {
    call.refresh().await?;
    let parameter = |name: &str| {
        let found = call.parameters.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value.as_str())
    };
    // A limit of 0 means that there is no limit.
    let limit = parameter("limit").parse::<usize>().ok().filter(|limit| *limit > 0);
    let (state, next) = (call.state.clone(), parameter("continue").to_owned());
    let warnings = helm::hidden_releases_warning(&call, wanted.kind.kind, &wanted.namespace);
    let writer = ListWriter { state, wanted, format, limit, count: 0, next };
    let first = blocking(move || Ok(writer.write_first_part()));
    let (first, writer) = call.state.api.before_deadline(&call.context, first).await??;
    if writer.is_none() {
        return Ok(responses::add_warnings(responses::json(StatusCode::OK, first), &warnings));
    }
    // An error aborts the response, so that the client cannot mistake it for a complete list.
    let rest = stream::try_unfold(writer, async |writer| {
        let Some(writer) = writer else { return Ok(None) };
        blocking(move || {
            let page = writer.read_part().map_err(|error| Fault::internal(error.code()))?;
            Ok(Some(writer.write_items(Vec::new(), &page)))
        })
        .await
    });
    Ok(responses::json(StatusCode::OK, Body::from_stream(stream::iter([Ok(first)]).chain(rest))))
}

impl ListWriter {
    fn read_part(&self) -> Result<ListPage> {
        let limit = self.limit.map(|limit| limit - self.count);
        if is_definition(self.wanted.kind.kind) {
            return read_definitions_page(&self.state.cache, &self.wanted, limit, &self.next);
        }
        let (node, index) = (&self.state.api.node, &self.state.api.search_index);
        let mut page = read_page(node, index, &self.state.cache, &self.wanted, limit, &self.next)?;
        if self.format == ResponseFormat::Json {
            for item in &mut page.items {
                *item = helm::with_release(node, &self.wanted.caller, item.clone())?;
            }
        }
        Ok(page)
    }

    fn write_first_part(self) -> Result<(Bytes, Option<ListWriter>)> {
        let page = self.read_part()?;
        let (kind, options) = (self.wanted.kind, &self.wanted.options);
        if let Some(requested) = options.resource_version
            && (requested > page.version || options.is_exact && requested != page.version)
        {
            return Err(Status::expired(requested, page.version).into());
        }
        let list = |name: String, api: String| (json!({"kind": name, "apiVersion": api}), "items");
        let (mut fields, items) = match self.format {
            ResponseFormat::Json => list(format!("{}List", kind.kind), kind.api_version()),
            ResponseFormat::Metadata(version) => {
                list("PartialObjectMetadataList".to_owned(), format!("meta.k8s.io/{version}"))
            }
            ResponseFormat::Table(style) => {
                (table::table(kind, [], "", style, current_time()), "rows")
            }
        };
        if let Some(fields) = fields.as_object_mut() {
            fields.retain(|name, _| name != items && name != "metadata");
        }
        let mut text = fields.to_string();
        text.pop();
        Ok(self.write_items(format!("{text},\"{items}\":[").into_bytes(), &page))
    }

    /// Appends the items of a page to `text`. Also returns the writer, unless the list has ended.
    fn write_items(mut self, mut text: Vec<u8>, page: &ListPage) -> (Bytes, Option<ListWriter>) {
        for object in &page.items {
            if self.count > 0 {
                text.push(b',');
            }
            self.count += 1;
            self.write_item(&mut text, &object.value());
        }
        self.next.clone_from(&page.next);
        if !self.next.is_empty() && self.limit.is_none_or(|limit| self.count < limit) {
            return (text.into(), Some(self));
        }
        let mut metadata = json!({"resourceVersion": page.version.to_string()});
        if !self.next.is_empty() {
            metadata["continue"] = self.next.into();
        }
        text.extend_from_slice(format!("],\"metadata\":{metadata}}}").as_bytes());
        (text.into(), None)
    }

    fn write_item(&self, text: &mut Vec<u8>, stored: &Value) {
        let kind = self.wanted.kind;
        let is_stored_version = std::ptr::eq(kind, kind.stored_version());
        let converted = (!is_stored_version).then(|| to_api_version(kind, stored));
        let object = converted.as_ref().unwrap_or(stored);
        let reduced = match self.format {
            ResponseFormat::Json => None,
            ResponseFormat::Metadata(version) => Some(table::metadata_only(object, version)),
            ResponseFormat::Table(style) => {
                Some(table::create_row(kind, object, style, current_time()))
            }
        };
        serde_json::to_writer(text, reduced.as_ref().unwrap_or(object))
            .expect("a vector accepts all bytes, and a value is always valid JSON");
    }
}
