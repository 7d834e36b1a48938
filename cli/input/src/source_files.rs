//! Reads the pipeline files from paths, directories or stdin.

use std::collections::HashSet;
use std::fs;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use tenon_process::exit::{self, Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, holds_objects, load};

use crate::secrets::is_secret_flag;
use crate::{
    ProjectDirectory, ResolvedPath, codes, default_paths, expand_home, link_failure, read_limited,
};

/// The maximum size of a single pipeline file in bytes, far above the size of any real pipeline.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The maximum total size in bytes of the pipeline files of a command.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// The maximum number of bytes that a command reads while it searches directories for pipeline files.
/// Unrelated YAML and JSON files count too.
const MAX_READ_BYTES: usize = 256 << 20;
/// Files without objects are kept to recognise other CI systems, until this many bytes were read.
const MAX_OTHER_BYTES: usize = 1 << 20;
/// The search for pipeline files skips a directory whose path has more levels than this.
const MAX_DIRECTORY_DEPTH: usize = 64;

/// Reads the pipeline files at these paths, which can be files or directories. Without any path,
/// reads the default files of the project.
pub fn read_sources(paths: &[PathBuf]) -> Result<Vec<Source>, Failure> {
    read_sources_of_run(paths, &[])
}

/// Like [`read_sources`], for a run whose steps could have made links in the directories `bound`.
pub fn read_sources_of_run(paths: &[PathBuf], bound: &[PathBuf]) -> Result<Vec<Source>, Failure> {
    let found;
    let paths = if paths.is_empty() {
        found = default_paths()?;
        &found
    } else {
        paths
    };
    let (mut sources, mut sizes) = (Vec::new(), Sizes::default());
    for path in paths {
        sizes.check(path)?;
        let path = &path.to_str().map_or_else(|| path.clone(), |text| expand_home(text).into());
        // Only the Secrets from `--secret` may have names that look like this flag.
        let is_like_flag = is_secret_flag(&path.to_string_lossy());
        let path = &if is_like_flag { Path::new(".").join(path) } else { path.clone() };
        if path.as_os_str() == "-" {
            if io::stdin().is_terminal() {
                terminal::note("reading from the terminal; press Ctrl-D at the end of the input");
            }
            sources.push(read_from("<stdin>", io::stdin().lock())?);
        } else if is_url(path) {
            let message = format!("{}: URLs are not supported, only files", path.display());
            return Err(Failure::new(Exit::Usage, message).hint(format!(
                "download it first: curl -fsSL {} | tenon COMMAND -f -",
                path.display()
            )));
        } else if path.is_dir() {
            sources.extend(read_directory(path, bound, &mut sizes)?);
        } else {
            let source = read_file(path, bound)?;
            sizes.pipelines += source.text.len();
            sources.push(source);
        }
    }
    Ok(sources)
}

/// Returns the real paths of the directories in the values of `-w`.
pub fn bound_directories(workspaces: &[String]) -> Vec<PathBuf> {
    let sources = workspaces.iter().filter_map(|workspace| Some(workspace.split_once('=')?.1));
    let directories = sources.filter(|source| tenon_intake::is_directory(source));
    let paths = directories.map(|source| Path::new(tenon_intake::directory(source).0));
    paths.map(|path| ResolvedPath::pinned(path).real).collect()
}

/// Fails if a file with Secrets or ConfigMaps was read through a link that leaves the project. The
/// author of a clone could use such a link to pass the user's private data to a step.
///
/// Pipelines and Tasks may be behind such a link, because Bazel and Nix link to their output files.
fn reject_linked_data(path: &Path, source: &Source, bound: &[PathBuf]) -> Result<(), Failure> {
    let Some(target) = ResolvedPath::pinned(path).target_outside_project(bound) else {
        return Ok(());
    };
    let loaded = load(std::slice::from_ref(source), &FeatureFlags::default());
    let has_data =
        ["Secret", "ConfigMap"].iter().any(|kind| loaded.bundle.of_kind(kind).next().is_some());
    let is_incomplete =
        loaded.diagnostics.iter().any(|found| found.code == tenon_tekton::codes::YAML_LIMIT);
    if has_data || is_incomplete { Err(link_failure(path, &target, "file")) } else { Ok(()) }
}

