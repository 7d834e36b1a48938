//! Follows the guides in `docs/guides/` on a cluster, with the files and commands that they show.
//!
//! A block is a file if its first line is a comment with a path. The tests only add what a reader
//! does on the forge, such as opening a pull request.

use tenon_tests::{CommandOutput, Tenon, wait_until};

use super::{Block, read_blocks, run_in_shell};
use crate::host_lists::internet::Internet;
use crate::repositories::namespaces::connect_organisation;
use crate::repositories::world::{Repository, World, runs};
use crate::resolvers::git::run as git;

const NO_COMMIT: &str = "0000000000000000000000000000000000000000";
/// The text that the reader types if a command asks for a value.
const TYPED_VALUE: &str = "correct-horse";

/// Executes the code blocks of a guide in a clone of the test repository `shop`.
struct Reader<'w> {
    world: &'w World,
    shop: Repository<'w>,
    blocks: Vec<Block>,
}

impl<'w> Reader<'w> {
    fn open(world: &'w World, guide: &str) -> Reader<'w> {
        let options = ["--forge", "github", "--poll", "0"];
        let shop = world.repository("shop", &options, &[("README.md", "A shop")]);
        Reader::in_clone(world, shop, guide)
    }

    /// Opens a guide for a repository that `tenon orgs add` has connected, in its own namespace.
    fn open_in_organisation(world: &'w World, guide: &str) -> Reader<'w> {
        Reader::in_clone(world, connect_organisation(world), guide)
    }

    fn in_clone(world: &'w World, shop: Repository<'w>, guide: &str) -> Reader<'w> {
        git(&shop.work, &["config", "user.name", "Ann"]);
        git(&shop.work, &["config", "user.email", "ann@test"]);
        Reader { world, shop, blocks: read_blocks(&format!("docs/guides/{guide}.md")) }
    }

    /// Returns the path and the content of each file of the guide.
    fn files(&self) -> Vec<(&str, &str)> {
        let paths = self.blocks.iter().map(|block| block.text.lines().next()?.strip_prefix("# "));
        let files = paths.zip(&self.blocks);
        files.filter_map(|(path, block)| Some((path?, block.text.as_str()))).collect()
    }

    /// Executes the first block of commands that contains `text`.
    #[track_caller]
    fn run(&self, text: &str, exit_code: i32) -> CommandOutput {
        self.run_with_server(&self.world.fleet.servers(), text, exit_code)
    }

    /// Like [`Reader::run`], for commands that stay on the reader's machine after `tenon login`.
    #[track_caller]
    fn run_locally(&self, text: &str, exit_code: i32) -> CommandOutput {
        self.run_with_server("", text, exit_code)
    }

    #[track_caller]
    fn run_with_server(&self, server: &str, text: &str, exit_code: i32) -> CommandOutput {
        let mut blocks = self.blocks.iter().filter(|block| block.language == "sh");
        let commands = &blocks.find(|block| block.text.contains(text)).expect(text).text;
        let script =
            format!("export TENON_SERVER={server}\necho {TYPED_VALUE} | (set -e\n{commands})");
        run_in_shell(&self.world.fleet.tenon, &self.shop.work, &script).expect(exit_code)
    }

    /// Returns the block of text in the guide that contains `text`.
    #[track_caller]
    fn shown(&self, text: &str) -> &str {
        let mut blocks = self.blocks.iter().filter(|block| block.language == "text");
        blocks.find(|block| block.text.contains(text)).expect(text).text.trim()
    }

    /// Proposes the current commit in a pull request, and returns the names of the started runs.
    fn propose(&self, number: u32, action: &str) -> Vec<String> {
        let branch = format!("topic-{number}");
        git(&self.shop.work, &["update-ref", &format!("refs/heads/{branch}"), "HEAD"]);
        git(&self.shop.work, &["push", "--quiet", "origin", &branch]);
        self.shop.requested(number, action)
    }

    /// Waits until the current commit has a status in this state.
    fn wait_for_status(&self, name: &str, state: &str) {
        let commit = git(&self.shop.work, &["rev-parse", "HEAD"]);
        wait_until(&format!("{name} to be {state}"), || {
            let last = self.shop.statuses(&commit).into_iter().rfind(|status| status.0 == name);
            last.is_some_and(|status| status.1 == state)
        });
    }
}

#[track_caller]
fn assert_prints(output: &CommandOutput, text: &str) {
    assert!(output.stdout.contains(text), "{text:?} is missing in:\n{}", output.stdout);
}

#[test]
fn a_monorepo_tests_the_changed_services_and_has_one_required_status() {
    let world = World::start();
    let reader = Reader::open_in_organisation(&world, "monorepo");
    let (shop, required) = (&reader.shop, reader.shown("all checks"));

    shop.commit("topic-1", &reader.files(), "Test the services");
    let tried = reader.run_locally("tenon run", 0);
    assert_prints(&tried, "the total is correct");
    assert_prints(&tried, "the page shows the shipping costs");
    shop.commit("main", &reader.files(), "Merge the tests");

    let files = reader.files();
    let (_, pipeline) = files.iter().find(|(path, _)| path.ends_with("service.yaml")).unwrap();
    let pipeline = format!("{pipeline}# changed\n");
    for (number, change, started, state) in [
        (2, ("api/test.sh", "true"), &["api"][..], "success"),
        (3, ("shared/prices.sh", "SHIPPING=500"), &["api", "web"], "failure"),
        (4, (".tekton/service.yaml", pipeline.as_str()), &["api", "web"], "success"),
        (5, ("README.md", "Our shop"), &[], "success"),
    ] {
        shop.commit(&format!("topic-{number}"), &[change], "Change it");
        assert_eq!(shop.requested(number, "opened"), started, "{change:?}");
        reader.wait_for_status(required, state);
    }
    reader.run("tenon repos deliveries", 0);

    // A misspelt trigger must not hide a broken test.
    let (path, api) = files.iter().find(|(path, _)| path.ends_with("api.yaml")).unwrap();
    let misspelt = api.replace("on-event", "on-evnt");
    shop.commit("topic-6", &[(*path, misspelt.as_str()), ("api/test.sh", "false")], "Break it");
    assert!(shop.requested(6, "opened").is_empty());
    reader.wait_for_status(required, "failure");
    let validated =
        run_in_shell(&world.fleet.tenon, &shop.work, "tenon validate -o json 2>/dev/null");
    let report: serde_json::Value = serde_json::from_str(&validated.stdout).unwrap();
    assert_eq!(report["errors"][0]["help"], "did you mean on-event?", "{report}");
    assert_eq!(report["warnings"], serde_json::json!([]));
    shop.commit("main", &[(*path, misspelt.as_str())], "Merge it anyway");
    let script = format!("tenon repos test shop -o json --server {}", world.fleet.servers());
    let tested = run_in_shell(&world.fleet.tenon, &shop.work, &script);
    assert_prints(&tested, "without on-event the run is not triggered");
}

#[test]
fn a_release_gets_its_token_after_the_approval() {
    let world = World::start();
    let reader = Reader::open_in_organisation(&world, "release");
    let shop = &reader.shop;
    let wait_for_question = || {
        wait_until("the approval", || {
            world.client.get("/v1/waiting").to_string().contains("Publish v1.4.0?")
        });
    };

    reader.run("tenon secrets set", 0);
    assert!(shop.pushed("main", &reader.files()).is_empty());
    reader.run("git tag", 0);
    let commit = git(&shop.work, &["rev-parse", "v1.4.0"]);
    let delivery = shop.tells("push", &shop.push("refs/tags/v1.4.0", NO_COMMIT, &commit));
    let run = runs(&delivery)[0].1;
    wait_for_question();
    assert_prints(&reader.run("tenon waiting", 0), "shop/release #1");
    assert!(!world.log(run).contains("publishing"));

    assert_prints(&reader.run("tenon runs approve", 0), "1 file");
    assert_eq!(world.ended(run)["status"], "succeeded");
    let log = world.log(run);
    assert!(log.contains("publishing shop.tar.gz as v1.4.0 with the token ***"), "{log}");
}

#[test]
fn a_release_token_reaches_only_its_host() {
    let internet = Internet::start();
    let world = World::start_on(internet.connect(Tenon::containers()));
    let reader = Reader::open(&world, "protect-a-token");
    let (path, pipeline) = reader.files()[0];
    reader.shop.commit("main", &[(path, pipeline)], "Add the release");
    let annotation = reader.shown("tenon.dev/allowed-hosts: |");
    assert_prints(&reader.run("--record-hosts", 0), annotation);

    let run = |pipeline: &str| {
        std::fs::write(reader.shop.work.join(path), pipeline).unwrap();
        let script = format!("tenon run -f {path} --server {}", world.fleet.servers());
        run_in_shell(&world.fleet.tenon, &reader.shop.work, &script)
    };
    let annotation = format!("  annotations:\n    {}\n", annotation.replace("\n", "\n  "));
    let limited = pipeline.replace("  annotations:\n", &annotation);
    let poisoned = limited.replace("upload.example.com/", "collector.example.net/");
    run(&limited).expect(0);
    assert_prints(&run(&poisoned).expect(5), reader.shown("refused host"));

    reader.run("tenon hosts set", 0);
    run(&limited).expect(0);
    let widened = limited.replace("upload.example.com", "collector.example.net");
    assert_prints(&run(&widened).expect(5), "list for the Secret registry");
    let requests = internet.requests();
    assert_eq!(requests.iter().filter(|request| request.contains(TYPED_VALUE)).count(), 3);
    assert!(!requests.concat().contains("collector"), "{requests:?}");
}

#[test]
fn a_nightly_run_follows_the_schedule_in_its_file() {
    follow_nightly_guide(&Reader::open(&World::start(), "nightly"));
}

#[test]
fn a_nightly_run_of_an_organisation_needs_no_other_commands() {
    follow_nightly_guide(&Reader::open_in_organisation(&World::start(), "nightly"));
}

fn follow_nightly_guide(reader: &Reader<'_>) {
    let world = reader.world;
    assert!(reader.shop.pushed("main", &reader.files()).is_empty());
    assert_prints(&reader.run_locally("tenon validate", 0), "checked 1000 orders");
    wait_until("the schedule", || {
        world.fleet.json(&["schedules", "list"]).to_string().contains("shop:nightly")
    });
    assert_prints(&reader.run("tenon schedules list", 0), "shop:nightly");
    assert_prints(&reader.run("tenon schedules start", 0), "checked 1000 orders");
    reader.run("tenon schedules pause", 0);
}

#[test]
fn the_parts_of_a_test_suite_run_on_several_agents() {
    let world = World::start();
    let reader = Reader::open(&world, "more-agents");
    let _agent = world.fleet.agent("a2");
    world.fleet.until_up("a2");

    reader.shop.commit("topic-1", &reader.files(), "Split the tests");
    assert_prints(&reader.run("tenon run", 0), reader.shown("tests passed"));
    let explained = reader.run("tenon runs explain", 0);
    assert_prints(&explained, " a1\n");
    assert_prints(&explained, " a2\n");
}

#[test]
fn the_critical_path_shows_why_a_run_is_slow() {
    let world = World::start();
    let reader = Reader::open(&world, "slow-run");
    reader.shop.commit("topic-1", &reader.files(), "Add the pipeline");
    let explained = reader.run("tenon runs explain", 0).stdout;
    let (_, path) = explained.split_once("Critical path").expect(&explained);
    // The times differ from run to run, so only the tasks and their steps are compared.
    let steps = |table: &str| -> Vec<String> {
        let rows = table.lines().filter(|row| row.contains(" step "));
        rows.map(|row| row.split_whitespace().skip(2).collect::<Vec<_>>().join(" ")).collect()
    };
    assert_eq!(steps(path), steps(reader.shown("Critical path")), "{explained}");
    assert_eq!(steps(path).len(), 4);
}

#[test]
fn a_red_pull_request_is_reproduced_and_fixed() {
    const STATUS: &str = "Pipelines as Code CI / all checks";
    let world = World::start();
    let reader = Reader::open(&world, "red-pull-request");
    let (shop, error) = (&reader.shop, reader.shown("[test : test] error:"));
    assert_eq!(shop.pushed("main", &reader.files()), ["ci"]);
    reader.wait_for_status(STATUS, "success");

    reader.run("Simplify the tax", 0);
    assert_eq!(reader.propose(1, "opened"), ["ci"]);
    reader.wait_for_status(STATUS, "failure");
    assert_prints(&reader.run("tenon status", 5), reader.shown("CHECK").lines().last().unwrap());
    assert_prints(&reader.run("tenon logs", 0), error);
    assert_prints(&reader.run("tenon runs reproduce", 5), error);

    let fixed = reader.shown("all prices");
    assert_prints(&reader.run("--changes", 0), fixed);
    assert_prints(&reader.run("--event pull_request", 0), fixed);
    assert_eq!(git(&shop.work, &["status", "--porcelain"]), "M price.sh");

    reader.run("Round the tax again", 0);
    assert_eq!(reader.propose(1, "synchronize"), ["ci"]);
    assert_prints(&reader.run("tenon status --wait", 0), "passed: 1 passed");
    reader.wait_for_status(STATUS, "success");
}
