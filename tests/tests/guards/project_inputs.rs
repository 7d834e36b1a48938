//! Links and file names in a project cannot pass other files of the machine to a step.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::process::Command;

use tenon_tests::finish;

use super::projects::Checkout;

/// Prints the key `k` of the Secret `dev`. The text is reversed, so that Tenon does not mask it.
const TASK: &str = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: show}\nspec:\n  \
    workspaces: [{name: source, optional: true}]\n  \
    steps: [{name: s, image: busybox, envFrom: [{secretRef: {name: dev}}], script: 'echo $k | rev'}]\n";
const PUBLIC: &str = "cilbup";
const PRIVATE: &str = "etavirp";

fn secret(value: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: dev}}, stringData: {{k: {value}}}}}\n"
    )
}

#[track_caller]
fn assert_prints(checkout: &Checkout, args: &[&str], text: &str) {
    let run = checkout.tenon(args).expect(0);
    assert!(run.stdout.contains(text), "{run:?}");
}

#[track_caller]
fn assert_refuses_link(checkout: &Checkout, args: &[&str]) {
    let error = checkout.tenon(args).expect(2).stderr;
    assert!(error.contains("[project/outside]") && error.contains("/outside"), "{error}");
}

#[test]
fn the_config_file_of_a_clone_has_limits() {
    let many = format!("[run]\nparam = [{}]\n", "'a=b', ".repeat(257));
    for (text, limit) in [(many, "more than 256 values"), ("#".repeat(70_000), "than 64 KiB")] {
        let checkout = Checkout::new(&[("tenon.toml", &text)]);
        let error = checkout.tenon(&["list"]).expect(2).stderr;
        assert!(error.contains(limit), "{error}");
    }
}

#[test]
fn a_path_for_a_step_follows_no_link_out_of_the_project() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK)]);
    checkout.link("inside", "src");
    checkout.link("data", "../outside");
    assert_prints(&checkout, &["run", "--secret", "dev:k=@inside/marker"], PUBLIC);
    assert_prints(&checkout, &["run", "--secret", "dev:k=@../outside/marker"], PRIVATE);
    for options in [
        &["--secret", "dev:k=@data/marker"][..],
        &["-w", "source=data"],
        &["-w", "source=data/"],
        &["-w", "source=inside/../data:copy"],
        &["--event", "push", "--payload", "data/marker"],
    ] {
        assert_refuses_link(&checkout, &[&["run"], options].concat());
    }
    assert_refuses_link(&checkout, &["runs", "rerun", "latest", "-w", "source=data"]);
}

#[test]
fn a_selected_file_gives_a_step_no_data_from_behind_a_link() {
    let checkout = Checkout::new(&[("dev.yaml", &secret("public"))]);
    checkout.0.file("outside/task.yaml", TASK);
    checkout.0.file("outside/data/dev.yaml", &secret("private"));
    checkout.link("generated", "../outside");
    let run = ["run", "-f", "generated/task.yaml", "-f"];
    assert_prints(&checkout, &[&run[..], &["dev.yaml"]].concat(), PUBLIC);
    assert_prints(&checkout, &[&run[..], &["../outside/data/dev.yaml"]].concat(), PRIVATE);
    for path in ["generated/data/dev.yaml", "generated/data"] {
        assert_refuses_link(&checkout, &[&run[..], &[path]].concat());
    }

    // The home directory is no project, so only the workspace marks the boundary.
    let files = ["-f", "outside/task.yaml", "-f", "clone/generated/data/dev.yaml"];
    let mut command = checkout.0.command(&[&["run", "-w", "source=clone"], &files[..]].concat());
    let refused = finish(command.env("HOME", checkout.0.dir()).spawn().unwrap()).expect(2);
    assert!(refused.stderr.contains("[project/outside]"), "{refused:?}");
}