/// Reads all files in a directory that contain Tekton objects.
fn read_directory(
    dir: &Path,
    bound: &[PathBuf],
    sizes: &mut Sizes,
) -> Result<Vec<Source>, Failure> {
    // Fails if the top directory itself is unreadable. Unreadable files inside it are only skipped.
    fs::read_dir(dir).map_err(|error| cannot_read(dir, &error))?;
    let mut found = DirectoryContent { bound, sizes: *sizes, ..DirectoryContent::default() };
    let project = ProjectDirectory::containing(dir).map_err(|error| cannot_read(dir, &error))?;
    found.read_dir(&project, dir);
    *sizes = found.sizes;
    let DirectoryContent { sources, unread, fault, .. } = found;
    if let Some(fault) = fault {
        return Err(fault);
    }
    note_skipped("they cannot be read", unread.iter().map(String::as_str));
    if sources.is_empty() {
        let message = format!("no .yaml, .yml or .json files in {}", dir.display());
        return Err(Failure::new(Exit::Usage, message));
    }
    select_objects(dir, sources)
}

/// Returns the files that contain Kubernetes objects, and prints a note that the others were
/// skipped.
fn select_objects(dir: &Path, found: Vec<Source>) -> Result<Vec<Source>, Failure> {
    let (objects, others): (Vec<Source>, Vec<Source>) =
        found.into_iter().partition(|source| holds_objects(&source.text));
    if objects.is_empty() {
        // If the files belong to another CI system, an error that names the system is more helpful.
        let found = load(&others, &FeatureFlags::default()).diagnostics;
        if let Some(other) = found.into_iter().find(|it| it.code == codes::DECODE_OTHER_SYSTEM) {
            return Err(exit::diagnostics_failure(&[other]));
        }
        let message = format!("{} contains no objects with apiVersion and kind", dir.display());
        return Err(Failure::new(Exit::Usage, message));
    }
    let others = others.iter().map(|it| it.name.as_str());
    note_skipped("they contain no objects with apiVersion and kind", others);
    Ok(objects)
}

fn note_skipped<'n>(why: &str, names: impl Iterator<Item = &'n str>) {
    /// The maximum number of skipped files that the note lists by name.
    const MAX_NAMES: usize = 5;
    let all: Vec<&str> = names.collect();
    let mut named: Vec<&str> = all.iter().copied().take(MAX_NAMES).collect();
    let more = all.len().saturating_sub(MAX_NAMES);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    named.sort_unstable();
    if !named.is_empty() {
        terminal::note(&format!("skipped some files because {why}: {}{more}", named.join(", ")));
    }
}

fn is_url(path: &Path) -> bool {
    let text = path.to_string_lossy();
    ["http://", "https://"].iter().any(|scheme| text.starts_with(scheme)) && !path.exists()
}

/// Returns whether any pipeline file at `path` contains the string `text`. Unreadable files are
/// skipped.
pub(super) fn contains_text(path: &Path, text: &str) -> bool {
    let Ok(project) = ProjectDirectory::containing(Path::new(".")) else { return false };
    let mut found = DirectoryContent::default();
    match path.is_dir() {
        true => found.read_dir(&project, path),
        false => found.read_file(&project, path),
    }
    found.sources.iter().any(|source| source.text.contains(text))
}

/// The total sizes in bytes of the files that a command has read so far.
#[derive(Clone, Copy, Default)]
struct Sizes {
    pipelines: usize,
    read: usize,
}

impl Sizes {
    /// Fails if no further file may be read.
    fn check(self, next: &Path) -> Result<(), Failure> {
        if self.pipelines <= MAX_TOTAL_BYTES && self.read <= MAX_READ_BYTES {
            return Ok(());
        }
        let message = format!(
            "cannot read {}: the files before it exceed the limit of {} MiB, or {} MiB including \
             files without objects",
            next.display(),
            MAX_TOTAL_BYTES >> 20,
            MAX_READ_BYTES >> 20
        );
        Err(Failure::new(Exit::Validation, message).hint("select fewer files with -f"))
    }
}

/// The files that were found in a directory and its subdirectories.
#[derive(Default)]
struct DirectoryContent<'a> {
    /// The real paths of the workspace directories.
    bound: &'a [PathBuf],
    seen: HashSet<PathBuf>,
    sources: Vec<Source>,
    sizes: Sizes,
    /// The names of files that cannot be read, each with the reason.
    unread: Vec<String>,
    /// The error of the first invalid file that probably contains Tekton objects. Other invalid
    /// files are skipped.
    fault: Option<Failure>,
}

