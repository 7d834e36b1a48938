//! API operations that list the pipelines of a repository's branch or tag, and start one of them.

use prost::Message as _;
use tenon_fault::{Fault, Result, codes};
use tenon_git::repositories::StartRequest;
use tenon_proto::control::v1::{
    ListRepositoryPipelinesRequest, ListRepositoryPipelinesResponse, RepositoryPipeline, Run,
    StartRepositoryRunRequest,
};

use crate::api::{Api, RequestContext};
use crate::runs::submission::create_idempotency_key;

impl Api {
    /// Lists the PipelineRuns in the latest commit of a branch or tag, with their params.
    pub async fn list_repository_pipelines(
        &self,
        request: ListRepositoryPipelinesRequest,
        context: RequestContext,
    ) -> Result<ListRepositoryPipelinesResponse> {
        let (repository, _) = self.find_repository(&request.name, &context).await?;
        let fetch = self.git.fetch_revision(&repository, &request.git_ref);
        let revision = self.before_deadline(&context, fetch).await?;
        let (commit, title) = revision.commit();
        let is_operator = context.caller.is_operator_of(&repository.namespace);
        let may_set_params = revision.check_may_set_params(is_operator);
        let mut pipelines = revision.list_pipelines(None)?;
        if !is_operator && may_set_params.is_ok() {
            self.git.add_params_refusals(&revision, &mut pipelines).await;
        }
        let mut params_refusal = may_set_params.err().map(|it| it.0.message).unwrap_or_default();
        // Everybody can choose from an `enum`, so the refusal then only concerns the other pipelines.
        if !params_refusal.is_empty() && pipelines.iter().any(has_enum) {
            for pipeline in pipelines.iter_mut().filter(|pipeline| !has_enum(pipeline)) {
                pipeline.params_refusal.clone_from(&params_refusal);
            }
            params_refusal.clear();
        }
        Ok(ListRepositoryPipelinesResponse {
            git_ref: revision.git_ref(),
            commit: commit.to_owned(),
            commit_title: title.to_owned(),
            pipelines,
            params_refusal,
        })
    }

    /// Starts a PipelineRun from the latest commit of a branch or tag.
    pub async fn start_repository_run(
        &self,
        request: StartRepositoryRunRequest,
        context: RequestContext,
    ) -> Result<Run> {
        let key = create_idempotency_key(request.idempotency_key.as_deref(), || {
            let request = StartRepositoryRunRequest { idempotency_key: None, ..request.clone() };
            [&b"repository"[..], &request.encode_to_vec()].concat()
        })?;
        let (repository, _) = self.find_repository(&request.name, &context).await?;
        let fetch = self.git.fetch_revision(&repository, &request.git_ref);
        let revision = self.before_deadline(&context, fetch).await?;
        let (git_ref, (commit, _)) = (revision.git_ref(), revision.commit());
        context.caller.add_audit_detail(format!("{git_ref} at {commit}"));
        if !commit.starts_with(&request.commit) {
            let message = format!("the latest commit of {git_ref} is now {commit}");
            return Err(Fault::new(codes::CONFLICT_COMMIT, message)
                .hint("check this commit, and start the pipeline again")
                .field("commit"));
        }
        let start = StartRequest {
            pipeline: request.pipeline,
            params: request.params.into_iter().map(|param| (param.name, param.value)).collect(),
            is_operator: context.caller.is_operator_of(&repository.namespace),
            starter: self.manual_origin(&context.caller, &repository.namespace).starter,
            key,
        };
        let started =
            self.before_deadline(&context, self.git.start_revision(&revision, &start)).await?;
        context.caller.add_audit_detail(format!("run {}", started.run.id));
        Ok(started.run)
    }
}

fn has_enum(pipeline: &RepositoryPipeline) -> bool {
    pipeline.params.iter().any(|param| !param.choices.is_empty())
}
