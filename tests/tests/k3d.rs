//! Tests of `tenon k3d`. Scripts that record their arguments replace `k3d` and `kubectl`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use tenon_tests::Tenon;

const K3D: &str = r#"#!/bin/sh
echo "k3d $*" >> "$CALLS"
case "$1 $2" in
"cluster list")
  [ -e "$CALLS.made" ] && echo '[{"name":"other"},{"name":"tenon","serversRunning":1}]' || echo '[]' ;;
"cluster create") : > "$CALLS.made" ;;
"cluster delete") /bin/rm "$CALLS.made" ;;
"kubeconfig get") echo "apiVersion: v1" ;;
esac
"#;

/// A replacement for kubectl that reports Tekton as ready on the second check.
const KUBECTL: &str = r#"#!/bin/sh
echo "kubectl $*" >> "$CALLS"
of() { echo "{\"metadata\":{\"name\":\"tekton-pipelines-$1\"},\"spec\":{\"replicas\":1},\"status\":{\"readyReplicas\":$2}}"; }
case "$*" in
*"apply -f"*) : > "$CALLS.applied" ;;
*"get deployments"*)
  if [ ! -e "$CALLS.applied" ]; then echo '{"items":[]}'
  elif [ ! -e "$CALLS.ready" ]; then
    [ -n "$NEVER" ] || : > "$CALLS.ready"
    echo "{\"items\":[$(of controller 1),$(of webhook 0)]}"
  else echo "{\"items\":[$(of controller 1),$(of webhook 1)]}"; fi ;;
*"get pods"*) echo '{"items":[{"metadata":{"name":"tekton-pipelines-webhook-7c"},"status":{"containerStatuses":[
  {"state":{"waiting":{"reason":"ImagePullBackOff","message":"no way to the registry"}}}]}}]}' ;;
esac
"#;

/// Returns a `tenon` whose `PATH` contains only these programs.
fn with_programs(programs: &[(&str, &str)]) -> (Tenon, PathBuf) {
    let tenon = Tenon::host();
    let bin = tenon.dir().join("bin");
    fs::create_dir(&bin).unwrap();
    for (name, script) in programs {
        let path = tenon.file(&format!("bin/{name}"), script);
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let calls = tenon.dir().join("calls");
    let path = bin.display().to_string();
    let tenon = tenon.with_env("PATH", &path).with_env("CALLS", &calls.display().to_string());
    (tenon, calls)
}

#[test]
fn a_cluster_is_made_once_and_removed() {
    let (tenon, calls) = with_programs(&[("k3d", K3D), ("kubectl", KUBECTL)]);
    let release = tenon.file("release.yaml", "").display().to_string();
    let absent = tenon.tenon(&["k3d", "status"]).expect(3);
    assert!(absent.stdout.contains("cluster tenon is absent"), "{}", absent.stdout);

    let up = tenon.tenon(&["k3d", "up", "--release", &release]).expect(0);
    let config = tenon.state_dir().join("k3d/tenon.yaml");
    assert!(
        up.stdout.contains(&format!("export KUBECONFIG={}", config.display())),
        "{}",
        up.stdout
    );
    assert!(up.stderr.contains("webhook is not ready (ImagePullBackOff: no way"), "{}", up.stderr);
    assert_eq!(fs::metadata(&config).unwrap().permissions().mode() & 0o777, 0o600);
    let called = fs::read_to_string(&calls).unwrap();
    let kubectl = format!("kubectl --kubeconfig {}", config.display());
    let order = [
        "k3d cluster list -o json".to_owned(),
        "k3d cluster create tenon --no-lb --wait --timeout 300s --api-port 127.0.0.1:random"
            .to_owned(),
        "k3d kubeconfig get tenon".to_owned(),
        format!("{kubectl} apply -f {release}"),
        format!("{kubectl} -n tekton-pipelines get deployments"),
        format!("{kubectl} -n tekton-pipelines patch configmap feature-flags"),
        r#""enable-cel-in-whenexpression":"true","enable-param-enum":"true""#.to_owned(),
    ];
    let mut rest = called.as_str();
    for call in order {
        let at = rest.find(&call).unwrap_or_else(|| panic!("no {call} in its turn: {called}"));
        rest = &rest[at..];
    }

    fs::write(&calls, "").unwrap();
    tenon.tenon(&["k3d", "up"]).expect(0);
    let called = fs::read_to_string(&calls).unwrap();
    assert!(!called.contains("create") && !called.contains("apply"), "{called}");
    let ready = tenon.tenon(&["k3d", "status", "-o", "json"]).expect(0);
    assert!(
        ready.stdout.contains("\"state\": \"ready\"")
            || ready.stdout.contains("\"state\":\"ready\"")
    );
    tenon.tenon(&["k3d", "down"]).expect(0);
    assert!(!config.exists());
    let again = tenon.tenon(&["k3d", "down"]).expect(0);
    assert!(again.stderr.contains("there is no cluster tenon"), "{}", again.stderr);
}

#[test]
fn what_is_missing_is_named_with_how_to_get_it() {
    let (without, _) = with_programs(&[("kubectl", KUBECTL)]);
    let said = without.tenon(&["k3d", "up"]).expect(3).stderr;
    assert!(said.contains("k3d is not installed") && said.contains("https://k3d.io"), "{said}");

    let no_docker = "#!/bin/sh\n[ \"$1\" = version ] && exit 0\n\
        echo 'FATA[0000] Cannot connect to the Docker daemon at unix:///var/run/docker.sock' >&2; exit 1\n";
    let (without, _) = with_programs(&[("kubectl", KUBECTL), ("k3d", no_docker)]);
    let said = without.tenon(&["k3d", "up"]).expect(3).stderr;
    assert!(said.contains("`k3d cluster list -o json` failed: FATA[0000] Cannot"), "{said}");
    assert!(said.contains("`tenon doctor` checks"), "{said}");

    let (tenon, calls) = with_programs(&[("k3d", K3D), ("kubectl", KUBECTL)]);
    let said = tenon.tenon(&["k3d", "up", "--release", "none.yaml"]).expect(2).stderr;
    assert!(said.contains("--release none.yaml: the file does not exist"), "{said}");
    assert!(!calls.exists(), "something was run");
    let tenon = tenon.with_env("NEVER", "1");
    let said = tenon.tenon(&["k3d", "up", "--timeout", "1s"]).expect(3).stderr;
    assert!(said.contains("Tekton did not become ready in time"), "{said}");
    assert!(said.contains("k3d image import -c tenon IMAGE"), "{said}");
}

#[test]
fn a_failed_pull_names_its_image_and_down_removes_what_k3d_has_left() {
    let failure = r#"printf '%s\n' "ERRO docker failed to pull image 'rancher/k3s:v1': no route" \
        'ERRO Rolling Back' 'ERRO No nodes found' 'FATA Cluster creation FAILED' >&2; exit 1"#;
    let k3d = K3D.replace(r#": > "$CALLS.made""#, failure);
    let docker = "#!/bin/sh\necho \"docker $*\" >> \"$CALLS\"\n";
    let (tenon, calls) = with_programs(&[("k3d", &k3d), ("kubectl", KUBECTL), ("docker", docker)]);
    let error = tenon.tenon(&["k3d", "up"]).expect(3).stderr;
    assert!(error.contains("rancher/k3s:v1") && error.contains("docker load"), "{error}");

    tenon.tenon(&["k3d", "down"]).expect(0);
    let called = fs::read_to_string(&calls).unwrap();
    let removals = "docker network rm k3d-tenon\ndocker volume rm k3d-tenon-images\n";
    assert!(called.ends_with(removals), "{called}");
}
