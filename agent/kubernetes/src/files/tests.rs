//! Tests that run the scripts of the steps with the shell of this machine.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use tenon_tekton::pod::DIRECTORY_DRIVER;

use super::*;

/// Runs a script like a step with the given workspaces, and returns its output.
fn run_script(text: &str, files: &Path, parts: &Path) -> Vec<u8> {
    let text = text
        .replace("$(workspaces.files.path)", files.to_str().unwrap())
        .replace("$(workspaces.parts.path)", parts.to_str().unwrap());
    let done = Command::new("sh").arg("-c").arg(&text).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    done.stdout
}

/// Lists all files of a directory with their content, and all symbolic links with their target.
fn list_files(directory: &Path, below: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(directory.join(below)).unwrap() {
        let path = below.join(entry.unwrap().file_name());
        let whole = directory.join(&path);
        let kind = fs::symlink_metadata(&whole).unwrap();
        if kind.is_dir() {
            list_files(directory, &path, found);
        } else if kind.is_symlink() {
            found.push(format!(
                "{} -> {}",
                path.display(),
                fs::read_link(whole).unwrap().display()
            ));
        } else {
            found.push(format!("{}: {}", path.display(), fs::read_to_string(whole).unwrap()));
        }
    }
}

#[test]
fn directories_are_copied_in_and_changes_are_copied_back() {
    let home = tempfile::tempdir().unwrap();
    let [one, two, volume, parts] = ["one", "two", "volume", "parts"].map(|name| {
        let path = home.path().join(name);
        fs::create_dir(&path).unwrap();
        path
    });
    fs::create_dir_all(one.join("dir/deep")).unwrap();
    for (name, text) in [
        ("same", "same"),
        ("new text", "old"),
        ("dir/gone", "x"),
        ("dir/deep/file", "x"),
        ("f", "x"),
    ] {
        fs::write(one.join(name), text).unwrap();
    }
    symlink("nowhere", one.join("link")).unwrap();
    fs::write(two.join("run.sh"), "#!/bin/sh").unwrap();
    fs::set_permissions(two.join("run.sh"), fs::Permissions::from_mode(0o755)).unwrap();
    let directories = [one.clone(), two];
    let packed = pack(&directories).unwrap();
    for (number, part) in packed.chunks(64).enumerate() {
        fs::write(parts.join(format!("part-{number:03}")), part).unwrap();
    }

    run_script(&script(UNPACK_SCRIPT), &volume, &parts);

    let there = volume.join("0");
    assert_eq!(fs::read_link(there.join("link")).unwrap(), Path::new("nowhere"));
    let mode = fs::metadata(volume.join("1/run.sh")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o755);
    fs::write(there.join("new text"), "new, and longer").unwrap();
    fs::remove_file(there.join("dir/gone")).unwrap();
    // Replace a directory by a file, and a file by a directory.
    fs::remove_file(there.join("f")).unwrap();
    fs::create_dir(there.join("f")).unwrap();
    fs::write(there.join("f/-rf"), "made").unwrap();
    fs::remove_dir_all(there.join("dir/deep")).unwrap();
    fs::write(there.join("dir/deep"), "made").unwrap();
    fs::remove_file(there.join("link")).unwrap();
    symlink("same", there.join("link")).unwrap();
    fs::hard_link(there.join("f/-rf"), volume.join("1/twin")).unwrap();
    fs::write(one.join("same"), "not fetched, for nothing has changed it").unwrap();

    let steps = pack_scripts("");
    assert_eq!(steps.len(), 3);
    let logs = steps.iter().map(|text| run_script(text, &volume, &parts)).collect();
    assert_eq!(apply_archive(logs, &directories).unwrap(), Applied::Changes);

    let mut found = Vec::new();
    list_files(home.path(), Path::new("one"), &mut found);
    list_files(home.path(), Path::new("two"), &mut found);
    found.sort();
    assert_eq!(
        found,
        [
            "one/dir/deep: made",
            "one/f/-rf: made",
            "one/link -> same",
            "one/new text: new, and longer",
            "one/same: not fetched, for nothing has changed it",
            "two/run.sh: #!/bin/sh",
            "two/twin: made",
        ]
    );
}

#[test]
fn ignored_files_are_omitted_if_the_changes_are_too_large() {
    let home = tempfile::tempdir().unwrap();
    let [source, volume, parts] = ["source", "volume", "parts"].map(|name| {
        let path = home.path().join(name);
        fs::create_dir(&path).unwrap();
        path
    });
    fs::write(source.join(".tenonignore"), "modules/\n*.log\n").unwrap();
    let directories = [source.clone()];
    fs::write(parts.join("part-000"), pack(&directories).unwrap()).unwrap();
    run_script(&script(UNPACK_SCRIPT), &volume, &parts);
    fs::create_dir_all(volume.join("0/modules/deep")).unwrap();
    let numbers: Vec<String> = (0..50_000).map(|number| number.to_string()).collect();
    fs::write(volume.join("0/modules/deep/large"), numbers.join(" ")).unwrap();
    for name in ["a.log", "code", "modules/small", "report"] {
        fs::write(volume.join("0").join(name), "new").unwrap();
    }
    let fetch = |omitted: &str| {
        let limit = format!("-gt {MAX_ARCHIVE_BYTES}");
        let steps = pack_scripts(omitted).into_iter().map(|text| text.replace(&limit, "-gt 10000"));
        let logs = steps.map(|text| run_script(&text, &volume, &parts)).collect();
        apply_archive(logs, &directories).unwrap()
    };

    let Applied::TooLarge { omitted } = fetch("") else { panic!("all files fit") };
    assert_eq!(fetch(&omitted), Applied::Changes);

    let mut found = Vec::new();
    list_files(&source, Path::new(""), &mut found);
    found.sort();
    assert_eq!(found[1..], ["code: new", "report: new"]);
}

#[test]
fn a_workspace_keeps_its_sub_path_in_the_volume() {
    let csi = json!({"driver": DIRECTORY_DRIVER, "volumeAttributes": {"path": "/project"}});
    let workspaces = json!([{"csi": csi}, {"csi": csi, "subPath": "docs"}]);
    let mut run = json!({"spec": {"workspaces": workspaces}});
    let place = RunLocation {
        run: "1".into(),
        namespace: "default".into(),
        name: "build".into(),
        is_task_run: false,
        directories: vec!["/project".into()],
    };
    use_volume(&mut run, &place);
    assert_eq!(run["spec"]["workspaces"][0]["subPath"], "0");
    assert_eq!(run["spec"]["workspaces"][1]["subPath"], "0/docs");
}
