//! Executes the program of the guide "Consume the event stream", and kills it while runs end.

use std::process::Stdio;

use tenon_tests::fleet::Fleet;
use tenon_tests::process::Process;
use tenon_tests::{finish, wait_until};

use super::read_blocks;

const TASKS: usize = 3;
const RUN: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: ci-, labels: {team: shop}}
spec:
  pipelineSpec:
    tasks:
    - name: test
      matrix: {params: [{name: part, value: [a, b, c]}]}
      taskSpec: {params: [{name: part}], steps: [{image: busybox, script: echo}]}
";

#[test]
fn the_consumer_counts_each_task_once_despite_its_crashes() {
    let fleet = Fleet::start(1);
    let blocks = read_blocks("docs/guides/consume-events.md");
    let program = blocks.iter().find(|block| block.language == "python").unwrap();
    fleet.tenon.file("count_tasks.py", &program.text);
    let python = |args: &[&str]| {
        let mut python = fleet.tenon.program("python3");
        python.args(args).current_dir(fleet.tenon.dir());
        python.env("TENON_SERVER", fleet.servers()).env("no_proxy", "127.0.0.1");
        python
    };
    let log = fleet.tenon.dir().join("consumer.log");
    let start = || Process::start(python(&["count_tasks.py"]), "consumer", &log).unwrap();
    let read_log = || std::fs::read_to_string(&log).unwrap();

    // The first start ignores earlier runs. The program is killed before its first event.
    fleet.run(RUN, &[]).expect(0);
    let mut consumer = start();
    wait_until("the first position", || read_log().contains("position"));
    for _ in 0..3 {
        consumer.kill();
        fleet.run(RUN, &[]).expect(0);
        fleet.run(&RUN.replace("shop", "web"), &["--detach"]).expect(0);
        // The next kill comes as soon as the program has stored one of the waiting events.
        let before = read_log().len();
        consumer = start();
        wait_until("a new position", || read_log().len() > before);
    }
    fleet.run(RUN, &[]).expect(0);
    let ends = fleet.ask(&["events", "--label", "team=shop", "--kind", "task-end"]).expect(0);
    let last = format!("position {}\n", ends.events().last().unwrap()["seq"]);
    wait_until("the last event", || read_log().contains(&last));
    consumer.kill();

    let query =
        "import sqlite3; print(*sqlite3.connect('tasks.db').execute('SELECT * FROM tasks'))";
    let counts = finish(python(&["-c", query]).stdout(Stdio::piped()).spawn().unwrap()).expect(0);
    assert_eq!(counts.stdout, format!("('test', 'succeeded', {})\n", 4 * TASKS));
}
