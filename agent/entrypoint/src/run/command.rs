//! Starts the command of a step: finds the program, creates its environment, and describes errors.
//! The error messages are the same as in Tekton, which uses those of Go. Some of them have an
//! additional hint.

use std::collections::BTreeMap;
use std::ffi::{CString, OsStr, OsString};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tenon_entrypoint::{Spec, git_settings};

use crate::sys::{self, Exit};

/// Environment variables that make Git accept repositories of another user. Git 2.38 and later
/// reads them.
const TRUST_ALL_DIRECTORIES: [(&str, &str); 3] = [
    ("GIT_CONFIG_COUNT", "1"),
    ("GIT_CONFIG_KEY_0", "safe.directory"),
    ("GIT_CONFIG_VALUE_0", "*"),
];

/// Maximum number of bytes of a failed script to scan for the names of other scripts.
const MAX_SEARCHED_SCRIPT: u64 = 64 << 10;

/// The command of a step, in which all variables were replaced.
pub struct Command {
    pub argv: Vec<String>,
    pub env: BTreeMap<OsString, OsString>,
}

impl Command {
    /// Builds the command's environment from the container's variables and the variables in `spec`,
    /// which take precedence. Also adds the machine's private CAs to the container.
    pub fn environment(spec: &Spec) -> BTreeMap<OsString, OsString> {
        let mut env: BTreeMap<OsString, OsString> = std::env::vars_os().collect();
        for (name, value) in &spec.env {
            let of_image = env.get(OsStr::new(name)).map(OsString::as_os_str);
            let value = git_settings::merge_variable(name, value, of_image);
            env.insert(name.into(), value);
        }
        if spec.others_files && !env.contains_key(OsStr::new("GIT_CONFIG_COUNT")) {
            for (name, value) in TRUST_ALL_DIRECTORIES {
                env.insert(name.into(), value.into());
            }
        }
        if let Some(certificates) = &spec.certificates
            && let Err(error) = super::certificates::install(certificates, &mut env)
        {
            // Most steps do not need the certificates, so the command still runs.
            eprintln!("tenon-entrypoint: cannot add the CA certificates: {error}");
        }
        env
    }

    /// Starts the command in a new process group. Returns its process ID, which is also the ID of
    /// the group.
    pub fn start(&self, stdout: OwnedFd, stderr: OwnedFd) -> Result<i32, String> {
        // Some images have no /dev/null. An empty pipe has the same effect.
        let stdin = match std::fs::File::open("/dev/null") {
            Ok(null) => Stdio::from(null),
            Err(_) => sys::pipe().map_or_else(|_| Stdio::null(), |(end, _)| Stdio::from(end)),
        };
        self.start_with(|command| {
            command.stdin(stdin).stdout(stdout).stderr(stderr).process_group(0);
        })
    }

    /// Spawns the command and returns its process ID. `configure` sets up its standard streams.
    /// This process closes its own copies of the descriptors passed to the command.
    pub fn start_with(
        &self,
        configure: impl FnOnce(&mut std::process::Command),
    ) -> Result<i32, String> {
        let program = self.find_program()?;
        let mut command = std::process::Command::new(&program);
        configure(&mut command);
        let argv = self.argv.iter().map(|argument| CString::new(argument.as_str()));
        let env = self
            .env
            .iter()
            .map(|(name, value)| CString::new([name.as_bytes(), b"=", value.as_bytes()].concat()));
        let null_byte = |_| "an argument or environment variable contains a null byte".to_owned();
        let argv = argv.collect::<Result<_, _>>().map_err(null_byte)?;
        let env = env.collect::<Result<_, _>>().map_err(null_byte)?;
        let file = CString::new(program.as_os_str().as_bytes()).map_err(null_byte)?;
        sys::execute_in(&mut command, file, argv, env);
        let child = command.spawn().map_err(|error| describe_start_error(&program, &error))?;
        i32::try_from(child.id()).map_err(|_| "the process id is out of range".to_owned())
    }

