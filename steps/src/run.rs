//! Runs the native steps that only need the directories of the task.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Value, from_value};

use crate::config::{Compose, Fail, Parse, Update};
use crate::edit::{self, Format};
use crate::error::{Error, Result};
use crate::task_directories::TaskDirectories;
use crate::{archive, codes, files};

/// The output and the results of a successful native step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The lines that the step prints for the user.
    pub output: Vec<String>,
    /// The results of the step by name.
    pub results: BTreeMap<String, String>,
}

impl Outcome {
    fn output(line: String) -> Outcome {
        Outcome { output: vec![line], results: BTreeMap::new() }
    }
}

/// Converts the params of a native step to the type `T`. Fails if they are invalid.
pub fn parse_params<T: DeserializeOwned>(params: Value) -> Result<T> {
    from_value(params).map_err(|error| {
        Error::new(
            codes::STEP_CONFIG,
            format!("invalid params: {error}; `tenon steps show` describes them"),
        )
    })
}

/// Runs the native step `name`. Returns `None` if the step needs a network, because only the agent
/// can run such steps.
pub fn run_local_step(
    name: &str,
    params: Value,
    place: &TaskDirectories,
) -> Option<Result<Outcome>> {
    let done = match name {
        "compose-output" => parse_params(params)
            .map(|config: Compose| Outcome { output: Vec::new(), results: config.outputs }),
        "copy" => parse_params(params).and_then(|it| files::copy(place, &it)).map(Outcome::output),
        "delete" => parse_params(params)
            .and_then(|it| files::delete(place, &it))
            .map(|output| Outcome { output, ..Outcome::default() }),
        "fail" => parse_params(params).and_then(|Fail { message }| {
            let message = if message.is_empty() {
                "failed by the native step \"fail\"".to_owned()
            } else {
                message
            };
            Err(Error::new(codes::STEP_FAIL, message))
        }),
        "file-write" => {
            parse_params(params).and_then(|it| files::write(place, &it)).map(Outcome::output)
        }
        "json-parse" => parse_params(params).and_then(|it| parse(place, &it, Format::Json)),
        "json-update" => parse_params(params).and_then(|it| update(place, &it, Format::Json)),
        "tar" => parse_params(params).and_then(|it| archive::pack(place, &it)).map(Outcome::output),
        "untar" => {
            parse_params(params).and_then(|it| archive::unpack(place, &it)).map(Outcome::output)
        }
        "yaml-parse" => parse_params(params).and_then(|it| parse(place, &it, Format::Yaml)),
        "yaml-update" => parse_params(params).and_then(|it| update(place, &it, Format::Yaml)),
        _ => return None,
    };
    Some(done)
}

fn update(place: &TaskDirectories, config: &Update, format: Format) -> Result<Outcome> {
    let Update { path, updates } = config;
    let before = place.text(path)?;
    let (after, changes) =
        edit::update(&before, format, updates).map_err(|error| add_path(path, error))?;
    if after != before {
        place.rewrite(path, &after)?;
    }
    let message = format!("Update {path}\n\n{}", changes.join("\n"));
    let output = changes.into_iter().map(|change| format!("{path}: {change}")).collect();
    Ok(Outcome { output, results: [("commitMessage".to_owned(), message)].into() })
}

fn parse(place: &TaskDirectories, config: &Parse, format: Format) -> Result<Outcome> {
    let Parse { path, outputs } = config;
    let root = edit::parse(&place.text(path)?, format).map_err(|error| add_path(path, error))?;
    let results = outputs.iter().map(|(name, key)| match edit::look_up(&root, key) {
        Some(value) => Ok((name.clone(), edit::to_result_text(value))),
        None => Err(Error::new(codes::STEP_KEY, format!("{path}: the key {key} does not exist"))),
    });
    Ok(Outcome { output: Vec::new(), results: results.collect::<Result<_>>()? })
}

