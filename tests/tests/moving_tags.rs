//! Tasks whose image has a tag that moves, on Docker and in Tenon's own containers.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon};

use crate::resolvers::bundles::digest;
use crate::resolvers::server::{Server, reply};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// The value of [`Registry::latest`] with which the registry is overloaded.
const OUTAGE: usize = 0;
/// The value of [`Registry::latest`] with which a proxy blocks the registry.
const BLOCKED: usize = usize::MAX;
/// The value of [`Registry::latest`] with which the registry has deleted all images.
const CLEANED: usize = usize::MAX - 1;
/// A program `docker` that describes images as Podman does, without saying whether they were pulled.
const AS_PODMAN: &str = r#"#!/bin/sh
PATH=${PATH#*:}
[ "$1 $2 $3" = "image inspect --" ] || exec docker "$@"
docker "$@" | sed 's/"Id":/"ManifestType": "", "Id":/'
"#;

/// A registry with two images that print `v1` and `v2`.
struct Registry {
    server: Server,
    /// The version to which the tag `latest` points.
    latest: Arc<AtomicUsize>,
    /// The digests of the manifests.
    digests: [String; 2],
}

impl Registry {
    fn start(tenon: &Tenon) -> Registry {
        let tar = Command::new("tar").args(["-chf", "-", "-C", "/bin", "busybox"]).output();
        let layer = tar.unwrap().stdout;
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let configs = ["v1", "v2"].map(|version| {
            // The variable makes the image differ from those of other tests.
            let env = [format!("TEST={}", tenon.dir().display())];
            let config = json!({"Cmd": ["/busybox", "echo", version], "Env": env});
            let rootfs = json!({"type": "layers", "diff_ids": [digest(&layer)]});
            json!({"os": "linux", "architecture": architecture, "config": config, "rootfs": rootfs})
                .to_string()
                .into_bytes()
        });
        let describe = |kind: &str, bytes: &[u8]| {
            let kind = format!("application/vnd.oci.image.{kind}");
            json!({"mediaType": kind, "digest": digest(bytes), "size": bytes.len()})
        };
        let manifests = configs.each_ref().map(|config| {
            let config = describe("config.v1+json", config);
            let layers = [describe("layer.v1.tar", &layer)];
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers})
                .to_string()
                .into_bytes()
        });
        let digests = manifests.each_ref().map(|manifest| digest(manifest));
        let blobs = configs.into_iter().chain(manifests.clone()).chain([layer]);
        let blobs: Vec<_> = blobs.map(|blob| (digest(&blob), blob)).collect();
        let latest = Arc::new(AtomicUsize::new(1));
        let version = latest.clone();
        let server = Server::start(move |request| {
            let name = request.path.rsplit('/').next().unwrap();
            let body = match (version.load(Ordering::SeqCst), name) {
                (OUTAGE, _) => return reply(503, "{}"),
                (BLOCKED, _) => return reply(403, "<html>Blocked</html>"),
                (_, "") => return reply(200, "{}"),
                (CLEANED, _) => return reply(404, "{}"),
                (version, "latest") => &manifests[version - 1],
                _ => match blobs.iter().find(|(digest, _)| digest == name) {
                    Some((_, blob)) => blob,
                    None => return reply(404, "{}"),
                },
            };
            let response = reply(200, body.clone()).header("content-type", MANIFEST);
            response.header("docker-content-digest", &digest(body))
        });
        Registry { server, latest, digests }
    }

    fn image(&self) -> String {
        format!("{}/tool", self.server.address())
    }

    fn pinned(&self, version: usize) -> String {
        format!("{}@{}", self.image(), self.digests[version - 1])
    }

    fn publish(&self, version: usize) {
        self.latest.store(version, Ordering::SeqCst);
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // Docker does not have all of these names.
        let names = [self.image(), self.pinned(1), self.pinned(2)];
        let _ = Command::new("docker").arg("rmi").args(names).output();
    }
}

