//! Commands find the cluster of a login, and the objects in the namespace of an organisation.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon, finish, wait_until};

use super::world::{Repository, World, runs};
use crate::support::secured::SecuredCluster;

const PUBLISH: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations: {pipelinesascode.tekton.dev/on-event: push, pipelinesascode.tekton.dev/on-target-branch: main}
spec:
  workspaces: [{name: out, emptyDir: {}}]
  pipelineSpec:
    workspaces: [{name: out}]
    tasks:
    - name: publish
      workspaces: [{name: out}]
      taskSpec:
        metadata: {annotations: {tenon.dev/artifacts: app.txt}}
        workspaces: [{name: out}]
        steps:
        - name: upload
          image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: npm, key: token}}}]
          script: echo app > $(workspaces.out.path)/app.txt
";

const HELLO: &str = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: hello-}
spec: {taskSpec: {steps: [{image: busybox, script: 'echo hello'}]}}
";

/// Connects the organisation `o`, and returns its repository `shop`, which is in the namespace `o`.
pub fn connect_organisation(world: &World) -> Repository<'_> {
    let options = ["--forge", "github", "--poll", "0", "--namespace", "o"];
    let shop = world.repository("shop", &options, &[("README.md", "A shop")]);
    world.knows("/api/v3/repos/o/shop", shop.described().to_string());
    world.knows("/api/v3/orgs/o/repos", json!([shop.described()]).to_string());
    let options = "--forge github --token-file token --secret-file secret --no-webhook --join";
    ask(&world.fleet, &format!("orgs add {}/o {options}", world.forge.url)).expect(0);
    shop
}

/// Runs a command with `--server`. Its arguments contain no spaces.
fn ask(fleet: &Fleet, command: &str) -> CommandOutput {
    fleet.ask(&command.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing in:\n{text}");
}

#[test]
fn a_login_selects_the_cluster_only_for_commands_that_need_one() {
    let cluster = SecuredCluster::start(Tenon::host());
    let server = &cluster.node.url;
    let token = std::fs::read_to_string(cluster.tenon.dir().join("c1/admin.token")).unwrap();
    let save = |logins: Value| cluster.tenon.file("config/tenon/logins.json", &logins.to_string());
    let tenon = |command: &str| {
        let mut command = cluster.command(&command.split(' ').collect::<Vec<_>>());
        finish(command.env_remove("TENON_SERVER").env_remove("TENON_TOKEN").spawn().unwrap())
    };
    assert_contains(&tenon("schedules list").expect(2).stderr, "tenon login URL");

    save(json!({server: token.trim()}));
    tenon("schedules list").expect(0);
    tenon("schedules list --server=").expect(2);
    assert_contains(&tenon("logs shop/ci#1").expect(2).stderr, "no run \"shop/ci #1\"");
    cluster.tenon.file("hello.yaml", HELLO);
    let id = tenon("run hello.yaml --detach").expect(0).stdout.trim().to_owned();
    tenon(&format!("runs show {id}")).expect(0);

    // The cluster's run is neither listed nor the latest one, and a new run stays here.
    let listed = tenon("runs list").expect(0);
    assert!(!listed.stdout.contains(&id) && listed.stderr.contains(server), "{listed:?}");
    tenon("logs latest").expect(2);
    assert_contains(&tenon("run hello.yaml").expect(0).stdout, "] hello");

    let foreign = tenon("schedules list --token of-another-cluster").expect(2);
    assert_contains(&foreign.stderr, "invalid/ambiguous-cluster");
    let other = server.replace("127.0.0.1", "localhost");
    save(json!({server: token.trim(), &other: "another token"}));
    assert_contains(&tenon("schedules list").expect(2).stderr, &format!("{server} and {other}"));
    tenon(&format!("schedules list --server {server}")).expect(0);
    tenon("logs latest").expect(0);
}

#[test]
fn a_name_is_found_in_any_namespace_unless_it_is_ambiguous() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("hello.yaml", HELLO);
    let claim = ["claims", "create", "x"];
    let schedule = ["schedules", "add", "0 3 1 1 *", "-f", "hello.yaml", "--name", "x"];
    for creation in [&claim[..], &schedule] {
        let plural = creation[0];
        let create = |more: &[&str]| fleet.ask(&[creation, more].concat()).expect(0);
        let found = |name: &str| fleet.json(&[plural, "show", name])["namespace"].clone();
        let refused = |command: &str| ask(&fleet, &format!("{plural} {command}")).expect(2).stderr;
        assert_contains(&refused("show x"), &format!("`tenon {plural} list`"));

        create(&["-n", "web"]);
        assert_eq!(found("x"), "web");
        assert_contains(&refused("show x -n api"), "not-found/");

        create(&["-n", "api"]);
        assert_contains(&refused("show x"), "api/x or web/x");
        assert_eq!(found("api/x"), "api");

        create(&[]);
        assert_eq!(found("x"), "default");
        ask(&fleet, &format!("{plural} remove x")).expect(0);
        ask(&fleet, &format!("{plural} remove api/x")).expect(0);
        assert_contains(&refused("remove x"), "add --namespace web");
        assert_eq!(found("x"), "web");
    }
}

#[test]
fn a_secret_in_the_wrong_namespace_is_explained_until_the_run_succeeds() {
    const SET: &str = "secrets set npm:token --from-file token";
    const ADVICE: &str = "tenon secrets set npm:KEY --namespace o";
    let world = World::start();
    let (fleet, shop) = (&world.fleet, connect_organisation(&world));
    let stored = ask(fleet, SET).expect(0);
    assert_contains(&stored.stdout, "for the namespace default");
    assert_contains(&stored.stderr, "tenon secrets set npm:token --namespace o");

    let commit = shop.commit("main", &[(".tekton/ci.yaml", PUBLISH)], "Publish");
    let pushed = shop.tells("push", &shop.push("main", &"0".repeat(40), &commit));
    let failed = world.ended(runs(&pushed)[0].1);
    assert_contains(failed["message"].as_str().unwrap(), "Tasks Completed: 1");
    for command in ["runs show shop/ci#1", "runs explain shop/ci#1"] {
        let text = ask(fleet, command).expect(0).stdout;
        for part in ["1 task failed", "could not start: Secret \"npm\" not found", ADVICE] {
            assert_contains(&text, part);
        }
        assert!(!text.contains("pod") && !text.contains("CreateContainer"), "{text}");
    }
    assert_contains(&ask(fleet, "runs explain shop/ci#1 -o json").stdout, "The pod errored");
    wait_until("the command in the commit status", || {
        shop.statuses(&commit).iter().any(|(.., text)| text.contains(ADVICE))
    });

    assert_eq!(ask(fleet, &format!("{SET} --namespace o")).expect(0).stderr, "");
    let rerun = ask(fleet, "runs rerun shop/ci#1").expect(0);
    assert_contains(&rerun.stderr, "shop/ci#2");
    assert_eq!(world.ended(rerun.stdout.trim())["status"], "succeeded");
    assert_contains(&ask(fleet, "artifacts list").expect(0).stdout, "shop/ci #2");
    for name in ["ci", "shop/ci", "shop:ci", "o/ci", "o/shop/ci"] {
        assert_contains(&ask(fleet, &format!("trends {name}")).expect(0).stdout, "o/ci (shop");
    }
    ask(fleet, "trends shop/ci -n default").expect(2);

    ask(fleet, "secrets remove npm").expect(0);
    assert_contains(&ask(fleet, "secrets remove npm").expect(2).stderr, "--namespace o");
}
