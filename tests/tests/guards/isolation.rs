//! Teams that share an agent get neither the private images of others nor the machine's files.

use std::fs;
use std::process::Command;

use serde_json::json;
use tenon_tests::process::Process;
use tenon_tests::{Tenon, wait_until};

use crate::resolvers::bundles::digest;
use crate::resolvers::server::{Server, reply};
use crate::support::secured::SecuredCluster;

/// Starts a registry with a unique image that only `ann` and `bob` may pull. Also returns the
/// digest of its manifest and its ID.
fn start_private_registry(tenon: &Tenon) -> (Server, String, String) {
    const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    tenon.file("marker", &tenon.dir().display().to_string());
    let tar = Command::new("tar").args(["-cf", "-", "marker"]).current_dir(tenon.dir()).output();
    let layer = tar.unwrap().stdout;
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let rootfs = json!({"type": "layers", "diff_ids": [digest(&layer)]});
    let config =
        json!({"os": "linux", "architecture": architecture, "config": {}, "rootfs": rootfs});
    let config = config.to_string().into_bytes();
    let describe = |kind: &str, bytes: &[u8]| {
        let kind = format!("application/vnd.oci.image.{kind}");
        json!({"mediaType": kind, "digest": digest(bytes), "size": bytes.len()})
    };
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": describe("config.v1+json", &config),
        "layers": [describe("layer.v1.tar", &layer)],
    });
    let manifest = manifest.to_string().into_bytes();
    let (manifest_digest, id) = (digest(&manifest), digest(&config));
    let config_path = id.clone();
    let server = Server::start(move |request| {
        // The headers contain `ann:right` and `bob:right` in base64.
        if !["Basic YW5uOnJpZ2h0", "Basic Ym9iOnJpZ2h0"].contains(&request.header("authorization"))
        {
            return reply(401, "{}").header("www-authenticate", "Basic realm=\"test\"");
        }
        match request.path.as_str() {
            path if path.contains("/manifests/") => {
                reply(200, manifest.clone()).header("content-type", MANIFEST)
            }
            path if path.ends_with(&config_path) => reply(200, config.clone()),
            _ => reply(200, layer.clone()),
        }
    });
    (server, manifest_digest, id)
}

#[test]
fn on_docker_a_private_image_needs_credentials_that_the_registry_accepts() {
    let tenon = Tenon::docker();
    let (registry, manifest_digest, id) = start_private_registry(&tenon);
    let can_run = |user: &str, image: &str, policy: &str| {
        let config = json!({registry.address(): {"username": user, "password": "right"}});
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "pull"},
            "type": "kubernetes.io/dockerconfigjson",
            "stringData": {".dockerconfigjson": json!({"auths": config}).to_string()},
        });
        // The image contains no programs.
        let command = ["/tekton/bin/entrypoint", "purge", "/workspace"];
        let step = json!({"image": image, "imagePullPolicy": policy, "command": command});
        let pod = json!({"imagePullSecrets": [{"name": "pull"}]});
        let run = json!({
            "apiVersion": "tekton.dev/v1",
            "kind": "TaskRun",
            "metadata": {"name": "t"},
            "spec": {"podTemplate": pod, "taskSpec": {"steps": [step]}},
        });
        let run = tenon.run(&format!("{secret}\n---\n{run}\n"), &[]);
        assert!(run.code == 0 || run.stdout.contains("failed to pull the image"), "{run:?}");
        run.code == 0
    };
    let name = format!("{}/team/app:1", registry.address());
    let pinned = format!("{}/team/app@{manifest_digest}", registry.address());
    assert!(can_run("ann", &name, "IfNotPresent"));
    for (image, policy) in [
        (&*name, "IfNotPresent"),
        (&name, "Never"),
        (&pinned, "IfNotPresent"),
        (&pinned, "Always"),
        (&id, "Never"),
        (&id["sha256:".len()..][..12], "Never"),
    ] {
        assert!(!can_run("eve", image, policy), "{image} with {policy}");
    }
    assert!(can_run("ann", &name, "Never"));
    assert!(can_run("bob", &pinned, "IfNotPresent"));
    assert!(can_run("bob", &name, "Never"));
    assert!(Command::new("docker").args(["image", "rm", &name]).output().unwrap().status.success());
}

#[test]
fn an_agent_of_a_secured_cluster_does_not_fall_back_to_the_host() {
    // An empty /run hides the sockets of Docker and Podman.
    let hide_docker =
        ["unshare", "--mount", "sh", "-c", "mount -t tmpfs none /run; exec \"$@\"", "sh"];
    let cluster = SecuredCluster::start(Tenon::host().wrapped_in(&hide_docker));
    let token = cluster.ask(&["tokens", "join"]).expect(0).stdout;
    let mut agent = cluster.command(&["agent", "--name", "a1"]);
    agent.env_remove("TENON_TOKEN").env_remove("DOCKER_HOST").env("TENON_AGENT_JOIN", token.trim());
    let log = cluster.tenon.dir().join("a1.log");
    let _agent = Process::start(agent, "a1", &log).unwrap();
    wait_until("the choice of a backend", || {
        fs::read_to_string(&log).unwrap().contains("agent a1 with")
    });
    let log = fs::read_to_string(&log).unwrap();
    assert!(log.contains("steps run on Tenon's own containers"), "{log}");
}
