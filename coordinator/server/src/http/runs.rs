//! The HTTP routes below `/v1/runs`.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tenon_fault::{Fault, Result};
use tenon_proto::control::v1::{
    CancelRunRequest, DecideRunRequest, ExplainRunRequest, GetRunObjectsRequest, GetRunRequest,
    ListRunWorkspacesRequest, ListRunsRequest, ParamValue, ReleaseRunRequest, RemoveRunRequest,
    RerunRunRequest, SubmitRequest, WorkspaceSource,
};

use super::body::{self, ContentType};
use super::{ApiCall, content, json};

/// The factor by which a manifest can grow when it is sent as a JSON string, in which quotes and
/// newlines are escaped.
const JSON_ESCAPE_FACTOR: usize = 2;

impl ApiCall {
    fn id(&mut self) -> String {
        self.path.remove("id").unwrap_or_default()
    }

    /// Returns the idempotency key of a request, which can be in a header or in the body. Fails if
    /// both contain a key and the keys differ.
    fn idempotency_key(&self, in_body: Option<String>) -> Result<Option<String>> {
        let Some(header) = self.parts.headers.get("idempotency-key") else { return Ok(in_body) };
        let header = header.to_str().unwrap_or_default().to_owned();
        match in_body {
            Some(body) if body != header => {
                let message = "the header Idempotency-Key and the request body contain different \
                               keys";
                Err(Fault::new("invalid/idempotency-key", message).field("idempotencyKey"))
            }
            _ => Ok(Some(header)),
        }
    }

    /// Reads the JSON body of a request that targets a run. The run ID in the body is optional, but
    /// must match the ID in the URL path if present.
    pub(super) async fn json_of_run<T: serde::de::DeserializeOwned + Default>(
        &mut self,
        id_of: fn(&mut T) -> &mut String,
    ) -> Result<T> {
        let id = self.id();
        let mut request = self.json::<T>().await?;
        let in_body = id_of(&mut request);
        if !in_body.is_empty() && *in_body != id {
            let message = "the path and the request body contain different run IDs";
            return Err(Fault::new("invalid/run-id", message).field("id"));
        }
        *in_body = id;
        Ok(request)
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
                return Err(Fault::new("invalid/parameter", message));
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
                Fault::new("invalid/manifest", message)
            })?;
            parse_query(&mut call, manifest)?
        }
    };
    request.idempotency_key = call.idempotency_key(request.idempotency_key)?;
    if request.traceparent.is_none() {
        let header = call.parts.headers.get("traceparent");
        request.traceparent = header.and_then(|text| text.to_str().ok()).map(str::to_owned);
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
        feature_flags: query.pairs("featureFlag")?.into_iter().collect(),
        idempotency_key: None,
        files: Vec::new(),
        traceparent: None,
        resolved: Vec::new(),
        backend: query.optional("backend")?,
    })
}

pub async fn list(mut call: ApiCall) -> Result<Response> {
    let query = &mut call.query;
    let request = ListRunsRequest {
        namespace: query.text("namespace")?,
        status: query.list("status"),
        kind: query.text("kind")?,
        name: query.text("name")?,
        pipeline: query.text("pipeline")?,
        labels: query.text("labels")?,
        since: query.text("since")?,
        until: query.text("until")?,
        repository: query.text("repository")?,
        branch: query.text("branch")?,
        pull_request: query.number("pullRequest")?,
        commit: query.text("commit")?,
        author: query.text("author")?,
        search: query.text("search")?,
        id_prefix: query.text("idPrefix")?,
        page_size: query.number("pageSize")?.unwrap_or_default(),
        page_token: query.text("pageToken")?,
        filter: query.text("filter")?,
    };
    Ok(json(&call.api.list_runs(request, call.context).await?))
}

pub async fn get(mut call: ApiCall) -> Result<Response> {
    let request = GetRunRequest { id: call.id() };
    Ok(json(&call.api.get_run(request, call.context).await?))
}

pub async fn objects(mut call: ApiCall) -> Result<Response> {
    let request = GetRunObjectsRequest { id: call.id() };
    let objects = call.api.get_run_objects(request, call.context).await?;
    Ok(content("application/yaml", objects.yaml))
}

pub async fn explain(mut call: ApiCall) -> Result<Response> {
    let request = ExplainRunRequest { id: call.id() };
    Ok(json(&call.api.explain_run(request, call.context).await?))
}

pub async fn workspaces(mut call: ApiCall) -> Result<Response> {
    let request = ListRunWorkspacesRequest { id: call.id() };
    Ok(json(&call.api.list_run_workspaces(request, call.context).await?))
}

pub async fn cancel(mut call: ApiCall) -> Result<Response> {
    let request = call.json_of_run::<CancelRunRequest>(|it| &mut it.id).await?;
    Ok(json(&call.api.cancel_run(request, call.context).await?))
}

pub async fn rerun(mut call: ApiCall) -> Result<Response> {
    let mut request = call.json_of_run::<RerunRunRequest>(|it| &mut it.id).await?;
    request.idempotency_key = call.idempotency_key(request.idempotency_key)?;
    let answer = call.api.rerun_run(request, call.context).await?;
    let status = if answer.replayed { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, json(&answer)).into_response())
}

pub async fn release(mut call: ApiCall) -> Result<Response> {
    let request = call.json_of_run::<ReleaseRunRequest>(|it| &mut it.id).await?;
    Ok(json(&call.api.release_run(request, call.context).await?))
}

pub async fn decide(mut call: ApiCall) -> Result<Response> {
    let request = call.json_of_run::<DecideRunRequest>(|it| &mut it.id).await?;
    Ok(json(&call.api.decide_run(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let force = call.query.flag("force")?.unwrap_or(false);
    let request = RemoveRunRequest { id: call.id(), force };
    Ok(json(&call.api.remove_run(request, call.context).await?))
}
