//! The HTTP routes that start a run, and the route that returns its objects as YAML.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{
    GetRunObjectsRequest, ParamValue, RerunRunRequest, SubmitRequest, WorkspaceSource,
};

use super::body::{self, ContentType};
use super::{ApiCall, content, json};

/// The factor by which a manifest can grow when it is sent as a JSON string, in which quotes and
/// newlines are escaped.
const JSON_ESCAPE_FACTOR: usize = 2;

impl ApiCall {
    /// Returns the idempotency key of a request, which can be in a header or in the body. Fails if
    /// both contain a key and the keys differ.
    fn idempotency_key(&self, in_body: Option<String>) -> Result<Option<String>> {
        let Some(header) = self.parts.headers.get("idempotency-key") else { return Ok(in_body) };
        let header = header.to_str().unwrap_or_default().to_owned();
        match in_body {
            Some(body) if body != header => {
                let message = "the header Idempotency-Key and the request body contain different \
                               keys";
                Err(Fault::new(codes::INVALID_IDEMPOTENCY_KEY, message).field("idempotencyKey"))
            }
            _ => Ok(Some(header)),
        }
    }
}

pub async fn submit(mut call: ApiCall) -> Result<Response> {
    let kind = body::content_type(&call.parts.headers)?;
    let limit = JSON_ESCAPE_FACTOR * call.api.limits.manifest_bytes;
    let body = body::read(std::mem::take(&mut call.body), limit, call.context.deadline).await?;
    let mut request = match kind {
        ContentType::Json => {
            if !call.parts.uri.query().unwrap_or_default().is_empty() {
                let message = "query parameters are only allowed with a YAML body; add these \
                               values to the JSON body";
                return Err(Fault::new(codes::INVALID_PARAMETER, message));
            }
            body::json::<SubmitRequest>(&body)?
        }
        ContentType::Yaml => {
            let manifest = String::from_utf8(body.into()).map_err(|error| {
                let valid = error.utf8_error().valid_up_to();
                let message = format!(
                    "the manifest is not valid UTF-8 text; the first invalid byte is at position \
                     {valid}"
                );
                Fault::new(codes::INVALID_MANIFEST, message)
            })?;
            parse_query(&mut call, manifest)?
        }
    };
    request.idempotency_key = call.idempotency_key(request.idempotency_key)?;
    if request.traceparent.is_none() {
        let header = call.parts.headers.get("traceparent");
        request.traceparent = header.and_then(|text| text.to_str().ok()).map(str::to_owned);
        // A list may be split into several headers.
        let headers = call.parts.headers.get_all("tracestate").iter();
        let parts: Vec<&str> = headers.filter_map(|text| text.to_str().ok()).collect();
        if request.tracestate.is_none() && !parts.is_empty() {
            request.tracestate = Some(parts.join(","));
        }
    }
    let answer = call.api.submit(request, call.context).await?;
    let status = if answer.replayed { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, json(&answer)).into_response())
}

fn parse_query(call: &mut ApiCall, manifest: String) -> Result<SubmitRequest> {
    let query = &mut call.query;
    let param = |(name, value)| ParamValue { name, value };
    let workspace = |(name, source)| WorkspaceSource { name, source };
    Ok(SubmitRequest {
        manifest,
        run: query.number("run")?,
        pipeline: query.optional("pipeline")?,
        task: query.optional("task")?,
        params: query.pairs("param")?.into_iter().map(param).collect(),
        workspaces: query.pairs("workspace")?.into_iter().map(workspace).collect(),
        namespace: query.text("namespace")?,
        timeout: query.optional("timeout")?,
        parallel: query.number("parallel")?,
        cache: query.optional("cache")?,
        record_hosts: None,
        feature_flags: query.pairs("featureFlag")?.into_iter().collect(),
        idempotency_key: None,
        files: Vec::new(),
        traceparent: None,
        tracestate: None,
        resolved: Vec::new(),
        backend: query.optional("backend")?,
    })
}

pub async fn objects(mut call: ApiCall) -> Result<Response> {
    let request = GetRunObjectsRequest { id: call.path.remove("id").unwrap_or_default() };
    let objects = call.api.get_run_objects(request, call.context).await?;
    Ok(content("application/yaml", objects.yaml))
}

pub async fn rerun(mut call: ApiCall) -> Result<Response> {
    let mut request = call.json::<RerunRunRequest>().await?;
    call.set_from_path("id", &mut request.id)?;
    request.idempotency_key = call.idempotency_key(request.idempotency_key)?;
    let answer = call.api.rerun_run(request, call.context).await?;
    let status = if answer.replayed { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, json(&answer)).into_response())
}
