//! Tests of sidecars and large outputs on a real Docker daemon.

use crate::support::{self, Machine};
use serde_json::json;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{Ending, SidecarEnded};
use tenon_task::backend::Backend;

fn sidecar_end<'a>(ran: &'a support::PodResult, name: &str) -> &'a SidecarEnded {
    ran.reports
        .iter()
        .find_map(|what| match what {
            What::SidecarEnded(ended) if ended.sidecar == name => Some(ended),
            _ => None,
        })
        .unwrap()
}

#[tokio::test]
async fn the_first_step_waits_for_readiness_and_shares_the_network() {
    let machine = Machine::new().await;
    let ran = machine
        .run(json!({
            "volumes": [{"name": "shared", "emptyDir": {}}],
            "steps": [{"script": "cat /shared/ready; wget -qO- http://localhost:8321/index.html; ls /tekton/results | wc -l",
                       "volumeMounts": [{"name": "shared", "mountPath": "/shared"}]}],
            "sidecars": [{
                "script": "mkdir /www; echo served > /www/index.html; sleep 1; echo yes > /shared/ready; trap 'echo stopping; exit 0' TERM; httpd -f -p 8321 -h /www & wait",
                "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
                "ports": [{"name": "web", "containerPort": 8321}],
                "readinessProbe": {"httpGet": {"path": "/index.html", "port": "web"}, "periodSeconds": 1},
            }],
        }))
        .await;
    assert!(matches!(ran.outcome, Outcome::Ran(_)), "{:?}", ran.outcome);
    assert_eq!(ran.log("s0"), "yes\nserved\n0");
    assert_eq!(ran.log("sc0"), "stopping");
    assert!(sidecar_end(&ran, "sc0").stopped);
    let order = ran.order();
    assert_eq!(order.first().unwrap(), "start sc0");
    assert_eq!(order.last().unwrap(), "end sc0");
}

#[tokio::test]
async fn a_hook_cannot_reach_the_loopback_interface_of_the_machine() {
    let machine = Machine::new().await;
    let service = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    service.set_nonblocking(true).unwrap();
    let address = json!({"host": "127.0.0.1", "port": service.local_addr().unwrap().port()});
    machine
        .run(json!({
            "steps": [{"script": "true"}],
            "sidecars": [{"script": "exec sleep 100", "lifecycle": {"postStart": {"tcpSocket": address}}}],
        }))
        .await;
    assert_eq!(service.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test]
async fn failed_sidecar_is_reported_and_does_not_block_steps() {
    let machine = Machine::new().await;
    let ran = machine
        .run(json!({
            "steps": [{"script": "sleep 1; echo ok"}],
            "sidecars": [{"script": "echo broken; exit 4",
                          "readinessProbe": {"exec": {"command": ["true"]}, "initialDelaySeconds": 300}}],
        }))
        .await;
    assert_eq!(ran.ending("s0"), (0, Ending::Completed));
    let ended = sidecar_end(&ran, "sc0");
    assert_eq!((ended.exit_code, ended.stopped), (4, false));
}

#[tokio::test]
async fn large_output_is_complete() {
    let machine = Machine::new().await;
    let ran = machine
        .run(json!({"steps": [
            {"script": "seq 1 200000; head -c 3000000 /dev/zero | tr '\\0' x; echo; head -c 100000 /dev/urandom; printf end"},
        ]}))
        .await;
    let log = ran.log("s0");
    assert!(log.starts_with("1\n2\n3\n") && log.contains("\n199999\n200000\n"));
    assert_eq!(log.matches('x').count() / 3_000_000, 1);
    assert!(log.ends_with("end"));
}

#[tokio::test]
async fn killed_container_loses_its_attempt() {
    let machine = Machine::new().await;
    let (ran, ()) = tokio::join!(
        machine.run(json!({"steps": [{"script": "sleep 100"}, {"script": "echo never"}]})),
        async {
            // The container can be found as soon as it is running.
            for _ in 0..300 {
                let listed = support::docker(&[
                    "ps",
                    "-q",
                    "--filter",
                    "label=tenon.container=step-s0",
                    "--filter",
                    &format!("label=tenon.owner={}", tenon_task::owner::owner()),
                ]);
                if let Some(id) = listed.lines().next()
                    && support::docker(&["top", id]).contains("sleep 100")
                {
                    support::docker(&["kill", id]);
                    return;
                }
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            panic!("it never ran");
        }
    );
    let Outcome::Infra(infra) = &ran.outcome else { panic!("{:?}", ran.outcome) };
    assert_eq!(infra.reason, "infra/step-stopped");
}

#[tokio::test]
async fn data_of_dead_processes_is_removed() {
    let machine = Machine::new().await;
    let name = format!("tenon-agent-test-left-{}", std::process::id());
    support::docker(&[
        "create",
        "--name",
        &name,
        "--label",
        "tenon.owner=other-boot/1/1/1",
        support::IMAGE,
    ]);
    let left = machine.data.path().join("pods/left");
    std::fs::create_dir_all(&left).unwrap();
    std::fs::write(left.join("owner"), "other-boot/1/1/1").unwrap();
    assert!(machine.backend.reap().await.unwrap() >= 2);
    assert_eq!(support::docker(&["ps", "-aq", "--filter", &format!("name={name}")]), "");
    assert!(!left.exists());
}