fn docker(args: &[&str]) {
    let output = Command::new("docker").args(args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn run(tenon: &Tenon, step: &Value, annotations: &Value, args: &[&str]) -> CommandOutput {
    let metadata = json!({"name": "t", "annotations": annotations});
    let spec = json!({"taskSpec": {"steps": [step]}});
    let run = json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": spec});
    tenon.run(&run.to_string(), &[args, &["-o", "json"]].concat()).expect(0)
}

fn run_image(tenon: &Tenon, image: &str, policy: &str) -> CommandOutput {
    run(tenon, &json!({"image": image, "imagePullPolicy": policy}), &json!({}), &[])
}

fn find_event(output: &CommandOutput, kind: &str) -> Value {
    output.events().into_iter().find(|event| event["kind"] == kind).unwrap()
}

/// Each run is a new process, as after a restart of an agent.
fn check_that_latest_is_followed(tenon: &Tenon) -> Registry {
    let registry = Registry::start(tenon);
    let image = registry.image();
    assert_eq!(run_image(tenon, &image, "").log(), ["v1"]);

    registry.publish(2);
    assert_eq!(run_image(tenon, &image, "IfNotPresent").log(), ["v1"]);
    let refreshed = run_image(tenon, &image, "");
    assert_eq!(refreshed.log(), ["v2"]);
    assert_eq!(find_event(&refreshed, "step-end")["imageId"], registry.pinned(2));

    registry.publish(OUTAGE);
    let outdated = run_image(tenon, &image, "");
    assert_eq!(outdated.log(), ["v2"]);
    assert!(outdated.stdout.contains("may be outdated"), "{outdated:?}");
    registry.publish(2);
    registry
}

#[test]
fn on_docker_a_pulled_latest_follows_its_registry_until_the_owner_moves_the_tag() {
    let tenon = Tenon::docker();
    let registry = check_that_latest_is_followed(&tenon);
    docker(&["tag", "busybox", &registry.image()]);
    let step = json!({"image": registry.image(), "script": "echo own"});
    assert_eq!(run(&tenon, &step, &json!({}), &[]).log(), ["own"]);
}

#[test]
fn a_latest_that_docker_has_pulled_follows_its_registry_on_both_backends() {
    let tenon = Tenon::docker();
    let registry = Registry::start(&tenon);
    docker(&["pull", "--quiet", &registry.image()]);
    registry.publish(2);
    for backend in ["containers", "docker"] {
        let step = json!({"image": registry.image()});
        assert_eq!(run(&tenon, &step, &json!({}), &["--backend", backend]).log(), ["v2"]);
    }
}

#[test]
fn an_agent_does_not_use_its_copy_of_latest_without_an_answer_of_the_registry() {
    let fleet = Fleet::start_on(Tenon::docker(), 1, &[]);
    let registry = Registry::start(&fleet.tenon);
    let run_with = |policy: &str| {
        let spec = json!({"steps": [{"image": registry.image(), "imagePullPolicy": policy}]});
        let metadata = json!({"name": "t"});
        let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": metadata, "spec": spec});
        fleet.run(&task.to_string(), &["-o", "json"])
    };
    assert_eq!(run_with("").expect(0).log(), ["v1"]);
    registry.publish(BLOCKED);
    assert_eq!(find_event(&run_with(""), "task-end")["reason"], "infra/image-pull");
    assert_eq!(run_with("IfNotPresent").expect(0).log(), ["v1"]);
}

#[test]
fn an_agent_refuses_a_latest_of_unknown_origin_until_its_registry_confirms_it() {
    let tenon = Tenon::containers();
    let program = tenon.file("bin/docker", AS_PODMAN);
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    let path = format!("{}/bin:{}", tenon.dir().display(), std::env::var("PATH").unwrap());
    let fleet = Fleet::start_on(tenon.with_env("PATH", &path), 1, &[]);
    let registry = Registry::start(&fleet.tenon);
    let run = || {
        let spec = json!({"steps": [{"image": registry.image()}]});
        let metadata = json!({"name": "t"});
        let task = json!({"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": metadata, "spec": spec});
        fleet.run(&task.to_string(), &["-o", "json"])
    };
    docker(&["pull", "--quiet", &registry.image()]);
    registry.publish(CLEANED);
    let refused = run().expect(5).stdout;
    assert!(refused.contains("imagePullPolicy: IfNotPresent"), "{refused}");

    registry.publish(BLOCKED);
    assert_eq!(find_event(&run(), "task-end")["reason"], "infra/image-pull");

    // The agent asks again, so a registry that confirms the digest later also replaces the image.
    registry.publish(2);
    assert_eq!(run().expect(0).log(), ["v2"]);
}

#[test]
fn in_own_containers_a_pulled_latest_follows_its_registry() {
    check_that_latest_is_followed(&Tenon::containers());
}

#[test]
fn both_backends_share_the_cached_result_of_an_image_until_it_changes() {
    let tenon = Tenon::docker();
    let registry = Registry::start(&tenon);
    let (step, cached) = (json!({"image": registry.image()}), json!({"tenon.dev/cache": "true"}));
    let cache_status = |backend: &str| {
        let output = run(&tenon, &step, &cached, &["--backend", backend]);
        find_event(&output, "task-end")["cache"]["status"].clone()
    };
    assert_eq!(cache_status("docker"), "stored");
    // This backend copies the image from Docker.
    assert_eq!(cache_status("containers"), "hit");
    registry.publish(2);
    assert_eq!(cache_status("docker"), "stored");
}
