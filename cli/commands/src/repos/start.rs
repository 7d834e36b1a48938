//! The command `tenon repos start`: starts a pipeline of a repository.

use tenon_client::Client;
use tenon_process::exit::Failure;
use tenon_proto::control::v1::StartRepositoryRunRequest;

use crate::args::ReposStartArgs;
use crate::started_run::{parse_params, print_started_run, to_branch_ref, with_server_timeout};

/// Executes `tenon repos start`.
pub async fn start_pipeline(client: &Client, args: &ReposStartArgs) -> Result<(), Failure> {
    let tag = args.tag.as_ref().map(|tag| format!("refs/tags/{tag}"));
    let request = StartRepositoryRunRequest {
        name: args.name.clone(),
        git_ref: tag.unwrap_or_else(|| to_branch_ref(args.branch.as_deref())),
        pipeline: args.pipeline.clone().unwrap_or_default(),
        params: parse_params(&args.param)?,
        ..StartRepositoryRunRequest::default()
    };
    print_started_run(
        &with_server_timeout(client).start_repository_run(request).await?,
        args.output,
    )
}
