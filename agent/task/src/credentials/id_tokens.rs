//! Writes ID tokens to the files of an attempt's projected volumes, and renews them before they
//! expire.

use std::convert::Infallible;
use std::fs::{self, OpenOptions, Permissions};
use std::future::pending;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use tenon_backoff::Backoff;
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{AttemptId, IssueTokenRequest};
use tokio::time::sleep;

use super::{CredentialSources, explain_refusal, unless_stopped};
use crate::cancel::Cancel;
use crate::failure::Failure;
use crate::pod::{PodDir, PodPlan, TokenFile, VisibleFiles};
use crate::record::AttemptMasker;

/// The name of the private file that lists all tokens of an attempt, one per line. A restarted
/// agent reads it, so that it still masks the earlier tokens.
const ISSUED_TOKENS_FILE: &str = "id-tokens";
const RETRY_BACKOFF: Backoff = Backoff::from_millis(1000, 30_000);

/// Writes the ID tokens of one attempt.
pub struct TokenWriter {
    sources: CredentialSources,
    attempt: AttemptId,
    /// The private directory of the attempt, which contains the volumes with tokens.
    private: PathBuf,
    masker: AttemptMasker,
}

impl TokenWriter {
    /// Creates the writer. If the attempt already has tokens from before a restart of the agent,
    /// they are added to `masker`.
    pub fn new(
        sources: &CredentialSources,
        attempt: &AttemptId,
        dir: &PodDir,
        masker: &AttemptMasker,
    ) -> TokenWriter {
        let private = dir.private().to_owned();
        #[expect(clippy::disallowed_methods, reason = "no container mounts this file")]
        let issued = fs::read(private.join(ISSUED_TOKENS_FILE));
        masker.add_lines(&issued.unwrap_or_default());
        let (sources, attempt) = (sources.clone(), attempt.clone());
        TokenWriter { sources, attempt, private, masker: masker.clone() }
    }

    /// Writes the first token to each token file of a plan.
    ///
    /// If the attempt gets no tokens, the files stay empty and the plan gets a warning. This is not
    /// an error, because many Tasks mount a token that only an optional feature reads.
    pub async fn write_first_tokens(
        &self,
        plan: &mut PodPlan,
        visible_files: VisibleFiles,
        cancel: &Cancel,
    ) -> Result<(), Failure> {
        for mut file in std::mem::take(&mut plan.token_files) {
            let subject = format!("the ID token in the volume \"{}\"", file.volume);
            let warning = match unless_stopped(cancel, self.write_token(&file)).await? {
                Err(reason) => format!("{subject} is an empty file: {reason}"),
                Ok(lifetime) if visible_files == VisibleFiles::Copies => format!(
                    "{subject} expires after {lifetime} seconds, and is not renewed, because the \
                     Docker daemon runs on another machine"
                ),
                Ok(lifetime) => {
                    file.lifetime_seconds = lifetime;
                    plan.token_files.push(file);
                    continue;
                }
            };
            plan.warnings.push(warning.clone());
            plan.token_warning = warning;
        }
        Ok(())
    }

    /// Renews the tokens in the files until the future is dropped. After a restart of the agent,
    /// the age of the tokens is unknown, so `is_resumed` renews them immediately.
    pub async fn keep_renewing(&self, files: &[TokenFile], is_resumed: bool) -> Infallible {
        join_all(files.iter().map(|file| self.keep_renewing_file(file, is_resumed))).await;
        pending().await
    }

    async fn keep_renewing_file(&self, file: &TokenFile, is_resumed: bool) {
        let mut delay = if is_resumed { Duration::ZERO } else { renewal_delay(file) };
        let mut retries = RETRY_BACKOFF.delays();
        loop {
            sleep(delay).await;
            let problem = match self.write_token(file).await {
                Ok(Ok(_)) => {
                    (delay, retries) = (renewal_delay(file), RETRY_BACKOFF.delays());
                    continue;
                }
                Ok(Err(reason)) => reason,
                Err(Failure::Infra { message, .. } | Failure::Refused { message, .. }) => message,
                Err(other) => format!("{other:?}"),
            };
            let task_run = &self.attempt.task_run;
            tracing::warn!(%task_run, problem, "cannot renew an ID token; will retry");
            delay = retries.next_delay();
        }
    }

    /// Requests a token and writes it to its file. Returns the token's lifetime in seconds, or the
    /// reason why the attempt gets no tokens.
    async fn write_token(&self, file: &TokenFile) -> Result<Result<u64, String>, Failure> {
        let Some(cluster) = self.sources.create_client() else {
            return Ok(Err("only a cluster can issue ID tokens, and this is a local run".into()));
        };
        let request = IssueTokenRequest {
            attempt: Some(self.attempt.clone()),
            audience: file.audience.clone(),
            lifetime_seconds: file.lifetime_seconds,
        };
        let issued = match cluster.issue_token(request).await {
            Ok(issued) => issued,
            Err(error) => return explain_refusal(&error).map(Err),
        };
        // The token must be masked before any step can read it.
        let mut options = OpenOptions::new();
        options.append(true).create(true).mode(0o600);
        #[expect(clippy::disallowed_methods, reason = "no container mounts this file")]
        let mut list = options.open(self.private.join(ISSUED_TOKENS_FILE))?;
        list.write_all(format!("{}\n", issued.token).as_bytes())?;
        self.masker.add_lines(issued.token.as_bytes());
        let path = file.path.strip_prefix(&self.private).map_err(io::Error::other)?;
        replace_file(&ConfinedDir::open(&self.private)?, path, &issued.token)?;
        Ok(Ok(issued.lifetime_seconds))
    }
}

/// Returns the age at which a token is renewed: 80 % of its lifetime, as in Kubernetes.
fn renewal_delay(file: &TokenFile) -> Duration {
    Duration::from_secs(file.lifetime_seconds.max(1)) * 4 / 5
}

/// Replaces the content of a file atomically, and keeps its mode and group.
fn replace_file(root: &ConfinedDir, path: &Path, content: &str) -> io::Result<()> {
    let (old, draft) = (root.metadata(path)?, path.with_file_name("..new-token"));
    // An interrupted earlier call may have left the draft behind.
    root.remove_tree(&draft)?;
    let mut file = root.create_new(&draft, 0o600)?;
    file.write_all(content.as_bytes())?;
    let mut mode = old.mode() & 0o777;
    if fchown(&file, None, Some(old.gid())).is_err() {
        // An agent that is not root cannot set the Pod's `fsGroup`, so all users of the Pod get
        // read access. Other users of the machine cannot enter the attempt's private directory.
        mode |= 0o044;
    }
    file.set_permissions(Permissions::from_mode(mode))?;
    root.rename(&draft, path)
}
