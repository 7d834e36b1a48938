//! Creates the options of the resolvers, which fetch remote references. The options come from the
//! command line, the Secrets in the files, and the user's Docker configuration.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use tenon_images::credentials::{all_credentials, credentials_in};
use tenon_process::exit::{Exit, Failure};
use tenon_resolve::{FindCredentials, Options, ReferenceCache, ResolverSettings, Secrets};

/// The choices of the user about fetching remote references.
pub struct FetchOptions {
    /// Whether only cached copies are used, regardless of their age.
    pub offline: bool,
    /// Whether Tasks that are missing in the files are fetched from Artifact Hub.
    pub fetch_tasks: bool,
    /// The values of `--resolver`, in the form `NAME=COMMAND`.
    pub commands: Vec<String>,
    /// The values of `--resolver-setting`, in the form `NAME=VALUE`.
    pub settings: Vec<String>,
}

/// Creates the options of the resolvers, which fetch remote references.
pub fn options(
    resolvers: &FetchOptions,
    state_dir: &Path,
    secrets: Secrets,
) -> Result<Options, Failure> {
    Ok(Options {
        settings: settings(&resolvers.settings)?,
        secrets,
        commands: parse_pairs("--resolver", "NAME=COMMAND", &resolvers.commands)?,
        offline: resolvers.offline,
        cache: ReferenceCache::new(state_dir),
        login: Some(login(CredentialSources::UserAndRun)),
        of_others: None,
    })
}

/// Parses the values of `--resolver-setting`, which change settings of Tekton's resolvers.
pub fn settings(texts: &[String]) -> Result<ResolverSettings, Failure> {
    let mut settings = ResolverSettings::default();
    for (name, value) in parse_pairs("--resolver-setting", "NAME=VALUE", texts)? {
        settings.set(&name, &value).map_err(|error| {
            let failure = Failure::new(Exit::Usage, format!("--resolver-setting {error}"));
            Failure { hint: error.help, ..failure }
        })?;
    }
    Ok(settings)
}

fn parse_pairs(
    flag: &str,
    form: &str,
    texts: &[String],
) -> Result<BTreeMap<String, String>, Failure> {
    let pair = |text: &String| {
        let pair =
            text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let pair = pair.map(|(name, value)| (name.to_owned(), value.to_owned()));
        pair.ok_or_else(|| {
            Failure::new(Exit::Usage, format!("{flag} {text}: not of the form {form}"))
        })
    };
    texts.iter().map(pair).collect()
}

/// The sources from which resolvers may read credentials for container registries.
#[derive(Clone, Copy)]
pub enum CredentialSources {
    /// Credentials are read from the run's Secrets and from the user's Docker configuration.
    UserAndRun,
    /// Credentials are only read from the Secrets of the run.
    RunOnly,
}

/// Returns a function that finds the credentials for a container registry. Resolvers need them to
/// fetch Tekton bundles.
pub fn login(whose: CredentialSources) -> FindCredentials {
    Arc::new(move |image, configs| {
        Box::pin(async move {
            // Docker's configuration uses the other name of this registry.
            let image = image.replacen("index.docker.io/", "docker.io/", 1);
            let found = match whose {
                CredentialSources::UserAndRun => all_credentials(&image, &configs).await,
                CredentialSources::RunOnly => credentials_in(&image, &configs),
            };
            found.into_iter().next()?.into_login()
        })
    })
}
