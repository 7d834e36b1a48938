//! The HTTP routes for the trends of pipelines, the comparison of runs, and status badges.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    AddBadgeRequest, GetTrendsRequest, ListBadgesRequest, PipelineSelector, RemoveBadgeRequest,
};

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

/// Handles `POST /v1/badges`.
pub async fn add_badge(mut call: ApiCall) -> Result<Response> {
    let request = call.json::<AddBadgeRequest>().await?;
    Ok(json(&call.api.add_badge(request, call.context).await?))
}

/// Handles `GET /v1/badges`.
pub async fn list_badges(mut call: ApiCall) -> Result<Response> {
    let request = ListBadgesRequest { namespace: call.query.text("namespace")? };
    Ok(json(&call.api.list_badges(request, call.context).await?))
}

/// Handles `DELETE /v1/badges/{badge}`.
pub async fn remove_badge(mut call: ApiCall) -> Result<Response> {
    let request = RemoveBadgeRequest { id: call.path.remove("badge").unwrap_or_default() };
    Ok(json(&call.api.remove_badge(request, call.context).await?))
}

/// Handles `GET /badges/{token}/status.svg`.
pub async fn badge_image(mut call: ApiCall) -> Result<Response> {
    let token = call.path.remove("token").unwrap_or_default();
    Ok(content("image/svg+xml", call.api.badge_image(&token, call.context).await?))
}
