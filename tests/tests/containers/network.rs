//! The networks of tasks on the backend `containers`.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;
use tenon_tests::Tenon;
use tenon_tests::containers::Mode;

use super::task_run;

#[test]
fn a_sidecar_can_use_a_port_that_is_taken_on_the_machine() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let serve = format!("echo served > /tmp/index.html; exec httpd -f -p {port} -h /tmp");
    let yaml = task_run(json!({
        "sidecars": [{
            "name": "web",
            "script": serve,
            "securityContext": {"runAsUser": 1000},
            "startupProbe": {"exec": {"command": ["sh", "-c", "test $(id -u) = 1000"]}},
            "readinessProbe": {"httpGet": {"port": port}},
        }],
        "steps": [{"script": format!("wget -qO- $(hostname):{port}; ls /sys/class/net/eth0/mtu")}],
    }));
    for mode in Mode::ALL {
        let said = Tenon::containers_as(mode).run(&yaml, &["-o", "json"]).expect(0);
        assert_eq!(said.log(), ["served", "/sys/class/net/eth0/mtu"], "{mode:?}: {}", said.stderr);
    }
}

#[test]
fn on_the_network_of_the_machine_a_port_collision_is_explained() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let script = format!("httpd -f -p {}", taken.local_addr().unwrap());
    let yaml = task_run(json!({"steps": [{"name": "serve", "script": script}]}));
    let tenon = Tenon::containers();
    // The import of the image needs programs in PATH.
    tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
    let said = tenon.with_env("PATH", "/nonexistent");
    let said = said.run(&yaml, &["--allow-host-network"]).expect(5);
    let output = format!("{}{}", said.stdout, said.stderr);
    let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("step-serve needs a port that is already in use"), "{output}");
    assert!(words.contains("install the package passt"), "{output}");
}

/// Runs its arguments in a network namespace of its own, next to another namespace with a web
/// server. The server has no route to tasks, so it can only respond if Tenon translates addresses.
const MACHINE_WITH_NEIGHBOUR: &str = r#"set -e
mount -t tmpfs tmpfs /run
mount --bind resolv.conf /etc/resolv.conf
ip netns add neighbour
ip link add outside type veth peer name eth0 netns neighbour
ip address add 198.51.100.1/24 dev outside
ip link set outside up
ip route add default via 198.51.100.2
ip -n neighbour address add 198.51.100.2/24 dev eth0
ip -n neighbour link set eth0 up
nsenter --net=/run/netns/neighbour busybox httpd -f -p 80 -h . &
trap "kill $!" EXIT
for try in $(seq 600); do busybox wget -qO /dev/null 198.51.100.2 && break; sleep 0.1; done
"$@""#;

/// Runs a step that prints its gateway and fetches a page from another machine, as its first
/// action. Returns the output. `set_up` is a shell command that changes the machine before.
fn fetch_from_neighbour(tenon: Tenon, set_up: &str) -> Vec<String> {
    // The first run imports the image, and shows that pasta works. Later runs do not wait for pasta.
    tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
    tenon.file("index.html", "neighbour\n");
    tenon.file("resolv.conf", "nameserver 198.51.100.2\n");
    let script = "wget -qO- 198.51.100.2; ip route | grep -o 'via [0-9.]*'";
    tenon.file("t.yaml", &task_run(json!({"steps": [{"script": script}]})));
    let machine = format!("{set_up}\n{MACHINE_WITH_NEIGHBOUR}");
    let tenon = tenon.wrapped_in(&["unshare", "--mount", "--net", "sh", "-c", &machine, "sh"]);
    tenon.tenon(&["run", "-f", "t.yaml", "-o", "json"]).expect(0).log()
}

#[test]
fn a_step_reaches_other_machines_while_pasta_is_still_starting() {
    for mode in Mode::ALL {
        let log = fetch_from_neighbour(Tenon::containers_as(mode), "");
        assert_eq!(log, ["neighbour", "via 10.0.2.2"], "{mode:?}");
    }
}

/// Runs its arguments in a network namespace with a web server on all of its addresses. The program
/// `pasta` is hidden or damaged by the caller.
const MACHINE_WITH_SERVER: &str = r#"set -e
ip link set lo up; ip address add 10.9.0.1/32 dev lo
busybox httpd -f -p 8000 -h . & trap "kill $!" EXIT
for try in $(seq 600); do busybox wget -qO /dev/null 127.0.0.1:8000 && break; sleep 0.1; done
"$@""#;

