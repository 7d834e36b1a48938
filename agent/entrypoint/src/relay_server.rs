//! The command `relay`. It accesses files next to a Docker daemon for an agent on another machine,
//! and sends it the records of the containers (see [`tenon_entrypoint::relay`]). It exits when its
//! standard input is closed. For each order, it sends a signal to the process that keeps its
//! container running.
//!
//! The commands `ask` and `connect` open a connection from inside a container. The agent uses them
//! to check sidecars whose address it cannot reach.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::ExitCode;

use tenon_confined::{ConfinedDir, Entry, descriptor_path};
use tenon_entrypoint::post_file::mark_as_failed;
use tenon_entrypoint::relay::{HOLDER, RelayRequest, RelayResponse};
use tenon_entrypoint::step_files::check_mount_point;

use crate::copy_claim::copy_claim;
use crate::sys::{self, FileWatch, PollEntry};

/// Maximum number of bytes of a file that are sent to the agent in one message.
const MAX_READ_SIZE: usize = 256 << 10;

/// A file whose content is sent to the agent while the file grows.
struct FollowedFile {
    number: u32,
    file: File,
    watch: i32,
    at: u64,
    /// The offset in the file up to which the disk space was freed.
    freed_until: u64,
}

struct Relay {
    watch: FileWatch,
    followed: Vec<FollowedFile>,
    buffer: Vec<u8>,
}

/// Reads the agent's requests from standard input and executes them, until the input is closed.
pub fn relay() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The agent may not be connected anymore.
            let _ = send_answer(&RelayResponse::Failed { message: error.to_string() });
            ExitCode::FAILURE
        }
    }
}

fn serve() -> io::Result<()> {
    let mut relay =
        Relay { watch: FileWatch::new()?, followed: Vec::new(), buffer: vec![0; MAX_READ_SIZE] };
    let mut stdin = io::stdin();
    let mut orders = Vec::new();
    let mut chunk = vec![0; MAX_READ_SIZE];
    let holder = std::env::var(HOLDER).ok().and_then(|pid| pid.parse().ok());
    loop {
        let has_more = relay.send_new_content()?;
        let mut waited = [PollEntry::new(stdin.as_raw_fd()), PollEntry::new(relay.watch.fd())];
        sys::wait(&mut waited, has_more.then_some(std::time::Duration::ZERO));
        let [ordered, grown] = waited;
        if grown.is_ready() {
            relay.report_full_disk()?;
        }
        if !ordered.is_ready() {
            continue;
        }
        match stdin.read(&mut chunk)? {
            0 => return Ok(()),
            count => orders.extend_from_slice(&chunk[..count]),
        }
        if let Some(holder) = holder {
            sys::signal_process(holder, crate::pause::KEEP_ALIVE_SIGNAL);
        }
        let mut used = 0;
        while let Some((order, length)) =
            RelayRequest::decode(&orders[used..]).map_err(io::Error::other)?
        {
            used += length;
            if let Err(error) = relay.execute(&order) {
                let message = format!("{}: {error}", describe_order(&order));
                send_answer(&match error.kind() {
                    io::ErrorKind::InvalidInput => RelayResponse::Refused { message },
                    _ => RelayResponse::Failed { message },
                })?;
            }
        }
        orders.drain(..used);
    }
}

fn send_answer(answer: &RelayResponse) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(&answer.encode())?;
    stdout.flush()
}

/// Returns a short description of a request, for error messages.
fn describe_order(order: &RelayRequest) -> String {
    match order {
        RelayRequest::Directory { path, .. } | RelayRequest::Share { path } => {
            format!("creating {path}")
        }
        RelayRequest::File { path, .. }
        | RelayRequest::Link { path, .. }
        | RelayRequest::Program { path } => {
            format!("writing {path}")
        }
        RelayRequest::CheckMountPoint { path, .. } => format!("checking {path}"),
        RelayRequest::Copy { volume, .. } => format!("copying {volume}"),
        RelayRequest::Unblock { path } => format!("writing to {path}"),
        RelayRequest::Remove { path } => format!("removing {path}"),
        RelayRequest::Follow { path, .. } => format!("following {path}"),
        RelayRequest::Kept { .. } | RelayRequest::Report { .. } => "reading records".to_owned(),
    }
}