impl DirectoryContent<'_> {
    /// Reads the files of a directory and its subdirectories in alphabetical order, except hidden
    /// files. If links lead to the same directory or file several times, it is only read once. Links that
    /// lead out of the project are skipped.
    fn read_dir(&mut self, project: &ProjectDirectory, dir: &Path) {
        if dir.iter().count() > MAX_DIRECTORY_DEPTH {
            let reason = format!("more than {MAX_DIRECTORY_DEPTH} levels deep");
            return self.unread.push(format!("{} ({reason})", dir.display()));
        }
        let entries = project.resolve(dir).and_then(|real| Ok((real, fs::read_dir(dir)?)));
        let (real, entries) = match entries {
            Ok(found) => found,
            Err(error) => return self.unread.push(format!("{} ({error})", dir.display())),
        };
        if !self.seen.insert(real) {
            return;
        }
        let names = entries.flatten().map(|entry| entry.file_name());
        let mut names: Vec<_> =
            names.filter(|name| !name.as_encoded_bytes().starts_with(b".")).collect();
        names.sort();
        for path in names.into_iter().map(|name| dir.join(name)) {
            let extension = path.extension().map(|it| it.to_string_lossy().to_ascii_lowercase());
            if path.is_dir() {
                self.read_dir(project, &path);
            } else if matches!(extension.as_deref(), Some("yaml" | "yml" | "json")) {
                self.read_file(project, &path);
            }
        }
    }

    /// Reads one file, skipping it if it is unreadable, too large or binary. An invalid encoding is
    /// only an error if the file appears to contain Tekton objects.
    fn read_file(&mut self, project: &ProjectDirectory, path: &Path) {
        let name = path.display().to_string();
        if let Err(fault) = self.sizes.check(path) {
            self.fault.get_or_insert(fault);
            return;
        }
        let real = ResolvedPath::pinned(path).real;
        let relative = project.relative_path(&real);
        if !self.seen.insert(real) {
            return;
        }
        let file = relative.and_then(|relative| project.open_without_links(&relative));
        let bytes = match file.and_then(|file| read_limited(file, MAX_FILE_BYTES)) {
            Ok(bytes) => bytes,
            Err(error) => {
                let is_too_large = error.kind() == io::ErrorKind::FileTooLarge;
                self.sizes.read += if is_too_large { MAX_FILE_BYTES as usize } else { 0 };
                return self.unread.push(format!("{name} ({error})"));
            }
        };
        self.sizes.read += bytes.len();
        match Source::from_bytes(&name, &bytes) {
            Ok(source) => match reject_linked_data(path, &source, self.bound) {
                Ok(()) if self.sizes.read > MAX_OTHER_BYTES && !holds_objects(&source.text) => {
                    // An empty mapping stands for the content, which is not needed.
                    self.sources.push(Source { name, text: "{}".into() });
                }
                Ok(()) => {
                    self.sizes.pipelines += bytes.len();
                    self.sources.push(source);
                }
                Err(fault) => _ = self.fault.get_or_insert(fault),
            },
            Err(fault) if holds_objects(&String::from_utf8_lossy(&bytes)) => {
                self.fault.get_or_insert_with(|| exit::diagnostics_failure(&[*fault]));
            }
            Err(_) => self.unread.push(format!("{name} (not UTF-8)")),
        }
    }
}

fn read_file(path: &Path, bound: &[PathBuf]) -> Result<Source, Failure> {
    let file = ResolvedPath::pinned(path).open().map_err(|error| cannot_read(path, &error))?;
    let source = read_from(&path.display().to_string(), file)?;
    reject_linked_data(path, &source, bound)?;
    Ok(source)
}

fn read_from(name: &str, input: impl Read) -> Result<Source, Failure> {
    let bytes = read_limited(input, MAX_FILE_BYTES).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => Failure::new(
            Exit::Validation,
            format!("{name} is larger than {} MiB", MAX_FILE_BYTES >> 20),
        ),
        _ => cannot_read(Path::new(name), &error),
    })?;
    Source::from_bytes(name, &bytes).map_err(|fault| exit::diagnostics_failure(&[*fault]))
}