#[test]
fn without_a_working_pasta_a_step_gets_a_proxy_instead_of_the_network_of_the_machine() {
    let script = "for host in 10.9.0.1 127.0.0.1 [::1] host.tenon.internal; do
        wget -qO- $host:8000 2>/dev/null || echo refused; done
        echo 'GET / HTTP/1.0\n' | nc 127.0.0.1 8000 >/dev/null 2>&1 && echo shared || echo separate";
    let yaml = task_run(json!({"steps": [{"script": script}]}));
    for replacement in ["/dev/null", "/bin/false"] {
        let tenon = Tenon::containers_as(Mode::SingleId);
        // The first run imports the image.
        tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
        let machine =
            format!("mount --bind {replacement} $(command -v pasta)\n{MACHINE_WITH_SERVER}");
        let tenon = tenon.wrapped_in(&["unshare", "-mn", "sh", "-c", &machine, "sh"]);
        tenon.file("index.html", "served\n");
        let run =
            |args: &[&str]| tenon.run(&yaml, &[&["-o", "json"], args].concat()).expect(0).log();
        // Tenon only notices during a task that pasta has stopped working.
        assert_eq!(run(&[]).last().unwrap(), "separate", "{replacement}");
        assert_eq!(run(&[]), ["served", "refused", "refused", "refused", "separate"]);
        assert_eq!(run(&["--allow-host-port=8000"])[3..], ["served", "separate"]);
        assert_eq!(run(&["--allow-host-network"]).last().unwrap(), "shared");
    }
}

#[test]
fn root_needs_no_pasta_for_separate_networks() {
    let log = fetch_from_neighbour(Tenon::containers(), "mount -t tmpfs tmpfs /dev/net");
    assert_eq!(log, ["neighbour", "via 10.213.0.1"]);
}

#[test]
fn veth_works_with_a_firewall_that_rejects_all_other_packets() {
    let set_up = "mount -t tmpfs tmpfs /dev/net; iptables -A FORWARD -j REJECT";
    assert_eq!(fetch_from_neighbour(Tenon::containers(), set_up), ["neighbour", "via 10.213.0.1"]);
}

#[test]
fn tasks_that_start_together_add_each_firewall_rule_once() {
    let tenon = Tenon::containers();
    let task = |name: &str| json!({"name": name, "taskSpec": {"steps": [{"image": "busybox", "script": "true"}]}});
    let tasks = ["a", "b", "c", "d"].map(task);
    let pipeline = json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "Pipeline",
        "metadata": {"name": "p"},
        "spec": {"tasks": tasks},
    });
    // The first run imports the image.
    tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
    tenon.file("p.yaml", &pipeline.to_string());
    tenon.file("resolv.conf", "nameserver 198.51.100.2\n");
    let machine = "mount -t tmpfs tmpfs /dev/net; mount --bind resolv.conf /etc/resolv.conf
        \"$@\" >&2 && iptables -S && iptables -t nat -S";
    let tenon = tenon.wrapped_in(&["unshare", "--mount", "--net", "sh", "-c", machine, "sh"]);
    let firewall = tenon.tenon(&["run", "-f", "p.yaml", "--parallel", "4"]).expect(0).stdout;
    assert_eq!(firewall.lines().filter(|line| line.starts_with("-A")).count(), 4, "{firewall}");
}

#[test]
fn steps_reach_only_the_allowed_ports_of_the_machine() {
    let [allowed, other] = [0, 1].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let [port, other_port] = [&allowed, &other].map(|one| one.local_addr().unwrap().port());
    let script = format!(
        "echo ping | nc host.tenon.internal {port}; nc host.tenon.internal {other_port} 2>/dev/null || echo refused"
    );
    let yaml = task_run(json!({"steps": [{"script": script}]}));
    let server = std::thread::spawn(move || {
        for mut client in allowed.incoming().take(Mode::ALL.len()).map(Result::unwrap) {
            let mut request = String::new();
            client.read_to_string(&mut request).unwrap();
            client.write_all(request.to_uppercase().as_bytes()).unwrap();
        }
    });
    let args = ["-o", "json", "--allow-host-port", &port.to_string()];
    for mode in Mode::ALL {
        let log = Tenon::containers_as(mode).run(&yaml, &args).expect(0).log();
        assert_eq!(log, ["PING", "refused"], "{mode:?}");
    }
    server.join().unwrap();
    let error = Tenon::docker().run(&yaml, &args).expect(2).stderr;
    assert!(error.contains("--backend containers"), "{error}");
}