#[test]
fn a_rerun_follows_no_link_out_of_the_workspace_that_it_inherits() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK), ("dev.yaml", &secret("public"))]);
    checkout.0.file("clone/private/dev.yaml", &secret("private"));
    let run = ["run", "-f", "pipeline.yaml", "-f", "dev.yaml", "-w", "source=src"];
    assert_prints(&checkout, &run, PUBLIC);
    checkout.link("src/link", "../private");
    for option in [
        ["-f", "src/link/dev.yaml"],
        ["--secret", "dev:k=@src/link/dev.yaml"],
        ["-w", "source=src/link"],
    ] {
        let error = checkout.tenon(&[&["runs", "rerun", "latest"], &option[..]].concat()).expect(2);
        assert!(error.stderr.contains("[project/outside]"), "{error:?}");
    }
    let error = checkout.tenon(&["run", "-f", "pipeline.yaml", "-f", "src", "-w", "source=src"]);
    assert!(error.expect(2).stderr.contains("[project/outside]"));
}

#[test]
fn the_paths_of_other_options_and_commands_follow_no_link_either() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK)]);
    let flags =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: f}, data: {coschedule: disabled}}";
    checkout.0.file("outside/flags.yaml", flags);
    checkout.link("data", "../outside");
    for args in [
        &["run", "--image-map", "data/marker"][..],
        &["validate", "--feature-flag", "data/flags.yaml"],
        &["repos", "add", "https://git.test/team/app", "--token-file", "data/marker"],
        &["runs", "prune", "--keep", "1", "--state-dir", "data"],
    ] {
        assert_refuses_link(&checkout, args);
    }
    checkout.tenon(&["validate", "--feature-flag", "../outside/flags.yaml"]).expect(0);
}

#[test]
fn the_check_of_links_depends_neither_on_the_source_of_an_option_nor_on_project_markers() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK)]);
    checkout.link("value", "../outside/marker");
    let (clone, secret) = (checkout.0.dir().join("clone"), "dev:k=@value");
    let assert_refused = |command: &mut Command| {
        let error = finish(command.spawn().unwrap()).expect(2).stderr;
        assert!(error.contains("[project/outside]"), "{error}");
    };
    assert_refused(checkout.command(&["run"]).env("TENON_SECRET", secret));
    checkout.0.file("personal/tenon/config.toml", &format!("run.secret = '{secret}'"));
    let personal = checkout.0.dir().join("personal");
    assert_refused(checkout.command(&["run"]).env("XDG_CONFIG_HOME", personal));

    // Without a marker, only the bound directory shows that a step could have made the link.
    let from_below =
        ["run", "-f", "../pipeline.yaml", "-w", "source=..", "--secret", "dev:k=@../value"];
    assert_refused(checkout.command(&from_below).current_dir(clone.join("src")));

    let from_above = ["run", "-f", "clone", "-w", "source=clone", "--secret", "dev:k=@clone/value"];
    let home = checkout.0.dir().with_extension("home");
    assert_refused(checkout.0.command(&from_above).env("HOME", home));

    checkout.0.file("clone/.git/HEAD", "");
    symlink("../clone/value", checkout.0.dir().join("outside/own-link")).unwrap();
    assert_refused(&mut checkout.command(&["run", "--secret", "dev:k=@../outside/own-link"]));
    assert_refused(checkout.command(&["run", "--secret", secret]).env("HOME", clone.join("src")));
}

#[test]
fn a_rerun_does_not_read_a_secret_through_a_new_link() {
    let files = [("task.yaml", TASK), ("value", "public"), ("secret.yaml", &secret("public"))];
    let checkout = Checkout::new(&files);
    checkout.0.file("outside/value", "private");
    checkout.0.file("outside/secret.yaml", &secret("private"));
    for (file, option, value) in
        [("value", "--secret", "dev:k=@value"), ("secret.yaml", "-f", "secret.yaml")]
    {
        assert_prints(&checkout, &["run", "-f", "task.yaml", option, value], PUBLIC);
        assert_prints(&checkout, &["runs", "rerun", "latest"], PUBLIC);
        checkout.link(file, &format!("../outside/{file}"));
        let error = checkout.tenon(&["runs", "rerun", "latest"]).expect(2).stderr;
        assert!(error.contains("[project/link]") && error.contains(option), "{error}");
    }
}

