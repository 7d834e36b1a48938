//! Finds a run of a cluster by its ID, the beginning of its ID, its name, or the word `latest`.

use tenon_client::Client;
use tenon_proto::control::v1::{GetRunRequest, ListRunsRequest, Run};

use crate::exit::{Exit, Failure};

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
    let is_id = text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_id && text.len() == ID_LENGTH {
        return Ok(client.get_run(GetRunRequest { id: text.to_uppercase() }).await?);
    }
    if is_id && text.len() < ID_LENGTH {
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
