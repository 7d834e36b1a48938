//! Runs the program `git` with its own configuration, independent of Git variables in the caller's
//! environment.
//!
//! Credentials are only sent to the host of the repository, even after a redirect. They are passed
//! in environment variables, which other users cannot read.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::error::{Error, ErrorKind, Result};
use crate::process;

pub use crate::process::{ProcessLimits, ProgramOutput};

/// A credential helper that returns the credentials from the environment. The names of the variables
/// must not contain `GIT_`, because some versions of git-lfs write such variables to their logs.
const CREDENTIAL_HELPER: &str = r#"!f() { test "$1" = get && printf 'username=%s\npassword=%s\n' "$TENON_LOGIN_USER" "$TENON_LOGIN_PASSWORD"; }; f"#;

/// Environment variables that point `git` at a particular repository. They are unset, so that
/// inherited values do not affect Tenon's own `git` commands.
const REPOSITORY_VARIABLES: [&str; 10] = [
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_OBJECT_DIRECTORY",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_COMMON_DIR",
    "GIT_NAMESPACE",
    "GIT_PREFIX",
    "GIT_SHALLOW_FILE",
    "GIT_CONFIG",
];

/// The error output of a command if a redirect cannot be followed.
const MOVED_ERROR: &str =
    "fatal: the server redirects to another address; use the new URL of the repository\n";

const ACCESS_DENIED_ERRORS: [&str; 7] = [
    "Authentication failed",
    "could not read Username",
    "could not read Password",
    "Permission denied",
    "Host key verification failed",
    "returned error: 401",
    "returned error: 403",
];
const MISSING_REVISION_ERRORS: [&str; 4] =
    ["couldn't find remote ref", "unadvertised object", "invalid refspec", "not our ref"];
const OBJECT_FORMAT_ERRORS: [&str; 2] = ["mismatched algorithms", "repository's object format"];
const MISSING_REPOSITORY_ERRORS: [&str; 4] = [
    "not found",
    "does not exist",
    "does not appear to be a git repository",
    "returned error: 404",
];
/// The messages of curl with OpenSSL and with GnuTLS for an untrusted server certificate.
const CERTIFICATE_ERRORS: [&str; 3] =
    ["SSL certificate problem", "certificate verification failed", "server verification failed"];

/// The commands that make a repository without objects and refs use SHA-256.
pub const SWITCH_TO_SHA256: [[&str; 3]; 2] = [
    ["config", "core.repositoryFormatVersion", "1"],
    ["config", "extensions.objectFormat", "sha256"],
];

/// The configuration of `git` for one repository.
#[derive(Clone, Default)]
pub struct GitConfig {
    /// The URL of the repository.
    pub url: String,
    /// The user name and password for the host of the URL.
    pub login: Option<(String, String)>,
    /// The allowed protocols in the format of `GIT_ALLOW_PROTOCOL`, for example `https:ssh`. They
    /// also apply to redirects.
    pub protocols: String,
    /// Configuration values, which take precedence over all configuration files.
    pub settings: Vec<(String, String)>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// If set, Git gets this home directory, and none of the machine's Git settings or credentials.
    /// Redirects cannot leave the server. `protocols` must only allow HTTP(S), because SSH would
    /// still use the machine's keys.
    pub isolated_home: Option<PathBuf>,
    /// The limits for each process of `git`.
    pub limits: ProcessLimits,
}

impl GitConfig {
    /// Runs a `git` command in a directory. `input` is its standard input, and `largest` is the
    /// maximum size of its output in bytes.
    pub async fn run(
        &self,
        dir: &Path,
        args: &[&str],
        input: &[u8],
        largest: usize,
    ) -> Result<ProgramOutput> {
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        let (git, args) = match self.split_login() {
            Some((url, login)) => {
                GitConfig { login: Some(login), ..self.clone() }.with_url(&url, &args)
            }
            None => (self.clone(), args),
        };
        let mut output = git.run_once(dir, &args, input, largest).await?;
        if !output.has_late_redirect() && !git.has_refused_redirect(&output) {
            return Ok(output);
        }
        let Some(url) = git.find_new_url(dir).await? else {
            if output.has_late_redirect() {
                MOVED_ERROR.clone_into(&mut output.stderr);
            }
            return Ok(output);
        };
        let (git, args) = git.with_url(&url, &args);
        git.run_once(dir, &args, input, largest).await
    }

