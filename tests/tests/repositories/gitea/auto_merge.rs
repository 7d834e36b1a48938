//! Gitea merges pull requests automatically, while half of its webhooks are lost.
//! `TENON_PULL_REQUESTS=40` raises the number of pull requests, of which every second one fails.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::{Company, empty_run, git};
use crate::resolvers::server::{Server, reply};

const SUMMARY: &str = "Pipelines as Code CI / all checks";
const SECRET: &str = "the-secret-of-the-test";
const GROUP_SIZE: usize = 4;

/// Starts a server that forwards half of the webhooks. Which ones varies from one group to the next.
fn start_lossy_relay(url: String) -> Server {
    let count = AtomicU32::new(0);
    Server::start(move |request| {
        if count.fetch_add(1, Ordering::SeqCst).count_ones().is_multiple_of(2) {
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--noproxy", "*", "--max-time", "60", &url]);
            for name in ["content-type", "x-gitea-event", "x-gitea-delivery", "x-gitea-signature"] {
                curl.args(["--header", &format!("{name}: {}", request.header(name))]);
            }
            curl.args(["--data-raw", str::from_utf8(&request.body).unwrap()]).output().unwrap();
        }
        reply(200, "")
    })
}

impl Company {
    /// Opens a pull request that adds a file to the commit `base`. Returns its number and commit.
    fn propose(&self, (target, base): (&str, &str), branch: &str, dir: &str) -> (Value, String) {
        git(&self.work, &["checkout", "--quiet", "--detach", base]);
        self.write(&format!("{dir}/{branch}"), "change");
        let commit = self.push("ann", "acme/app", branch);
        (self.open_pull_request_to("ann", branch, target), commit)
    }

    /// Asks for a merge. Gitea refuses this while it looks for conflicts.
    fn merge(&self, number: &Value, options: &Value) {
        let request = format!("POST /repos/acme/app/pulls/{number}/merge");
        wait_until(&format!("Gitea to accept the merge of {number}"), || {
            [200, 201].contains(&self.gitea.try_call("ann", &request, options).0)
        });
    }

    fn is_merged(&self, number: &Value) -> bool {
        let request = format!("GET /repos/acme/app/pulls/{number}");
        self.gitea.call("ann", &request, &Value::Null)["merged"] == true
    }
}

#[test]
fn exactly_the_passing_pull_requests_are_merged_although_webhooks_are_lost() {
    let count =
        std::env::var("TENON_PULL_REQUESTS").map_or(GROUP_SIZE, |text| text.parse().unwrap());
    let company = Company::start(1);
    let triggers = "@on-event: pull_request, @on-target-branch: '*', @on-path-change: 'api/**'";
    let script = "'case {{ source_branch }} in bad-*) exit 1; esac'";
    company.write(".tekton/api.yaml", &empty_run("api", triggers).replace("'true'", script));
    company.write("api/code", "code");
    let base = company.push("ann", "acme/app", "main");
    let rule = json!({"rule_name": "main", "enable_status_check": true,
        "status_check_contexts": [SUMMARY]});
    company.gitea.call("olga", "POST /repos/acme/app/branch_protections", &rule);
    let relay = start_lossy_relay(format!("{}/v1/hooks/app", company.fleet.servers()));
    let hook = json!({"type": "gitea", "active": true, "events": ["push", "delete", "pull_request"],
        "config": {"url": relay.url, "content_type": "json", "secret": SECRET}});
    company.gitea.call("olga", "POST /repos/acme/app/hooks", &hook);
    company.fleet.tenon.file("secret", SECRET);
    let options = ["--no-webhook", "--secret-file", "secret", "--poll", "2s"];
    company.add_repository(&["write:repository", "read:organization"], &options).expect(0);

    let automatic = json!({"Do": "merge", "merge_when_checks_succeed": true});
    let mut failing = Vec::new();
    for group in 0..count / GROUP_SIZE {
        let (good, _) = company.propose(("main", &base), &format!("good-{group}"), "api");
        company.merge(&good, &automatic);
        let branch = format!("bad-{group}");
        let (parent, broken) = company.propose(("main", &base), &branch, "api");
        company.merge(&parent, &automatic);
        let [(child, merged), (moved, retargeted)] = ["docs", "bad-docs"]
            .map(|name| company.propose((&branch, &broken), &format!("{name}-{group}"), "docs"));
        for commit in [&merged, &retargeted] {
            company.wait_for(commit, &format!("{SUMMARY} ({branch})"), "success");
        }

        // Both commits are green for their parent, and now become heads of pull requests to main.
        let edit = format!("PATCH /repos/acme/app/pulls/{moved}");
        company.gitea.call("ann", &edit, &json!({"base": "main"}));
        company.merge(&moved, &automatic);
        company.merge(&child, &json!({"Do": "fast-forward-only"}));
        for commit in [&merged, &retargeted] {
            company.wait_for(commit, SUMMARY, "failure");
        }
        for number in [good, child] {
            wait_until(&format!("the merge of {number}"), || company.is_merged(&number));
        }
        failing.extend([parent, moved]);
    }
    assert!(!failing.iter().any(|number| company.is_merged(number)), "{}", company.deliveries());
    assert!(company.fleet.json(&["repos", "deliveries", "app"]).to_string().contains("seen-"));
}