impl Relay {
    fn execute(&mut self, order: &RelayRequest) -> io::Result<()> {
        match order {
            RelayRequest::Directory { path, mode } => {
                let directory =
                    open_directory(Path::new(path), |at, name| at.find_or_create(name))?;
                fs::set_permissions(descriptor_path(&directory), fs::Permissions::from_mode(*mode))
            }
            RelayRequest::Share { path } => create_shared_directory(Path::new(path)),
            RelayRequest::CheckMountPoint { volume, path } => {
                let volume = open_directory(Path::new(volume), |at, name| at.find(name))?;
                check_mount_point(&volume, Path::new(path))
            }
            RelayRequest::Copy { volume, path, to } => {
                self.execute(&RelayRequest::Remove { path: to.clone() })?;
                let to = open_directory(Path::new(to), |at, name| at.find_or_create(name))?;
                let volume = open_directory(Path::new(volume), |at, name| at.find(name));
                match volume.and_then(|volume| volume.subdirectory(path)) {
                    // No task has written to this claim or subdirectory yet.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    from => copy_claim(&from?, &to),
                }
            }
            RelayRequest::File { path, mode, contents } => {
                let (directory, name) = open_parent(path)?;
                directory.write(name, contents, *mode)
            }
            RelayRequest::Link { path, target } => match symlink(target, path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                done => done,
            },
            RelayRequest::Program { path } => copy_program(Path::new(path)),
            RelayRequest::Unblock { path } => mark_as_failed(Path::new(path)),
            RelayRequest::Remove { path } => match open_parent(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                opened => opened.and_then(|(directory, name)| directory.remove_tree(name)),
            },
            RelayRequest::Follow { file, path, from } => {
                let (directory, name) = open_parent(path)?;
                // Write access is only needed to free disk space.
                let opened = directory.open_writable(name)?;
                let watch = self.watch.add(&descriptor_path(&opened))?;
                let (number, at, freed_until) = (*file, *from, *from);
                self.followed.push(FollowedFile { number, file: opened, watch, at, freed_until });
                Ok(())
            }
            RelayRequest::Kept { file, upto } => {
                for followed in self.followed.iter_mut().filter(|one| one.number == *file) {
                    if *upto > followed.freed_until {
                        sys::free_range(
                            &followed.file,
                            followed.freed_until,
                            *upto - followed.freed_until,
                        );
                        followed.freed_until = *upto;
                    }
                }
                Ok(())
            }
            RelayRequest::Report { number } => {
                self.send_current_content()?;
                send_answer(&RelayResponse::Done { number: *number })
            }
        }
    }

    /// Sends the agent the next chunk of every streamed file that has grown. Returns false if no
    /// file has grown.
    fn send_new_content(&mut self) -> io::Result<bool> {
        let mut has_more = false;
        for followed in &mut self.followed {
            let count = followed.file.read_at(&mut self.buffer, followed.at)?;
            if count == 0 {
                continue;
            }
            let bytes = self.buffer[..count].to_vec();
            send_answer(&RelayResponse::Bytes { file: followed.number, at: followed.at, bytes })?;
            followed.at += count as u64;
            has_more = true;
        }
        Ok(has_more)
    }

    /// Sends the agent all unsent data of the streamed files.
    fn send_current_content(&mut self) -> io::Result<()> {
        let lengths: io::Result<Vec<u64>> =
            self.followed.iter().map(|one| Ok(one.file.metadata()?.len())).collect();
        let lengths = lengths?;
        while self.followed.iter().zip(&lengths).any(|(one, length)| one.at < *length)
            && self.send_new_content()?
        {}
        Ok(())
    }

    /// Notifies the agent if a container cannot write its output because the disk is full. The
    /// container signals this by updating the timestamps of its output file.
    fn report_full_disk(&mut self) -> io::Result<()> {
        for watch in self.watch.touched() {
            for followed in self.followed.iter().filter(|one| one.watch == watch) {
                send_answer(&RelayResponse::Touched { file: followed.number })?;
            }
        }
        Ok(())
    }
}

