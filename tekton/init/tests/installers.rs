//! Actions that install a program.

use crate::{Created, create};

fn import_step(step: &str) -> Created {
    let workflow = format!("on: push\njobs: {{job: {{steps: [{{uses: {step}}}, {{run: make}}]}}}}");
    create(&[(".github/workflows/ci.yml", &workflow)])
}

#[test]
fn installers_become_commands() {
    for (step, image, command) in [
        ("taiki-e/install-action@nextest", "rust:1", "install_crate cargo-nextest"),
        (
            "taiki-e/install-action@v2, with: {tool: 'just,cargo-hack@0.6'}",
            "rust:1",
            "'cargo-hack@~0.6'",
        ),
        ("dtolnay/install@cargo-docs-rs", "rust:1", "install_crate cargo-docs-rs"),
        ("pnpm/setup@v1, with: {runtime: node@22, version: 11}", "node:22", "pnpm install"),
        (
            "golangci/golangci-lint-action@v8, with: {version: v2.1}",
            "golang:1",
            "/v2/cmd/golangci-lint@v2.1",
        ),
        ("j178/prek-action@v1", "python:3.13", "prek run"),
        ("actions/setup-python@v6, with: {python-version: 3.14t}", "python:3.13", "--python 3.14t"),
        ("astral-sh/setup-uv@v7, with: {python-version: 3.14t}", "python:3.13", "UV_PYTHON=3.14t"),
    ] {
        let created = import_step(step);
        assert_eq!(created.plan.gaps, [], "{step}");
        assert_eq!(created.image("job"), image);
        assert!(created.commands("job").contains(command), "{}", created.plan.pipeline);
    }
}

#[test]
fn unknown_programs_remain_gaps() {
    for step in ["taiki-e/install-action@syft", "pnpm/setup@v1, with: {runtime: deno@2}"] {
        assert_eq!(import_step(step).plan.gaps.len(), 1, "{step}");
    }
}
