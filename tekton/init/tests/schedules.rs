//! Tests that `tenon init` takes over the schedules of GitHub workflows.

use serde_json::json;
use tenon_intake::as_code::{find_schedules, run_name, waits_for};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, load};

use crate::{Created, create};

const CI: &str = ".github/workflows/ci.yml";

/// Describes each PipelineRun with its schedules and the events for which it waits.
fn describe_runs(created: &Created) -> Vec<String> {
    let text = created.plan.triggers.as_str().into();
    let loaded = load(&[Source { name: "triggers.yaml".into(), text }], &FeatureFlags::default());
    let runs = find_schedules(&loaded.bundle.documents, tenon_schedule::check_cron).into_iter();
    runs.map(|(run, lines)| {
        let lines = lines.unwrap().into_iter().map(|line| format!("{}|{}", line.cron, line.zone));
        let events = waits_for(tenon_intake::as_code::annotations(run)).unwrap();
        format!("{}: {events}; {}", run_name(run), lines.collect::<Vec<_>>().join(", "))
    })
    .collect()
}

#[test]
fn jobs_and_steps_for_a_schedule_only_run_for_it() {
    let text = "\
on:
  push:
  schedule: [{cron: '0 3 * * mon-fri'}, {cron: '30 5/6 * * 0', timezone: Europe/Berlin}]
jobs:
  build:
    steps:
    - {run: echo slow, if: github.event_name == 'schedule'}
    - {run: echo fast, if: github.event_name != 'schedule'}
  soak: {if: github.event_name == 'schedule', steps: [{run: echo soak}]}
  quick: {if: github.event_name != 'schedule', steps: [{run: echo quick}]}
  deploy: {if: github.event_name == 'schedule', steps: [{run: echo deploy}]}";
    let created = create(&[(CI, text)]);
    assert_eq!(created.plan.gaps, []);
    assert_eq!(
        describe_runs(&created),
        ["ci: event == \"push\"; 0 3 * * MON-FRI|, 30 5/6 * * 0|Europe/Berlin"]
    );
    for (event, expected) in [("schedule", "slow"), ("push", "fast"), ("", "fast")] {
        let env = [("TRIGGER_EVENT", event), ("TRIGGER_TARGET_BRANCH", "main")];
        assert_eq!(created.execute("build", &env), (0, vec![expected.to_owned()]));
    }
    let skipping_events = |task: &str| &created.task(task)["when"][0]["values"];
    assert_eq!(*skipping_events("soak"), json!(["push", "pull_request", "manual", ""]));
    assert_eq!(*skipping_events("quick"), json!(["schedule"]));
    created.assert_note(CI, "-p enable=deploy");
}

#[test]
fn a_step_that_covers_its_whole_range_means_the_first_value() {
    for (cron, expected) in [
        ("0 */24 * * *", "0 0 * * *"),
        ("*/60 */6 * * *", "0 */6 * * *"),
        ("5/90 2-20/48,7 */45 * *", "5 2,7 1 * *"),
    ] {
        let jobs = "jobs: {build: {steps: [{run: make}]}}";
        let text = format!("on: {{push: , schedule: [{{cron: '{cron}'}}]}}\n{jobs}");
        let runs = describe_runs(&create(&[(CI, &text)]));
        assert!(runs[0].ends_with(&format!("; {expected}|")), "{runs:?}");
    }
}

#[test]
fn a_condition_can_name_the_only_cron_expression() {
    let text = "\
on: {push: , schedule: [{cron: '0 3 * * *'}]}
jobs:
  build:
    steps: [{run: echo always}, {run: echo nightly, if: github.event.schedule == '0 3 * * *'}]";
    let created = create(&[(CI, text)]);
    assert_eq!(created.plan.gaps, []);
    for (event, expected) in [("schedule", "always nightly"), ("push", "always")] {
        let env = [("TRIGGER_EVENT", event), ("TRIGGER_TARGET_BRANCH", "main")];
        assert_eq!(created.execute("build", &env).1.join(" "), expected);
    }
}

#[test]
fn a_workflow_with_only_a_schedule_gets_its_own_pipeline() {
    let on = "on: {workflow_dispatch: , schedule: [{cron: '0 3 * * *'}]}";
    let nightly = format!("{on}\njobs: {{soak: {{steps: [{{run: echo $GITHUB_EVENT_NAME}}]}}}}");
    let stale = format!("{on}\njobs: {{stale: {{steps: [{{uses: actions/stale@v9}}]}}}}");
    let created = create(&[
        (CI, "on: push\njobs: {test: {steps: [{run: make test}]}}"),
        (".github/workflows/nightly.yml", &nightly),
        (".github/workflows/stale.yml", &stale),
    ]);
    assert_eq!(
        describe_runs(&created),
        ["ci: event == \"push\"; ", "nightly: its schedule; 0 3 * * *|"]
    );
    assert_eq!(created.enabled(), ["test", "soak"]);
    assert_eq!(created.execute("soak", &[]).1, ["schedule"]);
    let omitted = created.plan.notes.iter().filter(|note| note.message.contains("not imported"));
    assert_eq!(Vec::from_iter(omitted.map(|note| &note.file)), [".github/workflows/stale.yml"]);
}
