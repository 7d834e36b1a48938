//! Status badges: public images that show whether the latest run of a pipeline succeeded.
//!
//! A request for an image needs no credentials. Instead, its URL contains a random token that only
//! exists while the badge exists. The URL and the image contain no names.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_git::repositories::CheckRecords;
use tenon_proto::control::v1::{
    AddBadgeRequest, Badge, ListBadgesRequest, ListBadgesResponse, PipelineSelector,
    RemoveBadgeRequest,
};
use tenon_query::fields;
use tenon_query::index::RunResult;
use tenon_query::trends::{to_key, to_selector};
use tenon_replica::replica::ObjectKey;
use tenon_service::ObjectChange;

use crate::access::now;
use crate::api::{Api, RequestContext};

/// The kind under which the cluster stores badges.
pub const BADGE_KIND: &str = "Badge";
/// The number of random bytes in the token of a badge.
const TOKEN_BYTES: usize = 18;
/// The number of hash bytes in the ID of a badge.
const ID_BYTES: usize = 8;

/// A badge in the form in which the cluster stores it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredBadge {
    id: String,
    pipeline: PipelineSelector,
    /// The random part of the image's URL.
    token: String,
    created_by: String,
    created_at: Time,
}

impl StoredBadge {
    /// Creates a badge with a new random token. Each pipeline has at most one badge, because the ID
    /// of a badge is a hash of its pipeline.
    fn new(pipeline: PipelineSelector, created_by: String) -> Result<StoredBadge> {
        let PipelineSelector { namespace, name, repository, branch, pull_request } = &pipeline;
        let identity = serde_json::to_vec(&(namespace, name, repository, branch, pull_request));
        let hash = Sha256::digest(identity.map_err(Fault::internal)?);
        let token = tenon_trust::random_bytes::<TOKEN_BYTES>().map_err(Fault::internal)?;
        Ok(StoredBadge {
            id: hex::encode(&hash[..ID_BYTES]),
            pipeline,
            token: URL_SAFE_NO_PAD.encode(token),
            created_by,
            created_at: Time(now()),
        })
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::new(BADGE_KIND, &self.pipeline.namespace, &self.id)
    }

    fn describe(&self) -> String {
        format!("badge {} of {}", self.id, to_key(&self.pipeline))
    }
}

impl Api {
    /// Adds a badge for a pipeline. If the pipeline already has a badge, returns that badge.
    pub async fn add_badge(
        &self,
        request: AddBadgeRequest,
        context: RequestContext,
    ) -> Result<Badge> {
        let selector = request.pipeline.unwrap_or_default();
        if selector.name.is_empty() {
            let message = "a badge needs the name of a pipeline";
            return Err(Fault::new(codes::INVALID_PIPELINE, message).field("pipeline.name"));
        }
        let key = self.select_pipeline(selector, &context).await?;
        let badge = StoredBadge::new(to_selector(&key), context.caller.name_and_roles().0)?;
        context.caller.add_audit_detail(badge.describe());
        match self.write_stored(badge.object_key(), &badge, 0, &context).await {
            Ok(()) => Ok(self.badge_message(badge)),
            Err(fault) if fault.code() == codes::CONFLICT_OBJECT_EXISTS => {
                let (existing, _) = self.read_stored(badge.object_key()).await?.ok_or(fault)?;
                Ok(self.badge_message(existing))
            }
            Err(fault) => Err(fault),
        }
    }

    /// Lists the badges in the namespaces that the caller can access.
    pub async fn list_badges(
        &self,
        request: ListBadgesRequest,
        context: RequestContext,
    ) -> Result<ListBadgesResponse> {
        let namespace = Some(request.namespace).filter(|name| !name.is_empty());
        if let Some(namespace) = &namespace {
            context.caller.check_namespace(fields::namespace(namespace)?)?;
        }
        let badges = self.accessible_badges(namespace, &context).await?;
        let badges = badges.into_iter().map(|badge| self.badge_message(badge)).collect();
        Ok(ListBadgesResponse { badges })
    }

    /// Removes a badge, so that its URL stops working.
    pub async fn remove_badge(
        &self,
        request: RemoveBadgeRequest,
        context: RequestContext,
    ) -> Result<Badge> {
        let badges = self.accessible_badges(None, &context).await?;
        let badge = badges.into_iter().find(|badge| badge.id == request.id).ok_or_else(|| {
            Fault::new(
                codes::NOT_FOUND_BADGE,
                format!("there is no badge with the ID {:?}", request.id),
            )
            .hint("`tenon badges list` shows the IDs of all badges")
        })?;
        context.caller.add_audit_detail(badge.describe());
        let change = ObjectChange { key: badge.object_key(), content: None, expected: None };
        self.change_object(change, &context).await?;
        Ok(self.badge_message(badge))
    }

