//! Tests of Tenon's Kubernetes API with the real Helm.

use std::fs;
use std::process::{Command, Stdio};

use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

const TEMPLATES: &str = "apiVersion: v1
kind: Namespace
metadata: {name: builds}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: test}
spec:
  {{- if .Values.skip }}
  stepTemplate: {env: [{name: SKIP_TESTS, value: '1'}]}
  {{- end }}
  steps: [{name: test, image: busybox, script: 'true'}]
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {release: pa55w0rd}
---
apiVersion: v1
kind: Service
metadata: {name: el-builds}
spec: {ports: [{port: 8080}]}
";

/// A secured coordinator with a chart, and with a kubeconfig for each of several roles.
struct Cluster {
    _coordinator: Process,
    tenon: Tenon,
}

impl Cluster {
    fn start() -> Cluster {
        let tenon = Tenon::host();
        let start =
            ["coordinator", "--bootstrap", "--tls", "--listen", "127.0.0.1:0", "--data-dir", "c1"];
        let log = tenon.dir().join("c1.log");
        let coordinator = Process::listening(tenon.command(&start), "c1", &log).unwrap();
        let token_file = tenon.dir().join("c1/admin.token");
        wait_until("the first token", || token_file.exists());
        let admin = fs::read_to_string(token_file).unwrap();
        let ask = |token: &str, args: &[&str]| {
            let mut command = tenon.command(args);
            command.env("TENON_SERVER", &coordinator.url).env("TENON_TOKEN", token.trim());
            finish(command.spawn().unwrap()).expect(0).stdout
        };
        for role in ["operator", "submitter", "viewer"] {
            let token = ask(&admin, &["tokens", "create", role, "--role", role]);
            tenon.file(role, &ask(&token, &["cluster", "kubeconfig"]));
        }
        tenon.file("chart/Chart.yaml", "apiVersion: v2\nname: ci\nversion: 0.1.0\n");
        tenon.file("chart/templates/all.yaml", TEMPLATES);
        Cluster { _coordinator: coordinator, tenon }
    }

    fn run(&self, program: &str, role: &str, args: &str) -> CommandOutput {
        let mut command = Command::new(program);
        command.args(args.split(' ')).args(["--namespace", "builds", "--kubeconfig", role]);
        command.current_dir(self.tenon.dir()).env_clear().env("HOME", self.tenon.dir());
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        finish(command.spawn().unwrap())
    }

    fn helm(&self, role: &str, args: &str) -> CommandOutput {
        let helm =
            std::env::var("TENON_HELM").expect("`cargo xtask test --system` sets TENON_HELM");
        self.run(&helm, role, args).expect(0)
    }

    fn get(&self, role: &str, objects: &str) -> String {
        self.run("kubectl", role, &format!("get {objects}")).expect(0).stdout
    }
}

#[test]
fn helm_manages_a_chart_from_installation_to_removal() {
    let cluster = Cluster::start();
    let skips_tests = || cluster.get("viewer", "task test -o yaml").contains("SKIP_TESTS");
    let installed = cluster.helm("operator", "install ci ./chart --set skip=true");
    assert!(installed.stderr.contains("/v1/listeners/"), "{installed:?}");
    assert!(skips_tests());
    assert_eq!(cluster.helm("submitter", "list --short").stdout, "ci\n");

    // The release contains the chart's Secret, so a viewer cannot read it.
    let hidden = cluster.helm("viewer", "list --short");
    assert!(hidden.stdout.is_empty() && hidden.stderr.contains("role submitter"), "{hidden:?}");
    let value = "-o jsonpath={.data.release}";
    assert_eq!(cluster.get("viewer", &format!("secret sh.helm.release.v1.ci.v1 {value}")), "");
    assert_eq!(cluster.get("operator", &format!("secret login {value}")), "");

    cluster.helm("operator", "upgrade ci ./chart --set skip=false");
    assert!(!skips_tests());
    cluster.helm("operator", "rollback ci 1");
    assert!(skips_tests());
    cluster.helm("operator", "uninstall ci");
    assert_eq!(cluster.get("operator", "tasks,secrets,namespaces -o name"), "namespace/default\n");
}
