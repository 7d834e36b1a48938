//! Tests that build output takes no space in the state directory, and causes no warnings.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tenon_tests::Tenon;

use super::{json, task};

/// Returns random bytes that cannot be compressed.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed + 1;
    let next = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// The bytes that a directory takes on the disk.
fn usage(path: &Path) -> u64 {
    let Ok(meta) = path.symlink_metadata() else { return 0 };
    let inside = fs::read_dir(path).into_iter().flatten().flatten();
    meta.blocks() * 512 + inside.map(|entry| usage(&entry.path())).sum::<u64>()
}

/// Creates a project with build output, and with settings and a database that Git ignores.
fn project(tenon: &Tenon) -> PathBuf {
    let dir = tenon.dir().join("project");
    for (file, content) in [
        ("Cargo.toml", "[package]\n"),
        (".gitignore", "/target\n/dist\nnode_modules\n.env\n*.db\n"),
        (".env", "TOKEN=x"),
        ("local.db", "rows"),
        ("venv/pyvenv.cfg", "home = /usr"),
        ("dist/kept.js", "tracked"),
    ] {
        tenon.file(&format!("project/{file}"), content);
    }
    for directory in ["target/debug", "node_modules/left-pad", "venv/lib"] {
        fs::create_dir_all(dir.join(directory)).unwrap();
        fs::write(dir.join(directory).join("large"), noise(1, 3_000_000)).unwrap();
    }
    for args in [&["init", "-q"][..], &["add", "-f", ".gitignore", "Cargo.toml", "dist"]] {
        let git = std::process::Command::new("git").args(args).current_dir(&dir).status();
        assert!(git.unwrap().success());
    }
    dir
}

#[test]
fn build_output_is_not_saved_and_ignored_settings_are() {
    let tenon = Tenon::host();
    let dir = project(&tenon);
    let build = "rm -r target/debug/* node_modules venv/lib\necho built > target/app\necho 1 > local.db\nrm .env";
    let said = tenon.run(&task(build), &["-w", "source=project"]).expect(0);
    assert!(!said.stderr.contains("the run has"), "{}", said.stderr);
    let kept = usage(&tenon.state_dir().join("kept"));
    assert!(kept < 500_000, "{kept} bytes");
    let said = tenon.tenon(&["runs", "restore"]).expect(0).stdout;
    assert_eq!(said, "+ .env\n~ local.db\n");
    assert_eq!(fs::read_to_string(dir.join("local.db")).unwrap(), "rows");

    // `dist` is ignored too, but has a file that Git tracks.
    let said = tenon.run(&task("rm -r dist"), &["-w", "source=project"]).expect(0);
    assert!(said.stderr.contains("the run has removed 1 file in"), "{}", said.stderr);
    tenon.tenon(&["runs", "restore", "latest", "--exact"]).expect(0);
    assert!(dir.join("dist/kept.js").exists() && dir.join("target/app").exists());
}

#[test]
fn what_is_saved_keeps_to_a_limit_and_its_size_is_told() {
    let tenon = Tenon::host();
    let dir = tenon.dir().join("project");
    fs::create_dir(&dir).unwrap();
    let packs = tenon.state_dir().join("kept/packs");
    for round in 0..5 {
        fs::write(dir.join("large"), noise(round, 1_000_000)).unwrap();
        let args = ["-w", "source=project", "--protect-total", "3MB"];
        tenon.run(&task("echo changed > large"), &args).expect(0);
        assert!(usage(&packs) <= 3_000_000, "{} bytes", usage(&packs));
    }
    assert!(usage(&packs) > 1_500_000, "more than one run can be restored");
    tenon.tenon(&["runs", "restore"]).expect(0);
    assert_eq!(fs::read(dir.join("large")).unwrap(), noise(4, 1_000_000));

    let doctor = json(&tenon.tenon(&["doctor", "-o", "json"]));
    let checks = doctor["checks"].as_array().unwrap();
    let told = checks.iter().find(|check| check["name"] == "disk usage").unwrap();
    assert!(told["message"].as_str().unwrap().contains(" MB in the state directory"), "{told}");

    let bytes = |value: &Value| -> u64 {
        value["runs"].as_array().unwrap().iter().map(|run| run["bytes"].as_u64().unwrap()).sum()
    };
    let prune = |args: &[&str]| {
        let args = [&["runs", "prune", "--keep", "1", "-o", "json"], args].concat();
        bytes(&json(&tenon.tenon(&args).expect(0)))
    };
    let before = usage(&tenon.state_dir());
    let would = prune(&["--dry-run"]);
    assert_eq!(usage(&tenon.state_dir()), before, "a dry run changes nothing");
    assert_eq!(prune(&[]), would);
    let freed = before - usage(&tenon.state_dir());
    assert!(freed > 900_000 && freed.abs_diff(would) < freed / 10, "{freed} freed, {would} told");
}