#[test]
fn an_allowed_port_is_reached_with_veth() {
    let machine = r#"set -e
        mount -t tmpfs tmpfs /dev/net; mount --bind resolv.conf /etc/resolv.conf; ip link set lo up
        busybox httpd -f -p 127.0.0.1:80 -h . & trap "kill $!" EXIT
        for try in $(seq 600); do busybox wget -qO /dev/null 127.0.0.1 && break; sleep 0.1; done
        "$@""#;
    let tenon = Tenon::containers().wrapped_in(&["unshare", "-mn", "sh", "-c", machine, "sh"]);
    tenon.file("index.html", "machine\n");
    tenon.file("resolv.conf", "nameserver 198.51.100.2\n");
    let script = "wget -qO- host.tenon.internal; ip route | grep -o 'via [0-9.]*'";
    tenon.file("t.yaml", &task_run(json!({"steps": [{"script": script}]})));
    let run = tenon.tenon(&["run", "-f", "t.yaml", "-o", "json", "--allow-host-port=80"]);
    assert_eq!(run.expect(0).log(), ["machine", "via 10.213.0.1"]);
}

/// Runs its arguments in a network namespace of its own, whose DNS server has the address `$0` and
/// resolves every name to 192.0.2.7.
const MACHINE_WITH_DNS_SERVER: &str = r#"set -e
ip link set lo up
ip link add outside type veth peer name other
ip address add 198.51.100.1/24 dev outside
ip address add 198.51.100.53/24 dev outside
ip link set outside up
ip link set other up
ip route add default via 198.51.100.2
echo "nameserver $0" > resolv.conf
mount --bind resolv.conf /etc/resolv.conf
if [ $0 = 127.0.0.53 ]; then
    # The stub of systemd-resolved knows names that its upstream servers do not.
    mkdir -p run/systemd/resolve
    echo "nameserver 198.51.100.2" > run/systemd/resolve/resolv.conf
    touch run/docker.sock; mount --bind /run/docker.sock run/docker.sock; mount --rbind run /run
fi
python3 -c '
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 53))
while True:
    query, client = server.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    header = query[:2] + bytes.fromhex("8180 0001 0001 0000 0000")
    server.sendto(header + question + bytes.fromhex("c00c 0001 0001 00000009 0004 c0000207"), client)
' "$0" &
trap "kill $!" EXIT
for try in $(seq 600); do grep -q :0035 /proc/net/udp && break; sleep 0.1; done
"$@""#;

#[test]
fn a_step_resolves_names_wherever_the_dns_server_is() {
    for server in ["198.51.100.53", "127.0.0.1", "127.0.0.53"] {
        let machine = ["unshare", "--mount", "--net", "sh", "-c", MACHINE_WITH_DNS_SERVER, server];
        let yaml = task_run(json!({"steps": [{"script": "nslookup -type=a packages.test"}]}));
        let tenon = Tenon::containers().wrapped_in(&machine);
        tenon.file("t.yaml", &yaml);
        let run = tenon.tenon(&["run", "-f", "t.yaml"]).expect(0);
        assert!(run.stdout.contains("192.0.2.7"), "{server}: {}", run.stdout);
    }
}

#[test]
fn doctor_starts_pasta_and_resolves_a_name_in_a_container() {
    let find_check = |tenon: &Tenon, name: &str| {
        let report = tenon.tenon(&["doctor", "--resolve", "packages.test", "-o", "json"]).stdout;
        let report: serde_json::Value = serde_json::from_str(&report).unwrap();
        let mut checks = report["checks"].as_array().unwrap().iter();
        let check = checks.find(|check| check["name"] == name).unwrap();
        (check["ok"] == true, check["message"].as_str().unwrap().to_owned())
    };
    let on_machine = |mode: Mode, script: &str| {
        let machine = ["unshare", "--mount", "--net", "sh", "-c", script, "198.51.100.53"];
        // Docker is disabled, because its containers would query the real machine's DNS server.
        Tenon::containers_as(mode).with_env("DOCKER_HOST", "unix:///absent").wrapped_in(&machine)
    };
    for mode in Mode::ALL {
        let tenon = on_machine(mode, MACHINE_WITH_DNS_SERVER);
        let (is_ok, message) = find_check(&tenon, "container DNS");
        assert!(is_ok && message.contains("resolved packages.test"), "{mode:?}: {message}");
    }
    let knows_no_name = MACHINE_WITH_DNS_SERVER.replace("8180 0001 0001", "8183 0001 0000");
    let tenon = on_machine(Mode::Root, &knows_no_name);
    let (is_ok, message) = find_check(&tenon, "container DNS");
    assert!(!is_ok && message.contains("cannot resolve"), "{message}");

    let pasta = tenon.file("bin/pasta", "#!/bin/sh\necho damaged >&2; exit 1\n");
    std::fs::set_permissions(pasta, PermissionsExt::from_mode(0o755)).unwrap();
    let path = format!("{}/bin:{}", tenon.dir().display(), std::env::var("PATH").unwrap());
    let (is_ok, message) = find_check(&tenon.with_env("PATH", &path), "container network");
    assert!(!is_ok && message.contains("pasta failed: damaged"), "{message}");
}
