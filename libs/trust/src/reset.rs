//! Requests for a new admin token, for operators who have lost theirs. A request is a file in the
//! data directory of a coordinator.
//!
//! The coordinator adds the token to the cluster and deletes the file. The file contains the ID of
//! the token and a hash of its secret, but not the secret. No further authentication is needed,
//! because anyone who can write to the data directory already has access to the keys of the
//! cluster.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::files;
use crate::random;
use crate::token::{SecretHash, Token, TokenKind};

/// Name of the file in the data directory that requests a new admin token.
const FILE_NAME: &str = "admin-reset";
/// Maximum size in bytes of the file that requests a new admin token.
const MAX_FILE_BYTES: u64 = 4096;

/// An operator's request for a new admin token, after the old one was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminReset {
    /// The ID of the new admin token.
    pub id: String,
    /// The hash of the secret in the new admin token.
    pub hash: SecretHash,
    /// The user who requested the token, for the audit log.
    pub by: String,
}

impl AdminReset {
    /// Requests a new admin token by writing a file to the data directory, and returns the token.
    /// The token becomes valid once the coordinator has processed the file. `tls` is the directory
    /// that holds the coordinator's certificate.
    pub fn write(data_dir: &Path, tls: &Path, by: &str) -> Result<Token> {
        let token = Token::random(TokenKind::Api, files::authority_fingerprint(tls)?)?;
        let path = data_dir.join(FILE_NAME);
        let draft = data_dir.join(format!("{FILE_NAME}.part"));
        let text = format!("{} {}\n{by}\n", token.id, token.secret.hash());
        let written = (|| {
            let owner = fs::metadata(data_dir)?;
            // Delete the temporary file of an earlier crash, because its permissions may differ.
            let _ = fs::remove_file(&draft);
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
            file.write_all(text.as_bytes())?;
            if file.metadata()?.uid() != owner.uid() {
                fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
            }
            file.sync_all()?;
            fs::rename(&draft, &path)?;
            File::open(data_dir)?.sync_all()
        })();
        written.map_err(|source| Error::Io { action: "write", path, source })?;
        Ok(token)
    }

    /// Reads the request for a new admin token from a data directory. Returns `None` if there is
    /// none, and an error if another user could have written the file.
    pub fn read(data_dir: &Path) -> Result<Option<AdminReset>> {
        let path = data_dir.join(FILE_NAME);
        let io = |source| Error::Io { action: "read", path: path.clone(), source };
        let found = match fs::symlink_metadata(&path) {
            Ok(found) => found,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io(error)),
        };
        let owner = fs::metadata(data_dir).map_err(io)?.uid();
        let is_trusted = found.is_file()
            && [0, owner].contains(&found.uid())
            && found.mode() & 0o022 == 0
            && found.len() <= MAX_FILE_BYTES;
        if !is_trusted {
            return Err(Error::Reset {
                path,
                why: "a user other than root or the owner of the directory could have written it",
            });
        }
        let text = fs::read_to_string(&path).map_err(io)?;
        AdminReset::parse(&text)
            .map(Some)
            .ok_or(Error::Reset { path, why: "its content is damaged" })
    }

    fn parse(text: &str) -> Option<AdminReset> {
        let (first, rest) = text.split_once('\n')?;
        let (id, hash) = first.split_once(' ')?;
        random::unhex::<6>(id)?;
        let by = rest.lines().next().unwrap_or_default().to_owned();
        Some(AdminReset { id: id.to_owned(), hash: SecretHash::parse(hash)?, by })
    }

    /// Returns true if the coordinator has not processed the request for this admin token yet.
    pub fn is_pending(data_dir: &Path, token: &Token) -> bool {
        AdminReset::read(data_dir).is_ok_and(|found| found.is_some_and(|it| it.id == token.id))
    }

    /// Deletes this request from a data directory, unless a newer request has replaced it.
    pub fn remove(&self, data_dir: &Path) -> Result<()> {
        if AdminReset::read(data_dir)?.as_ref() != Some(self) {
            return Ok(());
        }
        let path: PathBuf = data_dir.join(FILE_NAME);
        fs::remove_file(&path).map_err(|source| Error::Io { action: "remove", path, source })
    }
}
