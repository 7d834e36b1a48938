//! Tests that only steps can see the values of Secrets (invariant 9). They must not appear in
//! output, files, command lines or the configuration of containers.

use std::fs;
use std::path::Path;
use std::process::Command;

use tenon_tests::fleet::Fleet;
use tenon_tests::{KillOnPanic, Tenon, finish, wait_until};

/// The texts that must not appear: complete values, one line of a multi-line value, and both in
/// base64.
const VALUES: [&str; 8] = [
    "hunter2-of-the-env",
    "aHVudGVyMi1vZi10aGUtZW52",
    "hunter2-of-the-volume",
    "second-hunter2-line",
    "c2Vjb25kLWh1bnRlcjItbGluZ",
    "hunter2-of-the-workspace",
    "hunter2-of-git",
    "hunter2-of-docker",
];

const PIPELINE: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: plain}
stringData:
  env: hunter2-of-the-env
  volume: hunter2-of-the-volume
  lines: |
    first-hunter2-line
    second-hunter2-line
---
apiVersion: v1
kind: Secret
metadata: {name: workspace}
data: {key: aHVudGVyMi1vZi10aGUtd29ya3NwYWNl}
---
apiVersion: v1
kind: Secret
metadata: {name: git, annotations: {tekton.dev/git-0: https://git.example}}
type: kubernetes.io/basic-auth
stringData: {username: someone, password: hunter2-of-git}
---
apiVersion: v1
kind: Secret
metadata: {name: registry, annotations: {tekton.dev/docker-0: https://registry.example}}
type: kubernetes.io/basic-auth
stringData: {username: someone, password: hunter2-of-docker}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: builder}
secrets: [{name: git}, {name: registry}]
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: with-secrets}
spec:
  taskRunTemplate: {serviceAccountName: builder}
  workspaces: [{name: w, secret: {secretName: workspace}}]
  pipelineSpec:
    workspaces: [{name: w}]
    results: [{name: token, value: $(tasks.first.results.token)}]
    tasks:
    - name: first
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        results: [{name: token}]
        volumes: [{name: v, secret: {secretName: plain}}]
        steps:
        - name: print
          image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: plain, key: env}}}]
          envFrom: [{secretRef: {name: plain}, prefix: ALL_}]
          volumeMounts: [{name: v, mountPath: /the-volume}]
          script: |
            #!/bin/sh
            echo "env $TOKEN $ALL_env"
            printf %s "$TOKEN" | base64
            cat /the-volume/volume; echo
            cat /the-volume/lines
            base64 < /the-volume/lines
            echo "$ALL_lines"
            cat $(workspaces.w.path)/key; echo
            cat ~/.git-credentials ~/.gitconfig ~/.docker/config.json
            printf 'in two writes hunter2-of-'; printf 'the-env\n'
            printf 'hunter2-of-the-'; sleep 0.1; printf 'volume\n'
            # Over the border of a chunk, and of a line that is cut.
            head -c 65520 /dev/zero | tr '\0' x; echo "$TOKEN"
            i=0; while [ $i -lt 3000 ]; do echo "$i $TOKEN and so on"; i=$((i + 1)); done
            printf %s "$TOKEN" > $(results.token.path)
        - name: fail
          image: busybox
          onError: continue
          command: [sh, -c, 'echo "$0" >&2; exit 3', "$(TOKEN)"]
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: plain, key: env}}}]
    - name: second
      params: [{name: token, value: $(tasks.first.results.token)}]
      taskSpec:
        params: [{name: token}]
        volumes: [{name: gate, hostPath: {path: GATE}}]
        steps:
        - name: wait
          image: busybox
          env: [{name: COPY, value: $(params.token)}]
          volumeMounts: [{name: gate, mountPath: /the-gate}]
          script: |
            #!/bin/sh
            [ "$COPY" = "$(params.token)" ] && echo "all ${#COPY}"
            echo "copy $COPY"
            until [ -e /the-gate/open ]; do sleep 0.05; done
"#;

#[track_caller]
fn holds_no_value(what: &str, text: &[u8]) {
    for value in VALUES {
        let found = text.windows(value.len()).position(|window| window == value.as_bytes());
        if let Some(at) = found {
            let near = &text[at.saturating_sub(200)..(at + 100).min(text.len())];
            panic!("{what} holds {value}: {}", String::from_utf8_lossy(near));
        }
    }
}

