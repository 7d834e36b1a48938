//! Tests of commands that reach a cluster through nginx, with the configuration in `deploy/proxy`.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tenon_tests::process::Process;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

const SHIPPED_CONFIG: &str = include_str!("../../deploy/proxy/nginx.conf");

/// A task that prints a line, and then runs until it is cancelled.
const READS_AND_WAITS: &str = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: read}
spec:
  taskSpec:
    workspaces: [{name: source}]
    steps:
    - name: read
      image: busybox
      script: |
        echo received $(wc -c < $(workspaces.source.path)/data) bytes
        exec sleep 600
";

/// A secured coordinator behind nginx. The ports of nginx are known before the coordinator starts.
struct Site {
    coordinator: Process,
    /// The URL of the proxy with the shipped configuration, which is the cluster's public URL.
    url: String,
    /// The URL of a proxy with the same configuration, which the cluster does not know.
    other_url: String,
    /// The URL of a proxy that forwards all requests with HTTP/1.1.
    plain_url: String,
    token: String,
    tenon: Tenon,
}

impl Site {
    fn start() -> (Site, Process) {
        let tenon = Tenon::host();
        // nginx does not support port 0, so these sockets reserve its ports until it starts.
        let sockets = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = sockets.each_ref().map(|socket| socket.local_addr().unwrap());
        let [url, other_url, plain_url] = addresses.map(|address| format!("https://{address}"));

        let mut command = tenon.command(&["coordinator", "--bootstrap", "--tls"]);
        command.args(["--listen", "127.0.0.1:0", "--data-dir", "c1"]);
        command.args(["--public-url", &url, "--trusted-proxy", "127.0.0.1"]);
        let coordinator = Process::listening(command, "c1", &tenon.dir().join("c1.log")).unwrap();
        let token = fs::read_to_string(tenon.dir().join("c1/admin.token")).unwrap();
        create_certificates(&tenon);

        let dir = tenon.dir().display();
        let config = SHIPPED_CONFIG
            .replace("127.0.0.1:7070", coordinator.url.trim_start_matches("https://"))
            .replace("listen 443", &format!("listen {}", addresses[0]))
            .replace("listen [::]:443", &format!("listen {}", addresses[1]))
            .replace("/etc/letsencrypt/live/ci.example.com", &dir.to_string())
            .replace("/var/lib/tenon", &format!("{dir}/c1"));
        let temporary_paths = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"]
            .map(|kind| format!("{kind}_temp_path {dir}/nginx-{kind};"))
            .join("\n");
        let config = format!(
            "daemon off; master_process off; pid {dir}/nginx.pid; error_log stderr; events {{}}
             http {{
               access_log {dir}/access.log; {temporary_paths} {config}
               server {{
                 listen {} ssl http2;
                 ssl_certificate {dir}/fullchain.pem; ssl_certificate_key {dir}/privkey.pem;
                 location / {{ proxy_pass https://tenon; }}
               }}
             }}",
            addresses[2]
        );
        let program = std::env::var_os("TENON_NGINX").unwrap_or_else(|| "nginx".into());
        let mut command = Command::new(program);
        command.arg("-c").arg(tenon.file("nginx.conf", &config));
        drop(sockets);
        let log = tenon.dir().join("nginx.log");
        let mut nginx = Process::start(command, "nginx", &log).unwrap();
        wait_until("nginx", || {
            assert!(nginx.ended().is_none(), "{}", fs::read_to_string(&log).unwrap());
            addresses.iter().all(|address| TcpStream::connect(address).is_ok())
        });
        let token = token.trim().to_owned();
        (Site { coordinator, url, other_url, plain_url, token, tenon }, nginx)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.tenon.dir().join(name)
    }

    /// Returns a command with the admin token, on a machine that trusts the CA of the proxy.
    fn command(&self, server: &str, args: &[&str]) -> Command {
        let mut command = self.tenon.command(args);
        command.env("TENON_SERVER", server).env("TENON_TOKEN", &self.token);
        command.env("SSL_CERT_FILE", self.path("company.pem")).env("TENON_PROXY", "none");
        command
    }

    fn ask(&self, server: &str, args: &[&str]) -> CommandOutput {
        finish(self.command(server, args).spawn().unwrap())
    }

    /// Runs a command on a machine that does not trust the CA of the proxy.
    fn ask_without_trust(&self, server: &str, args: &[&str]) -> CommandOutput {
        finish(self.command(server, args).env_remove("SSL_CERT_FILE").spawn().unwrap())
    }
}

/// Writes the certificate of a company's CA, and the certificate and key of the proxy.
fn create_certificates(tenon: &Tenon) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Company CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let company = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    tenon.file("company.pem", &company.pem());
    tenon.file("fullchain.pem", &params.signed_by(&key, &company).unwrap().pem());
    tenon.file("privkey.pem", &key.serialize_pem());
}

#[test]
fn commands_upload_and_stream_through_nginx() {
    let (mut site, _nginx) = Site::start();
    let join = site.ask(&site.url, &["tokens", "join"]).expect(0).stdout;
    let mut agent =
        site.command(&site.coordinator.url, &["agent", "--name", "a1", "--backend", "host"]);
    agent.env_remove("TENON_TOKEN").env("TENON_AGENT_JOIN", join.trim());
    let _agent = Process::start(agent, "a1", &site.path("a1.log")).unwrap();

    // The data cannot be compressed below the 1 MB that nginx allows by default.
    let mut data = Command::new("head");
    let data = data.args(["-c", "3000000", "/dev/urandom"]).output().unwrap().stdout;
    fs::write(site.tenon.file("source/data", ""), data).unwrap();
    site.tenon.file("run.yaml", READS_AND_WAITS);
    let run = site.command(&site.url, &["run", "-f", "run.yaml", "-w", "source=./source"]);
    let mut run = Process::start(run, "run", &site.path("run.log")).unwrap();
    wait_until("the line of the running step", || {
        let output = fs::read_to_string(site.path("run.log")).unwrap();
        assert!(run.ended().is_none(), "{output}");
        output.contains("received 3000000 bytes")
    });
    site.ask(&site.url, &["runs", "cancel", "latest"]).expect(0);
    wait_until("the end of the run", || run.ended().is_some());
    assert!(fs::read_to_string(site.path("run.log")).unwrap().contains("cancelled"));

    // kubectl verifies the proxy with the machine's CAs.
    let kubeconfig = site.ask(&site.url, &["cluster", "kubeconfig"]).expect(0).stdout;
    assert!(kubeconfig.contains(&site.url) && !kubeconfig.contains("certificate-authority"));

    // The audit log names the client, even if the client claims another address.
    for server in [&site.url, &site.coordinator.url] {
        let mut curl = Command::new("curl");
        curl.args(["--insecure", "--noproxy", "*", "--interface", "127.0.0.9", "-X", "DELETE"]);
        curl.args(["-H", "X-Forwarded-For: 192.0.2.1", &format!("{server}/v1/session")]);
        assert!(curl.output().unwrap().status.success());
    }
    let audit = site.ask(&site.url, &["audit", "--refused", "-o", "json"]).expect(0).stdout;
    assert_eq!(audit.matches("\"127.0.0.9:").count(), 2, "{audit}");

    site.coordinator.kill();
    let down = site.ask(&site.url, &["cluster", "ready"]).expect(3);
    assert!(down.stderr.contains("reaches no coordinator (HTTP 502)"), "{down:?}");
}

#[test]
fn a_token_only_goes_to_a_verified_proxy_and_errors_name_the_cause() {
    let (site, _nginx) = Site::start();
    let untrusted = site.ask_without_trust(&site.url, &["runs", "list"]).expect(3);
    assert!(untrusted.stderr.contains("[unavailable/server-certificate]"), "{untrusted:?}");
    let unknown = site.ask(&site.other_url, &["runs", "list"]).expect(3);
    assert!(unknown.stderr.contains(&format!("names {} as its", site.url)), "{unknown:?}");
    let mut foreign = site.command(&site.url, &["runs", "list"]);
    let (secret, _) = site.token.rsplit_once('_').unwrap();
    foreign.env("TENON_TOKEN", format!("{secret}_{}", "0".repeat(64)));
    let foreign = finish(foreign.spawn().unwrap()).expect(3);
    assert!(foreign.stderr.contains("not the reverse proxy of the token's"), "{foreign:?}");

    let bundle = ["c1/tls/ca.crt", "company.pem"].map(|name| fs::read_to_string(site.path(name)));
    site.tenon.file("bundle.pem", &bundle.map(Result::unwrap).concat());
    site.ask_without_trust(&site.other_url, &["quotas", "list", "--ca", "bundle.pem"]).expect(0);
    let requests = || fs::read_to_string(site.path("access.log")).unwrap();
    wait_until("the request in the log of nginx", || requests().contains("ListQuotas"));
    assert!(!requests().contains("ListRuns"), "{}", requests());

    let create = ["tokens", "create", "lost", "--role", "viewer", "--ca", "bundle.pem"];
    let plain = site.ask(&site.plain_url, &create).expect(3);
    assert!(plain.stderr.contains("does not pass gRPC"), "{plain:?}");
    assert!(plain.stderr.contains("docs/operate/setup.md"), "{plain:?}");
    assert!(!site.ask(&site.url, &["tokens", "list"]).expect(0).stdout.contains("lost"));

    // A saved login needs neither `--ca` nor an endorsement by the cluster.
    let id = site.token.split('_').nth(1).unwrap();
    let logins = serde_json::json!({&site.other_url: site.token});
    site.tenon.file("config/tenon/logins.json", &logins.to_string());
    let company = fs::read_to_string(site.path("company.pem")).unwrap();
    for (key, value) in [("authorities", &company), ("reverseProxy", &site.other_url)] {
        let trust = serde_json::json!({id: {key: value}});
        site.tenon.file("config/tenon/login-trust.json", &trust.to_string());
        let mut list = site.command(&site.other_url, &["runs", "list"]);
        finish(list.env_remove("TENON_TOKEN").spawn().unwrap()).expect(0);
    }
}
