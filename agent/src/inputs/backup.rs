//! Keeps the files of the user that a task replaces without having seen them.
//!
//! A step that appends to a file which is not an input creates a new file in its view. The agent
//! cannot tell this file from an output, so it keeps the previous version for a while. Versions that
//! tasks have created need no backup, and are recognised by a list of their hashes.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, Mode, OFlags, linkat, renameat};
use rustix::io::Errno;
use tenon_blobs::ChunkId;
use tenon_confined::ConfinedDir;

use super::listing::{Entry, append_field};
use super::node::{Node, Sharing};
use crate::directories::{entries, make_dir, remove_tree};

/// The number of days for which replaced files are kept.
pub const RETENTION_DAYS: u64 = 7;
/// The name of the directory of the agent that contains the backups of all attempts.
const BACKUPS_DIR: &str = "replaced";
/// The name of the file of the agent that lists the hashes of the outputs of tasks.
const OUTPUTS_FILE: &str = "outputs";
/// The size of [`OUTPUTS_FILE`] in bytes at which its older half is removed.
const MAX_OUTPUTS_BYTES: u64 = 16 << 20;

/// A hash of the location and content of a file or link.
type OutputHash = [u8; 16];

/// The backup of one workspace in one attempt.
pub struct Backup {
    /// The directory for the replaced files. It is created when it is needed.
    pub dir: PathBuf,
    data_dir: PathBuf,
    workspace: PathBuf,
    earlier_outputs: Option<HashSet<OutputHash>>,
    new_outputs: Vec<OutputHash>,
}

impl Backup {
    /// `name` must be unique on this machine. `workspace` is the path of the real directory.
    pub fn new(data_dir: &Path, name: &str, workspace: PathBuf) -> Backup {
        Backup {
            dir: data_dir.join(BACKUPS_DIR).join(name),
            data_dir: data_dir.to_owned(),
            workspace,
            earlier_outputs: None,
            new_outputs: Vec::new(),
        }
    }

    /// Adds a file or link to the backup, unless a task has created it. `parent` is the
    /// directory that contains it. Returns whether the backup was necessary.
    pub fn keep(&mut self, parent: &Node, name: &OsStr, entry: &Entry) -> io::Result<bool> {
        let hash = self.hash(entry);
        let earlier = self.earlier_outputs.get_or_insert_with(|| {
            // Without the list, all files get a backup.
            let bytes = open_outputs(&self.data_dir).and_then(|file| read_all(&file));
            bytes.unwrap_or_default().as_chunks::<16>().0.iter().copied().collect()
        });
        if earlier.contains(&hash) {
            return Ok(false);
        }
        make_dir(&self.dir, 0o700)?;
        let path = entry.path().parent().unwrap_or(Path::new(""));
        let directory = Node::of(ConfinedDir::open(&self.dir)?.find_or_create(path)?)?;
        // A restarted agent can apply the changes again, and must not replace the first backup.
        let mut new_name = name.to_owned();
        while directory.child(&new_name)?.is_some() {
            new_name.push("~");
        }
        // With a hard link, the file stays in place until it is replaced.
        let linked = linkat(parent, name, &directory, &new_name, AtFlags::empty());
        match linked.or_else(|_| renameat(parent, name, &directory, &new_name)) {
            Err(Errno::XDEV) => directory.create(&new_name, entry, Sharing::Nobody, || {
                parent.child(name)?.ok_or(ErrorKind::NotFound)?.read()
            })?,
            moved => moved?,
        }
        Ok(true)
    }

    /// Records a file or link that the task has created.
    pub fn add_output(&mut self, entry: &Entry) {
        self.new_outputs.push(self.hash(entry));
    }

    /// Stores the list of outputs, and removes the expired backups of all attempts.
    pub fn finish(&self) -> io::Result<()> {
        if self.new_outputs.is_empty() {
            return Ok(());
        }
        let mut file = open_outputs(&self.data_dir)?;
        let length = file.metadata()?.len();
        if length > MAX_OUTPUTS_BYTES || !length.is_multiple_of(16) {
            let bytes = read_all(&file)?;
            let (hashes, _) = bytes.as_chunks::<16>();
            file.set_len(0)?;
            file.write_all(hashes[hashes.len() / 2..].as_flattened())?;
        }
        file.write_all(self.new_outputs.as_flattened())?;
        let retention = Duration::from_secs(RETENTION_DAYS * 24 * 3600);
        for backup in entries(&self.data_dir.join(BACKUPS_DIR))? {
            if backup.metadata()?.modified()?.elapsed().is_ok_and(|age| age > retention) {
                remove_tree(&backup.path())?;
            }
        }
        Ok(())
    }

    fn hash(&self, entry: &Entry) -> OutputHash {
        let mut fields = entry.kind.to_le_bytes().to_vec();
        append_field(&mut fields, self.workspace.join(entry.path()).as_os_str().as_bytes());
        append_field(&mut fields, &entry.content);
        let hash = ChunkId::of(&fields).0;
        std::array::from_fn(|index| hash[index])
    }
}

/// Opens and locks the list of outputs.
fn open_outputs(data_dir: &Path) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::APPEND | OFlags::CLOEXEC;
    let path = data_dir.join(OUTPUTS_FILE);
    let file = File::from(rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR)?);
    file.lock()?;
    Ok(file)
}

fn read_all(mut file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}
