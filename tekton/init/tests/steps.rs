//! The steps of imported jobs: their names, and the state that they share.

use super::{Created, create};

fn workflow(steps: &str) -> Created {
    let text = format!("on: pull_request\njobs:\n  job:\n    steps:\n{steps}");
    create(&[(".github/workflows/ci.yml", &text)])
}

fn step_names(created: &Created) -> String {
    let names = created.steps("job").iter().map(|step| step["name"].as_str().unwrap());
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn each_step_keeps_its_name_and_its_command() {
    let created = workflow(
        "    - uses: actions/checkout@v4
    - {name: Prepare, run: ./configure}
    - run: make
    - run: make
    - {name: Тесты, run: make check}",
    );
    assert_eq!(step_names(&created), "prepare checkout prepare-2 make make-2 step");
    assert_eq!(created.steps("job")[5]["displayName"], "Тесты");
    assert_eq!(created.script("job", "step"), "make check");
    assert!(created.plan.pipeline.lines().count() <= 40, "{}", created.plan.pipeline);
    assert!(!created.plan.pipeline.contains("() "), "{}", created.plan.pipeline);
}

#[test]
fn only_the_files_of_github_change_later_steps() {
    let created = workflow(
        r#"    - run: |
        #!/bin/false
        export LOST=1; cd /
        printf '%s\n' 'KEPT<<E' "it's \$(exit)" 'a\b' E >> $GITHUB_ENV
    - run: echo "$LOST$KEPT"; test $PWD != /"#,
    );
    assert!(!created.commands("job").contains("\n#!"));
    assert_eq!(created.execute("job", &[]), (0, vec!["it's $(exit)".into(), r"a\b".into()]));
}

#[test]
fn values_of_the_event_are_never_evaluated() {
    let event = "TRIGGER_EVENT=push\nTRIGGER_TARGET_BRANCH=a'$(exit)\nCI=no\nTRIGGER_EVENT=manual";
    let created = workflow("    - run: printenv GITHUB_EVENT_NAME GITHUB_REF_NAME CI");
    assert_eq!(
        created.execute("job", &[("TRIGGER_VARIABLES", event)]).1,
        ["push", "a'$(exit)", "true"]
    );
}

#[test]
fn before_script_is_a_step_unless_it_may_change_the_shell() {
    for (command, is_step) in [
        ("apk update && apk add make", true),
        ("mkdir build && cd build", false),
        (". venv/bin/activate", false),
        ("NAME=value", false),
        ("./server &", false),
    ] {
        let text = format!("job: {{before_script: ['{command}'], script: [a], after_script: [b]}}");
        let middle = if is_step { "before-script script" } else { "script" };
        let created = create(&[(".gitlab-ci.yml", &text)]);
        assert_eq!(step_names(&created), format!("prepare {middle} after-script"));
    }
}

#[test]
fn a_job_with_lfs_files_installs_git_lfs() {
    let created = workflow("    - {uses: actions/checkout@v4, with: {lfs: true}}\n    - run: make");
    assert!(created.script("job", "prepare").contains("command -v git-lfs"));
    let text = "on: push\njobs: {job: {steps: [{uses: actions/checkout@v4}, {run: make}]}}";
    let created = create(&[(".github/workflows/ci.yml", text), (".gitattributes", "* filter=lfs")]);
    assert!(created.script("job", "prepare").contains("command -v git-lfs"));
}
