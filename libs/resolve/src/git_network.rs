//! Makes the program `git` trust the same certificates, and bypass the proxy for the same servers,
//! as Tenon's own HTTP client.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};
use tenon_webclient::{MachineCertificates, Proxies, Url};
use tokio::process::Command;

use crate::git::GitConfig;
use crate::process;

/// The variable with Git's file of CA certificates. It overrides the setting `http.sslCAInfo`.
const CA_FILE_VARIABLE: &str = "GIT_SSL_CAINFO";
/// Maximum length of a path in Git's configuration, in bytes.
const MAX_PATH_BYTES: usize = 4096;

impl GitConfig {
    /// Sets the variables for proxies and certificates of a command that runs in `dir`. The
    /// returned file must stay open until the command has ended.
    pub(crate) async fn configure_network(
        &self,
        command: &mut Command,
        dir: &Path,
    ) -> io::Result<Option<File>> {
        let url = Url::parse(&self.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let Some(url) = url else { return Ok(None) };
        if let Some(no_proxy) = Proxies::current().no_proxy_for_curl(&url) {
            command.env("no_proxy", &no_proxy).env("NO_PROXY", &no_proxy);
        }
        // Git ignores `SSL_CERT_FILE`, but finds the system's store by itself.
        let machine = MachineCertificates::current();
        if !machine.has_configured() {
            return Ok(None);
        }
        let mut bundle = File::from(memfd_create("ca-certificates", MemfdFlags::CLOEXEC)?);
        bundle.write_all(machine.to_pem().as_bytes())?;
        if let Some(mut own) = self.open_own_ca_file(url, dir).await {
            io::copy(&mut own, &mut bundle)?;
        }
        let path = format!("/proc/{}/fd/{}", std::process::id(), bundle.as_raw_fd());
        command.env(CA_FILE_VARIABLE, path);
        Ok(Some(bundle))
    }

    /// Opens the file of CA certificates that the user has configured for Git, if there is one.
    async fn open_own_ca_file(&self, mut url: Url, dir: &Path) -> Option<File> {
        if let Some(path) = std::env::var_os(CA_FILE_VARIABLE) {
            return File::open(path).ok();
        }
        // The URL becomes an argument, which other users can read, so its credentials are removed.
        url.set_password(None).and(url.set_username("")).ok()?;
        let mut command = Command::new("git");
        command.args(["config", "--path", "--get-urlmatch", "http.sslCAInfo", url.as_str()]);
        command.current_dir(dir).envs(self.environment.iter().cloned());
        let output = process::run(command, b"", MAX_PATH_BYTES, Default::default()).await.ok()?;
        File::open(String::from_utf8(output.stdout).ok()?.trim_end()).ok()
    }
}
