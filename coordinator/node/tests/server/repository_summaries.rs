//! Tests of the summaries of repositories, and of the number of decisions that wait for a user.

use serde_json::{Value, json};

use super::pending_run;
use super::repository_runs::{RELEASE, Shop};
use crate::support::{text, wait_until};

const SUMMARIES: &str = "/v1/repository-summaries";

impl Shop {
    async fn start_pipeline(&self, repository: &str, git_ref: &str, pipeline: &str) -> Value {
        let path = format!("/v1/repositories/{repository}/runs");
        let run = self.post('S', &path, json!({"gitRef": git_ref, "pipeline": pipeline})).await;
        assert!(run["id"].is_string(), "{run}");
        run
    }

    async fn count_waiting(&self, client: char) -> Value {
        self.get(client, "/v1/waiting/count").await.1["count"].take()
    }
}

/// Returns the values at a JSON pointer in all items of a list.
fn column(list: &Value, pointer: &str) -> Value {
    let items = list.as_array().unwrap_or_else(|| panic!("expected a list: {list}"));
    items.iter().map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_summary_has_the_newest_runs_of_the_main_branch_and_of_other_refs() {
    let shop = Shop::start().await;
    shop.repository.commit(&[(".tekton/docs.yaml", &RELEASE.replace("release", "docs"))]);
    let first = shop.start_pipeline("app", "main", "release").await;
    let decisions = format!("/v1/runs/{}/decisions", text(&first["id"]));
    wait_until("the approval", async || (shop.count_waiting('O').await == 1).then_some(())).await;
    shop.post('O', &decisions, json!({"approved": false})).await;
    shop.secured.server.wait_for_end(text(&first["id"]).parse().unwrap()).await;
    let mut numbers = Vec::new();
    for (repository, git_ref, pipeline) in [
        ("app", "main", "release"),
        ("app", "main", "docs"),
        ("app", "topic", "release"),
        ("app", "v1", "release"),
        ("other", "topic", "release"),
    ] {
        numbers.push(shop.start_pipeline(repository, git_ref, pipeline).await["number"].take());
    }
    assert_eq!(numbers, [2, 1, 3, 4, 1]);
    let mut labelled = pending_run("release");
    labelled["metadata"]["labels"] = json!({"pipelinesascode.tekton.dev/repository": "app"});
    shop.secured.server.submit("shop", &labelled).await;

    // Only operators are approvers, and the client `d` is an admin of another namespace.
    wait_until("the approvals", async || (shop.count_waiting('O').await == 5).then_some(())).await;
    for client in ['V', 'S', 'd', 'x'] {
        assert_eq!(shop.count_waiting(client).await, 0, "{client}");
    }

    let repositories = shop.get('V', SUMMARIES).await.1["repositories"].take();
    assert_eq!(column(&repositories, "/name"), json!(["app", "other"]));
    assert_eq!(column(&repositories, "/running"), json!([4, 1]));
    assert_eq!(repositories[1]["pipelines"], json!([]));
    let pipelines = &repositories[0]["pipelines"];
    assert_eq!(column(pipelines, "/name"), json!(["docs", "release"]));
    assert_eq!(column(pipelines, "/lastResult"), json!(["", "failed"]));
    assert_eq!(column(&pipelines[1]["recentResults"], "/result"), json!(["failed"]));
    assert_eq!(column(pipelines, "/run/number"), json!([1, 2]));
    assert_eq!(column(pipelines, "/run/needsApproval"), json!([true, true]));
    let (_, rest) = shop.get('V', &format!("{SUMMARIES}?pageToken=app")).await;
    assert_eq!(column(&rest["repositories"], "/name"), json!(["other"]));

    let (_, details) = shop.get('V', "/v1/repositories/app/summary").await;
    assert_eq!(details["repository"], repositories[0]);
    assert_eq!(column(&details["branches"], "/name"), json!(["main", "topic"]));
    assert_eq!(
        column(&details["branches"][0]["runs"], "/pipelineName"),
        json!(["docs", "release"])
    );
    assert_eq!(column(&details["tags"], "/name"), json!(["v1"]));

    let path = "/v1/runs?repository=app&pipelineName=release&pageSize=3";
    let (_, page) = shop.get('V', path).await;
    assert_eq!(column(&page["runs"], "/number"), json!([4, 3, 2]));
    assert_eq!(column(&page["runs"], "/needsApproval"), json!([true, true, true]));
    let (_, page) =
        shop.get('V', &format!("{path}&pageToken={}", text(&page["nextPageToken"]))).await;
    assert_eq!(column(&page["runs"], "/number"), json!([1]));
    shop.secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn people_outside_the_namespace_only_see_the_summaries_of_public_repositories() {
    let shop = Shop::start().await;
    shop.start_pipeline("app", "main", "release").await;
    let summary = |name: &str| format!("/v1/repositories/{name}/summary");
    // The client `0` is anonymous, and `s` only has a role in another namespace.
    let refusal = shop.get('0', "/v1/runs").await;
    assert_eq!(shop.get('0', SUMMARIES).await, refusal);
    assert_eq!(shop.get('0', "/v1/pull-requests").await, refusal);
    assert_eq!(shop.get('s', SUMMARIES).await.1["repositories"], json!([]));

    shop.add_repository("app", true).await;
    for client in ['0', 's'] {
        let repositories = shop.get(client, SUMMARIES).await.1["repositories"].take();
        assert_eq!(column(&repositories, "/name"), json!(["app"]));
        assert_eq!(repositories[0]["isMember"], false);
        assert_eq!(repositories[0]["pipelines"][0]["run"]["origin"]["name"], "");
        let (_, details) = shop.get(client, &summary("app")).await;
        assert_eq!(details["branches"][0]["runs"][0]["origin"]["name"], "", "{details}");
    }
    for name in ["other", "unknown"] {
        for route in ["summary", "verdict", "pull-requests/1", "commits/1234567"] {
            let path = format!("/v1/repositories/{name}/{route}");
            assert_eq!(shop.get('0', &path).await, refusal);
            assert_eq!(shop.get('s', &path).await.1["code"], "not-found/repository");
        }
        let listed = shop.get('0', &format!("/v1/pull-requests?repository={name}")).await.1;
        assert_eq!(listed["code"], "not-found/repository");
    }
    for client in ['0', 's'] {
        let unknown = shop.get(client, "/v1/repositories/app/pull-requests/1").await.1;
        assert_eq!(unknown["code"], "not-found/pull-request");
        assert_eq!(shop.get(client, "/v1/pull-requests").await.1["pullRequests"], json!([]));
    }
    assert_eq!(shop.get('0', "/v1/waiting/count").await, refusal);

    // A new repository with the same name does not publish the runs of the removed one.
    let operator = &shop.secured.callers[&'O'];
    shop.secured.send(operator, "DELETE", "/v1/repositories/app", &Value::Null).await;
    shop.add_repository("app", true).await;
    assert_eq!(shop.get('0', &summary("app")).await.1["branches"], json!([]));
    let (_, own) = shop.get('V', &summary("app")).await;
    assert_eq!(own["branches"][0]["runs"][0]["origin"]["name"], "S");
    shop.secured.server.stop().await;
}
