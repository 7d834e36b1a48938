//! An ordinary user can use and remove a claim, whichever backend has written its files.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use tenon_tests::Tenon;
use tenon_tests::containers::{Mode, USER};

/// Root and another user each append a line to a file in a private directory of the claim.
const TASK: &str = r#"
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: install}
spec:
  workspaces: [{name: cache, mountPath: /cache}]
  stepTemplate: {image: busybox, workingDir: /cache}
  steps:
  - script: umask 077; mkdir -p root; echo >> root/lines
  - script: umask 077; mkdir -p user; echo >> user/lines; wc -l < user/lines
    securityContext: {runAsUser: 1000}
"#;

/// Runs [`TASK`], and returns how often it has used the claim.
fn install(tenon: &Tenon, backend: &str) -> String {
    let output = tenon.run(TASK, &["-w", "cache=claim:c", "--backend", backend, "-o", "json"]);
    output.expect(0).log().concat()
}

fn remove(tenon: &Tenon) {
    tenon.tenon(&["claims", "remove", "c"]).expect(0);
    assert_eq!(fs::read_dir(tenon.state_dir().join("claims/default")).unwrap().count(), 0);
}

#[test]
fn a_claim_follows_its_user_from_backend_to_backend() {
    let tenon = Tenon::containers_as(Mode::SubordinateIds);
    let claims = tenon.state_dir().join("claims/default");
    let owner = |path: &str| fs::metadata(claims.join(path)).unwrap().uid();
    assert_eq!([0, 1].map(|_| install(&tenon, "containers")), ["1", "2"]);
    assert_ne!(owner("c/user/lines"), USER, "with one backend, the owners stay as they are");
    assert_eq!(install(&tenon, "docker"), "3");
    assert_eq!(fs::metadata(&claims).unwrap().mode() & 0o777, 0o700);
    remove(&tenon);

    assert_eq!(install(&tenon, "docker"), "1");
    assert_eq!(owner("c/root/lines"), 0);
    remove(&tenon);
}

#[test]
fn a_claim_that_an_earlier_release_filled_with_docker_works_without_docker() {
    let tenon = Tenon::containers_as(Mode::SingleId);
    assert_eq!(install(&tenon, "docker"), "1");
    fs::remove_file(tenon.state_dir().join("claims/default/.c")).unwrap();

    let tenon = tenon.with_env("DOCKER_HOST", "unix:///nonexistent");
    let refused = tenon.tenon(&["claims", "remove", "c"]).expect(3);
    assert!(refused.stderr.contains("sudo chown"), "{}", refused.stderr);

    let tenon = tenon.with_env("DOCKER_HOST", "unix:///var/run/docker.sock");
    assert_eq!(install(&tenon, "containers"), "2");
    remove(&tenon.without_docker_access());
}
