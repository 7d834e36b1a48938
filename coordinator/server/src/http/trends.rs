//! The HTTP routes for the trends of pipelines, the comparison of runs, and images of badges.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{GetTrendsRequest, PipelineSelector};

use super::{ApiCall, content, json};

/// Handles `GET /v1/trends`.
pub async fn get(mut call: ApiCall) -> Result<Response> {
    let query = &mut call.query;
    let pipeline = PipelineSelector {
        namespace: query.text("namespace")?,
        name: query.text("pipeline")?,
        repository: query.optional("repository")?,
        branch: query.optional("branch")?,
        pull_request: query.number("pullRequest")?,
    };
    let request = GetTrendsRequest {
        pipeline: Some(pipeline),
        run: query.text("run")?,
        weeks: query.number("weeks")?,
    };
    Ok(json(&call.api.get_trends(request, call.context).await?))
}

/// Handles `GET /v1/runs/{id}/comparison`.
pub async fn compare(mut call: ApiCall) -> Result<Response> {
    let id = call.path.remove("id").unwrap_or_default();
    let baseline = call.query.text("baseline")?;
    Ok(json(&call.api.compare_runs(&id, &baseline, call.context).await?))
}

/// Handles `GET /badges/{token}/status.svg`.
pub async fn badge_image(mut call: ApiCall) -> Result<Response> {
    let token = call.path.remove("token").unwrap_or_default();
    Ok(content("image/svg+xml", call.api.badge_image(&token, call.context).await?))
}