fn cannot_read(path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()));
    let is_pattern = path.to_string_lossy().contains(['*', '?']);
    match error.kind() == io::ErrorKind::NotFound && is_pattern {
        true => failure.hint(
            "the shell replaces * and ? only outside quotes, and only if a file matches; -f DIR reads a whole directory",
        ),
        false => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_read_in_order_without_hidden_files() {
        let dir = tempfile::tempdir().unwrap();
        let too_deep = format!("{}e.yaml", "d/".repeat(MAX_DIRECTORY_DEPTH));
        for name in ["b.yaml", "a.yml", "sub/c.json", ".hidden.yaml", "notes.txt", &too_deep] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{{apiVersion: v1, kind: {name}}}")).unwrap();
        }
        std::os::unix::fs::symlink("..", dir.path().join("sub/up")).unwrap();
        let sources = read_sources(&[dir.path().to_owned()]).unwrap();
        let names = sources.iter().map(|source| source.name.rsplit('/').next().unwrap());
        assert_eq!(names.collect::<Vec<_>>(), ["a.yml", "b.yaml", "c.json"]);
    }

    #[test]
    fn a_file_with_many_links_is_read_once() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("large"), "{apiVersion: v1, kind: A}").unwrap();
        for number in 0..20 {
            std::os::unix::fs::symlink("large", dir.path().join(format!("{number}.yaml"))).unwrap();
        }
        assert_eq!(read_sources(&[dir.path().to_owned()]).unwrap().len(), 1);
    }

    #[test]
    fn only_files_with_objects_count_towards_the_limit_for_pipelines() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, start: &str| {
            let text = format!("{start}{}", " ".repeat(33 << 20));
            (0..2).for_each(|at| fs::write(dir.path().join(format!("{at}{name}")), &text).unwrap());
        };
        fs::write(dir.path().join("z.yaml"), "{apiVersion: v1, kind: A}").unwrap();
        write(".json", "{}");
        assert_eq!(read_sources(&[dir.path().to_owned()]).unwrap().len(), 1);
        write(".yaml", "{apiVersion: tekton.dev/v1, kind: Task}");
        assert!(read_sources(&[dir.path().to_owned()]).is_err());
        assert!(read_sources(&vec![dir.path().join("0.yaml"); 3]).is_err());
    }

    #[test]
    fn files_without_objects_are_only_read_if_they_are_selected_explicitly() {
        let dir = tempfile::tempdir().unwrap();
        let other = dir.path().join("values.yaml");
        fs::write(&other, "owners: [somebody]\n").unwrap();
        assert_eq!(read_sources(&[dir.path().to_owned()]).unwrap_err().exit, Exit::Usage);
        fs::write(dir.path().join("task.yaml"), "apiVersion: tekton.dev/v1\nkind: Task\n").unwrap();
        assert_eq!(read_sources(&[dir.path().to_owned()]).unwrap().len(), 1);
        assert_eq!(read_sources(&[other]).unwrap().len(), 1);
    }

    #[test]
    fn unreadable_files_are_only_errors_if_they_contain_tekton_objects() {
        let dir = tempfile::tempdir().unwrap();
        let task = b"apiVersion: tekton.dev/v1\nkind: Task\n";
        fs::write(dir.path().join("TASK.YAML"), task).unwrap();
        fs::write(dir.path().join("words.yaml"), b"w\xf6rter: [a]\n").unwrap();
        std::os::unix::fs::symlink("nowhere", dir.path().join("gone.yaml")).unwrap();
        assert_eq!(read_sources(&[dir.path().to_owned()]).unwrap().len(), 1);
        let broken = [&task[..], b"metadata: {name: \xf6}\n"].concat();
        fs::write(dir.path().join("broken.yaml"), broken).unwrap();
        let failure = read_sources(&[dir.path().to_owned()]).unwrap_err();
        assert!(failure.message.contains("broken.yaml:3:"), "{}", failure.message);
    }

    #[test]
    fn read_errors_have_the_right_exit_codes() {
        let dir = tempfile::tempdir().unwrap();
        let binary = dir.path().join("binary.yaml");
        fs::write(&binary, b"a: 1\nb: \xff\n").unwrap();
        let failure = read_sources(&[binary]).unwrap_err();
        assert_eq!(failure.exit, Exit::Validation);
        assert!(failure.message.contains("binary.yaml:2:4: error"), "{}", failure.message);
        for missing in [dir.path().join("missing.yaml"), dir.path().join("empty")] {
            if missing.ends_with("empty") {
                fs::create_dir(&missing).unwrap();
            }
            assert_eq!(read_sources(&[missing]).unwrap_err().exit, Exit::Usage);
        }
    }
}