/// Asserts that no file in a directory tree contains a secret value.
fn no_file_holds_a_value(dir: &Path) {
    // The directory may have been removed in the meantime.
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            no_file_holds_a_value(&entry.path());
        } else if kind.is_file()
            && let Ok(content) = fs::read(entry.path())
        {
            holds_no_value(&entry.path().display().to_string(), &content);
        }
    }
}

fn no_command_line_holds_a_value() {
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        if let Ok(line) = fs::read(entry.path().join("cmdline")) {
            holds_no_value("a command line", &line);
        }
    }
}

fn no_container_shows_a_value() {
    let docker = |args: &[&str]| Command::new("docker").args(args).output().unwrap().stdout;
    let ids = docker(&["ps", "-aq", "--filter", "label=tenon.taskrun=with-secrets-second"]);
    let ids = String::from_utf8(ids).unwrap();
    assert_ne!(ids, "", "the step's container");
    for id in ids.lines() {
        holds_no_value("docker inspect", &docker(&["inspect", id]));
    }
}

fn values_stay_where_they_belong(tenon: &Tenon, on_docker: bool) {
    let gate = tenon.dir().join("gate");
    fs::create_dir_all(&gate).unwrap();
    // This file is outside of the state directory, so it may contain the values.
    tenon.file("p.yaml", &PIPELINE.replace("GATE", gate.to_str().unwrap()));
    let (out, notes) = (tenon.dir().join("out"), tenon.dir().join("notes"));
    let mut command = tenon.command(&["run", "-o", "json", "--debug", "-f", "p.yaml"]);
    command.stdout(fs::File::create(&out).unwrap()).stderr(fs::File::create(&notes).unwrap());
    let child = command.spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    wait_until("the second task", || {
        let events = fs::read_to_string(&out).unwrap();
        events.contains("copy ***") || events.contains("run-end")
    });

    no_command_line_holds_a_value();
    no_file_holds_a_value(&tenon.state_dir());
    if on_docker {
        no_container_shows_a_value();
    }

    fs::write(gate.join("open"), "").unwrap();
    let code = finish(child).code;
    let events = fs::read_to_string(&out).unwrap();
    assert_eq!(code, 0, "{events}\n{}", fs::read_to_string(&notes).unwrap());
    assert!(events.contains(&format!("all {}", "hunter2-of-the-env".len())), "{events}");
    assert!(events.contains("2999 *** and so on"));
    holds_no_value("stdout", events.as_bytes());
    holds_no_value("stderr", &fs::read(&notes).unwrap());
    no_file_holds_a_value(&tenon.state_dir());

    for args in [
        ["runs", "show", "latest", "-o", "yaml"],
        ["runs", "show", "latest", "-o", "json"],
        ["runs", "show", "latest", "-o", "pretty"],
        ["runs", "list", "-o", "json", "--limit=9"],
        ["logs", "latest", "--task=first", "-o", "pretty"],
    ] {
        let said = tenon.tenon(&args).expect(0);
        holds_no_value(&args.join(" "), said.stdout.as_bytes());
    }
}

#[test]
fn on_docker() {
    values_stay_where_they_belong(&Tenon::docker().allowing_its_directory(), true);
}

#[test]
fn on_the_host() {
    values_stay_where_they_belong(&Tenon::host().allowing_its_directory(), false);
}

#[test]
fn output_as_yaml_and_for_people() {
    for output in ["yaml", "pretty"] {
        let tenon = Tenon::host().allowing_its_directory();
        let gate = tenon.dir().join("gate");
        tenon.file("gate/open", "");
        let yaml = PIPELINE.replace("GATE", gate.to_str().unwrap());
        let said = tenon.run(&yaml, &["-o", output]).expect(0);
        holds_no_value(output, said.stdout.as_bytes());
        holds_no_value("stderr", said.stderr.as_bytes());
    }
}

#[test]
fn what_is_wrong_with_a_secret_is_told_without_it() {
    let tenon = Tenon::host().allowing_its_directory();
    let yaml =
        "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData:\n  a: [hunter2-of-git]\n";
    for args in [&["-o", "json"][..], &[]] {
        let said = tenon.run(yaml, args).expect(4);
        assert!(said.stderr.contains("<stdin>:5:"), "{}", said.stderr);
        holds_no_value("stderr", said.stderr.as_bytes());
    }
}

