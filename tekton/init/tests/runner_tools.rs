//! Imported jobs that rely on the programs and locales of GitHub's runners.

use crate::{Created, create};

fn import(job: &str) -> Created {
    let workflow = format!("on: pull_request\njobs:\n  job: {job}\n");
    create(&[(".github/workflows/ci.yml", &workflow)])
}

#[test]
fn compilers_and_locales_in_variables_are_installed() {
    for (job, expected) in [
        ("{steps: [{run: 'export CC=clang; make'}]}", "command -v clang "),
        ("{env: {CXX: clang++}, steps: [{run: make}]}", "command -v clang++ "),
        ("{steps: [{run: 'cmake -DCMAKE_C_COMPILER=clang .'}]}", "command -v clang "),
        ("{steps: [{run: make, env: {LANG: en_US.UTF-8}}]}", "localedef -i en_US"),
        ("{env: {LC_ALL: en_US.utf8}, steps: [{run: make}]}", "localedef -i en_US"),
    ] {
        let created = import(job);
        assert!(created.commands("job").contains(expected), "{}", created.plan.pipeline);
    }
}

#[test]
fn programs_that_cannot_be_installed_are_reported() {
    import("{steps: [{run: nvm install 18}]}").assert_note(".github", "`nvm`");
    import("{env: {CC: gcc-12}, steps: [{run: make}]}").assert_note(".github", "`gcc-12`");
    let installed = import("{steps: [{run: 'sudo apt-get install gcc-12; CC=gcc-12 make'}]}");
    assert_eq!(installed.plan.notes, []);
}

#[test]
fn a_missing_program_fails_the_job_even_if_its_exit_code_is_ignored() {
    let run = |script: &str| {
        let created = import(&format!("{{steps: [{{run: 'PATH=/none; {script}'}}]}}"));
        created.execute("job", &[]).0
    };
    assert_eq!(run("test -z \"$(kustomize build)\""), 127);
    assert_eq!(run("false && kustomize; own-tool || true"), 0);
}