#[test]
fn an_allowed_path_and_the_state_directory_follow_no_link_out_of_the_project() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK)]);
    let cache = checkout.0.dir().join("clone/cache").display().to_string();
    let run =
        ["run", "--secret", "dev:k=@src/marker", "-w", "source=.", "--allow-host-path", &cache];
    assert_prints(&checkout, &run, PUBLIC);
    checkout.link("cache", "../outside");
    assert_refuses_link(&checkout, &["runs", "rerun", "latest", "-w", "source=.:copy"]);
    assert_refuses_link(&checkout, &run);
    for state_dir in ["cache", "missing/../cache"] {
        assert_refuses_link(&checkout, &["run", "--state-dir", state_dir]);
    }

    // The allowed path is also a workspace, which the rerun replaces.
    let data = checkout.0.file("clone/data/file", "").with_file_name("");
    let data = data.to_str().unwrap().trim_end_matches('/');
    assert_prints(
        &checkout,
        &[&run[..4], &["source=data", "--allow-host-path", data]].concat(),
        PUBLIC,
    );
    std::fs::remove_dir_all(data).unwrap();
    checkout.link("data", "../outside");
    assert_refuses_link(&checkout, &["runs", "rerun", "latest", "-w", "source=src"]);
}

#[test]
fn trust_covers_the_links_in_every_kind_of_path() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK)]);
    let host_path = format!("run.allow-host-path = '{}/clone/data'", checkout.0.dir().display());
    for config in [
        host_path.as_str(),
        "run.image-map = 'data/marker'",
        "run.resolver = {own = 'data/resolve --all'}",
        "run.secret = 'dev:k=@data/marker'",
    ] {
        checkout.0.file("clone/tenon.toml", config);
        checkout.link("data", "src");
        checkout.tenon(&["trust"]).expect(0);
        checkout.link("data", "../outside");
        checkout.assert_needs_trust();
    }
    assert!(checkout.tenon(&["trust"]).expect(0).stderr.contains("link to "));
    assert_prints(&checkout, &["run"], PRIVATE);
    assert_prints(&checkout, &["runs", "rerun", "latest"], PRIVATE);
}

#[test]
fn a_file_whose_name_looks_like_a_flag_stays_a_file_in_a_rerun() {
    let name = "--secret dev:k=HOME";
    let config = format!("run.file = ['task.yaml', '{name}']");
    let files = [("task.yaml", TASK), (name, &secret("public")), ("tenon.toml", &config)];
    let checkout = Checkout::new(&files);
    assert_prints(&checkout, &["run"], PUBLIC);
    assert_prints(&checkout, &["runs", "rerun", "latest"], PUBLIC);
}

#[test]
fn an_annotation_cannot_choose_the_file_from_which_a_rerun_reads_a_secret() {
    let checkout = Checkout::new(&[]);
    checkout.0.file("outside/secret.yaml", &secret("private"));
    let outside = checkout.0.dir().join("outside/secret.yaml").display().to_string();
    for name in [outside.as_str(), "--secret dev:k=@../outside/marker"] {
        let run = format!(
            "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: r\n  \
             annotations: {{pipelinesascode.tekton.dev/task: '[{name}]'}}\n\
             spec: {{pipelineSpec: {{tasks: [{{name: a, taskRef: {{name: show}}}}]}}}}\n"
        );
        checkout.0.file("clone/.tekton/run.yaml", &run);
        checkout.0.file(&format!("clone/{name}"), &format!("{TASK}---\n{}", secret("public")));
        assert_prints(&checkout, &["run"], PUBLIC);
        let error = checkout.tenon(&["runs", "rerun", "latest"]).expect(2).stderr;
        assert!(error.contains("came from a referenced file"), "{error}");
    }
}

#[test]
fn a_path_through_another_project_does_not_select_its_files_for_annotations() {
    let run = "{apiVersion: tekton.dev/v1, kind: PipelineRun, metadata: {name: r, annotations: \
        {pipelinesascode.tekton.dev/task: .tekton/show.yaml}}, \
        spec: {pipelineSpec: {tasks: [{name: t, taskRef: {name: show}}]}}}";
    let config = "run.file = '../outside/.tekton/../../clone/ci/run.yaml'";
    let checkout = Checkout::new(&[("ci/run.yaml", run), ("tenon.toml", config)]);
    checkout.0.file("outside/.tekton/show.yaml", &format!("{TASK}---\n{}", secret("private")));
    let refused = checkout.tenon(&["run"]);
    assert!(refused.stderr.contains("the file does not exist below"), "{refused:?}");
}