fn add_path(path: &str, mut error: Error) -> Error {
    error.message = format!("{path}: {}", error.message);
    error
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    use serde_json::json;

    use super::*;

    fn place(dir: &Path) -> TaskDirectories {
        let root = dir.to_str().unwrap();
        TaskDirectories::new([root], root)
    }

    fn run_step(place: &TaskDirectories, name: &str, params: Value) -> Result<Outcome> {
        run_local_step(name, params, place).unwrap()
    }

    #[test]
    fn files_are_written_copied_packed_and_deleted() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
        let at = place(dir.path());
        let write = json!({"path": "a/b/run.sh", "contents": "hi", "permissions": "0755"});
        run_step(&at, "file-write", write.clone()).unwrap();
        assert_eq!(run_step(&at, "file-write", write).unwrap_err().code, "step/exists");
        // Steps that run as another user must be able to change the files.
        let mode =
            |path: &str| dir.path().join(path).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode("a"), mode("a/b/run.sh")), (0o777, 0o755));
        std::os::unix::fs::symlink("/etc", dir.path().join("a/out")).unwrap();

        run_step(&at, "copy", json!({"inPath": "a", "outPath": "c/d"})).unwrap();
        assert!(dir.path().join("c/d/out").is_symlink());
        let error = run_step(&at, "copy", json!({"inPath": "c", "outPath": "c/d/e"})).unwrap_err();
        assert!(error.message.contains("into itself"), "{error}");
        run_step(&at, "copy", json!({"inPath": "a/b/run.sh", "outPath": "c"})).unwrap();
        assert_eq!(mode("c/run.sh"), 0o777);

        run_step(&at, "tar", json!({"inPath": "c", "outPath": "c/all.tgz", "gzip": "true"}))
            .unwrap();
        let untar = json!({"inPath": "c/all.tgz", "outPath": "e", "stripComponents": "1"});
        run_step(&at, "untar", untar).unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join("e/b/run.sh")).unwrap(), "hi");
        assert!(dir.path().join("e/out").is_symlink() && !dir.path().join("e/all.tgz").exists());
        // `e/out` is a link to `/etc`, so writing below it must fail.
        let error =
            run_step(&at, "file-write", json!({"path": "e/out/x", "contents": ""})).unwrap_err();
        assert!(error.message.contains("leaves the directories of the task"), "{error}");

        let said = run_step(&at, "delete", json!({"paths": ["c", "none"]})).unwrap().output;
        assert_eq!(said, ["deleted c", "none does not exist"]);
        assert!(Path::new("/etc/hostname").exists() || Path::new("/etc/passwd").exists());
        let strict = json!({"paths": ["none"], "strict": "true"});
        assert_eq!(run_step(&at, "delete", strict).unwrap_err().code, "step/missing");
    }

    /// Runs a program of the test machine in a directory.
    fn run_program(dir: &Path, name: &str, args: &[&str]) {
        let done = std::process::Command::new(name).args(args).current_dir(dir).status().unwrap();
        assert!(done.success(), "{name} {args:?}");
    }

    #[test]
    #[ignore = "system test: needs GNU tar and Python"]
    fn archives_of_other_tools_are_unpacked() {
        use std::os::unix::fs::{FileExt as _, MetadataExt as _};
        let dir = tempfile::tempdir().unwrap();
        let at = place(dir.path());
        // A sparse file of 8 MiB with holes before, between and after the data.
        let disk = std::fs::File::create(dir.path().join("disk")).unwrap();
        disk.set_len(8 << 20).unwrap();
        disk.write_all_at(b"first", 1 << 20).unwrap();
        disk.write_all_at(b"second", 5 << 20).unwrap();
        let expected = std::fs::read(dir.path().join("disk")).unwrap();
        for format in ["gnu", "posix"] {
            let format = format!("--format={format}");
            run_program(dir.path(), "tar", &["--sparse", &format, "-cf", "a.tar", "disk"]);
            assert!(dir.path().join("a.tar").metadata().unwrap().len() < 1 << 20, "is sparse");
            run_step(&at, "untar", json!({"inPath": "a.tar", "outPath": "out"})).unwrap();
            let unpacked = dir.path().join("out/disk");
            assert!(std::fs::read(&unpacked).unwrap() == expected, "{format}");
            assert!(unpacked.metadata().unwrap().blocks() < 4096, "{format}: holes stay holes");
            std::fs::remove_file(unpacked).unwrap();
        }
        let compress = "import bz2, gzip, lzma\ndata = open('a.tar', 'rb').read()\nfor name, module in [('bz2', bz2), ('gz', gzip), ('xz', lzma)]:\n    with open('a.' + name, 'wb') as file:\n        file.write(module.compress(data[:5000]) + module.compress(data[5000:]))\n";
        run_program(dir.path(), "python3", &["-c", compress]);
        let data = std::fs::read(dir.path().join("a.tar")).unwrap();
        std::fs::write(dir.path().join("a.zst"), zstd::encode_all(&data[..], 1).unwrap()).unwrap();
        for name in ["bz2", "gz", "xz", "zst"] {
            let untar = json!({"inPath": format!("a.{name}"), "outPath": name});
            run_step(&at, "untar", untar).unwrap();
            let unpacked = std::fs::read(dir.path().join(name).join("disk")).unwrap();
            assert!(unpacked == expected, "{name}");
        }
        std::fs::write(dir.path().join("a.zip"), b"PK\x03\x04 and so on").unwrap();
        let error = run_step(&at, "untar", json!({"inPath": "a.zip", "outPath": "x"})).unwrap_err();
        assert!(error.message.contains("a.zip: the file is a zip archive"), "{error}");
    }

    #[test]
    fn archives_cannot_write_outside_the_target() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("root")).unwrap();
        let at = place(&dir.path().join("root"));
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        archive.append_link(&mut header, "up", "../..").unwrap();
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        header.set_mode(0o644);
        archive.append_data(&mut header, "up/evil", &b"x"[..]).unwrap();
        std::fs::write(dir.path().join("root/a.tar"), archive.into_inner().unwrap()).unwrap();
        let error = run_step(&at, "untar", json!({"inPath": "a.tar", "outPath": "x"})).unwrap_err();
        assert!(error.message.contains("up/evil: a symbolic link in this path leaves"), "{error}");
        assert!(!dir.path().join("evil").exists());
    }

    #[test]
    fn values_become_results() {
        let dir = tempfile::tempdir().unwrap();
        let at = place(dir.path());
        std::fs::write(dir.path().join("v.yaml"), "image: {tag: v1}\nlist: [1, 2]\n").unwrap();
        let outputs = json!({"tag": "image.tag", "second": "list.1", "all": "list"});
        let done =
            run_step(&at, "yaml-parse", json!({"path": "v.yaml", "outputs": outputs})).unwrap();
        assert_eq!(done.results["tag"], "v1");
        assert_eq!((&*done.results["second"], &*done.results["all"]), ("2", "[1,2]"));
        let update = json!({"path": "v.yaml", "updates": {"image.tag": "v2"}});
        let done = run_step(&at, "yaml-update", update).unwrap();
        assert_eq!(done.results["commitMessage"], "Update v.yaml\n\nimage.tag: v1 → v2");
        let error = run_step(&at, "fail", json!({"message": "no"})).unwrap_err();
        assert_eq!((error.code, error.message.as_str()), ("step/fail", "no"));
        let error = run_step(&at, "copy", json!({"inPath": "a"})).unwrap_err();
        assert!(error.message.contains("missing field `outPath`"), "{error}");
    }

    #[test]
    fn a_name_that_is_not_utf8_does_not_stop_a_step() {
        let dir = tempfile::tempdir().unwrap();
        let name: &std::ffi::OsStr = std::os::unix::ffi::OsStrExt::from_bytes(b"caf\xe9");
        std::fs::create_dir(dir.path().join("a")).unwrap();
        std::fs::write(dir.path().join("a").join(name), "").unwrap();
        let at = place(dir.path());
        run_step(&at, "copy", json!({"inPath": "a", "outPath": "b"})).unwrap();
        run_step(&at, "tar", json!({"inPath": "b", "outPath": "b.tar"})).unwrap();
        run_step(&at, "untar", json!({"inPath": "b.tar", "outPath": "c"})).unwrap();
        run_step(&at, "delete", json!({"paths": ["a"]})).unwrap();
        assert!(dir.path().join("c").join(name).exists() && !dir.path().join("a").exists());
    }
}
