//! The HTTP routes of Tekton Results, below `/apis/results.tekton.dev/v1alpha2`.

use axum::body::Body;
use axum::response::Response;
use futures_util::stream;
use tenon_fault::Result;
use tenon_proto::tekton::results::v1alpha2::{
    ListRecordsRequest, ListResultsRequest, RecordListSummaryRequest,
};

use super::{ApiCall, content, json};
use crate::results::{Mask, PartialResponse, read_only};

impl ApiCall {
    /// Returns the name of the requested resource, such as `NAMESPACE/results/UID`, from the
    /// variables in the URL path.
    fn resource(&mut self, collection: &str) -> String {
        let mut part = |name: &str| self.path.remove(name).unwrap_or_default();
        let (namespace, result, record) = (part("namespace"), part("result"), part("record"));
        let mut name = namespace;
        for (collection, uid) in [("results", result), (collection, record)] {
            if !uid.is_empty() {
                name += &format!("/{collection}/{uid}");
            }
        }
        name
    }

    fn mask(&mut self) -> Result<Mask> {
        Mask::new(&self.query.text("fields")?)
    }

    fn list(&mut self) -> Result<ListRecordsRequest> {
        Ok(ListRecordsRequest {
            parent: self.resource(""),
            filter: self.query.text("filter")?,
            page_size: self.query.number("page_size")?.unwrap_or_default(),
            page_token: self.query.text("page_token")?,
            order_by: self.query.text("order_by")?,
        })
    }
}

fn partial_response<T: PartialResponse + serde::Serialize>(mut answer: T, mask: &Mask) -> Response {
    answer.retain_fields(mask);
    json(&answer)
}

pub async fn list_results(mut call: ApiCall) -> Result<Response> {
    let (mask, list) = (call.mask()?, call.list()?);
    let ListRecordsRequest { parent, filter, page_size, page_token, order_by } = list;
    let request = ListResultsRequest { parent, filter, page_size, page_token, order_by };
    Ok(partial_response(call.api.list_results(request, call.context).await?, &mask))
}

pub async fn get_result(mut call: ApiCall) -> Result<Response> {
    let (mask, name) = (call.mask()?, call.resource(""));
    Ok(partial_response(call.api.get_result(&name, call.context).await?, &mask))
}

pub async fn delete_result(mut call: ApiCall) -> Result<Response> {
    let name = call.resource("");
    call.api.delete_result(&name, call.context).await?;
    Ok(json(&serde_json::json!({})))
}

pub async fn list_records(mut call: ApiCall) -> Result<Response> {
    let (mask, request) = (call.mask()?, call.list()?);
    Ok(partial_response(call.api.list_records(request, call.context).await?, &mask))
}

pub async fn get_record(mut call: ApiCall) -> Result<Response> {
    let (mask, name) = (call.mask()?, call.resource("records"));
    Ok(partial_response(call.api.get_record(&name, call.context).await?, &mask))
}

pub async fn summary(mut call: ApiCall) -> Result<Response> {
    let request = RecordListSummaryRequest {
        parent: call.resource(""),
        summary: call.query.text("summary")?,
        filter: call.query.text("filter")?,
        group_by: call.query.text("group_by")?,
        order_by: call.query.text("order_by")?,
    };
    Ok(json(&call.api.summarise_records(request, call.context).await?))
}

pub async fn list_logs(mut call: ApiCall) -> Result<Response> {
    let (mask, request) = (call.mask()?, call.list()?);
    Ok(partial_response(call.api.list_logs(request, call.context).await?, &mask))
}

pub async fn get_log(mut call: ApiCall) -> Result<Response> {
    let name = call.resource("logs");
    let output = call.api.get_log(&name, call.context).await?;
    let pieces = stream::try_unfold(output, |mut output| async move {
        let piece = output.next().await.map_err(axum::Error::new)?;
        Ok::<_, axum::Error>(piece.map(|piece| (piece, output)))
    });
    Ok(content("text/plain; charset=utf-8", Body::from_stream(pieces)))
}

/// Rejects write requests to the Tekton Results API, whose results and records are read-only.
pub async fn reject_write(_: ApiCall) -> Result<Response> {
    Err(read_only())
}
