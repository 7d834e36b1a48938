//! A script merges each pull request as soon as Gitea shows it green, while leaders are killed.
//! `TENON_PULL_REQUESTS=40` raises the number of pull requests, of which every second one fails.

use std::collections::BTreeSet;

use serde_json::json;
use tenon_tests::wait_until;

use super::{Company, empty_run, git};

const SUMMARY: &str = "Pipelines as Code CI / all checks";
const PIPELINES: usize = 15;
/// The number of pull requests that are open when a leader is killed.
const GROUP_SIZE: usize = 4;

#[test]
fn a_script_that_merges_on_green_merges_exactly_the_passing_pull_requests() {
    let count =
        std::env::var("TENON_PULL_REQUESTS").map_or(GROUP_SIZE, |text| text.parse().unwrap());
    let mut company = Company::start(3);
    for service in 0..PIPELINES {
        let triggers = format!(
            "@on-event: pull_request, @on-target-branch: main, @on-path-change: 's{service}/**'"
        );
        let script = "'sleep 1; case {{ source_branch }} in bad-*) exit 1; esac'";
        let run = empty_run(&format!("s{service}"), &triggers).replace("'true'", script);
        company.write(&format!(".tekton/s{service}.yaml"), &run);
        company.write(&format!("s{service}/code"), "code");
    }
    let base = company.push("ann", "acme/app", "main");
    let scopes = ["write:repository", "read:organization"];
    company.add_repository(&scopes, &["--webhook", "--poll", "3s"]).expect(0);
    let rule = json!({"rule_name": "main", "enable_status_check": true,
        "status_check_contexts": ["Pipelines as Code CI / *"]});
    company.gitea.call("olga", "POST /repos/acme/app/branch_protections", &rule);

    let mut merged = BTreeSet::new();
    for first in (0..count).step_by(GROUP_SIZE) {
        let mut open = Vec::new();
        for index in first..first + GROUP_SIZE {
            let branch = format!("{}-{index}", ["bad", "good"][index % 2]);
            git(&company.work, &["checkout", "--quiet", "--detach", &base]);
            company.write(&format!("s{}/{branch}", index % PIPELINES), "change");
            let commit = company.push("ann", "acme/app", &branch);
            open.push((company.open_pull_request("ann", &branch), commit, branch));
        }
        let leader = company.fleet.leader();
        company.fleet.restart(leader);
        while !open.is_empty() {
            let before = open.len();
            wait_until("the result of a pull request", || {
                open.retain(|(number, commit, branch)| {
                    let combined = company.combined_status(commit);
                    let statuses = combined["statuses"].as_array().cloned().unwrap_or_default();
                    let has_failed = statuses.iter().any(|status| {
                        status["context"] == SUMMARY && status["status"] == "failure"
                    });
                    let merge = format!("POST /repos/acme/app/pulls/{number}/merge");
                    let is_merged = combined["state"] == "success"
                        && company.gitea.try_call("ann", &merge, &json!({"Do": "merge"})).0 == 200;
                    merged.extend(is_merged.then(|| branch.clone()));
                    let is_finished = is_merged || has_failed && statuses.len() == PIPELINES + 1;
                    if is_finished {
                        assert_first_status_is_pending_summary(&company, commit);
                    }
                    !is_finished
                });
                open.len() < before
            });
        }
    }
    assert_eq!(merged, (1..count).step_by(2).map(|index| format!("good-{index}")).collect());
}

/// The script could miss a short green period. Gitea's history of statuses shows that there was none.
fn assert_first_status_is_pending_summary(company: &Company, commit: &str) {
    let request = format!("GET /repos/acme/app/commits/{commit}/statuses?limit=50");
    let mut all = company.gitea.call("olga", &request, &json!(null)).as_array().unwrap().clone();
    all.sort_by_key(|status| status["id"].as_u64());
    assert!(all[0]["context"] == SUMMARY && all[0]["status"] != "success", "{all:#?}");
    let has = |state: &str| {
        all.iter().any(|status| status["context"] == SUMMARY && status["status"] == state)
    };
    assert!(has("success") != has("failure"), "{all:#?}");
}