#[test]
fn a_secret_of_the_command_line_takes_the_place_of_one_of_the_files() {
    let tenon = Tenon::host().with_env("WORD", "hunter2-of-the-shell");
    let yaml = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData: {word: REPLACE-ME-PLEASE}\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: other}\nstringData: {word: hunter2-of-the-file}\n---\napiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec:\n  taskSpec:\n    steps:\n    - name: s\n      image: busybox\n      env:\n      - {name: A, valueFrom: {secretKeyRef: {name: s, key: word}}}\n      - {name: B, valueFrom: {secretKeyRef: {name: other, key: word}}}\n      script: echo ${#A} ${#B}\n";
    let file = tenon.file("s.yaml", yaml);
    let args = ["run", "-f", file.to_str().unwrap(), "--secret", "s:word=WORD", "-o", "json"];
    assert_eq!(tenon.tenon(&args).expect(0).log(), ["20 19"]);
    // The values also stay hidden when a rerun reads the file again.
    let args = ["runs", "rerun", "latest", "-o", "json"];
    assert_eq!(tenon.tenon(&args).expect(0).log(), ["20 19"]);
}

/// A manifest whose `when` expressions use a result that equals a value in a Secret.
const COMPARED: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: settings}
stringData: {env: production, token: hunter2-of-the-env}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: compared}
spec:
  params: [{name: guarded, value: [staging, production]}]
  pipelineSpec:
    params: [{name: guarded, type: array}]
    tasks:
    - name: first
      taskSpec:
        results: [{name: env}, {name: token}]
        steps:
        - name: s
          image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: settings, key: token}}}]
          script: |
            #!/bin/sh
            printf production > $(results.env.path)
            printf %s "$TOKEN" > $(results.token.path)
    - name: when-it-is
      when: [{input: $(tasks.first.results.env), operator: in, values: [production]}]
      taskSpec: {steps: [{name: s, image: busybox, script: echo ran}]}
    - name: when-it-is-not
      when: [{input: $(tasks.first.results.env), operator: notin, values: ["$(params.guarded[*])"]}]
      taskSpec: {steps: [{name: s, image: busybox, script: echo ran}]}
"#;

#[test]
fn a_result_is_compared_as_what_it_is() {
    let said = Tenon::host().run(COMPARED, &["-o", "json"]).expect(0);
    holds_no_value("the events", said.stdout.as_bytes());
    let events = said.events();
    let of =
        |kind: &str, task: &str| events.iter().any(|it| it["kind"] == kind && it["task"] == task);
    assert!(of("task-end", "when-it-is") && of("task-skip", "when-it-is-not"));
}

/// A manifest that prints common lines of a secret file, and database settings with some short
/// values.
const SETTINGS: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: kubeconfig}
stringData:
  config: |
    apiVersion: v1
    kind: Config
    users:
    - name: robot
      user:
        token: 0123456789abcdef-made-up
---
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {host: localhost, port: "5432", database: test, ssl: "true", pin: "123", password: made-up-password}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: settings}
spec:
  workspaces: [{name: kube, secret: {secretName: kubeconfig}}]
  pipelineSpec:
    workspaces: [{name: kube}]
    results: [{name: url, value: $(tasks.first.results.url)}]
    tasks:
    - name: first
      workspaces: [{name: kube}]
      taskSpec:
        workspaces: [{name: kube}]
        results: [{name: url}, {name: encoded}]
        steps:
        - name: s
          image: busybox
          envFrom: [{secretRef: {name: db}}]
          script: |
            #!/bin/sh
            echo "apiVersion: v1"
            echo "kind: ConfigMap"
            echo "user: logged in"
            echo "token is $(sed -n 's/.*token: //p' $(workspaces.kube.path)/config)"
            echo "running tests: ok=true, 154321 rows, latest build on localhost:8080"
            printf %s "postgres://app:$password@$host:$port/latest" > $(results.url.path)
            printf %s "$password" | base64 | tr -d '\n' > $(results.encoded.path)
    - name: second
      params:
      - {name: url, value: $(tasks.first.results.url)}
      - {name: encoded, value: $(tasks.first.results.encoded)}
      taskSpec:
        params: [{name: url}, {name: encoded}]
        steps:
        - name: s
          image: busybox
          env: [{name: URL, value: $(params.url)}, {name: ENCODED, value: $(params.encoded)}]
          script: |
            #!/bin/sh
            echo "$URL has ${#URL}, $ENCODED has ${#ENCODED}"
