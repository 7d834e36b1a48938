//! Pulls an image: tries the mirrors and the registry with each of their credentials.

mod download;
mod failure;
mod repository;

use std::time::Duration;

use tenon_registry::{Endpoint, RegistryCredentials, RegistrySession};
use tenon_webclient::Url;
use tokio::time::Instant;

use crate::credentials::find_credentials;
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
const UNENCRYPTED_NOTE: &str = "no credentials were sent, because the registry uses HTTP and is not configured as insecure in Docker or Podman";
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
    /// Maximum number of retries of a request.
    max_retries: u32,
}

impl ImageStore {
    /// Pulls an image from a mirror or from its registry.
    pub(crate) async fn pull(
        &self,
        name: &ImageName,
        pull_configs: &[Vec<u8>],
        tracker: &ProgressTracker,
    ) -> Result<Image> {
        Pull { store: self, name, pull_configs, tracker, max_retries: MAX_RETRIES }.run().await
    }

    /// Like [`ImageStore::pull`], but gives a server up after its first error.
    pub(crate) async fn pull_without_retries(
        &self,
        name: &ImageName,
        pull_configs: &[Vec<u8>],
        tracker: &ProgressTracker,
    ) -> Result<Image> {
        Pull { store: self, name, pull_configs, tracker, max_retries: 0 }.run().await
    }
}

/// A registry or a mirror from which an image can be pulled.
struct Source {
    /// The name of the image on this server. It also selects the credentials, so a mirror never
    /// receives those for the original registry.
    name: ImageName,
    /// The URL of the registry API, or `None` if it follows from the name.
    api: Option<Url>,
}

impl Source {
    fn new(image: tenon_registry::Image) -> Result<Source> {
        let name = ImageName(image);
        let api = name.is_on_docker_hub().then(|| parse_api(DOCKER_HUB_API)).transpose()?;
        Ok(Source { name, api })
    }
}

fn parse_api(address: &str) -> Result<Url> {
    mirror_url(address).map_err(|problem| Error::new(ErrorKind::Settings, problem))
}

