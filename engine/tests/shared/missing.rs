//! Tests of the warnings of generation 17 about claims and ServiceAccounts that do not exist.

use serde_json::{Value, json};
use tenon_engine::{Command, Submission};

use super::{ClaimTest, NOW, build, id};
use crate::sim::{pipeline_run, with_previous_rules};

impl ClaimTest {
    /// Assigns the next attempt of run 1 to an agent, and returns the reasons of its warnings.
    fn place_with_warnings(&mut self) -> Vec<String> {
        let (attempt, agent) = (self.attempt(1), "x".to_owned());
        let place =
            Command::Place { time: NOW, attempt, agent, labels: [].into(), claim_wait_ms: None };
        let events = self.engine.apply(place);
        let warnings = events.iter().filter(|event| event.warning().is_some());
        warnings.map(|event| event.reason.clone().unwrap()).collect()
    }

    fn start(&mut self, mut submission: Submission) {
        submission.run_id = id(1);
        let submission = with_previous_rules(submission);
        self.engine.apply(Command::Submit { time: NOW, submission: Box::new(submission) });
    }
}

/// Returns a run with two tasks that use a workspace one after the other.
fn two_tasks(mut binding: Value, account: &str) -> Submission {
    let spec = json!({"workspaces": [{"name": "w"}], "steps": [{"name": "s", "image": "busybox"}]});
    let task = |name: &str, after: &[&str]| json!({"name": name, "runAfter": after, "workspaces": [{"name": "w"}], "taskSpec": spec});
    binding["name"] = json!("w");
    pipeline_run(json!({
        "workspaces": [binding],
        "taskRunSpecs": [{"pipelineTaskName": "b", "serviceAccountName": account}],
        "pipelineSpec": {"workspaces": [{"name": "w"}], "tasks": [task("a", &[]), task("b", &["a"])]},
    }))
}

#[test]
fn each_task_warns_about_its_missing_claim_and_service_account() {
    let mut test = ClaimTest::default();
    test.start(two_tasks(json!({"persistentVolumeClaim": {"claimName": "cache"}}), "robot"));
    assert_eq!(test.place_with_warnings(), ["claim/missing"]);
    // The run keeps its temporary directory.
    test.make();
    test.ends(1, Some("s1"));
    assert_eq!(test.place_with_warnings(), ["claim/missing", "service-account/missing"]);
}

#[test]
fn existing_claims_and_templates_get_no_warning() {
    for submission in [build(1), two_tasks(json!({"volumeClaimTemplate": {}}), "default")] {
        let mut test = ClaimTest::default();
        test.make();
        test.start(submission);
        assert!(test.place_with_warnings().is_empty());
    }
}