#[test]
fn named_pipes_in_a_project_block_no_command() {
    let checkout = Checkout::new(&[("tenon.toml", "run.feature-flag = 'flags'")]);
    let mut mkfifo = Command::new("mkfifo");
    mkfifo.args(["flags", "pipeline.yaml"]).current_dir(checkout.0.dir().join("clone"));
    assert!(mkfifo.status().unwrap().success());
    checkout.tenon(&["version"]).expect(0);
    checkout.assert_needs_trust();
    assert!(checkout.tenon(&["list"]).expect(2).stderr.contains("not a regular file"));
}

#[test]
fn trust_does_not_cover_a_new_link_in_a_bound_directory() {
    for (bound, target) in [("src", "../other"), ("../shared", "../outside/marker")] {
        let config = format!("run.workspace = 'source={bound}'\nrun.secret = 'dev:k=@{bound}/key'");
        let files = [("pipeline.yaml", TASK), ("tenon.toml", &config), ("other", "private")];
        let checkout = Checkout::new(&files);
        checkout.0.file(&format!("clone/{bound}/key"), "public");
        checkout.tenon(&["trust"]).expect(0);
        assert_prints(&checkout, &["run"], PUBLIC);
        checkout.link(&format!("{bound}/key"), target);
        checkout.assert_needs_trust();
    }
}

#[test]
fn a_trusted_link_cannot_move_to_another_value() {
    let config = "run.workspace = ['data=data:copy', 'source=out']";
    let checkout = Checkout::new(&[("pipeline.yaml", TASK), ("tenon.toml", config)]);
    checkout.link("data", "../outside");
    checkout.tenon(&["trust"]).expect(0);
    checkout.link("data", "src");
    checkout.link("out", "../outside");
    checkout.assert_needs_trust();
}

#[test]
fn names_in_a_project_do_not_change_the_meaning_of_a_tilde() {
    let checkout = Checkout::new(&[("pipeline.yaml", TASK), ("~/key", "private")]);
    checkout.0.file("key", "public");
    let tenon = |args: &[&str]| {
        finish(checkout.command(args).env("HOME", checkout.0.dir()).spawn().unwrap())
    };
    assert!(tenon(&["run", "--secret", "dev:k=@~/key"]).expect(0).stdout.contains(PUBLIC));

    for option in ["--config=~/only-in-clone", "--feature-flag=~/only-in-clone"] {
        checkout.0.file("clone/~/only-in-clone", "");
        let error = tenon(&["run", option]).expect(2).stderr;
        assert!(error.contains("only-in-clone"), "{error}");
    }

    checkout.0.file("clone/~/hook", "https://hooks.test/");
    let add_sink = ["sinks", "add", "s", "--to", "webhook", "--url", "@~/hook"];
    let error = tenon(&[&add_sink[..], &["--server", "http://127.0.0.1:1"]].concat()).stderr;
    assert!(error.contains("cannot read ~/hook"), "{error}");

    checkout.0.file("event.json", "{}");
    checkout.link("~/event.json", "../../outside/marker");
    let error = tenon(&["run", "--event", "push", "--payload=~/event.json"]).stderr;
    assert!(!error.contains("event.json"), "{error}");

    checkout.link("src:copy", ".");
    let error = tenon(&["run", "-w", "source=~/clone/src:copy"]).expect(2).stderr;
    assert!(error.contains("also the name of a directory"), "{error}");
}

#[test]
fn a_pipeline_file_in_a_workspace_can_link_into_the_project_without_trust() {
    let config = "run.workspace = 'source=src'\nrun.file = 'src/pipeline.yaml'";
    let checkout = Checkout::new(&[("ci/pipeline.yaml", TASK), ("tenon.toml", config)]);
    checkout.link("src/pipeline.yaml", "../ci/pipeline.yaml");
    assert_prints(&checkout, &["run", "--secret", "dev:k=@src/marker"], PUBLIC);
}

