//! Pulls an image: tries the mirrors and the registry with each of their credentials.

mod download;
mod failure;
mod repository;

use std::time::Duration;

use tenon_registry::{RegistryCredentials, RegistrySession};
use tenon_webclient::Url;
use tokio::time::Instant;

use crate::credentials::{Credentials, all_credentials};
use crate::digest::Digest;
use crate::manifest::{Configuration, MAX_INDEX_DEPTH, Manifest, nesting_error};
use crate::name::ImageName;
use crate::progress::ProgressTracker;
use crate::store::LayerSource;
use crate::{Error, ErrorKind, Image, ImageStore, Result, short_name};

pub(crate) use repository::Repository;

/// The timeout for the headers of a response, and for each chunk of its body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of retries of a request to a registry.
const MAX_RETRIES: u32 = 4;
/// Maximum number of retries of a request to a mirror. It is low, because the pull can continue
/// with the registry itself.
const MAX_MIRROR_RETRIES: u32 = 1;
const DOCKER_HUB_API: &str = "https://registry-1.docker.io";

/// Converts the address of a mirror to the URL of its registry API.
pub(crate) fn mirror_url(address: &str) -> Result<Url, String> {
    let scheme = if address.contains("://") { "" } else { "https://" };
    let url = Url::parse(&format!("{scheme}{}/v2/", address.trim_end_matches('/'))).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https") && url.password().is_none())
        .ok_or_else(|| "specify each mirror as a URL such as https://mirror.example.com".to_owned())
}

/// The input of one pull.
struct Pull<'a> {
    store: &'a ImageStore,
    name: &'a ImageName,
    pull_configs: &'a [Vec<u8>],
    tracker: &'a ProgressTracker,
}

impl ImageStore {
    /// Pulls an image from a mirror or from its registry.
    pub(crate) async fn pull(
        &self,
        name: &ImageName,
        pull_configs: &[Vec<u8>],
        tracker: &ProgressTracker,
    ) -> Result<Image> {
        let pull = Pull { store: self, name, pull_configs, tracker };
        let image = pull.try_all_servers().await?;
        self.enforce_size_limit().await;
        Ok(image)
    }
}

impl Pull<'_> {
    async fn try_all_servers(&self) -> Result<Image> {
        let full_name = self.name.full();
        if !self.name.is_on_docker_hub() {
            return self.try_all_credentials(None, &full_name, MAX_RETRIES).await;
        }
        let parse = |address: &str| {
            mirror_url(address).map_err(|problem| Error::new(ErrorKind::Settings, problem))
        };
        let mut mirror_errors = String::new();
        for mirror in &self.store.options().mirrors {
            let url = parse(mirror)?;
            let server = tenon_webclient::server_of(&url);
            // A mirror only receives its own credentials, never those for Docker Hub.
            let mirrored_name = format!("{server}/{}", self.name.0.repository);
            match self.try_all_credentials(Some(url), &mirrored_name, MAX_MIRROR_RETRIES).await {
                Err(error) if !matches!(error.kind, ErrorKind::DiskFull | ErrorKind::Store) => {
                    mirror_errors += &format!("; the mirror {server} also failed: {error}");
                }
                result => return result,
            }
        }
        let result =
            self.try_all_credentials(Some(parse(DOCKER_HUB_API)?), &full_name, MAX_RETRIES).await;
        result.map_err(|error| Error { message: error.message + &mirror_errors, ..error })
    }

    /// Pulls the image from one server, trying each set of credentials in turn. `api` is the URL of
    /// the server's registry API, or `None` to use the registry in the image name.
    /// `credential_name` is the image name used to look up credentials.
    async fn try_all_credentials(
        &self,
        api: Option<Url>,
        credential_name: &str,
        max_retries: u32,
    ) -> Result<Image> {
        let found = all_credentials(credential_name, self.pull_configs).await;
        let logins: Vec<RegistryCredentials> =
            found.into_iter().filter_map(Credentials::into_login).collect();
        let mut logins = logins.into_iter();
        let (web, image) = (self.store.web(), &self.name.0);
        loop {
            let login = logins.next();
            let is_anonymous = login.is_none();
            let session = match &api {
                Some(api) => RegistrySession::new(web, api.clone(), image, login.clone()),
                None => RegistrySession::connect(
                    web,
                    image,
                    login.clone(),
                    Instant::now() + REQUEST_TIMEOUT,
                )
                .await
                .map_err(|error| Error::new(ErrorKind::InvalidName, error))?,
            };
            let repository =
                Repository { store: self.store, session, tracker: self.tracker, max_retries };
            match self.pull_from(&repository, login.as_ref()).await {
                // Some registries answer "not found" to hide a private repository. The last attempt
                // uses no credentials, so that an expired login does not block public images.
                Err(error) if error.kind == ErrorKind::Denied && !is_anonymous => {}
                Err(error) if error.kind == ErrorKind::NotFound && logins.len() > 0 => {}
                result => return result,
            }
        }
    }

    async fn pull_from(
        &self,
        repository: &Repository<'_>,
        login: Option<&RegistryCredentials>,
    ) -> Result<Image> {
        let (store, name) = (self.store, self.name);
        let version = name.0.version();
        let record_pull =
            |id: &str| store.pull_records().record_pull(&name.full(), id, login, self.pull_configs);
        // Docker Hub does not count a HEAD request towards its rate limit.
        if let Some(stored) = store.find(&name.full())?
            && let Some(current) = repository.current_digest(version).await
            && stored.digest == short_name(&name.with_digest(&current))
        {
            record_pull(&stored.id)?;
            return Ok(stored);
        }
        let mut document = repository.manifest(version).await?;
        let manifest_digest = Digest::compute(&document);
        let platform = &store.options().platform;
        for _ in 0..MAX_INDEX_DEPTH {
            let (config, layers) = match Manifest::parse(&document)? {
                Manifest::Image { config, layers } => (config, layers),
                Manifest::Index(entries) => {
                    let digest = platform.select(&entries)?.digest.to_string();
                    document = repository.manifest(&digest).await?;
                    continue;
                }
            };
            let document = repository.configuration(&config).await?;
            let configuration = Configuration::parse(&document, layers.len(), platform)?;
            let sources =
                layers.into_iter().map(|blob| LayerSource::Registry(repository, blob)).collect();
            // A private image must never be complete without a record.
            record_pull(&configuration.id.to_string())?;
            let image = store.install(configuration, sources, self.tracker).await?;
            // Garbage collection can have removed the record before the image was locked.
            record_pull(&image.id)?;
            return store.assign_name(image, name, Some(manifest_digest)).await;
        }
        Err(nesting_error())
    }
}
