//! Finds a run of a cluster by its ID, the beginning of its ID, its name, or the word `latest`.
//!
//! All commands find the runs of a cluster here. An incomplete name such as `shop/ci` never selects
//! a run, because it is what a shell leaves of an unquoted `shop/ci #4`.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{GetRunRequest, ListRunsRequest, Run};
use tenon_proto::run_name::RunName;

use super::names::{PipelineName, choose_only};
use crate::codes;

/// The number of characters in the ID of a run.
const ID_LENGTH: usize = 26;
/// The largest page of runs that a coordinator returns.
const MAX_PAGE_SIZE: u32 = 1000;

/// Returns the run that `text` selects: by its ID, the beginning of its ID, its name, or the word
/// `latest`.
pub async fn find_run(client: &Client, text: &str) -> Result<Run, Failure> {
    if text == "latest" {
        let runs =
            list_runs(client, ListRunsRequest { page_size: 1, ..Default::default() }).await?;
        return runs.into_iter().next().ok_or_else(|| {
            Failure::new(Exit::Usage, "the cluster has no runs yet")
                .hint("start one with `tenon run`")
        });
    }
    if let Some(name) = RunName::parse(text) {
        return find_numbered(client, &name).await;
    }
    // The name of an object contains neither character.
    if text.contains(['/', '#']) {
        return Err(incomplete_name_failure(client, text).await);
    }
    if is_run_id(text) {
        return Ok(client.get_run(GetRunRequest { id: text.to_uppercase() }).await?);
    }
    if text.len() < ID_LENGTH && text.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        let id_prefix = text.to_uppercase();
        let request = ListRunsRequest { id_prefix, page_size: 2, ..Default::default() };
        let mut runs = list_runs(client, request).await?.into_iter();
        match (runs.next(), runs.next()) {
            (Some(run), None) => return Ok(run),
            (Some(_), Some(_)) => {
                return Err(Failure::new(
                    Exit::Usage,
                    format!("several run IDs begin with \"{text}\""),
                )
                .hint("`tenon runs list` shows all runs"));
            }
            (None, _) => {}
        }
    }
    find_by_name(client, text).await?.ok_or_else(|| {
        Failure::new(Exit::Usage, format!("no run \"{text}\""))
            .hint("`tenon runs list` shows all runs")
    })
}

/// Returns whether a text has the form of a complete run ID.
pub fn is_run_id(text: &str) -> bool {
    text.len() == ID_LENGTH && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Returns the only run with a name such as `shop/ci #4` in the namespaces that the user can access.
async fn find_numbered(client: &Client, name: &RunName) -> Result<Run, Failure> {
    let RunName { namespace, repository, pipeline, .. } = name;
    let of_pipeline =
        PipelineName { namespace: namespace.as_deref(), repository: Some(repository), pipeline }
            .to_request();
    let mut request = ListRunsRequest {
        search: name.argument(),
        page_size: MAX_PAGE_SIZE,
        ..of_pipeline.clone()
    };
    let mut found = Vec::new();
    loop {
        let page = client.list_runs(request.clone()).await?;
        // The search also finds the runs whose titles mention this name.
        found.extend(page.runs.into_iter().filter(|run| name.matches(run)));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let describe = |run: &Run| {
        let full = RunName { namespace: Some(run.namespace.clone()), ..name.clone() };
        format!("{} ({})", full.argument(), run.id)
    };
    if let Some(run) =
        choose_only("runs", codes::INVALID_AMBIGUOUS_RUN, &name.to_string(), found, describe)?
    {
        return Ok(run);
    }
    let hint = match find_newest_name(client, of_pipeline).await {
        Some(newest) => format!("the newest run of this pipeline is {newest}"),
        None => "`tenon runs list` shows the runs that you can access".to_owned(),
    };
    let failure = Failure::new(Exit::Usage, format!("no run \"{name}\""));
    Err(failure.code(codes::NOT_FOUND_RUN).hint(hint))
}

/// Creates the failure for a text that is only a part of a name such as `shop/ci #4`.
async fn incomplete_name_failure(client: &Client, text: &str) -> Failure {
    let name = PipelineName::parse(text);
    let newest = match name.repository {
        Some(_) => find_newest_name(client, name.to_request()).await,
        None => None,
    };
    let example = match newest {
        Some(newest) => format!("{} for the newest run", newest.argument()),
        None => "shop/ci#4".to_owned(),
    };
    let message = format!("{text:?} is not the complete name of a run");
    Failure::new(Exit::Usage, message).code(codes::INVALID_RUN_NAME).hint(format!(
        "write REPOSITORY/PIPELINE#NUMBER, such as {example}; leave out the space before `#`, \
         because a shell treats the rest of the line as a comment"
    ))
}

/// Returns the name of the newest matching run for a hint, or `None` if it cannot be found.
async fn find_newest_name(client: &Client, request: ListRunsRequest) -> Option<RunName> {
    let runs = list_runs(client, ListRunsRequest { page_size: 1, ..request }).await.ok()?;
    RunName::of(runs.first()?)
}

/// Returns the newest run with this name. A repository's run is preferred, so that manual runs of
/// another namespace cannot hide it.
async fn find_by_name(client: &Client, name: &str) -> Result<Option<Run>, Failure> {
    let mut request = ListRunsRequest { name: name.to_owned(), ..Default::default() };
    let mut newest = None;
    loop {
        let page = client.list_runs(request.clone()).await?;
        // The list also contains the runs whose names only contain this one.
        for run in page.runs.into_iter().filter(|run| run.name == name) {
            if is_of_repository(&run) {
                return Ok(Some(run));
            }
            newest.get_or_insert(run);
        }
        if page.next_page_token.is_empty() {
            return Ok(newest);
        }
        (request.page_token, request.page_size) = (page.next_page_token, MAX_PAGE_SIZE);
    }
}

fn is_of_repository(run: &Run) -> bool {
    !run.repository.is_empty() && run.origin.as_ref().is_some_and(|origin| origin.kind != "unknown")
}

async fn list_runs(client: &Client, request: ListRunsRequest) -> Result<Vec<Run>, Failure> {
    Ok(client.list_runs(request).await?.runs)
}