"#;

#[test]
fn settings_and_files_hide_what_is_secret_in_them_and_no_more() {
    let said = Tenon::host().run(SETTINGS, &["-o", "json"]).expect(0);
    let whole = "postgres://app:made-up-password@localhost:5432/latest".len();
    assert_eq!(
        said.log(),
        [
            "apiVersion: v1",
            "kind: ConfigMap",
            "user: logged in",
            "token is ***",
            "running tests: ok=true, 154321 rows, latest build on localhost:8080",
            &format!("postgres://app:***@localhost:***/latest has {whole}, *** has 24"),
        ]
    );
    for value in ["made-up-password", "bWFkZS11cC1wYXNzd29yZA", "0123456789abcdef-made-up", "5432/"]
    {
        assert!(!said.stdout.contains(value), "{value}: {}", said.stdout);
    }
    assert!(said.stdout.contains("postgres://app:***@localhost:***/latest"), "{}", said.stdout);
    // A warning names each value that is too short to be masked.
    let told: Vec<&str> =
        said.stderr.lines().filter(|line| line.contains("too short to be masked")).collect();
    let [told] = told[..] else { panic!("{}", said.stderr) };
    assert!(told.contains("pin of Secret db") && told.contains("port of Secret db"), "{told}");
    assert!(!told.contains("123") && !told.contains("ssl"), "{told}");
}

#[test]
fn a_file_with_secrets_that_the_run_was_given_is_not_sent_with_its_directory() {
    let fleet = Fleet::start(1);
    let secret =
        "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData: {v: a-very-secret-one}\n";
    fleet.tenon.file("source/ci/[secret].yaml", secret);
    let task = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: t}\nspec:\n  workspaces: [{name: source}]\n  steps: [{name: s, image: x, script: 'ls $(workspaces.source.path)'}]\n";
    fleet.tenon.file("source/ci/run.yaml", task);
    fleet.tenon.file("source/.tenonignore", "code.old\n!*.yaml\n");
    let said = fleet.ask(&["run", "-f", "source/ci", "-w", "source=source"]).expect(0);
    assert!(
        said.stderr.contains("ci/[secret].yaml defines Secrets, so it is not sent"),
        "{said:?}"
    );
    let list = fleet.ask(&["runs", "files", "latest", "source"]).expect(0).stdout;
    assert!(list.contains("ci/run.yaml") && !list.contains("secret"), "{list}");
}

const LIST_SOURCE: &str = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: t}, spec: {
    workspaces: [{name: source}], steps: [{name: s, image: x, script: 'true'}]}}";

#[test]
fn an_upload_has_no_credentials_of_git_and_no_ignored_files() {
    let fleet = Fleet::start(1);
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {v: private}}";
    for (name, text) in [
        (".gitignore", ".env\ngenerated\n"),
        (".tenonignore", "!generated\n"),
        (".env", "private"),
        ("generated", "needed"),
        (".tekton/secret.yaml", secret),
    ] {
        fleet.tenon.file(&format!("source/{name}"), text);
    }
    let shell = |script: &str| {
        let mut shell = fleet.tenon.program("sh");
        let output = shell.args(["-ec", script]).current_dir(fleet.tenon.dir()).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };
    shell(
        "for directory in source source/nested; do git init $directory
         git -C $directory remote add origin https://me:private@example.test/app; done",
    );
    let check_upload = || {
        fleet.ask(&["runs", "files", "latest", "source", "--to", "out"]).expect(0);
        shell("test -z \"$(grep -r private out)\"; test -f out/generated");
        shell("grep example.test out/nested/.git/config; rm -r out");
    };

    fleet.run(LIST_SOURCE, &["-w", "source=source"]).expect(0);
    check_upload();
    fleet.ask(&["runs", "rerun", "latest", "-w", "source=source"]).expect(0);
    fleet.ask(&["runs", "wait"]).expect(0);
    check_upload();
}

