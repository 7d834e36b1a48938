//! Finds a run of a cluster by its ID, the beginning of its ID, its name, or the word `latest`.

use tenon_client::Client;
use tenon_proto::control::v1::{GetRunRequest, ListRunsRequest, Run};

use crate::exit::{Exit, Failure};

/// The number of characters in the ID of a run.
const ID_LENGTH: usize = 26;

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
    let request = ListRunsRequest { name: text.to_owned(), page_size: 100, ..Default::default() };
    // The newest run comes first. A manual run of another namespace must not hide a repository's run.
    let runs = list_runs(client, request).await?.into_iter().filter(|run| run.name == text);
    let run = runs.min_by_key(|run| !is_of_repository(run));
    run.ok_or_else(|| {
        Failure::new(Exit::Usage, format!("no run \"{text}\""))
            .hint("`tenon runs list` shows all runs")
    })
}

fn is_of_repository(run: &Run) -> bool {
    !run.repository.is_empty() && run.origin.as_ref().is_some_and(|origin| origin.kind != "unknown")
}

async fn list_runs(client: &Client, request: ListRunsRequest) -> Result<Vec<Run>, Failure> {
    Ok(client.list_runs(request).await?.runs)
}
