//! Pulling images from a registry, with credentials and without.
//!
//! `cargo xtask test --system` starts two registries on loopback ports and names them in the environment.

use std::fs;
use std::process::Command;

use tenon_tests::{CommandOutput, Tenon, finish};

/// The user name and password in base64, as a Docker configuration contains them.
const BASIC: &str = "dGVub246c3RhbmRpbi1wYXNzd29yZA==";
/// The user name and a wrong password in base64.
const WRONG: &str = "dGVub246d3Jvbmc=";

fn registry(name: &str) -> String {
    std::env::var(name)
        .unwrap_or_else(|_| panic!("{name} is not set; use `cargo xtask test --system`"))
}

/// Runs a task that always pulls `tenon/busybox:1`, with a tag that no other test uses.
fn run_with_image(tenon: &Tenon, image: &str, docker_config: Option<&str>) -> CommandOutput {
    run_with_secrets(tenon, image, docker_config, &[])
}

/// Runs a task that pulls an image with pull secrets. Each secret contains one `.dockerconfigjson`.
fn run_with_secrets(
    tenon: &Tenon,
    image: &str,
    docker_config: Option<&str>,
    pull_secrets: &[&str],
) -> CommandOutput {
    let (mut secrets, mut names) = (String::new(), String::new());
    for (number, config) in pull_secrets.iter().enumerate() {
        secrets += &format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: p{number}}}\n\
             type: kubernetes.io/dockerconfigjson\nstringData: {{.dockerconfigjson: '{config}'}}\n---\n"
        );
        names += &format!("{{name: p{number}}},");
    }
    let yaml = format!(
        "{secrets}apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: pull}}\nspec:\n  \
         podTemplate: {{imagePullSecrets: [{names}]}}\n  taskSpec:\n    steps:\n    \
         - name: s\n      image: {image}\n      imagePullPolicy: Always\n      script: echo pulled and run\n"
    );
    let file = tenon.file("run.yaml", &yaml);
    let config = tenon.dir().join("docker");
    fs::create_dir_all(&config).unwrap();
    fs::write(config.join("config.json"), docker_config.unwrap_or("{}")).unwrap();
    let mut command = tenon.command(&["run", "-o", "json", "-f"]);
    command.arg(file).env("DOCKER_CONFIG", config);
    finish(command.spawn().unwrap())
}

fn remove(image: &str) {
    // Removing the image fails if the pull was denied.
    let _ = Command::new("docker").args(["image", "rm", image]).output();
}

#[test]
fn an_image_is_pulled_from_an_open_registry() {
    let address = registry("TENON_TEST_REGISTRY");
    let image = format!("{address}/tenon/busybox:1");
    let said = run_with_image(&Tenon::docker(), &image, None).expect(0);
    remove(&image);
    assert_eq!(said.log(), ["pulled and run"]);
    // The `task-end` event reports the time that the steps waited for the image.
    let end = said.events().into_iter().find(|event| event["kind"] == "task-end").unwrap();
    assert_eq!(end["prepared"]["pulls"][0]["image"], *image, "{end}");
}

/// All cases are in one test, because they pull and remove the same image.
#[test]
fn credentials_are_used_wherever_they_are() {
    let address = registry("TENON_TEST_REGISTRY_GUARDED");
    let image = format!("{address}/tenon/busybox:1");
    let config = |key: &str, auth| format!(r#"{{"auths":{{"{key}":{{"auth":"{auth}"}}}}}}"#);
    let (right, wrong) = (config(&address, BASIC), config(&address, WRONG));
    let said = run_with_image(&Tenon::docker(), &image, Some(&right)).expect(0);
    assert_eq!(said.log(), ["pulled and run"]);

    // `DOCKER_AUTH_CONFIG` takes precedence over the configuration file.
    let tenon = Tenon::docker().with_env("DOCKER_AUTH_CONFIG", &right);
    run_with_image(&tenon, &image, Some(&wrong)).expect(0);

    // All matching pull secrets are tried, the most specific key first. A key can be a pattern.
    let port = address.rsplit(':').next().unwrap();
    let exact = config(&format!("{address}/tenon"), WRONG);
    let pattern = config(&format!("127.*.0.1:{port}"), BASIC);
    run_with_secrets(&Tenon::docker(), &image, None, &[&exact, &pattern]).expect(0);
    run_with_secrets(&Tenon::docker(), &image, None, &[&exact]).expect(5);

    // Without credentials, the image is refused even though it is now on this machine.
    let said = run_with_image(&Tenon::docker(), &image, None).expect(5);
    remove(&image);
    assert!(said.log().is_empty());
    let text = said.stdout + &said.stderr;
    assert!(text.contains(&image), "{text}");
    assert!(text.contains("failed to pull the image"), "{text}");
}

#[test]
fn an_image_that_does_not_exist_is_named_in_the_failure() {
    let address = registry("TENON_TEST_REGISTRY");
    let image = format!("{address}/tenon/no-such-image:1");
    let said = run_with_image(&Tenon::docker(), &image, None).expect(5);
    let text = said.stdout + &said.stderr;
    assert!(text.contains(&image), "{text}");
}
