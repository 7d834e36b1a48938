//! The resolver `git` with the param `url`. The program `git` fetches a single commit and, if the
//! server supports it, only the requested file.
//!
//! The user's own configuration for authentication and proxies applies: the SSH agent, credential
//! helpers and CA certificates. Credentials of a reference are only sent to its own host. They are
//! passed in environment variables, which other users cannot read.

use std::path::{Path, PathBuf};

use tenon_webclient::{AllowedHosts, Url, download, look_up};
use tokio::time::{Duration, Instant, sleep};

use super::{MAX_OBJECT_SIZE, text, too_large};
use crate::error::{Error, ErrorKind, Result};
use crate::git::{GitConfig, ProcessLimits, ProgramOutput};
use crate::plan::GitFile;
use crate::{RefSource, ResolvedObject};

/// Maximum repository size in bytes, for servers that do not support fetching individual files.
const MAX_REPOSITORY_SIZE: u64 = 1 << 30;
/// Maximum memory in bytes of each Git process that fetches another user's reference.
const MAX_MEMORY: u64 = 128 << 20;
/// Maximum CPU time of each Git process that fetches another user's reference.
const MAX_CPU_SECONDS: u64 = 20;
/// The settings with which Git needs little memory even for large repositories.
const LOW_MEMORY_SETTINGS: [(&str, &str); 4] = [
    ("core.bigFileThreshold", "2m"),
    ("core.deltaBaseCacheLimit", "16m"),
    ("fetch.unpackLimit", "1"),
    ("pack.threads", "1"),
];
/// The delay before a failed fetch is retried. As in Tekton, there is only one retry.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// A temporary repository for a single fetch.
struct Repository<'a> {
    dir: PathBuf,
    /// Whether this is a partial clone, which fetches only file names at first and file contents on
    /// demand.
    is_partial: bool,
    file: &'a GitFile,
    login: Option<(String, String)>,
    restrictions: &'a Restrictions,
}

/// Security restrictions for `git`, applied when the repository URL comes from another user.
#[derive(Default)]
struct Restrictions {
    settings: Vec<(String, String)>,
    home: Option<PathBuf>,
    memory: Option<u64>,
    cpu_seconds: Option<u64>,
}

/// The response of a Git server to the request for a file.
enum Fetched {
    /// The ID of the commit, and the content of the file.
    File(String, Vec<u8>),
    /// The server did not send the file's content, because it does not support fetching individual
    /// files.
    Nothing,
    /// The server redirects to another address. Contains the address to try next.
    Redirect(String),
}

/// Fetches a file from a Git repository. `directory` must be empty, and is used for the temporary
/// clone.
pub(crate) async fn fetch(
    file: &GitFile,
    token: Option<String>,
    of_others: Option<&AllowedHosts>,
    directory: &Path,
    deadline: Instant,
) -> Result<ResolvedObject> {
    let restrictions = match of_others {
        Some(inside) => Restrictions::new(&file.url, inside, directory).await?,
        None => Restrictions::default(),
    };
    let login = token.map(|token| ("git".to_owned(), token)).or_else(|| file.login.clone());
    let (mut requested, mut is_partial) = (file.clone(), true);
    let (commit, bytes) = loop {
        let name = format!("{}{}", if is_partial { "parts" } else { "whole" }, requested.url.len());
        let (dir, login) = (directory.join(name), login.clone());
        let restrictions = &restrictions;
        let repository = Repository { dir, is_partial, file: &requested, login, restrictions };
        match repository.fetch(deadline).await? {
            Fetched::File(commit, bytes) => break (commit, bytes),
            // Some servers with the older protocol omit the contents of files, but do not send them
            // later. Fetch the whole commit from them.
            Fetched::Nothing if is_partial => is_partial = false,
            Fetched::Nothing => {
                let message = format!("{} does not send files", file.url);
                return Err(Error::new(ErrorKind::Unusable, message));
            }
            Fetched::Redirect(url) => requested.url = url,
        }
    };
    // Tekton always uses the name sha1, even if the repository uses another algorithm.
    let source = RefSource::new(&format!("git+{}", file.url), "sha1", &commit, &file.path);
    Ok(ResolvedObject { text: text(bytes, &file.path)?, source, cached: false })
}

