//! `tenon images` with a real registry and a real Docker daemon, as root and as ordinary users.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tenon_tests::mount::Tmpfs;
use tenon_tests::{CommandOutput, Tenon, binary, finish};

/// The ID of the user `nobody`.
const NOBODY: u32 = 65534;

fn variable(name: &str) -> String {
    std::env::var(name)
        .unwrap_or_else(|_| panic!("{name} is not set; use `cargo xtask test --system`"))
}

fn list(tenon: &Tenon) -> Vec<Value> {
    serde_json::from_str(&tenon.tenon(&["images", "list", "-o", "json"]).expect(0).stdout).unwrap()
}

fn shell(directory: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Writes `image.tar` with the image `app:1`. Its read-only directory `/home` contains a file of
/// 1 MB, and both belong to the user 1000.
fn write_archive(directory: &Path) {
    shell(
        directory,
        "mkdir -p files/home; head -c 1000000 /dev/zero > files/home/data; chmod 555 files/home
         tar -C files --numeric-owner --owner 1000 --group 1000 -cf layer.tar home",
    );
    let diff_id = format!(
        "sha256:{}",
        hex::encode(Sha256::digest(fs::read(directory.join("layer.tar")).unwrap()))
    );
    let manifest =
        json!([{"Config": "config.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]);
    fs::write(
        directory.join("config.json"),
        json!({"rootfs": {"diff_ids": [diff_id]}}).to_string(),
    )
    .unwrap();
    fs::write(directory.join("manifest.json"), manifest.to_string()).unwrap();
    shell(directory, "tar -cf image.tar manifest.json config.json layer.tar");
}

/// Returns the entries of a directory in the only store of a test, such as `layers`.
fn store_entries(tenon: &Tenon, directory: &str) -> Vec<PathBuf> {
    let store = tenon.state_dir().join("images").read_dir().unwrap().next().unwrap().unwrap();
    store.path().join(directory).read_dir().unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Runs `tenon images` as the user `nobody`, in a mount namespace in which `/etc/subuid` and
/// `/etc/subgid` have the content `ranges`.
fn run_as_nobody(tenon: &Tenon, ranges: &str, args: &[&str]) -> CommandOutput {
    tenon.file("ranges", ranges);
    let script = r#"mount --bind ranges /etc/subuid; mount --bind ranges /etc/subgid
        exec setpriv --reuid=65534 --regid=65534 --clear-groups "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script, "sh"]).arg(binary()).arg("images").args(args);
    command
        .current_dir(tenon.dir())
        .env("HOME", tenon.dir())
        .env("TENON_STATE_DIR", tenon.state_dir());
    command.env_remove("XDG_CONFIG_HOME").stdout(Stdio::piped()).stderr(Stdio::piped());
    finish(command.spawn().unwrap())
}

#[test]
fn several_processes_pull_the_same_image_and_the_user_removes_it() {
    let tenon = Tenon::host();
    let image = format!("{}/tenon/busybox:1", variable("TENON_TEST_REGISTRY"));
    let pulls = [(); 3].map(|()| tenon.command(&["images", "pull", &image]).spawn().unwrap());
    for pull in pulls {
        assert!(finish(pull).expect(0).stdout.starts_with(&format!("pulled {image} (ID ")));
    }
    let images = list(&tenon);
    assert_eq!((images.len(), &images[0]["names"][0]), (1, &json!(image)));
    let table = tenon.on_a_terminal(&["images", "list"]);
    assert!(table.contains(&image) && table.lines().all(|line| line.len() <= 80), "{table}");

    tenon.tenon(&["images", "prune"]).expect(0);
    assert_eq!(list(&tenon).len(), 1);
    tenon.tenon(&["images", "remove", &image]).expect(0);
    assert!(store_entries(&tenon, "layers").is_empty());
    assert!(
        tenon.tenon(&["images", "remove", &image]).expect(2).stderr.contains("[image/not-found]")
    );
}

#[test]
fn a_private_image_is_pulled_with_an_image_map_and_a_credential_helper() {
    let registry = variable("TENON_TEST_REGISTRY_GUARDED");
    let tenon = Tenon::host();
    let directory = tenon.dir().display().to_string();
    let tenon = tenon
        .with_env("DOCKER_CONFIG", &directory)
        .with_env("PATH", &format!("{directory}:{}", variable("PATH")));
    tenon.file("map", &format!("docker.io/library/* {registry}/tenon/*"));
    let pull = ["images", "pull", "busybox:1", "--image-map", "map"];
    let denied = tenon.tenon(&pull).expect(3).stderr;
    assert!(denied.contains("[image/denied]") && denied.contains("docker login"), "{denied}");

    let login = json!({"Username": variable("TENON_TEST_REGISTRY_USER"), "Secret": variable("TENON_TEST_REGISTRY_PASSWORD")});
    tenon.file("docker-credential-test", &format!("#!/bin/sh\ncat > /dev/null\necho '{login}'\n"));
    shell(tenon.dir(), "chmod +x docker-credential-test");
    tenon.file("config.json", &json!({"credHelpers": {&registry: "test"}}).to_string());
    tenon.tenon(&pull).expect(0);
    assert_eq!(list(&tenon)[0]["names"][0], format!("{registry}/tenon/busybox:1"));
}

#[test]
fn an_image_is_copied_from_docker_directly_or_through_a_pipe() {
    let (direct, piped) = (Tenon::host(), Tenon::host());
    direct.tenon(&["images", "pull", "--from", "docker", "tenon-test/busybox"]).expect(0);
    direct.tenon(&["images", "pull", "--from", "docker", "tenon-test/missing"]).expect(2);
    let mut save = Command::new("docker");
    let mut save =
        save.args(["save", "tenon-test/busybox:latest"]).stdout(Stdio::piped()).spawn().unwrap();
    let load = piped.command(&["images", "load", "-"]).stdin(save.stdout.take().unwrap()).spawn();
    finish(load.unwrap()).expect(0);
    assert!(save.wait().unwrap().success());
    let (direct, piped) = (list(&direct).remove(0), list(&piped).remove(0));
    assert_eq!((&direct["id"], &direct["names"]), (&piped["id"], &piped["names"]));
}

#[test]
fn an_ordinary_user_loads_and_removes_images_with_and_without_subordinate_ids() {
    for (ranges, owner) in [("", NOBODY), ("nobody:3000000:65536\n", 3_000_999)] {
        let tenon = Tenon::host().of_user(NOBODY);
        write_archive(tenon.dir());
        run_as_nobody(&tenon, ranges, &["load", "image.tar"]).expect(0);
        let layer = store_entries(&tenon, "layers").remove(0);
        let metadata = layer.join("home/data").metadata().unwrap();
        assert_eq!((metadata.uid(), metadata.gid()), (owner, owner));

        shell(
            tenon.dir(),
            "echo >> layer.tar; echo >> config.json; tar -cf damaged.tar manifest.json config.json layer.tar",
        );
        let pruned = run_as_nobody(&tenon, ranges, &["prune", "--all"]).expect(0);
        assert!(pruned.stdout.starts_with("removed app:1"), "{pruned:?}");
        let damaged = run_as_nobody(&tenon, ranges, &["load", "damaged.tar"]).expect(4);
        assert!(damaged.stderr.contains("[image/invalid]"), "{damaged:?}");
        assert!(
            store_entries(&tenon, "layers").is_empty() && store_entries(&tenon, "tmp").is_empty()
        );
    }
}

#[test]
fn a_full_disk_is_reported_and_the_space_is_freed_again() {
    let tenon = Tenon::host();
    write_archive(tenon.dir());
    fs::create_dir(tenon.state_dir()).unwrap();
    let _disk = Tmpfs::on(&tenon.state_dir(), "256k");
    let image = format!("{}/tenon/busybox:1", variable("TENON_TEST_REGISTRY"));
    for args in [["images", "load", "image.tar"], ["images", "pull", &image]] {
        let error = tenon.tenon(&args).expect(3).stderr;
        assert!(error.contains("[image/disk-full]") && error.contains("images prune"), "{error}");
        for directory in ["images", "layers", "downloads", "tmp"] {
            assert_eq!(store_entries(&tenon, directory), Vec::<PathBuf>::new());
        }
    }
}

#[test]
fn invalid_arguments_and_settings_are_usage_errors() {
    let tenon = Tenon::host();
    for (args, text) in [
        (&["images", "pull", "Upper"][..], "[image/invalid-name]"),
        (&["images", "pull", "--from", "rkt", "app"], "use docker or podman"),
        (&["images", "load", "missing.tar"], "missing.tar"),
        (&["images", "prune", "--max-size", "much"], "such as 500MB"),
    ] {
        assert!(tenon.tenon(args).expect(2).stderr.contains(text), "{args:?}");
    }
    let tenon = tenon.with_env("TENON_IMAGES_MAX_SIZE", "much");
    assert!(tenon.tenon(&["images", "list"]).expect(2).stderr.contains("TENON_IMAGES_MAX_SIZE"));
}
