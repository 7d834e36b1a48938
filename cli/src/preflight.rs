//! Checks the data directory of a coordinator before the coordinator starts.

use std::path::Path;

use tenon_node::TLS_DIR;
use tenon_process::exit::{Exit, Failure};
use tenon_trust::{Token, TokenKind, files};

/// Fails if the data directory is incomplete: it contains the state of a coordinator, but no
/// `node.json`. This happens if `tenon cluster restore` was interrupted.
pub fn check_complete(data_dir: &Path) -> Result<(), Failure> {
    if data_dir.join("node.json").exists() || !data_dir.join("state").exists() {
        return Ok(());
    }
    let message = format!(
        "{} is incomplete: it has state/, but not node.json. A `tenon cluster restore` was interrupted, or files were \
         removed",
        data_dir.display()
    );
    Err(Failure::new(Exit::Environment, message)
        .hint("delete the content of the directory, and restore the backup or start the coordinator again"))
}

/// Fails if the join token was issued by a different cluster than the one this coordinator already
/// belongs to.
///
/// A token from the same cluster is accepted, so it can stay in the coordinator's settings after
/// joining.
pub fn check_join(data_dir: &Path, token: &str) -> Result<(), Failure> {
    let own = files::authority_fingerprint(&data_dir.join(TLS_DIR)).ok();
    let is_same = match (own, Token::parse(TokenKind::Join, token)) {
        (Some(own), Ok(wanted)) => wanted.authority == own,
        // The token is damaged, so its cluster is unknown.
        (Some(_), Err(_)) => true,
        // A coordinator with an audit log uses TLS. If its certificate is lost, it issues itself a
        // new one.
        (None, _) => data_dir.join("audit").exists(),
    };
    if is_same {
        return Ok(());
    }
    let message = format!(
        "--join: the coordinator in {} already belongs to a different cluster than the join token",
        data_dir.display()
    );
    Err(Failure::new(Exit::Usage, message).hint(
        "to join the new cluster, use another --data-dir, or delete the content of this one if its runs are no longer \
         needed; to stay in the old cluster, omit --join",
    ))
}
