//! The networks of tasks on the backend `containers`.

use std::net::TcpListener;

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
fn without_pasta_a_port_collision_is_explained() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let script = format!("httpd -f -p {}", taken.local_addr().unwrap());
    let yaml = task_run(json!({"steps": [{"name": "serve", "script": script}]}));
    let tenon = Tenon::containers();
    // The import of the image needs programs in PATH.
    tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
    let said = tenon.with_env("PATH", "/nonexistent").run(&yaml, &[]).expect(5);
    let output = format!("{}{}", said.stdout, said.stderr);
    let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("step-serve needs a port that is already in use"), "{output}");
    assert!(words.contains("install the package passt"), "{output}");
}

/// Runs `tenon` in a network namespace of its own, without the device that pasta needs. A web
/// server in another namespace has no route to tasks, so it can only respond if Tenon uses NAT.
const MACHINE_WITH_NEIGHBOUR: &str = r#"set -e
mount -t tmpfs tmpfs /dev/net
mount -t tmpfs tmpfs /run
mount --bind resolv.conf /etc/resolv.conf
ip netns add neighbour
ip link add outside type veth peer name eth0 netns neighbour
ip address add 198.51.100.1/24 dev outside
ip link set outside up
ip -n neighbour address add 198.51.100.2/24 dev eth0
ip -n neighbour link set eth0 up
nsenter --net=/run/netns/neighbour busybox httpd -f -p 80 -h . &
trap "kill $!" EXIT
"$@""#;

#[test]
fn root_needs_no_pasta_for_separate_networks() {
    let tenon = Tenon::containers();
    tenon.run(&task_run(json!({"steps": [{"script": "true"}]})), &[]).expect(0);
    tenon.file("index.html", "neighbour\n");
    tenon.file("resolv.conf", "nameserver 198.51.100.2\n");
    let script = "ip route | grep -o 'via 10.213.0.1'
        for try in 1 2 3 4 5; do wget -qO- 198.51.100.2 2>/dev/null && break; sleep 1; done";
    tenon.file("t.yaml", &task_run(json!({"steps": [{"script": script}]})));
    let wrapper = ["unshare", "--mount", "--net", "sh", "-c", MACHINE_WITH_NEIGHBOUR, "sh"];
    let said = tenon.wrapped_in(&wrapper).tenon(&["run", "-f", "t.yaml", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["via 10.213.0.1", "neighbour"], "{}", said.stderr);
}
