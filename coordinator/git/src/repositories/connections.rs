//! Limits the servers that a coordinator contacts for a repository.
//!
//! An operator of a single namespace must not reach the coordinators' files, credentials or private
//! network. The addresses of such an operator are checked when they are added, and again for each
//! connection, because a host name can change its address.

use std::path::PathBuf;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::Repository;
use tenon_resolve::ErrorKind;
use tenon_resolve::git::GitConfig;
use tenon_service::StepError;
use tenon_webclient::{AllowedHosts, Client, Error, Options, Url, look_up};

use super::git_commands::create_git_config;
use crate::GitService;

const ADDRESS_HELP: &str = "ask an operator of the whole cluster to do this, or to allow the \
                            server in TENON_COORDINATOR_ALLOW_REFERENCE_HOST on the coordinators";

impl GitService {
    /// Returns the private hosts that all users may let the coordinators contact.
    fn shared_hosts(&self) -> AllowedHosts {
        AllowedHosts::Only(self.cluster.shared_hosts())
    }

    /// Returns the directory for fetched commits.
    pub(super) fn checkout_dir(&self) -> PathBuf {
        self.cluster.data_dir().join("checkouts")
    }

    /// Fails if a repository has an address that requires a role for the whole cluster.
    pub async fn check_public_addresses(&self, repository: &Repository) -> Result<()> {
        let api = repository.api.iter().map(|api| ("api", api));
        for (field, address) in [("url", &repository.url)].into_iter().chain(api) {
            let url = Url::parse(address).ok();
            let is_public = match url.filter(|url| matches!(url.scheme(), "http" | "https")) {
                // A name that cannot be resolved now is checked before each connection.
                Some(url) => !matches!(
                    look_up(&url, &self.shared_hosts()).await,
                    Err(Error::NotAllowed { .. })
                ),
                None => false,
            };
            if !is_public {
                let message = format!(
                    "{} is not a public HTTP or HTTPS address, so it requires the role operator \
                     for the whole cluster",
                    tenon_forge::remove_credentials(address)
                );
                return Err(Fault::new(codes::DENIED_ADDRESS, message)
                    .hint(ADDRESS_HELP)
                    .field(field));
            }
        }
        Ok(())
    }

    /// Creates the client for the API of a repository's forge.
    pub(super) fn create_forge_client(&self, repository: &Repository) -> Result<Client> {
        let mut options = Options::default();
        if repository.has_restricted_addresses {
            options.inside = self.shared_hosts();
        }
        Client::new(&options).map_err(Fault::internal)
    }

    /// Returns the settings with which Git accesses a repository.
    pub(super) async fn configure_git(
        &self,
        repository: &Repository,
    ) -> Result<GitConfig, StepError> {
        if repository.is_replaced() {
            return Err(StepError::Permanent(format!(
                "another repository now has this URL, and must not get the Secrets of the earlier \
                 one; remove that with `tenon repos remove {}`",
                repository.name
            )));
        }
        let mut git = create_git_config(repository);
        if repository.has_restricted_addresses {
            let restricted = git.restrict(&self.shared_hosts(), &self.checkout_dir()).await;
            restricted.map_err(|error| match error.kind {
                ErrorKind::Denied => StepError::Permanent(format!("{error}; {ADDRESS_HELP}")),
                _ => StepError::Temporary(error.to_string()),
            })?;
        }
        Ok(git)
    }
}
