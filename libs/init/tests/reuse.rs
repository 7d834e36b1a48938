//! Executes the generated commands that reuse files of earlier runs.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use crate::create;

const WORKFLOW: &str = ".github/workflows/ci.yml";

/// A directory with the cached directories in `cache`, and the checkout in `project`.
struct Agent(tempfile::TempDir);

impl Agent {
    fn new() -> Agent {
        let agent = Agent(tempfile::tempdir().unwrap());
        agent.check_out(&[]);
        agent
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Replaces the checkout with these files.
    fn check_out(&self, files: &[(&str, &str)]) {
        let _ = fs::remove_dir_all(self.path("project"));
        fs::create_dir(self.path("project")).unwrap();
        files.iter().for_each(|(name, text)| self.write(&format!("project/{name}"), text));
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    /// Runs a script in the checkout, and returns its output. It must succeed.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let root = self.0.path().to_str().unwrap();
        let script = script.replace("/workspace/", &format!("{root}/"));
        self.write("script", &format!("set -e\n{script}"));
        let mut command = Command::new("sh");
        command.arg(self.path("script")).current_dir(self.path("project"));
        command.env("npm_config_cache", self.path("cache/npm")).env("no_proxy", "127.0.0.1");
        let output = command.env("npm_config_update_notifier", "false").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Starts an HTTP server for the directory `served`, and returns its URL.
    fn serve(&self) -> String {
        let (listener, files) = (TcpListener::bind("127.0.0.1:0").unwrap(), self.path("served"));
        let address = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let name = request[0].split(['/', ' ']).nth(2).unwrap();
                let body = fs::read(files.join(name)).unwrap();
                let head = format!("HTTP/1.0 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
                stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
            }
        });
        address
    }
}

#[test]
fn npm_reuses_packages_but_nothing_that_a_script_has_done_to_them() {
    let agent = Agent::new();
    for (name, scripts) in [("plain", ""), ("built", r#""install": "cp $INIT_CWD/schema out""#)] {
        let package =
            format!(r#"{{"name": "{name}", "version": "1.0.0", "scripts": {{{scripts}}}}}"#);
        agent.write("served/package/package.json", &package);
        agent.run(&format!("cd ../served; tar -czf {name}.tgz package"));
    }
    let address = agent.serve();
    let package = |names: &[&str]| {
        let entries: Vec<_> =
            names.iter().map(|it| format!(r#""{it}": "{address}/{it}.tgz""#)).collect();
        let scripts = r#"{"prepare": "cat schema >> node_modules/plain/patch"}"#;
        format!(r#"{{"scripts": {scripts}, "dependencies": {{{}}}}}"#, entries.join(","))
    };
    let both = package(&["plain", "built"]);
    agent.check_out(&[("package.json", &both)]);
    let lock =
        agent.run("npm i --package-lock-only --ignore-scripts --no-audit >&2; cat *-lock.json");
    let push = |files: &[(&str, &str)]| {
        agent.check_out(files);
        agent.run(create(files).script("node", "install"));
        agent.run("cd node_modules; echo * $(cat built/out plain/patch); touch generated")
    };
    let mut files =
        [("schema", "1\n"), ("package.json", both.as_str()), ("package-lock.json", lock.as_str())];
    assert_eq!(push(&files), "built plain 1 1\n");

    // The package without a script can now only come from the archive.
    agent.run("mv ../served/plain.tgz ..; rm -r ../cache/npm/_cacache");
    files[0].1 = "2\n";
    assert_eq!(push(&files), "built plain 2 2\n");

    agent.run("mv ../plain.tgz ../served");
    assert_eq!(push(&[("schema", "3\n"), ("package.json", &package(&["plain"]))]), "plain 3\n");
}

#[test]
fn npm_installs_local_packages_from_the_current_commit() {
    let agent = Agent::new();
    for version in ["1.0.0", "2.0.0"] {
        let local = format!(r#"{{"name": "local", "version": "{version}"}}"#);
        let package = r#"{"dependencies": {"local": "file:local"}}"#;
        let files = [("package.json", package), ("local/package.json", local.as_str())];
        agent.check_out(&files);
        agent.run(create(&files).script("node", "install"));
        assert_eq!(agent.run("cat node_modules/local/package.json"), local);
    }
}

#[test]
fn an_imported_job_reuses_npm_packages_unless_it_names_them() {
    let reuses = |command: &str| {
        let workflow = format!("on: push\njobs: {{job: {{steps: [{{run: {command}}}]}}}}");
        create(&[(WORKFLOW, &workflow)]).script("job", "run").contains("unpack_packages")
    };
    assert!(reuses("npm ci") && reuses("npm install --no-audit"));
    assert!(!reuses("npm install left-pad") && !reuses("npm test"));
}

#[test]
fn the_python_environment_is_replaced_whenever_it_could_have_a_surplus_package() {
    let agent = Agent::new();
    let files = [("requirements.txt", "-r ../shared/base.pip"), ("version", "1")];
    agent.check_out(&files);
    agent.write("shared/base.pip", "-r base.pip\na");
    // A script takes the place of pip, which needs seconds for each new environment.
    let install = "cp ../metadata \"$VIRTUAL_ENV/METADATA\"; echo $reused";
    let script =
        create(&files).script("python", "install").replace("-m venv", "-m venv --without-pip");
    let script = script.replace("pip install --quiet -r requirements.txt", install);
    agent.write("metadata", "Requires-Dist: a\n");
    assert_eq!(agent.run(&script), "false\n");
    agent.write("project/version", "2");
    assert_eq!(agent.run(&script), "true\n");
    for (file, text, expected) in [
        ("shared/base.pip", "", "false\n"),
        ("cache/python/venv/added-by-a-test.py", "", "false\n"),
        ("metadata", "", "true\nfalse\n"),
    ] {
        agent.write(file, text);
        assert_eq!(agent.run(&script), expected, "{file}");
    }
    assert_eq!(agent.run(&script), "true\n");
    let script = script.replace("echo $reused", "echo $reused; : > $VIRTUAL_ENV/direct_url.json");
    assert_eq!([agent.run(&script), agent.run(&script)], ["false\n"; 2]);
}

#[test]
fn the_copy_for_cargo_has_the_times_of_the_sources() {
    let workflow =
        "on: push\njobs: {job: {steps: [{uses: actions/checkout@v4}, {run: cargo test}]}}";
    let created = create(&[(WORKFLOW, workflow), ("Cargo.toml", "")]);
    let (agent, time) = (Agent::new(), UNIX_EPOCH + Duration::new(1_000_000, 123_000));
    agent.write("source/src/lib.rs", "");
    File::open(agent.path("source/src/lib.rs")).unwrap().set_modified(time).unwrap();
    agent.run(&created.script("job", "checkout").replace("$(workspaces.source.path)", "../source"));
    assert_eq!(agent.path("project/src/lib.rs").metadata().unwrap().modified().unwrap(), time);
}

#[test]
fn maven_keeps_its_downloads_but_not_the_modules_of_an_earlier_commit() {
    let agent = Agent::new();
    for file in ["own/maven-metadata-local.xml", "own/1.0/own.jar", "other/1.0/other.jar"] {
        agent.write(&format!("cache/maven/org/{file}"), "");
    }
    let created = create(&[("pom.xml", ""), ("Makefile", "test:\n\tmvn install\n")]);
    agent.run(created.script("java", "install"));
    assert_eq!(agent.run("ls ../cache/maven/org"), "other\n");
}
