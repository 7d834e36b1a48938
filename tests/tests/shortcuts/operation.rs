//! The operations of generated tasks: their shell commands, and the paths that they access.

/// The directory in which [`Action::Compile`] keeps its objects. Tasks declare it as cached.
pub const OBJECTS: &str = "objects";
/// The caches of tools. Independent tasks can fill them without a conflict.
pub const TOOL_CACHES: [&str; 4] = [".tool", "target", "__pycache__", "node_modules/.vite"];
/// A directory with installed packages. Its tool marks it as a cache, but later tasks need its files.
pub const ENVIRONMENT: &str = ".venv";
/// The caches that get a `CACHEDIR.TAG`.
const TAGGED_CACHES: [&str; 3] = [".tool", "target", ENVIRONMENT];
/// The caches whose tools check each file on its own. In the others, the files belong together.
const CACHES_OF_SINGLE_FILES: [&str; 2] = ["target", "__pycache__"];
/// [`Action::Check`] fails if a file contains this word.
pub const BROKEN: &str = "broken";

/// The beginning of each script. `make` uses `stat`, because `test -nt` of BusyBox only compares
/// seconds. It pauses for a tick of the kernel's clock, so that the next edit gets a later time.
pub const FUNCTIONS: &str = r#"umask 022
prepare() { path=./$1; mkdir -p ${path%/*}; rm -f $1; }
make() {
  if [ ! -e $2 ] || [ "$(stat -c %y $1)" \> "$(stat -c %y $2)" ]; then cat $1 >$2; sleep 0.02; fi
}
tag() { echo 'Signature: 8a477f597d28d172789f06886806bc55' >$1/CACHEDIR.TAG; }
install_file() { mkdir -p $1; grep -sqx $2 $1/package || echo $2 >$1/package; }
install_files() {
  mkdir -p $1; installed=$(cat $1/version 2>/dev/null || echo none)
  [ $installed = $2 ] || { rm -f $1/package-$installed; echo $2 | tee $1/package-$2 >$1/version; }
}"#;

/// One command of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub path: String,
    pub action: Action,
}

/// The effect of an operation on its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Creates a file, or replaces it with a new one.
    Create {
        text: String,
    },
    /// Changes the content of an existing file in place.
    Overwrite {
        text: String,
    },
    Append {
        text: String,
    },
    /// Removes a file or a whole directory.
    Remove,
    Chmod {
        mode: &'static str,
    },
    Touch,
    MakeDirectory {
        umask: &'static str,
    },
    Zeros {
        is_sparse: bool,
    },
    HardLink {
        source: String,
    },
    SymbolicLink {
        target: String,
    },
    Copy {
        source: String,
    },
    /// Deletes a directory, and fills it with the files of another one.
    Bundle {
        source: String,
    },
    /// Builds a file if its source has a later modification time.
    Make {
        source: String,
    },
    /// Builds a file through an object in [`OBJECTS`].
    Compile {
        source: String,
    },
    /// Replaces the package in a tool's cache, unless the cache says that it has this version. Then
    /// writes all installed packages to the path.
    Install {
        cache: &'static str,
        version: u64,
    },
    Check,
}

/// The part of a file or directory that an operation reads or writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Content,
    Mode,
    /// The existence of a directory, without its files.
    Directory,
    ToolCache,
    Whole,
}

/// The use of a path by an operation.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    pub path: &'a str,
    pub part: Part,
    pub is_write: bool,
}

/// Returns whether `path` is `outer`, or inside it.
pub fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Access<'_> {
    /// Returns whether two accesses concern the same file or directory.
    pub fn overlaps(&self, other: &Access<'_>) -> bool {
        let covers = |outer: &Access<'_>, inner: &Access<'_>| {
            outer.part != Part::Directory && is_within(inner.path, outer.path)
        };
        covers(self, other) || covers(other, self)
    }
}

impl Operation {
    pub fn new(path: &str, action: Action) -> Operation {
        Operation { path: path.to_owned(), action }
    }

    /// Returns the shell commands.
    pub fn script(&self) -> String {
        let path = &self.path;
        let parent = path.rsplit_once('/').map_or(".", |(parent, _)| parent);
        let create = |command: String| format!("prepare {path}; {command}");
        match &self.action {
            Action::Create { text } => create(format!("echo {text} >{path}")),
            Action::Overwrite { text } => format!("echo {text} >{path}"),
            Action::Append { text } => format!("echo {text} >>{path}"),
            Action::Remove => format!("rm -rf {path}"),
            Action::Chmod { mode } => format!("chmod {mode} {path}"),
            Action::Touch => format!("touch {path}"),
            Action::MakeDirectory { umask } => format!("(umask {umask}; mkdir -p {path})"),
            Action::Zeros { is_sparse: true } => create(format!("truncate -s 1048576 {path}")),
            Action::Zeros { is_sparse: false } => {
                create(format!("head -c 1048576 /dev/zero >{path}"))
            }
            Action::HardLink { source } => create(format!("ln {source} {path}")),
            Action::SymbolicLink { target } => create(format!("ln -s {target} {path}")),
            Action::Copy { source } => create(format!("cat {source} >{path}")),
            Action::Bundle { source } => format!("rm -rf {path}; cp -R {source} {path}"),
            Action::Make { source } => format!("mkdir -p {parent}; make {source} {path}"),
            Action::Compile { source } => {
                let object = format!("{OBJECTS}/{}", path.replace('/', "-"));
                create(format!("mkdir -p {OBJECTS}; make {source} {object}; cat {object} >{path}"))
            }
            Action::Install { cache, version } => {
                let is_single_file = CACHES_OF_SINGLE_FILES.contains(cache);
                let function = if is_single_file { "install_file" } else { "install_files" };
                let mut commands = vec![format!("{function} {cache} {version}")];
                commands.extend(TAGGED_CACHES.contains(cache).then(|| format!("tag {cache}")));
                commands.push(create(format!("cat {cache}/package* >{path}")));
                commands.join("; ")
            }
            Action::Check => format!("if grep -rq {BROKEN} {path}; then exit 1; fi"),
        }
    }

    /// Returns the paths that the operation reads and writes.
    pub fn accesses(&self) -> Vec<Access<'_>> {
        let read = |path, part| Access { path, part, is_write: false };
        let write = |path, part| Access { path, part, is_write: true };
        let path = self.path.as_str();
        let whole = write(path, Part::Whole);
        match &self.action {
            Action::Create { .. }
            | Action::Remove
            | Action::Zeros { .. }
            | Action::SymbolicLink { .. } => vec![whole],
            Action::Overwrite { .. } | Action::Append { .. } => vec![write(path, Part::Content)],
            Action::Chmod { .. } => vec![write(path, Part::Mode)],
            Action::MakeDirectory { .. } => vec![write(path, Part::Directory)],
            Action::Touch | Action::Check => vec![read(path, Part::Content)],
            Action::HardLink { source } | Action::Bundle { source } => {
                vec![read(source.as_str(), Part::Whole), whole]
            }
            Action::Copy { source } | Action::Make { source } | Action::Compile { source } => {
                vec![read(source.as_str(), Part::Content), whole]
            }
            Action::Install { cache, .. } => vec![write(*cache, Part::ToolCache), whole],
        }
    }

    /// Returns whether an independent task can make the same change, which then counts once.
    pub fn is_repeatable(&self) -> bool {
        matches!(
            self.action,
            Action::Create { .. }
                | Action::Overwrite { .. }
                | Action::Remove
                | Action::Chmod { .. }
                | Action::Zeros { .. }
                | Action::SymbolicLink { .. }
        )
    }

    /// Returns whether two independent tasks can leave other files than a plain run, in which this
    /// operation precedes `later`.
    pub fn races_with(&self, later: &Operation, has_separate_workspaces: bool) -> bool {
        let is_same_action = self.action == later.action
            || matches!(
                (&self.action, &later.action),
                (Action::Zeros { .. }, Action::Zeros { .. })
            );
        let is_same_change = self.path == later.path && is_same_action && self.is_repeatable();
        let is_race = |first: &Access<'_>, second: &Access<'_>| {
            if !has_separate_workspaces {
                return first.is_write || second.is_write;
            }
            let can_be_merged = matches!(
                (first.part, second.part),
                (Part::Content, Part::Mode)
                    | (Part::Mode, Part::Content)
                    | (Part::ToolCache, Part::ToolCache)
            );
            // A task does not see the changes of a later one in either kind of run.
            first.is_write && !can_be_merged && !is_same_change
        };
        let second_accesses = later.accesses();
        self.accesses().iter().any(|first| {
            second_accesses.iter().any(|second| first.overlaps(second) && is_race(first, second))
        })
    }
}