impl Repository<'_> {
    /// Fetches the commit to which the reference refers, and reads the file from it.
    async fn fetch(&self, deadline: Instant) -> Result<Fetched> {
        std::fs::create_dir(&self.dir)
            .map_err(|error| Error::new(ErrorKind::Unreachable, format!("clone error: {error}")))?;
        self.run_checked(&["init", "--quiet", "--bare", "."], "clone error").await?;
        let mut fetch = vec!["fetch", "--quiet", "--no-tags", "--depth=1"];
        if self.is_partial {
            fetch.push("--filter=blob:none");
        }
        fetch.extend(["--", "origin", &self.file.revision]);
        let mut output = self.git(&fetch, b"").await?;
        // In a SHA-1 repository, Git takes a SHA-256 commit ID for the name of a ref.
        if output.has_other_object_format()
            || output.has_no_revision() && self.file.revision.len() == 64
        {
            for args in crate::git::SWITCH_TO_SHA256 {
                self.run_checked(&args, "clone error").await?;
            }
            output = self.git(&fetch, b"").await?;
        }
        if !output.status.success()
            && is_busy(&output.stderr)
            && deadline.saturating_duration_since(Instant::now()) > RETRY_DELAY
        {
            sleep(RETRY_DELAY).await;
            output = self.git(&fetch, b"").await?;
        }
        if !output.status.success() {
            return match self.redirect(&output.stderr) {
                Some(url) => Ok(Fetched::Redirect(url)),
                None => Err(self.git_error("clone error", &output)),
            };
        }
        let commit = ["rev-parse", "--verify", "FETCH_HEAD^{commit}"];
        let commit = self.run_checked(&commit, "revision error").await?;
        let commit = String::from_utf8_lossy(&commit.stdout).trim().to_owned();
        let bytes = self.read(&commit).await?;
        Ok(bytes.map_or(Fetched::Nothing, |bytes| Fetched::File(commit, bytes)))
    }

    /// Returns the URL to try next if the server responded with a redirect. This is needed when
    /// [`Restrictions`] stop `git` from following redirects itself. GitLab, for example, redirects
    /// to the same URL plus `.git`.
    fn redirect(&self, stderr: &str) -> Option<String> {
        let is_redirect = ["301", "302", "303", "307", "308"]
            .iter()
            .any(|code| stderr.contains(&format!("returned error: {code}")));
        let url = self.file.url.trim_end_matches('/');
        (is_redirect && !url.ends_with(".git")).then(|| format!("{url}.git"))
    }

    async fn git(&self, args: &[&str], input: &[u8]) -> Result<ProgramOutput> {
        let settings = [
            ("remote.origin.url", self.file.url.clone()),
            ("remote.origin.promisor", self.is_partial.to_string()),
        ];
        let git = GitConfig {
            url: self.file.url.clone(),
            login: self.login.clone(),
            protocols: self.protocols().to_owned(),
            settings: [
                &settings.map(|(key, value)| (key.to_owned(), value)),
                &self.restrictions.settings[..],
            ]
            .concat(),
            environment: Vec::new(),
            isolated_home: self.restrictions.home.clone(),
            limits: ProcessLimits {
                file_size: Some(MAX_REPOSITORY_SIZE),
                memory: self.restrictions.memory,
                cpu_seconds: self.restrictions.cpu_seconds,
            },
        };
        git.run(&self.dir, args, input, MAX_OBJECT_SIZE + 4096).await
    }

    /// Returns the protocols that `git` may use. The list also applies to redirects, which prevents
    /// a downgrade from https to http.
    fn protocols(&self) -> &str {
        match self.file.url.split_once("://") {
            None => "ssh",
            Some(("http", _)) => "http:https",
            Some((scheme, _)) => scheme,
        }
    }

    async fn run_checked(&self, args: &[&str], what: &str) -> Result<ProgramOutput> {
        let output = self.git(args, b"").await?;
        if output.status.success() { Ok(output) } else { Err(self.git_error(what, &output)) }
    }

    fn git_error(&self, what: &str, output: &ProgramOutput) -> Error {
        let (url, revision) = (&self.file.url, &self.file.revision);
        let why = output.why();
        let ssh = !url.starts_with("http");
        if output.is_denied() {
            let error = Error::new(
                ErrorKind::Denied,
                format!("{what}: authentication required: {url}: {why}"),
            );
            return error.help(match ssh {
                true => "check that `git ls-remote` works with this URL; your SSH agent and ~/.ssh/config are used",
                false => "set the param gitToken to the name of a Secret with a token, or configure a credential helper for git",
            });
        }
        if output.has_no_revision() {
            let message = format!("{what}: {url} has no revision \"{revision}\": {why}");
            return Error::new(ErrorKind::Missing, message)
                .help("use a branch, a tag or a complete commit ID");
        }
        if output.has_no_repository() {
            return Error::new(ErrorKind::Missing, format!("{what}: {url}: {why}"))
                .help("check the URL and your permissions");
        }
        if self.restrictions.memory.is_some() && output.stderr.contains("Out of memory") {
            let mib = MAX_MEMORY >> 20;
            let message = format!(
                "{what}: {url}: git exceeds its memory limit of {mib} MiB; \
                 enable uploadpack.allowFilter on the server, or use `tenon run`"
            );
            return Error::new(ErrorKind::Unusable, message);
        }
        if output.exceeds_cpu_limit {
            let message =
                format!("{what}: {url}: git exceeds its limit of {MAX_CPU_SECONDS} CPU seconds");
            return Error::new(ErrorKind::Unusable, message)
                .help("enable uploadpack.allowFilter on the server, or use `tenon run`");
        }
        let message = format!("{what}: {url}: {why}");
        if output.has_untrusted_certificate() {
            return Error::new(ErrorKind::Unreachable, message)
                .help("to trust a private CA, set SSL_CERT_FILE to the file with its certificate");
        }
        let error = match is_temporary(&output.stderr) {
            true => Error::unreachable(message),
            false => Error::new(ErrorKind::Unreachable, message),
        };
        error.help("check the network connection, or use --offline to run with the version that was fetched before")
    }

    /// Reads the file from the commit. Symbolic links inside the repository are followed.
    async fn read(&self, commit: &str) -> Result<Option<Vec<u8>>> {
        let path = &self.file.path;
        let object = format!("{commit}:{path}\n");
        let output =
            self.git(&["cat-file", "--batch", "--follow-symlinks"], object.as_bytes()).await?;
        let end =
            output.stdout.iter().position(|byte| *byte == b'\n').unwrap_or(output.stdout.len());
        let (head, body) = output.stdout.split_at(end);
        let head = String::from_utf8_lossy(head).into_owned();
        let (before, size) = head.rsplit_once(' ').unwrap_or_default();
        if before.ends_with(" blob") {
            let size: usize = size.parse().unwrap_or(usize::MAX);
            if size > MAX_OBJECT_SIZE || output.too_much {
                return Err(too_large(path));
            }
            let body = body.get(1..=size).map(<[u8]>::to_vec);
            return body.map(Some).ok_or_else(|| self.git_error("error opening file", &output));
        }
        let missing = |message: String| Err(Error::new(ErrorKind::Missing, message));
        if before.ends_with(" tree") {
            return missing(format!("error opening file \"{path}\": it is a directory"));
        }
        if before == "symlink" {
            return missing(format!(
                "path \"{path}\" attempts to escape the repository directory (possible path traversal attack)"
            ));
        }
        let missing_object_errors = ["unadvertised object", "not our ref"];
        if self.is_partial && missing_object_errors.iter().any(|text| output.stderr.contains(text))
        {
            return Ok(None);
        }
        if !output.status.success() && !head.ends_with(" missing") {
            return Err(self.git_error("error opening file", &output));
        }
        missing(format!(
            "error opening file \"{path}\": file does not exist in {} at {}",
            self.file.url, self.file.revision
        ))
    }
}

