//! The limit on how much output of a run is stored.

use serde_json::Value;
use tenon_tests::Tenon;
use tenon_tests::fleet::Fleet;

/// A manifest that prints 80,000 lines that hardly compress, and then one line in another step.
const TALKATIVE: &str = r"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: talkative-}
spec:
  taskSpec:
    steps:
    - name: much
      image: busybox
      script: head -c 4560000 /dev/urandom | base64 -w 76
    - name: little
      image: busybox
      script: echo more
";

/// Returns the numbers of stored and dropped log lines of a step.
fn lines_of(events: &[Value], step: &str) -> (u64, u64) {
    let lines = events.iter().filter(|it| it["kind"] == "step-log" && it["step"] == step);
    let (notes, stored): (Vec<&Value>, Vec<&Value>) =
        lines.partition(|line| line["dropped"].is_object());
    (stored.len() as u64, notes.iter().filter_map(|it| it["dropped"]["lines"].as_u64()).sum())
}

#[test]
fn a_run_that_prints_too_much_goes_on_and_its_log_says_what_is_missing() {
    let fleet = Fleet::start_on(Tenon::host(), 1, &["--output-limit", "1MB"]);
    let events = fleet.run(TALKATIVE, &["-o", "json"]).expect(0).events();
    let (stored, dropped) = lines_of(&events, "much");
    assert_eq!(stored + dropped, 80_000);
    assert!((2_600..3_600).contains(&stored), "{stored} lines are stored");
    assert_eq!(lines_of(&events, "little"), (0, 1));
    let sizes = events.iter().filter_map(|event| event["dropped"]["bytes"].as_u64());
    assert!(sizes.sum::<u64>() > 3_000_000);

    let log = fleet.ask(&["logs", "latest"]).expect(0).stdout;
    let notes: Vec<&str> = log.lines().filter(|line| line.contains("dropped: ")).collect();
    assert!(notes.len() < 20, "{notes:?}");
    let reason = "dropped: the run has reached its output limit of 1.0 MB";
    assert!(notes.iter().all(|note| note.contains(reason)), "{notes:?}");

    // Another run has a limit of its own.
    let other = TALKATIVE.replace("4560000", "5700");
    let events = fleet.run(&other, &["-o", "json"]).expect(0).events();
    assert_eq!((lines_of(&events, "much"), lines_of(&events, "little")), ((100, 0), (1, 0)));
}
