//! Tests of runs that are submitted with unresolved references, which the cluster then fetches.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::git::{guarded, repository};
use super::server::{Server, reply};
use super::{hub, pipeline_run, task_run};
use crate::kubernetes_client::Client;

const JSON: &str = "Content-Type: application/json\r\n";
const RUNS: &str = "/apis/tekton.dev/v1/namespaces/default";

#[test]
fn a_cluster_follows_what_nobody_has_followed_before() {
    let (allowed, other) = (Server::start(hub), Server::start(hub));
    let fleet = Fleet::start_on(Tenon::host(), 1, &["--allow-reference-host", allowed.address()]);
    let client = Client::new(&fleet.coordinators[0].url);
    let until_over = |id: &str| {
        let run = || client.get(&format!("/v1/runs/{id}"));
        wait_until("the end of the run", || run()["endedAt"].is_string());
        run()
    };
    let submit = |yaml: &str| {
        let params = json!([{"name": "names", "value": "you"}]);
        let body = json!({"manifest": yaml, "params": params}).to_string();
        let answer = client.ask("POST", "/v1/runs", JSON, &body);
        assert!(answer.status < 300, "{answer:?}");
        answer.json()["run"]["id"].as_str().unwrap().to_owned()
    };

    // The cluster fetches a Pipeline, its Tasks and their StepActions. The Pipeline determines the
    // type of the param.
    let run = submit(&pipeline_run(&allowed));
    assert_eq!(until_over(&run)["status"], "succeeded");
    let events = fleet.ask(&["logs", &run, "-o", "json"]).expect(0).events();
    let kinds: Vec<&str> = events.iter().filter_map(|event| event["kind"].as_str()).collect();
    assert_eq!(kinds[..3], ["run-queued", "run-start", "resolver-start"]);
    assert_eq!(events[0]["reason"], "ResolvingPipelineRef");
    assert_eq!(kinds.iter().filter(|kind| **kind == "resolver-end").count(), 4);
    let asked = allowed.asked().len();
    fleet.ask(&["runs", "rerun", &run]).expect(0);
    assert_eq!(allowed.asked().len(), asked, "a run that is repeated has what was found");

    // The cluster also fetches the references of a run that a task starts.
    let starts = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{generateName: starts-}}\nspec:\n  pipelineSpec:\n    tasks:\n    - name: start\n      params: [{{name: base, value: '{}'}}, {{name: names, value: [you]}}]\n      taskSpec:\n        apiVersion: tenon.dev/v1\n        kind: Run\n        spec: {{pipelineRef: {{resolver: http, params: [{{name: url, value: $(params.base)/pipeline.yaml}}]}}}}\n",
        allowed.url
    );
    let ended = until_over(&submit(&starts));
    assert_eq!(ended["status"], "succeeded", "{ended:#}");

    // The reference can depend on the results of other tasks.
    let told = format!(
        "    - name: where\n      taskSpec: {{results: [{{name: r}}], steps: [{{name: s, image: x, script: 'printf {} > $(results.r.path)'}}]}}\n",
        allowed.url
    );
    let starts = starts
        .replace("    tasks:\n", &format!("    tasks:\n{told}"))
        .replace(&format!("value: '{}'", allowed.url), "value: $(tasks.where.results.r)");
    let ended = until_over(&submit(&starts));
    assert_eq!(ended["status"], "succeeded", "{ended:#}");

    // The submitter of a run cannot choose which hosts the coordinator may contact.
    let ended = until_over(&submit(&pipeline_run(&other)));
    assert_eq!(
        (&ended["status"], &ended["reason"]),
        (&json!("failed"), &json!("CouldntGetPipeline"))
    );
    assert!(ended["message"].as_str().unwrap().contains("has a private address"), "{ended}");
    assert!(other.asked().is_empty());
}

#[test]
fn git_is_asked_with_a_secret_of_the_namespace_and_nothing_else() {
    let files = Tenon::host();
    let answer = guarded(repository(&files).0);
    // GitLab redirects an address without the suffix `.git`.
    let server = Server::start(move |question| match question.path.strip_prefix("/r/") {
        Some(rest) => {
            let place = format!("/r.git/{rest}?{}", question.query);
            reply(301, "").header("location", &place)
        }
        None => answer(question),
    });
    let fleet = Fleet::start_on(Tenon::host(), 1, &["--allow-reference-host", server.address()]);
    let client = Client::new(&fleet.coordinators[0].url);
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "forge"},
                        "stringData": {"token": "tok/en+1"}});
    let stored =
        client.ask("POST", "/api/v1/namespaces/default/secrets", JSON, &secret.to_string());
    assert_eq!(stored.status, 201, "{stored:?}");
    let run = |name: &str, token: &str| -> Value {
        let reference = json!({"url": format!("{}/{name}", server.url), "revision": "main",
                               "pathInRepo": "tasks/hello.yaml", "gitToken": token});
        let object = task_run("git", &reference).replace("{name: r}", "{generateName: r-}");
        let headers = "Content-Type: application/yaml\r\n";
        let made = client.ask("POST", &format!("{RUNS}/taskruns"), headers, &object);
        assert_eq!(made.status, 201, "{made:?}");
        let path = format!("{RUNS}/taskruns/{}", made.json()["metadata"]["name"].as_str().unwrap());
        let condition = || client.get(&path)["status"]["conditions"][0].clone();
        wait_until("the end of the run", || condition()["status"] != "Unknown");
        condition()
    };
    for name in ["r.git", "r"] {
        assert_eq!(run(name, "forge")["status"], "True", "{name}");
    }
    let failed = run("r.git", "other");
    assert_eq!(failed["reason"], "TaskRunResolutionFailed");
    assert!(failed["message"].as_str().unwrap().contains("secret other not found"), "{failed}");
}