/// Runs a script in the directory of the test.
fn run_script(fleet: &Fleet, script: &str) {
    let script = format!(
        "git() {{ command git -c user.name=t -c user.email=t@example.test \"$@\"; }}\n{script}"
    );
    let mut shell = fleet.tenon.program("sh");
    let output = shell.args(["-ec", &script]).current_dir(fleet.tenon.dir()).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

fn list_upload(fleet: &Fleet) -> String {
    fleet.ask(&["runs", "files", "latest", "source"]).expect(0).stdout
}

const PLACEHOLDER: &str =
    "{apiVersion: v1, kind: Secret, metadata: {name: app}, stringData: {v: placeholder}}";

#[test]
fn a_rerun_uploads_the_same_files_as_its_run() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("source/token.txt", "a-very-secret-one");
    fleet.tenon.file("source/app.yaml", PLACEHOLDER);
    run_script(&fleet, "cd source; git init; git add app.yaml");

    fleet.run(LIST_SOURCE, &["-w", "source=source", "--secret", "s:k=@source/token.txt"]).expect(0);
    fleet.ask(&["runs", "rerun", "latest", "-w", "source=source"]).expect(0);
    fleet.ask(&["runs", "wait"]).expect(0);

    let list = list_upload(&fleet);
    assert!(list.contains("app.yaml") && !list.contains("token.txt"), "{list}");
}

#[test]
fn a_file_that_has_supplied_a_secret_is_omitted_after_its_directory_is_renamed() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("old/main.c", "");
    fleet.tenon.file("old/sent.txt", "a-very-secret-one");
    fleet.tenon.file("old/stored.txt", "another-secret-one");
    fleet.run(LIST_SOURCE, &["-w", "source=old", "--secret", "s:k=@old/sent.txt"]).expect(0);
    fleet.ask(&["secrets", "set", "deploy:token", "--from-file", "old/stored.txt"]).expect(0);

    run_script(&fleet, "mv old new");
    fleet.ask(&["runs", "rerun", "latest", "-w", "source=new"]).expect(0);
    fleet.ask(&["runs", "wait"]).expect(0);

    let list = list_upload(&fleet);
    assert!(list.contains("main.c") && !list.contains(".txt"), "{list}");
}

#[test]
fn a_secret_is_not_stored_if_its_file_cannot_be_recorded() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("token.txt", "a-very-secret-one");
    std::fs::create_dir_all(fleet.tenon.state_dir().join("secret-files")).unwrap();

    let refused = fleet.ask(&["secrets", "set", "deploy:token", "--from-file", "token.txt"]);

    let error = refused.expect(3).stderr;
    assert!(error.contains("--state-dir"), "{error}");
    let stored = fleet.ask(&["secrets", "list", "-o", "json"]).expect(0).stdout;
    assert!(!stored.contains("deploy"), "{stored}");
}

#[test]
fn a_tracked_file_that_has_supplied_a_secret_is_not_silently_omitted_later() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("source/app.conf", "a-very-secret-one");
    run_script(&fleet, "cd source; git init; git add app.conf");
    fleet.run(LIST_SOURCE, &["-w", "source=source", "--secret", "s:k=@source/app.conf"]).expect(0);

    let error = fleet.run(LIST_SOURCE, &["-w", "source=source"]).expect(2).stderr;
    assert!(error.contains("app.conf") && error.contains("`!PATH` sends it"), "{error}");
}

#[test]
fn the_user_decides_whether_untracked_files_with_credentials_are_uploaded() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("source/app.yaml", PLACEHOLDER);
    run_script(
        &fleet,
        "git init --bare source/m.git
         git --git-dir source/m.git remote add origin https://me:private@example.test/app",
    );

    let error = fleet.run(LIST_SOURCE, &["-w", "source=source"]).expect(2).stderr;
    for text in ["app.yaml", "m.git/config", "`!PATH` sends it"] {
        assert!(error.contains(text), "{error}");
    }

    fleet.tenon.file("source/.tenonignore", "!app.yaml\nm.git/config\n");
    fleet.run(LIST_SOURCE, &["-w", "source=source"]).expect(0);
    let list = list_upload(&fleet);
    assert!(list.contains("app.yaml") && !list.contains("m.git/config"), "{list}");
}

#[test]
fn an_upload_has_no_stashed_or_unreachable_objects() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("source/.gitignore", ".env\n");
    run_script(
        &fleet,
        "cd source; git init; git add .; git commit -m first
         echo private-env >.env; git stash --all; git repack -ad; git stash pop
         echo private-key >key; git add key; git reset; rm key
         echo staged >new; git add new",
    );

    fleet.run(LIST_SOURCE, &["-w", "source=source"]).expect(0);

    fleet.ask(&["runs", "files", "latest", "source", "--to", "out"]).expect(0);
    run_script(
        &fleet,
        "cd out; git fsck; git cat-file --batch-all-objects --batch >../objects
         grep -a staged ../objects; test -z \"$(grep -a private ../objects)\"",
    );
}