impl GitConfig {
    /// Restricts `git` for a URL that another user has chosen: it connects only to public addresses
    /// and to the hosts in `inside`, stays on the server, and ignores the machine's credentials.
    /// `home` replaces the home directory.
    pub async fn restrict(&mut self, inside: &AllowedHosts, home: &Path) -> Result<()> {
        let restrictions = Restrictions::new(&self.url, inside, home).await?;
        self.settings.extend(restrictions.settings);
        self.isolated_home = restrictions.home;
        Ok(())
    }
}

impl Restrictions {
    /// Creates restrictions that stop `git` from using the local user's configuration and
    /// credentials, and from following redirects. They also pin the host to the IP addresses
    /// checked here. Git versions before 2.37 ignore the pinning and resolve the host name again.
    async fn new(url: &str, inside: &AllowedHosts, home: &Path) -> Result<Restrictions> {
        let address = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let address = address.ok_or_else(|| {
            let message = format!("the URL {url} must use https or http");
            Error::new(ErrorKind::Denied, message)
        })?;
        if !has_plain_host(url) {
            let message = format!("the URL {url} must begin with http://HOST/ or https://HOST/");
            return Err(Error::new(ErrorKind::Denied, message));
        }
        let found = look_up(&address, inside).await;
        let found = found.map_err(|error| download::Error { help: None, ..error.into() })?;
        let mut settings =
            LOW_MEMORY_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        if !found.is_empty() {
            let (host, port) = (address.host_str(), address.port_or_known_default());
            let (host, port) = (host.unwrap_or_default(), port.unwrap_or_default());
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            let value = format!("{host}:{port}:{}", found.join(","));
            settings.push(("http.curloptResolve".to_owned(), value));
        }
        Ok(Restrictions {
            settings,
            home: Some(home.to_owned()),
            memory: Some(MAX_MEMORY),
            cpu_seconds: Some(MAX_CPU_SECONDS),
        })
    }
}

