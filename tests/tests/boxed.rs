//! Tests of agents that run in a container with the Docker socket. They must find the host path of
//! their directory, and copy files if the daemon cannot access it.

use std::fs;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, binary, finish, wait_until};

fn docker(args: &[&str]) -> String {
    let said = Command::new("docker").args(args).output().unwrap();
    assert!(said.status.success(), "docker {args:?}: {}", String::from_utf8_lossy(&said.stderr));
    String::from_utf8_lossy(&said.stdout).trim().to_owned()
}

/// The Docker objects of a test. They are removed when this value is dropped.
struct Made {
    image: String,
    containers: Vec<String>,
    volume: String,
    /// The data directory of the agents, which is part of their owner labels.
    data: String,
}

impl Made {
    /// Lists the Docker objects that have the owner label of one of the agents.
    fn of_agents(&self, list: &[&str]) -> Vec<String> {
        let listed = Command::new("docker").args(list).output();
        let listed = listed.map(|said| String::from_utf8_lossy(&said.stdout).into_owned());
        let listed = listed.unwrap_or_default();
        let own = listed.lines().filter(|line| line.contains(&self.data));
        own.filter_map(|line| line.split_once(' ')).map(|(name, _)| name.to_owned()).collect()
    }
}

impl Drop for Made {
    fn drop(&mut self) {
        let remove = |what: &[&str], names: &[String]| {
            if !names.is_empty() {
                // Errors are ignored, because some objects may not exist.
                let mut docker = Command::new("docker");
                let _ = docker.args(what).args(names).stdout(Stdio::null()).status();
            }
        };
        remove(&["rm", "-f"], &self.containers);
        // A killed agent leaves its helper containers behind, for example the one that copies
        // files.
        let format = "--format={{.Names}} {{.Label \"tenon.owner\"}}";
        let containers = self.of_agents(&["ps", "-a", format]);
        remove(&["rm", "-f"], &containers);
        let format = "--format={{.Name}} {{.Label \"tenon.owner\"}}";
        let mut volumes = self.of_agents(&["volume", "ls", format]);
        volumes.push(self.volume.clone());
        remove(&["volume", "rm", "-f"], &volumes);
        remove(&["rmi", "-f"], std::slice::from_ref(&self.image));
    }
}

/// Creates an image with the libraries that `tenon` needs. The program itself is mounted, because
/// importing a development build is slow.
fn image(name: &str) {
    let root = TempDir::new().unwrap();
    let place = |from: &str, to: &str| {
        let to = root.path().join(to.trim_start_matches('/'));
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(from, to).unwrap();
    };
    let libraries = Command::new("ldd").arg(binary()).output().unwrap();
    for word in String::from_utf8(libraries.stdout).unwrap().split_whitespace() {
        if word.starts_with('/') {
            place(word, word);
        }
    }
    let mut tar = Command::new("tar");
    let mut tar =
        tar.arg("-C").arg(root.path()).args(["-c", "."]).stdout(Stdio::piped()).spawn().unwrap();
    let mut import = Command::new("docker");
    import.args(["import", "--change", "ENTRYPOINT [\"/tenon\"]", "-", name]);
    let import = import.stdin(tar.stdout.take().unwrap()).stdout(Stdio::null()).status().unwrap();
    assert!(import.success() && tar.wait().unwrap().success());
}

const COUNTING: &str = r#"apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: counting}
spec:
  podTemplate: {nodeSelector: {box: BOX}}
  taskSpec:
    volumes: [{name: host, hostPath: {path: /etc/hostname, type: File}}]
    sidecars:
    - name: web
      image: busybox
      script: "echo hello > /tmp/index.html && exec httpd -f -p 8080 -h /tmp"
      readinessProbe: {httpGet: {path: /index.html, port: 8080}}
    steps:
    - name: count
      image: busybox
      volumeMounts: [{name: host, mountPath: /hostname, readOnly: true}]
      script: |
        #!/bin/sh
        cat /hostname
        i=0
        while [ $i -lt 1500 ]; do
          echo "line $i"
          i=$((i+1))
          [ $((i % 30)) = 0 ] && sleep 0.06
        done
"#;

#[test]
fn an_agent_in_a_container_finds_its_directory_and_goes_on_after_it_was_killed() {
    let fleet = Fleet::start_on(Tenon::docker(), 1, &[]);
    let unique = format!("tenon-boxed-{}", std::process::id());
    let names = ["shared", "bare"].map(|kind| format!("{unique}-{kind}"));
    let made = Made {
        image: format!("{unique}:test"),
        containers: names.to_vec(),
        volume: unique.clone(),
        data: format!("/{unique}"),
    };
    image(&made.image);
    let program = format!("--volume={}:/tenon:ro", binary().display());
    let data = &made.data;
    let volume = format!("{unique}:{data}");
    let shared = ["-v", &volume, "-v", "/dev/shm:/dev/shm"];
    let start = |kind: &str, name: &str, more: &[&str]| {
        let mut run = vec!["run", "-d", "--name", name, "--network", "host"];
        run.extend(["-v", "/var/run/docker.sock:/var/run/docker.sock"]);
        run.push(&program);
        run.extend(more);
        let (servers, label) = (fleet.servers(), format!("box={kind}"));
        run.extend([&made.image, "agent", "--server", &servers, "--name", kind]);
        run.extend(["--data-dir", data, "--backend", "docker", "--label", &label]);
        run.extend(["--allow-host-path", "/etc/hostname"]);
        docker(&run);
        fleet.until_up(kind);
    };
    let hostname = fs::read_to_string("/etc/hostname").unwrap().trim().to_owned();
    let mut counted = vec![hostname];
    counted.extend((0..1500).map(|number| format!("line {number}")));

    start("shared", &names[0], &shared);
    let (child, out) = fleet.start_run(&COUNTING.replace("BOX", "shared"), &[]);
    wait_until("the step", || fs::read_to_string(&out).unwrap().contains("line 200\""));
    // An agent does not remove the containers of another agent whose directory has the same path.
    start("bare", &names[1], &["--tmpfs", data]);
    docker(&["kill", &names[0]]);
    docker(&["start", &names[0]]);
    let said = finish(child).expect(0);
    let said = CommandOutput { stdout: fs::read_to_string(&out).unwrap(), ..said };
    assert!(said.log() == counted, "{} lines", said.log().len());
    assert_eq!(said.events().iter().filter(|event| event["kind"] == "task-start").count(), 1);
    let doctor = |more: &[&str]| {
        let mut run = vec!["run", "--rm", "-v", "/var/run/docker.sock:/var/run/docker.sock"];
        run.push(&program);
        run.extend(more);
        let state_dir = format!("TENON_STATE_DIR={data}");
        run.extend(["-e", &state_dir, &made.image, "doctor", "--resolve", "127.0.0.1"]);
        docker(&run)
    };
    let seen = doctor(&shared);
    let called =
        format!("in a container of this daemon, and the path of {data}/agent on the machine is");
    assert!(seen.contains(&called), "{seen}");

    // With only the socket, the daemon cannot mount the agent's files, so they are copied.
    let seen = doctor(&["--tmpfs", data]);
    assert!(seen.contains("copied"), "{seen}");
    let said = fleet.run(&COUNTING.replace("BOX", "bare"), &["-o", "json"]).expect(0);
    assert!(said.log() == counted, "{} lines", said.log().len());
}