impl Pull<'_> {
    async fn run(&self) -> Result<Image> {
        let image = self.try_all_servers().await?;
        self.store.enforce_size_limit().await;
        Ok(image)
    }

    async fn try_all_servers(&self) -> Result<Image> {
        let mut mirror_errors = String::new();
        for mirror in self.mirrors()? {
            match self.try_server(&mirror, self.max_retries.min(MAX_MIRROR_RETRIES)).await {
                Err(error) if !matches!(error.kind, ErrorKind::DiskFull | ErrorKind::Store) => {
                    let server = &mirror.name.0.registry;
                    mirror_errors += &format!("; the mirror {server} also failed: {error}");
                }
                result => return result,
            }
        }
        let result = match self.store.options().registries.location(&self.name.0) {
            Some(image) => self.try_server(&Source::new(image)?, self.max_retries).await,
            None => Err(Error::new(ErrorKind::Blocked, "registries.conf blocks this registry")
                .with_help("use an image from another registry, or ask the machine's owner")),
        };
        result.map_err(|error| Error { message: error.message + &mirror_errors, ..error })
    }

    fn mirrors(&self) -> Result<Vec<Source>> {
        let (options, is_on_docker_hub) = (self.store.options(), self.name.is_on_docker_hub());
        let mut mirrors = Vec::new();
        for address in options.mirrors.iter().filter(|_| is_on_docker_hub) {
            let (api, mut name) = (parse_api(address)?, self.name.clone());
            name.0.registry = tenon_webclient::server_of(&api);
            mirrors.push(Source { name, api: Some(api) });
        }
        if options.uses_podman_hub_mirrors || !is_on_docker_hub {
            for image in options.registries.podman_mirrors(&self.name.0) {
                mirrors.push(Source::new(image)?);
            }
        }
        Ok(mirrors)
    }

    async fn connect(&self, source: &Source) -> Result<Endpoint> {
        let (web, settings) = (self.store.web(), &self.store.options().registries);
        match &source.api {
            Some(api) => Ok(Endpoint::at(web, settings, api.clone(), &source.name.0).await),
            None => Endpoint::find(web, settings, &source.name.0, Instant::now() + REQUEST_TIMEOUT)
                .await
                .map_err(|error| Error::new(ErrorKind::InvalidName, error)),
        }
    }

    async fn try_server(&self, source: &Source, max_retries: u32) -> Result<Image> {
        let endpoint = self.connect(source).await?;
        let result = self.try_all_credentials(source, &endpoint, max_retries).await;
        result.map_err(|mut error| {
            if let Some(help) = endpoint.http_help().filter(|_| error.is_retryable()) {
                error.help = Some(error.help.map_or(help.into(), |own| format!("{own}; {help}")));
            }
            error
        })
    }

    /// Pulls the image from one server, trying each set of credentials in turn. The last attempt
    /// uses no credentials, so that an expired login does not block public images.
    async fn try_all_credentials(
        &self,
        source: &Source,
        endpoint: &Endpoint,
        max_retries: u32,
    ) -> Result<Image> {
        let mut found = find_credentials(&source.name.full(), self.pull_configs).await;
        let mut notes: Vec<String> = found.failures.iter().map(ToString::to_string).collect();
        if !found.credentials.is_empty() && !endpoint.accepts_credentials() {
            found.credentials.clear();
            notes.push(UNENCRYPTED_NOTE.to_owned());
        }
        let repository = |login: Option<&RegistryCredentials>| {
            let session = RegistrySession::new(endpoint.clone(), login.cloned());
            Repository { store: self.store, session, tracker: self.tracker, max_retries }
        };
        let version = source.name.0.version();
        // Some registries answer "not found" to hide a private repository.
        let is_rejection = |error: &Error| {
            matches!(error.kind, ErrorKind::Denied | ErrorKind::Blocked | ErrorKind::NotFound)
        };
        // Only the response to a request with credentials can say what is wrong with them.
        let mut first_rejection = None;
        let mut tries_anonymously = true;
        for credentials in found.credentials {
            let origin = credentials.origin.clone();
            let Some(login) = credentials.into_login() else { continue };
            match self.pull_from(&repository(Some(&login)), version, Some(&login)).await {
                Err(error) if is_rejection(&error) => {
                    tries_anonymously = error.kind != ErrorKind::NotFound;
                    let message = format!("{error}; the credentials came from {origin}");
                    first_rejection.get_or_insert(Error { message, ..error });
                }
                result => return result,
            }
        }
        let mut error = match (first_rejection, tries_anonymously) {
            (Some(first), false) => first,
            (first, _) => match self.pull_from(&repository(None), version, None).await {
                Err(error) if is_rejection(&error) => first.unwrap_or(error),
                result => {
                    let name = self.name.full();
                    let warning = first
                        .map(|first| format!("{name} was pulled without credentials: {first}"));
                    return result.map(|image| Image { warning, ..image });
                }
            },
        };
        notes.iter().for_each(|note| error.message += &format!("; {note}"));
        Err(error)
    }

    async fn pull_from(
        &self,
        repository: &Repository<'_>,
        version: &str,
        login: Option<&RegistryCredentials>,
    ) -> Result<Image> {
        let (store, name) = (self.store, self.name);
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
        let mut unconfirmed = Some(platform);
        for _ in 0..MAX_INDEX_DEPTH {
            let (config, layers) = match Manifest::parse(&document)? {
                Manifest::Image { config, layers } => (config, layers),
                Manifest::Index(entries) => {
                    let entry = platform.select(&entries)?;
                    unconfirmed = unconfirmed.filter(|_| !entry.has_platform());
                    document = repository.manifest(&entry.digest.to_string()).await?;
                    continue;
                }
            };
            let document = repository.configuration(&config).await?;
            let configuration = Configuration::parse(&document, layers.len(), unconfirmed)?;
            let sources =
                layers.into_iter().map(|blob| LayerSource::Registry(repository, blob)).collect();
            // A private image must never be complete without a record.
            record_pull(&configuration.id.to_string())?;
            let image = store.install(configuration, sources, self.tracker).await?;
            // Garbage collection can have removed the record before the image was locked.
            record_pull(&image.id)?;
            return store.assign_name(image, name, Some(manifest_digest), None).await;
        }
        Err(nesting_error())
    }
}