/// Opens the directory at an absolute path, of which steps can control any part. `find` looks up
/// each name, and cannot leave the directory that contains the name.
fn open_directory(
    path: &Path,
    find: fn(&ConfinedDir, &OsStr) -> io::Result<Entry>,
) -> io::Result<ConfinedDir> {
    let root = ConfinedDir::open(Path::new("/"))?;
    path.iter().try_fold(root, |directory, name| find(&directory, name)?.into_directory())
}

/// Creates a directory and its missing parents, to which all users can then write. Does nothing if
/// a file has this path.
fn create_shared_directory(path: &Path) -> io::Result<()> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let parent = open_directory(parent, |at, name| at.find_or_create_shared(name))?;
    parent.find_or_create_shared(name).map(drop)
}

/// Opens the directory that contains a file, and also returns the file's name.
fn open_parent(path: &str) -> io::Result<(ConfinedDir, &OsStr)> {
    let path = Path::new(path);
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    Ok((open_directory(parent, |at, name| at.find(name))?, name))
}

fn copy_program(directory: &Path) -> io::Result<()> {
    let program = directory.join("entrypoint");
    if program.is_file() {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    // Rename the file after it was written, so that no process sees an incomplete program.
    let draft = directory.join(format!("draft-{}", std::process::id()));
    fs::copy("/proc/self/exe", &draft)?;
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o755))?;
    fs::rename(&draft, &program)
}

/// Connects to a port, sends the length-prefixed request from standard input, and prints the start
/// of the response. An empty request only tests the connection.
pub fn ask(host: &str, port: &str) -> ExitCode {
    let asked = || -> io::Result<()> {
        let port = port.parse().map_err(io::Error::other)?;
        let mut length = [0; 4];
        io::stdin().read_exact(&mut length)?;
        let mut request = vec![0; (u32::from_le_bytes(length) as usize).min(1 << 20)];
        io::stdin().read_exact(&mut request)?;
        let mut stream = TcpStream::connect((host, port))?;
        if !request.is_empty() {
            stream.write_all(&request)?;
            let mut head = [0; 12];
            stream.read_exact(&mut head)?;
            io::stdout().write_all(&head)?;
        }
        Ok(())
    };
    match asked() {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Connects to a port, and forwards data between the connection and the standard input and output
/// until one side is closed.
pub fn connect(host: &str, port: &str) -> ExitCode {
    let connected = || -> io::Result<()> {
        let port: u16 = port.parse().map_err(io::Error::other)?;
        let mut stream = TcpStream::connect((host, port))?;
        let mut requests = stream.try_clone()?;
        std::thread::spawn(move || {
            let _ = copy_immediately(&mut io::stdin(), &mut requests);
            std::process::exit(0);
        });
        // The standard output of the standard library would delay text without a newline.
        let mut answers = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        copy_immediately(&mut stream, &mut answers)
    };
    match connected() {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Copies data as soon as it arrives. This avoids `io::copy`, whose `splice` system call can hold
/// back small amounts of data.
fn copy_immediately(from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    let mut buffer = [0; 8192];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => to.write_all(&buffer[..length])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_directories_are_created_without_following_links() {
        let dir = tempfile::tempdir().unwrap();
        create_shared_directory(&dir.path().join("a/b")).unwrap();
        create_shared_directory(&dir.path().join("a/b")).unwrap();
        assert_eq!(
            fs::metadata(dir.path().join("a/b")).unwrap().permissions().mode() & 0o777,
            0o777
        );
        symlink("/etc", dir.path().join("a/out")).unwrap();
        assert!(create_shared_directory(&dir.path().join("a/out")).is_err());
        assert!(create_shared_directory(&dir.path().join("a/out/x")).is_err());
        fs::write(dir.path().join("file"), "").unwrap();
        create_shared_directory(&dir.path().join("file")).unwrap();
        assert!(create_shared_directory(&dir.path().join("file/x")).is_err());
    }

    #[test]
    fn the_error_file_is_only_created_if_there_is_no_other() {
        let dir = tempfile::tempdir().unwrap();
        mark_as_failed(dir.path()).unwrap();
        mark_as_failed(dir.path()).unwrap();
        assert!(dir.path().join("out.err").is_file());
        let other = tempfile::tempdir().unwrap();
        symlink(dir.path().join("victim"), other.path().join("out.err")).unwrap();
        mark_as_failed(other.path()).unwrap();
        assert!(!dir.path().join("victim").exists());
    }
}
