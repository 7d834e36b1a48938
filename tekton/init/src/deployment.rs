//! Recognises jobs and commands that deploy or publish, so that `tenon run` does not start them.
//!
//! The rules are heuristics that prefer a false alarm, because enabling a task is easy.

use crate::shell;

/// Words that mark a deployment in the name of a job, a stage, a script or a build target.
const WORDS: [&str; 10] = [
    "deploy",
    "deployment",
    "deploys",
    "publish",
    "publishing",
    "release",
    "releases",
    "promote",
    "rollout",
    "rollback",
];

/// Commands that modify external systems, as pairs of a program and its modifying arguments. An
/// empty argument list matches every invocation.
const COMMANDS: [(&str, &[&str]); 36] = [
    ("ansible-playbook", &[]),
    ("aws", &[]),
    ("az", &[]),
    ("buildah", &["push"]),
    ("cap", &[]),
    ("codecov", &[]),
    ("coveralls", &[]),
    ("crane", &["push", "copy", "cp", "delete"]),
    ("curl", &["-T", "--upload-file", "POST", "PUT", "DELETE", "-XPOST", "-XPUT", "-XDELETE"]),
    ("docker", &["push", "--push", "login"]),
    ("dotnet", &["push"]),
    ("executor", &["--destination"]),
    ("gcloud", &[]),
    ("gem", &["push"]),
    ("gh", &["create", "upload", "merge", "edit", "close", "comment", "delete", "api"]),
    ("git", &["push"]),
    ("goreleaser", &[]),
    ("gsutil", &[]),
    ("helm", &["install", "upgrade", "push", "uninstall"]),
    ("heroku", &[]),
    ("kubectl", &[]),
    ("lftp", &[]),
    ("make", &["push", "upload"]),
    ("mkdocs", &["gh-deploy"]),
    ("podman", &["push", "login"]),
    ("pulumi", &["up", "destroy"]),
    ("rclone", &[]),
    ("scp", &[]),
    ("sftp", &[]),
    ("skopeo", &["copy", "delete"]),
    ("ssh", &[]),
    ("sshpass", &[]),
    ("terraform", &["apply", "destroy"]),
    ("tofu", &["apply", "destroy"]),
    ("twine", &["upload"]),
    ("vercel", &[]),
];

/// Programs whose arguments are plain data, so that a word such as `release` does not indicate a
/// deployment.
const HARMLESS_PROGRAMS: [&str; 22] = [
    "echo", "printf", "cd", "ls", "cat", "mkdir", "cp", "mv", "rm", "chmod", "test", "[", "[[",
    "grep", "sed", "tar", "cmake", "ctest", "meson", "pip", "apt-get", "git",
];

/// Returns whether a name contains a word such as `deploy`. A name such as `build-release` usually
/// refers to an optimised build, and does not count.
pub fn is_deployment_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let words: Vec<&str> = name.split(|c: char| !c.is_ascii_alphabetic()).collect();
    let is_build = words.iter().any(|it| ["build", "test", "tests", "debug", "check"].contains(it));
    words.iter().any(|word| WORDS.contains(word) && !(is_build && *word == "release"))
}

/// Returns whether the name of a job suggests that it builds or checks the project.
pub fn may_be_check(name: &str) -> bool {
    let words = ["test", "lint", "check", "build", "verify", "validate", "e2e", "integration"];
    words.iter().any(|word| name.to_ascii_lowercase().contains(word))
}

/// Returns whether a script seems to run tests or linters.
pub fn runs_checks(script: &str) -> bool {
    const CHECK_WORDS: &str = "check clippy eslint jest lint mocha nox phpunit pytest rspec test \
        tests tox unittest verify vitest";
    let is_check = |word: &String| {
        let mut parts = word.split(|c: char| !c.is_ascii_alphabetic());
        parts.any(|part| CHECK_WORDS.split(' ').any(|listed| listed == part))
    };
    // `twine check` only prepares an upload.
    let is_other = |program: &str| program == "twine" || HARMLESS_PROGRAMS.contains(&program);
    shell::commands(script).iter().any(|words| !is_other(&words[0]) && words.iter().any(is_check))
}

