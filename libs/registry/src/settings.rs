//! The settings for registries that Docker and Podman have on this machine: certificates, insecure
//! registries and mirrors.
//!
//! A file that is unreadable or invalid is ignored with a warning, because it belongs to another
//! program and may not concern the registries that Tenon uses.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use serde::Deserialize;
use tenon_webclient::{TlsSettings, Url, server_of};

use crate::registries_conf::RegistriesConf;
use crate::{DOCKER_HUB, Image};

/// The settings for registries. The default value has none.
#[derive(Clone, Debug, Default)]
pub struct RegistrySettings {
    /// The `certs.d` directories, which have a subdirectory for each registry.
    certificate_dirs: Vec<PathBuf>,
    skips_client_certificates: bool,
    docker: DaemonConfig,
    podman: RegistriesConf,
}

/// The relevant part of Docker's `daemon.json`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct DaemonConfig {
    registry_mirrors: Vec<String>,
    /// Hosts with an optional port, and address ranges.
    insecure_registries: Vec<String>,
}

impl RegistrySettings {
    /// Reads the settings of this machine and of the current user.
    pub fn from_environment() -> RegistrySettings {
        let path =
            |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let user = path("XDG_CONFIG_HOME").or_else(|| Some(path("HOME")?.join(".config")));
        let selected = path("CONTAINERS_REGISTRIES_CONF");
        RegistrySettings::read(Path::new("/etc"), user.as_deref(), selected.as_deref())
    }

    /// Reads the settings in the subdirectories `docker` and `containers` of the system's and the
    /// user's configuration directory. `registries_conf` replaces both `registries.conf` files.
    pub fn read(system: &Path, user: Option<&Path>, registries_conf: Option<&Path>) -> Self {
        let mut settings = RegistrySettings::default();
        for directory in user.into_iter().chain([system]) {
            let names = ["docker/certs.d", "containers/certs.d"];
            settings.certificate_dirs.extend(names.map(|name| directory.join(name)));
            let path = directory.join("docker/daemon.json");
            let config: DaemonConfig =
                parse_file(&path, |text| serde_json::from_str(text)).unwrap_or_default();
            settings.docker.registry_mirrors.extend(config.registry_mirrors);
            settings.docker.insecure_registries.extend(config.insecure_registries);
        }
        // As in Podman, a user's own `registries.conf` also hides the system's drop-in files.
        let main_file = |directory: &Path| directory.join("containers/registries.conf");
        let own = user.filter(|user| main_file(user).exists());
        let mut files = vec![registries_conf.map_or(main_file(own.unwrap_or(system)), Into::into)];
        for directory in own.is_none().then_some(system).into_iter().chain(user) {
            files.extend(list_files(&directory.join("containers/registries.conf.d"), "conf"));
        }
        for file in files {
            settings
                .podman
                .merge(parse_file(&file, |text| toml::from_str(text)).unwrap_or_default());
        }
        settings
    }

    /// Ignores the client certificates of the machine, for requests on behalf of other users.
    pub fn without_client_certificates(self) -> RegistrySettings {
        RegistrySettings { skips_client_certificates: true, ..self }
    }

    /// Returns the URLs of Docker's mirrors of Docker Hub.
    pub fn docker_mirrors(&self) -> &[String] {
        &self.docker.registry_mirrors
    }

    /// Returns the names of an image in Podman's mirrors, in the order in which they are tried.
    pub fn podman_mirrors(&self, image: &Image) -> Vec<Image> {
        self.podman.mirrors(image)
    }

    /// Returns the name by which an image is pulled if no mirror has it, or `None` if its registry
    /// is blocked.
    pub fn location(&self, image: &Image) -> Option<Image> {
        self.podman.location(image)
    }

    /// Returns the TLS settings for a repository of the registry at `url`.
    pub(crate) async fn tls(&self, url: &Url, repository: &str) -> TlsSettings {
        let server = server_of(url);
        let mut names = vec![server.clone()];
        if url.port().is_none() && url.scheme() == "https" {
            names.push(format!("{server}:443"));
        }
        if [DOCKER_HUB, "registry-1.docker.io"].contains(&server.as_str()) {
            names.push("docker.io".to_owned());
        }
        let mut tls = TlsSettings::default();
        // A host such as `..` must not select another directory.
        for name in names.iter().filter(|name| !name.starts_with('.')) {
            // The user's directories are read last, so that a client certificate in them replaces
            // the system's.
            for directory in self.certificate_dirs.iter().rev() {
                self.add_certificates(&directory.join(name), &mut tls);
            }
            tls.skips_verification |= self.lists_as_insecure(name, repository);
        }
        tls.skips_verification |= self.is_in_insecure_network(url).await;
        tls
    }

