//! Tests that `tenon events` selects the same events for local runs and on a cluster.

use serde_json::Value;
use tenon_tests::CommandOutput;
use tenon_tests::fleet::Fleet;

const RUN: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: ci-, labels: {team: shop}}
spec:
  pipelineSpec:
    tasks:
    - {name: test, taskSpec: {steps: [{name: s, image: busybox, script: 'seq 5; exit 1'}]}}
";

/// Checks the options of `tenon events`. `all` contains the events of the only run.
fn check_options(all: &[Value], tenon: impl Fn(&[&str]) -> CommandOutput) {
    let command = |options: &str| tenon(&options.split(' ').collect::<Vec<_>>());
    let select = |options: &str| command(&format!("events {options}")).expect(0).events();
    assert_eq!(select("--pipeline ci,docs --label team=shop"), all);
    for options in ["--pipeline docs", "--label team=web", "--repository shop", "--since now"] {
        assert_eq!(select(options), [] as [Value; 0], "{options}");
    }
    let failures: Vec<_> = all.iter().filter(|event| event["status"] == "failed").collect();
    assert_eq!(select("--status failed").iter().collect::<Vec<_>>(), failures);
    // The page begins and ends between lines that are stored together.
    let line = all.iter().position(|event| event["line"] == "1").unwrap();
    let page = format!("--follow --pipeline ci --limit 2 --since {}", all[line]["seq"]);
    assert_eq!(select(&page), all[line + 1..line + 3]);
    for (option, name) in
        [("--status=faild", "status"), ("--label==x", "label"), ("--limit=0", "limit")]
    {
        let refusal = command(&format!("events {option}")).expect(2);
        assert!(refusal.stderr.contains(name), "{}", refusal.stderr);
    }
}

#[test]
fn local_runs_and_clusters_have_the_same_options() {
    let fleet = Fleet::start(1);
    let local = fleet.tenon.run(RUN, &["-o", "json"]).expect(5).events();
    check_options(&local, |args| fleet.tenon.tenon(args));
    let remote = fleet.run(RUN, &["-o", "json"]).expect(5).events();
    check_options(&remote, |args| fleet.ask(args));
}
