//! The certificate of this node, and the certificate authority of the cluster.
//!
//! Every node has the secrets key, which encrypts the private key of the authority. Therefore every
//! node can issue certificates, for agents and for itself. The node's own certificate is in `tls/`
//! of its data directory ([`tenon_trust::files`]).

mod reset;

use std::path::Path;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tenon_engine::AttemptId;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::command::{ChangeTrust, Command};
use tenon_replica::replica::Reply;
use tenon_replica::wall_clock::now;
use tenon_service::to_wall_clock;
use tenon_trust::{
    ApiToken, Authority, AuthorityRecord, CertificateExpiries, Change, ChangeResult, Grant,
    Identity, Millis, Role, SecretHash, SharedIdentity, Subject, Token, TokenKind, Trust, files,
};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Handle;
use crate::audit::Audit;
use crate::node::Shared;

/// The subdirectory of the data directory that holds the node's certificate.
///
/// Restoring a backup of a cluster that has a certificate authority leaves this directory empty
/// until the first start.
pub const TLS_DIR: &str = "tls";
/// Time for which the certificate of a coordinator is valid.
pub const NODE_CERTIFICATE: Duration = Duration::from_secs(90 * 24 * 3600);
/// The purpose label used when encrypting the certificate authority's private key. It must never
/// change.
const AUTHORITY_KEY_PURPOSE: &str = "authority key";

impl Shared {
    /// Writes an audit log entry for an agent that reported on another agent's attempt.
    pub(crate) fn audit_forged_report(&self, agent: &str, attempt: &AttemptId) {
        if let Some(audit) = self.audit.get() {
            audit.forged_report(agent, format!("run {}, {}", attempt.run, attempt.task_run));
        }
    }
}

impl Handle {
    /// Opens the audit log of this node. Returns the same log if it is called again.
    pub fn audit(&self) -> tenon_replica::Result<Audit> {
        if let Some(audit) = self.shared.audit.get() {
            return Ok(audit.clone());
        }
        let audit = Audit::open(&self.options().data_dir)?;
        Ok(self.shared.audit.get_or_init(|| audit).clone())
    }

    /// Returns the node's certificate, which it also uses for connections to other nodes. `None` if
    /// the cluster has no authority.
    pub fn identity(&self) -> Option<SharedIdentity> {
        self.shared.certificate()
    }

    /// Returns the ID in the node's certificate, with which the node joined the cluster.
    pub(crate) fn certificate_node_id(&self) -> Option<u64> {
        match self.identity()?.current().certificate().subject {
            Subject::Node(id) => Some(id),
            Subject::Agent(_) => None,
        }
    }

    /// Sets the certificate that the node uses from now on.
    pub fn set_identity(&self, identity: SharedIdentity) {
        *self.shared.certificate.write().unwrap_or_else(PoisonError::into_inner) = Some(identity);
    }

    /// Creates a certificate authority for the cluster, and returns the first API token, which has
    /// the role admin. The token cannot be displayed again later.
    pub async fn create_authority(&self, deadline: Instant) -> Result<Token> {
        let key = self.shared.options.key.as_ref().ok_or_else(missing_key_error)?;
        let now = now().0;
        let (authority, private) = Authority::random(now)?;
        let certificate = authority.certificate().to_owned();
        let sealed_key = key.seal_text(AUTHORITY_KEY_PURPOSE, &private)?;
        let record = AuthorityRecord { certificate, sealed_key };
        self.change_trust(Change::Found(record), deadline).await?;
        let token = Token::random(TokenKind::Api, authority.fingerprint()?)?;
        let (hash, grant) = (SecretHash::of(&token.secret), Grant::everywhere(Role::Admin));
        let created_by = format!("node {}", self.options().name);
        let record = ApiToken::new("first admin".to_owned(), hash, grant, now, created_by);
        self.change_trust(Change::AddToken(token.id.clone(), record), deadline).await?;
        Ok(token)
    }

    /// Returns this node's certificate, or `None` if the cluster has no certificate authority.
    /// Reads and writes files.
    ///
    /// Issues a new certificate if the stored one is missing, damaged, due for renewal or issued
    /// for another node.
    pub fn ensure_identity(&self) -> Result<Option<SharedIdentity>> {
        let dir = self.options().data_dir.join(TLS_DIR);
        let member = self.member().filter(|it| it.trust.newest().authority.is_some());
        let mut damage = None;
        let known = match self.identity() {
            Some(known) => Some(known),
            None => match files::read(&dir) {
                Ok(stored) => stored.map(SharedIdentity::new),
                // A member may not know whether there is an authority until it has read the log.
                Err(error) if self.member().is_some() => {
                    damage = Some(error);
                    None
                }
                Err(error) => return Err(unusable_certificate(error, &dir)),
            },
        };
        if let Some(known) = &known {
            self.set_identity(known.clone());
        }
        let Some(member) = member else { return Ok(known) };
        let subject = Subject::Node(member.identity.node);
        if let Some(known) = &known {
            let current = known.current();
            let certificate = current.certificate();
            // `tenon cluster recover` gives the node a new ID.
            if certificate.subject == subject && certificate.renew_at() > now().0 {
                return Ok(Some(known.clone()));
            }
        }
        let authority = self.authority()?;
        let now = now().0;
        let until = add_seconds(now, NODE_CERTIFICATE.as_secs());
        let request = tenon_trust::SigningRequest::new()?;
        let hosts = certificate_hosts(&self.options().url)?;
        let issued = authority.issue(&request.request, &subject, &hosts, now, until)?;
        let identity = Identity::new(authority.certificate(), &issued, &request.key)?;
        files::write(&dir, &identity)?;
        if let Some(damage) = damage {
            tracing::warn!(%damage, "this node has issued itself a new certificate");
        }
        Ok(Some(match known {
            Some(known) => {
                known.replace(identity);
                known
            }
            None => {
                let made = SharedIdentity::new(identity);
                self.set_identity(made.clone());
                made
            }
        }))
    }