#[test]
fn a_name_that_is_not_utf8_does_not_lead_a_rerun_to_another_secret() {
    let checkout = Checkout::new(&[(".tekton/task.yaml", TASK)]);
    let name = OsStr::from_bytes(b"clone/.tekton/\xff.yaml");
    std::fs::write(checkout.0.dir().join(name), secret("public")).unwrap();
    checkout.0.file("outside/dev.yaml", &secret("private"));
    checkout.link(".tekton/\u{fffd}.yaml", "../../outside/dev.yaml");
    assert_prints(&checkout, &["run"], PUBLIC);
    let error = checkout.tenon(&["runs", "rerun", "latest"]).expect(2).stderr;
    assert!(error.contains("[project/link]"), "{error}");
}

#[test]
fn a_stored_image_map_and_a_file_with_settings_are_checked_before_they_are_read() {
    let files =
        [(".tekton/task.yaml", TASK), (".tekton/dev.yaml", &secret("public")), ("map", "a b")];
    let checkout = Checkout::new(&files);
    assert_prints(&checkout, &["run", "--image-map", "map"], PUBLIC);
    checkout.link("map", "../outside/marker");
    assert_refuses_link(&checkout, &["runs", "rerun", "latest"]);
    assert_refuses_link(&checkout, &["validate", "--feature-flag", "map"]);
}

#[test]
fn a_clone_cannot_supply_the_state_directory() {
    let checkout = Checkout::new(&[(".state/.gitkeep", "")]);
    let git = |args: &[&str]| {
        let output =
            Command::new("git").args(args).current_dir(checkout.0.dir().join("clone")).output();
        assert!(output.unwrap().status.success());
    };
    let list = ["--state-dir", ".state", "runs", "list"];
    git(&["init"]);
    git(&["add", "."]);
    checkout.tenon(&list).expect(0);
    checkout.link(".state/claims", "../../outside");
    git(&["add", "."]);
    let error = checkout.tenon(&list).expect(2).stderr;
    assert!(error.contains("[project/state]"), "{error}");
}

#[test]
fn a_suggested_command_quotes_the_names_of_a_clone() {
    let pipeline = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: ci}\n";
    let error = Checkout::new(&[("x$(id)/ci.yaml", pipeline)]).tenon(&["run"]).stderr;
    assert!(error.contains("tenon run -f 'x$(id)/'"), "{error}");
}

#[test]
fn a_suggested_path_does_not_lead_from_a_clone_to_the_home_directory() {
    let pipeline = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: ci}\n";
    let checkout = Checkout::new(&[("~/ci.yaml", pipeline)]);
    let error = checkout.tenon(&["run"]).stderr;
    assert!(error.contains("tenon run -f './~/'"), "{error}");

    let mut complete = Command::new(tenon_tests::binary());
    complete.env("_TENON_COMPLETE", "fish").current_dir(checkout.0.dir().join("clone"));
    let offered = complete.args(["--", "tenon", "run", "-f", ""]).output().unwrap().stdout;
    let offered = String::from_utf8(offered).unwrap();
    assert!(offered.lines().any(|path| path == "./~/"), "{offered}");
}

#[test]
fn a_trailing_slash_does_not_hide_a_link_or_a_named_pipe() {
    for name in ["link.yaml", "pipe.yaml"] {
        let checkout = Checkout::new(&[("tenon.toml", &format!("[run]\nfile = '{name}/'\n"))]);
        checkout.link("link.yaml", "../outside/marker");
        let pipe = checkout.0.dir().join("clone/pipe.yaml");
        assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
        checkout.assert_needs_trust();
    }
}

#[test]
fn the_search_for_pipelines_stays_in_the_project() {
    let checkout = Checkout::new(&[]);
    checkout.0.file("outside/run.yaml", "apiVersion: tekton.dev/v1\nkind: TaskRun\n");
    checkout.link("ci", "../outside");
    let error = checkout.tenon(&["validate"]).expect(2).stderr;
    assert!(error.contains("no files to read") && !error.contains("ci/"), "{error}");
}