    pub(crate) async fn run_once(
        &self,
        dir: &Path,
        args: &[String],
        input: &[u8],
        largest: usize,
    ) -> Result<ProgramOutput> {
        let mut command = Command::new("git");
        command.args(args).current_dir(dir);
        REPOSITORY_VARIABLES.iter().for_each(|name| {
            command.env_remove(name);
        });
        let mut settings = self.settings.clone();
        if let Some(home) = &self.isolated_home {
            crate::git_isolation::isolate(&mut command, home);
            settings.push(("http.followRedirects".to_owned(), "false".to_owned()));
        }
        command.env("LC_ALL", "C").env("GIT_TERMINAL_PROMPT", "0");
        command.env("GIT_ALLOW_PROTOCOL", &self.protocols);
        let own_settings = [
            ("gc.auto", "0"),
            ("maintenance.auto", "false"),
            // Do not execute programs that the repository configures.
            ("core.hooksPath", "/dev/null"),
            ("core.fsmonitor", "false"),
        ];
        settings.extend(own_settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
        if let Some((user, password)) = &self.login {
            command
                .env("TENON_LOGIN_USER", user)
                .env("TENON_LOGIN_PASSWORD", password)
                .env("GIT_ASKPASS", "");
            // Use only our credential helper, and only for the host of the URL.
            settings.push(("credential.helper".to_owned(), String::new()));
            settings.push((
                format!("credential.{}.helper", origin(&self.url)),
                CREDENTIAL_HELPER.to_owned(),
            ));
        }
        let count = std::env::var("GIT_CONFIG_COUNT").ok().filter(|_| self.isolated_home.is_none());
        let existing_settings: usize = count.and_then(|count| count.parse().ok()).unwrap_or(0);
        for (at, (key, value)) in settings.iter().enumerate() {
            command.env(format!("GIT_CONFIG_KEY_{}", existing_settings + at), key);
            command.env(format!("GIT_CONFIG_VALUE_{}", existing_settings + at), value);
        }
        command.env("GIT_CONFIG_COUNT", (existing_settings + settings.len()).to_string());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let failed = |error| Error::new(ErrorKind::Unreachable, format!("cannot run git: {error}"));
        let _certificates = self.configure_network(&mut command, dir).await.map_err(failed)?;
        let output = process::run(command, input, largest, self.limits).await;
        output.map_err(|error| failed(error).help("install the program git"))
    }
}

/// The origin of a URL in the form `https://host:port`.
fn origin(url: &str) -> String {
    url::Url::parse(url).map(|url| url.origin().ascii_serialization()).unwrap_or_default()
}

impl ProgramOutput {
    fn has_error(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.stderr.contains(text))
    }

    /// Whether the server requires other credentials or denied access.
    pub fn is_denied(&self) -> bool {
        self.has_error(&ACCESS_DENIED_ERRORS)
    }

    /// Whether the repository does not contain the requested branch, tag or commit.
    pub fn has_no_revision(&self) -> bool {
        self.has_error(&MISSING_REVISION_ERRORS) || self.has_other_object_format()
    }

    /// Whether the server uses another hash function than the local repository.
    pub fn has_other_object_format(&self) -> bool {
        self.has_error(&OBJECT_FORMAT_ERRORS)
    }

    /// Whether the certificate of the server is not trusted.
    pub fn has_untrusted_certificate(&self) -> bool {
        self.has_error(&CERTIFICATE_ERRORS)
    }

    /// Whether the repository does not exist.
    pub fn has_no_repository(&self) -> bool {
        self.has_error(&MISSING_REPOSITORY_ERRORS)
    }
}