    /// Checks that this node's secrets key can decrypt the private key of the cluster's certificate
    /// authority. Always succeeds if the cluster has no authority.
    pub fn check_secrets_key(&self) -> Result<()> {
        if self.trust().borrow().authority.is_none() {
            return Ok(());
        }
        self.authority().map(drop)
    }

    /// Returns the expiry times of the certificates of this node, of the authority and of the
    /// agents.
    pub fn certificate_expiries(&self) -> CertificateExpiries {
        let trust = self.trust().borrow().clone();
        CertificateExpiries::new(&trust, self.identity().as_ref(), now().0)
    }

    /// Returns a watch channel with the currently valid tokens and certificates. The value may lag
    /// behind the rest of the cluster. Does not block the thread.
    pub fn trust(&self) -> watch::Receiver<Arc<Trust>> {
        match self.member() {
            Some(member) => member.trust.watch(),
            None => self.shared.empty_trust.watch(),
        }
    }

    /// Changes the tokens and certificates that are valid in the cluster.
    pub async fn change_trust(&self, change: Change, deadline: Instant) -> Result<ChangeResult> {
        self.require_member()?;
        let command = Command::from(ChangeTrust { time: now(), change });
        match self.request(command.into(), to_wall_clock(deadline)).await? {
            Reply::Trust(done) => Ok(done?),
            other => Err(Fault::internal(format!(
                "unexpected response to a change of permissions: {other:?}"
            ))),
        }
    }

    /// Returns the certificate authority of the cluster, which signs new certificates. Fails with
    /// `conflict/no-authority` if the cluster has none.
    pub fn authority(&self) -> Result<Authority> {
        self.require_member()?;
        let trust = self.trust().borrow().clone();
        let Some(record) = &trust.authority else {
            return Err(Fault::new(
                codes::CONFLICT_NO_AUTHORITY,
                "this cluster has no certificate authority, and therefore no authentication",
            )
            .hint("`tenon cluster init --data-dir DIR` creates a cluster with an authority"));
        };
        let key = self.shared.options.key.as_ref().ok_or_else(missing_key_error)?;
        let private = key.open_text(AUTHORITY_KEY_PURPOSE, &record.sealed_key);
        let private =
            private.map_err(|error| Fault::new(codes::INTERNAL_SECRETS_KEY, error.to_string()))?;
        Ok(Authority::open(&record.certificate, &private)?)
    }

    /// Encrypts text with the cluster's secrets key. Decrypting it requires the same `purpose`.
    pub fn encrypt_text(&self, purpose: &str, text: &str) -> Result<String> {
        let key = self.shared.options.key.as_ref().ok_or_else(missing_key_error)?;
        Ok(key.seal_text(purpose, text)?)
    }

    /// Decrypts the result of [`Handle::encrypt_text`]. Returns `None` if the text was modified, or
    /// was encrypted with another key or for another purpose.
    pub fn decrypt_text(&self, purpose: &str, encrypted: &str) -> Option<String> {
        self.shared.options.key.as_ref()?.open_text(purpose, encrypted).ok()
    }

    /// Returns true if this node is currently the leader of its cluster.
    pub fn leads_cluster(&self) -> bool {
        self.member().is_some_and(|it| it.standing.raft().role == tenon_consensus::Role::Leader)
    }

    /// Returns the key that encrypts the stored Secrets, in text form. A coordinator that joins the
    /// cluster needs this key.
    pub fn secrets_key(&self) -> Result<String> {
        Ok(self.shared.options.key.as_ref().ok_or_else(missing_key_error)?.to_text())
    }
}

/// Builds the error for a node whose certificate is unusable before it has joined the cluster. Only
/// members can reissue their own certificate.
fn unusable_certificate(error: tenon_trust::Error, dir: &Path) -> Fault {
    Fault::from(error).hint(format!(
        "delete {}, and start the node with --join and a new token from `tenon tokens \
         join --node`",
        dir.display()
    ))
}

fn missing_key_error() -> Fault {
    Fault::new(
        codes::CONFLICT_NO_SECRETS_KEY,
        "this node has no secrets key, which is required to issue certificates",
    )
    .hint("start every coordinator with --secrets-key FILE")
}

/// Returns the host names and addresses that a coordinator's certificate must cover: the host in
/// `url`, plus the local machine's names and addresses.
pub fn certificate_hosts(url: &str) -> Result<Vec<String>> {
    let uri = url.parse::<tonic::transport::Uri>().ok();
    let host = uri.as_ref().and_then(|uri| uri.host()).filter(|host| !host.is_empty());
    let host = host.ok_or_else(|| {
        Fault::new(codes::INVALID_URL, format!("{url:?} is not a valid URL of a coordinator"))
            .field("url")
    })?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    Ok(vec![host, "localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()])
}

/// Returns the time that is `seconds` after `time`.
pub fn add_seconds(time: Millis, seconds: u64) -> Millis {
    time.saturating_add(Millis::try_from(seconds.saturating_mul(1000)).unwrap_or(Millis::MAX))
}