    /// Returns whether the server of a URL is configured as insecure, by its name or its literal
    /// address.
    pub(crate) fn is_insecure_server(&self, url: &Url, repository: &str) -> bool {
        let address = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse().ok());
        let is_in_range = |ip: IpAddr| self.insecure_networks().any(|range| range.contains(&ip));
        self.lists_as_insecure(&server_of(url), repository) || address.is_some_and(is_in_range)
    }

    fn lists_as_insecure(&self, server: &str, repository: &str) -> bool {
        self.podman.is_insecure(&format!("{server}/{repository}"))
            || self.docker.insecure_registries.iter().any(|entry| strip_scheme(entry) == server)
    }

    fn insecure_networks(&self) -> impl Iterator<Item = IpNet> {
        self.docker.insecure_registries.iter().filter_map(|entry| entry.parse().ok())
    }

    fn add_certificates(&self, directory: &Path, tls: &mut TlsSettings) {
        for path in list_files(directory, "crt") {
            parse_file(&path, |pem| tls.add_authorities(pem.as_bytes()));
        }
        if self.skips_client_certificates {
            return;
        }
        if let Some(path) = list_files(directory, "cert").first() {
            parse_file(path, |pem| {
                let key = std::fs::read(path.with_extension("key"))
                    .map_err(|error| io::Error::other(format!("cannot read its key: {error}")))?;
                tls.set_identity(pem.as_bytes(), &key).map_err(io::Error::other)
            });
        }
    }

    /// Returns whether the host of a URL has an address in one of Docker's insecure ranges.
    async fn is_in_insecure_network(&self, url: &Url) -> bool {
        let networks: Vec<IpNet> = self.insecure_networks().collect();
        let Some(host) = url.host_str().filter(|_| !networks.is_empty()) else { return false };
        let is_insecure = |ip: IpAddr| networks.iter().any(|network| network.contains(&ip));
        let found = tokio::net::lookup_host((host.trim_matches(['[', ']']), 0)).await;
        found.is_ok_and(|mut addresses| addresses.any(|address| is_insecure(address.ip())))
    }
}

fn strip_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest).trim_end_matches('/')
}

/// Returns the files in a directory that have an extension, sorted by name.
fn list_files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths =
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut paths: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect();
    paths.sort();
    paths
}

/// Reads and parses a file. Returns `None` if it is missing, unreadable or invalid.
fn parse_file<T, E: std::fmt::Display>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Option<T> {
    let problem = match std::fs::read_to_string(path).map(|text| parse(&text)) {
        Ok(Ok(value)) => return Some(value),
        Ok(Err(error)) => error.to_string(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        // Only root can read the settings of the Docker daemon on many machines.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            tracing::debug!("{} is ignored: {error}", path.display());
            return None;
        }
        Err(error) => error.to_string(),
    };
    tracing::warn!("{} is ignored: {problem}", path.display());
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(files: &[(&str, &str)]) -> RegistrySettings {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        RegistrySettings::read(&root.path().join("etc"), Some(&root.path().join("user")), None)
    }

    #[tokio::test]
    async fn only_the_listed_registries_are_insecure() {
        let podman = "[[registry]]\nlocation = 'podman.corp/open'\ninsecure = true";
        let settings = settings(&[
            ("etc/docker/daemon.json", r#"{"insecure-registries": ["http://docker.corp:5000"]}"#),
            ("etc/containers/registries.conf", "[registries.insecure]\nregistries = ['old.corp']"),
            ("etc/containers/registries.conf.d/1.conf", "not TOML"),
            ("user/containers/registries.conf.d/2.conf", podman),
        ]);
        for (name, expected) in [
            ("docker.corp:5000/app", true),
            ("docker.corp/app", false),
            ("old.corp/app", true),
            ("old.corp.example/app", false),
            ("podman.corp/open/app", true),
            ("podman.corp/opener", false),
        ] {
            let (host, repository) = name.split_once('/').unwrap();
            let url = Url::parse(&format!("https://{host}/v2/")).unwrap();
            assert_eq!(settings.tls(&url, repository).await.skips_verification, expected, "{name}");
        }
    }

    #[tokio::test]
    async fn a_registry_can_only_refer_to_http_servers_that_are_local_or_insecure() {
        let config = r#"{"insecure-registries": ["open.corp", "store.corp:9000", "10.1.0.0/16"]}"#;
        let settings = settings(&[("user/docker/daemon.json", config)]);
        let web = tenon_webclient::Client::new(&tenon_webclient::Options::default()).unwrap();
        let image = Image::parse_name("localhost/app").unwrap();
        let base = Url::parse("http://127.0.0.1:5000/v2/").unwrap();
        let endpoint = crate::Endpoint::at(&web, &settings, base, &image).await;
        for (url, expected) in [
            ("https://other.corp/token", true),
            ("http://localhost:5001/token", true),
            ("http://store.corp:9000/blob", true),
            ("http://10.1.2.3/token", true),
            ("http://store.corp/blob", false),
            ("http://10.2.2.3/token", false),
        ] {
            assert_eq!(endpoint.web.trusts(&Url::parse(url).unwrap()), expected, "{url}");
        }
    }

    #[tokio::test]
    async fn a_registry_at_a_private_address_needs_tls() {
        let web = tenon_webclient::Client::new(&tenon_webclient::Options::default()).unwrap();
        let image = Image::parse_name("10.2.2.3:5000/app").unwrap();
        let (settings, now) = (RegistrySettings::default(), tokio::time::Instant::now());
        let endpoint = crate::Endpoint::find(&web, &settings, &image, now).await.unwrap();
        assert_eq!(endpoint.base.scheme(), "https");
    }

    #[tokio::test]
    async fn an_address_range_can_be_insecure() {
        let config = r#"{"insecure-registries": ["10.1.0.0/16"]}"#;
        let settings = settings(&[("user/docker/daemon.json", config)]);
        for (url, expected) in [("https://10.1.2.3:5000", true), ("https://10.2.2.3", false)] {
            let tls = settings.tls(&Url::parse(url).unwrap(), "app").await;
            assert_eq!(tls.skips_verification, expected, "{url}");
        }
    }
}