    /// Returns a hint for the user if the exit code means "program not found". A possible cause is
    /// a script with Windows line endings, which add a carriage return to the interpreter's name.
    pub fn explain_exit(&self, exit: Exit) -> Option<String> {
        if !matches!(exit, Exit::Code(126 | 127)) {
            return None;
        }
        let program = self.find_program().ok()?;
        let mut script = String::new();
        if first_line(&program).is_some() {
            let file = std::fs::File::open(&program).ok()?;
            // An error only means that fewer files are checked.
            let _ = file.take(MAX_SEARCHED_SCRIPT).read_to_string(&mut script);
        }
        let texts = self.argv.iter().map(String::as_str).chain([script.as_str()]);
        let words =
            texts.flat_map(|it| it.split(|c: char| c.is_whitespace() || "\"'`;&|()".contains(c)));
        let paths = words.filter(|word| word.contains('/')).map(Path::new);
        let mut called = std::iter::once(program.as_path()).chain(paths);
        let has_windows_endings =
            |path: &&Path| first_line(path).is_some_and(|line| has_windows_ending(&line));
        called.find(has_windows_endings).map(describe_windows_endings)
    }

    fn find_program(&self) -> Result<PathBuf, String> {
        let name = &self.argv[0];
        if name.contains('/') {
            return Ok(PathBuf::from(name));
        }
        let path = self.env.get(&OsString::from("PATH")).cloned().unwrap_or_default();
        let found = std::env::split_paths(&path)
            .filter(|directory| directory.is_absolute())
            .map(|directory| directory.join(name))
            .find(|candidate| {
                !name.is_empty() && candidate.is_file() && sys::is_executable(candidate)
            });
        found.ok_or_else(|| format!("exec: {name:?}: executable file not found in $PATH"))
    }
}

/// Checks that the current user may run the command of a container, and changes to its working
/// directory.
pub fn prepare_process(spec: &Spec) -> Result<(), String> {
    // SAFETY: geteuid always succeeds and does not access memory.
    if spec.non_root && unsafe { libc::geteuid() } == 0 {
        return Err("container has runAsNonRoot and image will run as root; set runAsUser".into());
    }
    enter(spec.cwd.as_deref())
}

/// Changes to the working directory of the step, and creates it if it does not exist. Does nothing
/// if the step specifies none.
fn enter(directory: Option<&str>) -> Result<(), String> {
    let Some(directory) = directory.filter(|directory| !directory.is_empty()) else {
        return Ok(());
    };
    let fail = |what: &str, error: &io::Error| {
        format!("{what} {directory}: {}", sys::describe_error(error))
    };
    if !Path::new(directory).is_dir() {
        std::fs::create_dir_all(directory).map_err(|e| fail("mkdir", &e))?;
    }
    std::env::set_current_dir(directory).map_err(|e| fail("chdir", &e))
}

fn describe_start_error(program: &Path, error: &io::Error) -> String {
    let message = format!("fork/exec {}: {}", program.display(), sys::describe_error(error));
    let hint = match error.raw_os_error() {
        Some(libc::ENOENT) if program.exists() => match first_line(program) {
            Some(line) if has_windows_ending(&line) => {
                format!(" ({})", describe_windows_endings(program))
            }
            Some(line) => {
                let interpreter = line.split_whitespace().next().unwrap_or_default();
                format!(" (its interpreter {interpreter} is not in the image)")
            }
            None => " (its dynamic loader is not in the image)".to_owned(),
        },
        Some(libc::EACCES) if program.is_dir() => " (it is a directory)".to_owned(),
        Some(libc::EACCES) if sys::is_on_noexec_mount(program) => {
            " (its file system is mounted with the option noexec)".to_owned()
        }
        Some(libc::ENOEXEC) => {
            " (neither a program for this machine nor a script that begins with #!)".to_owned()
        }
        _ => String::new(),
    };
    message + &hint
}

/// Returns a script's shebang line with the leading `#!` removed, or `None` if the file is not a
/// script.
fn first_line(program: &Path) -> Option<String> {
    // Opening a pipe would block.
    if !program.is_file() {
        return None;
    }
    let mut start = Vec::new();
    std::fs::File::open(program).ok()?.take(256).read_to_end(&mut start).ok()?;
    let line = start.strip_prefix(b"#!")?.split(|&byte| byte == b'\n').next()?;
    Some(String::from_utf8_lossy(line).into_owned())
}

/// Returns whether a line ends with a carriage return, as in files from Windows. The line must not
/// contain its newline character.
fn has_windows_ending(line: &str) -> bool {
    line.ends_with('\r')
}

fn describe_windows_endings(program: &Path) -> String {
    let program = program.display();
    format!(
        "{program} has Windows line endings, which its interpreter does not accept; convert it with \
         `sed -i 's/\\r$//' {program}`, and add `*.sh text eol=lf` to .gitattributes"
    )
}