/// Returns whether an HTTP URL has no special characters before its path. Otherwise, Git and
/// [`Url`] can find different hosts in it, as in `https://a.example\@b.example/`.
fn has_plain_host(url: &str) -> bool {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let server = rest.and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let (user, host) = server.split_once('@').unwrap_or(("", server));
    let is_plain = |text: &str, signs: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    !host.is_empty() && is_plain(host, "-._:[]") && is_plain(user, "-._:~+=%")
}

/// Returns whether Git's error output indicates a brief failure, such as an overloaded server, that
/// is worth retrying soon.
fn is_busy(stderr: &str) -> bool {
    let texts = [
        "error: 429",
        "error: 502",
        "error: 503",
        "error: 504",
        "early EOF",
        "Connection reset",
        "hung up",
    ];
    texts.iter().any(|text| stderr.contains(text))
}

/// Returns whether Git's error output indicates a temporary failure that a later retry may fix,
/// such as a server restart.
fn is_temporary(stderr: &str) -> bool {
    let texts = [
        "error: 5",
        "Connection refused",
        "Failed to connect",
        "Could not connect",
        "Couldn't connect",
        "timed out",
        "Timeout was reached",
        "No route to host",
        "Temporary failure in name resolution",
    ];
    is_busy(stderr) || texts.iter().any(|text| stderr.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_with_an_ambiguous_host_are_recognised() {
        for (url, is_plain) in [
            ("https://a.example/team/app@2.git", true),
            ("http://[2001:db8::1]:3000/app", true),
            ("https://team@a.example/app", true),
            (r"https://a.example\@b.example/app", false),
            ("https:///a.example/app", false),
            ("http:a.example/x://b.example", false),
        ] {
            assert_eq!(has_plain_host(url), is_plain, "{url}");
        }
    }

    #[test]
    fn errors_of_git_show_whether_a_retry_can_help() {
        for (output, passes) in [
            (
                "fatal: unable to access 'http://h/r/': Failed to connect to h port 80 after 0 ms: Couldn't connect to server",
                true,
            ),
            ("fatal: unable to access 'http://h/r/': The requested URL returned error: 500", true),
            ("error: RPC failed; HTTP 503 curl 22 The requested URL returned error: 503", true),
            (
                "fatal: unable to access 'https://h/r/': SSL certificate problem: unable to get local issuer certificate",
                false,
            ),
            ("fatal: protocol error: bad pack header", false),
        ] {
            assert_eq!(is_temporary(output), passes, "{output}");
        }
    }
}