    /// Returns the SVG image of the badge with this token. The error is the same for all tokens
    /// that belong to no badge, including those of removed badges.
    pub async fn badge_image(&self, token: &str, context: RequestContext) -> Result<String> {
        self.barrier(&context).await?;
        // Hashes are compared so that the response time reveals nothing about valid tokens.
        let hash = Sha256::digest(token);
        let badge = self.badges.read(&self.node, move |badges| {
            badges.values().find(|badge| Sha256::digest(&badge.token) == hash).cloned()
        });
        let badge = badge
            .await?
            .ok_or_else(|| Fault::new(codes::NOT_FOUND_BADGE, "there is no such badge"))?;
        let Some(since_ms) = self.find_start_of_history(&badge.pipeline).await? else {
            return Ok(render_image(None));
        };
        let key = to_key(&badge.pipeline);
        let context = RequestContext { stale: true, ..context };
        let latest = self.read_history(&context, move |node, search_index| {
            let latest = search_index.read(|index| {
                let mut runs = index.ended_runs(&key).filter(|run| run.started >= since_ms);
                runs.find(|run| run.result != RunResult::Cancelled)
            });
            let Some(latest) = latest else { return Ok(None) };
            // The files do not name the pipelines of nested runs and of pull requests.
            let is_of_main = node.get_run(latest.id)?.is_some_and(|run| {
                run.main_branch && run.origin.is_some_and(|origin| !origin.pipeline.is_empty())
            });
            let head = CheckRecords(node)
                .read_head(&key.repository, &tenon_forge::to_full_ref(&key.branch))?;
            Ok(
                match head.filter(|head| is_of_main && head.has_removed(&key.name, latest.started))
                {
                    Some(head) => head.has_invalid_files().then_some(RunResult::Failed),
                    None => Some(latest.result),
                },
            )
        });
        Ok(render_image(latest.await?))
    }

    /// Returns the time from which the runs of a pipeline belong to its current repository, in
    /// milliseconds since 1970. Returns `None` if that repository was removed, or moved to another
    /// namespace, because the latest run then says nothing about the current code.
    async fn find_start_of_history(&self, pipeline: &PipelineSelector) -> Result<Option<i64>> {
        let name = pipeline.repository.as_deref().unwrap_or_default();
        if name.is_empty() {
            return Ok(Some(i64::MIN));
        }
        let stored = self.find_repository_access(name).await?;
        let stored = stored.filter(|repository| repository.namespace == pipeline.namespace);
        Ok(stored.map(|repository| repository.created_ms))
    }

    async fn accessible_badges(
        &self,
        namespace: Option<String>,
        context: &RequestContext,
    ) -> Result<Vec<StoredBadge>> {
        self.barrier(context).await?;
        self.read_accessible(BADGE_KIND, namespace, &context.caller).await
    }

    fn badge_message(&self, badge: StoredBadge) -> Badge {
        let path = format!("/badges/{}/status.svg", badge.token);
        let url = format!("{}{path}", self.node.public_url());
        Badge {
            id: badge.id,
            pipeline: Some(badge.pipeline),
            markdown: format!("![Build status]({url})"),
            path,
            url,
            created_by: badge.created_by,
            created_at: badge.created_at.to_string(),
        }
    }
}

/// Returns the SVG image for the result of a pipeline's latest run.
fn render_image(result: Option<RunResult>) -> String {
    let (status, color) = match result {
        Some(RunResult::Succeeded) => ("passing", "#1a7f37"),
        Some(RunResult::Failed) => ("failing", "#c02a1c"),
        Some(RunResult::Cancelled) | None => ("unknown", "#6e7781"),
    };
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="100" height="20" role="img" aria-label="build: {status}">
<title>build: {status}</title>
<clipPath id="corners"><rect width="100" height="20" rx="3"/></clipPath>
<g clip-path="url(#corners)"><rect width="40" height="20" fill="#444d56"/><rect x="40" width="60" height="20" fill="{color}"/></g>
<g fill="#fff" font-family="Verdana,DejaVu Sans,sans-serif" font-size="11" text-anchor="middle"><text x="20" y="14">build</text><text x="70" y="14">{status}</text></g>
</svg>
"##
    )
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn badges_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("object-Badge", rewrite::<StoredBadge>)]);
    }
}