#[test]
fn general_patterns_apply_to_the_upload_of_an_ignored_directory() {
    let fleet = Fleet::start(1);
    fleet.tenon.file("source/.gitignore", ".env\n/deploy/\n");
    fleet.tenon.file("source/deploy/.env", "private");
    fleet.tenon.file("source/deploy/needed", "text");
    run_script(&fleet, "git init source");

    fleet.run(LIST_SOURCE, &["-w", "source=source/deploy"]).expect(0);

    let list = list_upload(&fleet);
    assert!(list.contains("needed") && !list.contains(".env"), "{list}");
}

#[test]
fn a_cluster_refuses_typed_options_for_other_secrets_and_images() {
    let fleet = Fleet::start(1);
    let config = "run = {image-map = 'missing', on-failure = 'shell'}\n\
                  runs.rerun = {file = 'missing', secret = 'deploy=MISSING'}\n";
    fleet.tenon.file("local.toml", config);
    fleet.tenon.file("task.yaml", LIST_SOURCE);
    let run = ["run", "-f", "task.yaml", "-w", "source=emptyDir"];
    let rerun = ["runs", "rerun", "latest"];
    for command in [&run[..], &rerun] {
        fleet.ask(&[command, &["--config", "local.toml"]].concat()).expect(0);
    }

    for (command, option) in [
        (&run[..], "--image-map=map"),
        (&run, "--allow-image=other"),
        (&run, "--backend=docker"),
        (&["run", "--pipeline", "stored"], "--resolver-setting=git.default-revision=v2"),
        (&rerun, "--secret=deploy=HOME"),
        (&rerun, "--file=task.yaml"),
    ] {
        let error = fleet.ask(&[command, &[option]].concat()).expect(2).stderr;
        assert!(error.contains("[invalid/cluster-option]"), "{option}: {error}");
    }
}

/// A manifest that prints a password with the escaping of the shells and programs on this machine.
const ESCAPED: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: "Kätzchen'Tr0ub$dor\\\"Horse/Battery"}
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: escaped}
spec:
  pipelineSpec:
    tasks:
    - name: first
      taskSpec:
        results: [{name: json}]
        steps:
        - name: shell
          image: none
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]
          script: |
            #!/usr/bin/env bash
            for locale in C C.UTF-8; do
              export LC_ALL=$locale
              for shell in bash sh; do
                "$shell" -c 'set -x; : --user="ann:$PASSWORD"; set +x; set; export -p' | grep PASSWORD
              done
              printf '%q\n' "$PASSWORD"
              declare -p PASSWORD
            done
        - name: python
          image: none
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]
          script: |
            #!/usr/bin/env python3
            import json, os, sys
            password = os.environ["PASSWORD"]
            sys.stdout.reconfigure(encoding="utf-8")
            print(json.dumps(password), repr(password), ascii(password), password.encode())
            print(json.dumps({"a": json.dumps(password)}))
            with open("$(results.json.path)", "w") as result:
                json.dump({"password": password}, result)
    - name: second
      params: [{name: json, value: $(tasks.first.results.json)}]
      taskSpec:
        params: [{name: json}]
        steps:
        - name: s
          image: none
          env:
          - {name: JSON, value: $(params.json)}
          - {name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}
          script: |
            #!/usr/bin/env python3
            import json, os
            print("same:", json.loads(os.environ["JSON"])["password"] == os.environ["PASSWORD"])
"#;

#[test]
fn a_value_that_a_shell_quotes_or_a_program_escapes_is_masked() {
    let tenon = Tenon::host();
    let said = tenon.run(ESCAPED, &["-o", "json"]).expect(0);
    let log = said.log();
    assert_eq!(log.last().unwrap(), "same: True", "{log:?}");
    assert!(log.iter().filter(|line| line.contains("***")).count() > 15, "{log:?}");
    let stored = tenon.tenon(&["runs", "show", "latest", "-o", "yaml"]).expect(0);
    for text in [&said.stdout, &said.stderr, &stored.stdout] {
        for part in ["tzchen", "Tr0ub", "dor", "Horse", "Battery"] {
            assert!(!text.contains(part), "{part}: {text}");
        }
    }
}