/// Returns whether a script does nothing but upload a coverage report. Creating the report does not
/// count, because that can run tests or enforce a minimum coverage.
pub fn is_coverage_upload(script: &str) -> bool {
    let mentions = |words: &[String], parts: &[&str]| {
        words.iter().any(|word| parts.iter().any(|part| word.contains(part)))
    };
    let is_harmless = |words: &Vec<String>| {
        let is_helper = ["cat", "cd", "chmod", "curl", "echo", "pip"].contains(&words[0].as_str());
        let mut names = words.iter().filter_map(|word| word.rsplit('/').next());
        let program = names.find(|name| !["npx", "python", "python3", "-m"].contains(name));
        is_helper
            || words[0] == "bash" && words[1..].iter().all(|word| word == "<")
            || matches!(program, Some("codecov" | "coveralls"))
    };
    let commands = shell::commands(script);
    commands.iter().any(|words| mentions(words, &["codecov", "coveralls"]))
        && commands.iter().all(is_harmless)
}

/// Returns the start of the first command in a script that deploys or publishes.
pub fn find_deployment_command(script: &str) -> Option<String> {
    let words = shell::commands(script).into_iter().find(|words| is_deployment(words))?;
    Some(words[..words.len().min(3)].join(" "))
}

fn is_deployment(words: &[String]) -> bool {
    let file_name = |word: &'_ String| word.rsplit('/').next().unwrap_or_default().to_owned();
    let program = file_name(&words[0]);
    let has = |wanted: &[&str]| {
        words.iter().any(|word| wanted.contains(&word.split('=').next().unwrap_or_default()))
    };
    let is_local = words.iter().any(|it| it.contains("localhost") || it.contains("127.0.0.1"));
    if has(&["--version"]) && words.len() == 2
        || words.iter().any(|word| word == "--dry-run")
        || program == "curl" && is_local
    {
        return false;
    }
    // Programs can also be started indirectly, as in `python -m twine upload`.
    let is_listed = COMMANDS.iter().any(|(name, arguments)| match arguments {
        [] => program == *name || program == "npx" && has(&[name]),
        _ => (program == *name || program != "echo" && has(&[name])) && has(arguments),
    });
    let is_remote_copy = program == "rsync" && words.iter().any(|word| word.contains(':'));
    // Codecov's uploader is recognised by its URL, because it is usually downloaded and run in one
    // command.
    let is_coverage_upload = words.iter().any(|word| word.contains("codecov.io/"));
    let is_named = |word: &String| {
        // Gradle joins the words of a task name, as in `publishToSonatype`.
        let is_gradle_task = word.starts_with("publish") && word != "publishToMavenLocal";
        let describes_system = ["lsb_release", "/etc/os-release"].contains(&word.as_str());
        !word.starts_with('-')
            && !describes_system
            && (is_deployment_name(&file_name(word)) || is_gradle_task)
    };
    // The value of an option, as in `--profile release`, is not a subcommand.
    let is_option_value = |index: usize| {
        index > 0
            && words[index - 1].starts_with('-')
            && words[index].eq_ignore_ascii_case("release")
    };
    let has_name =
        words.iter().enumerate().any(|(at, word)| is_named(word) && !is_option_value(at));
    is_listed
        || is_remote_copy
        || is_coverage_upload
        || has_name && !HARMLESS_PROGRAMS.contains(&program.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_change_other_systems_are_recognised() {
        for script in [
            "npm ci && npm publish",
            "python -m twine upload dist/*",
            "sudo docker \\\n  push app",
            "./scripts/deploy.sh production",
            "mvn -B deploy",
            "./gradlew publishToSonatype",
            "TOKEN=x npx semantic-release",
            "rsync -a site/ web:/srv",
            "if true; then git push; fi",
            "coveralls --service=github",
            "bash <(curl -s https://codecov.io/bash)",
        ] {
            assert!(find_deployment_command(script).is_some(), "{script}");
        }
        for script in [
            "cargo build --release",
            "cargo test --profile release",
            "cargo publish --dry-run",
            "./target/release/app",
            "cat /etc/os-release",
            ". /etc/os-release; lsb_release -cs",
            "# npm publish",
            "curl -X POST http://localhost:8080",
        ] {
            assert_eq!(find_deployment_command(script), None, "{script}");
        }
    }
}
