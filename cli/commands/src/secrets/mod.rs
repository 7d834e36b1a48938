//! The command `tenon secrets`: sets, lists and removes the Secrets that a cluster stores.

mod value;

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_protect::upload::SecretFiles;
use tenon_proto::control::v1::{
    LimitSecretRequest, ListSecretsRequest, RemoveSecretRequest, SecretLimits, SecretSummary,
    SetSecretRequest,
};
use tenon_query::fields;

use crate::args::{
    SecretLimitArgs, SecretOwnerArgs, SecretsCommand, SecretsLimitArgs, SecretsListArgs,
    SecretsRemoveArgs, SecretsSetArgs,
};
use crate::codes;
use crate::output::{format_table, print_output};
use crate::remote::{
    NameKind, Purpose, Remote, needs_cluster, resolve_name, warn_about_unused_namespace,
    with_cluster,
};
use crate::times::format_time_ago;

/// Executes a subcommand of `tenon secrets`.
pub fn secrets(
    command: &SecretsCommand,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("secrets"))?;
    match command {
        SecretsCommand::Set(args) => set_secret(args, server, state_dir)?,
        SecretsCommand::Limit(args) => limit_secret(args, server)?,
        SecretsCommand::List(args) => list_secrets(args, server)?,
        SecretsCommand::Remove(args) => remove_secret(args, server)?,
    }
    Ok(Exit::Success)
}

fn set_secret(args: &SecretsSetArgs, server: &str, state_dir: &Path) -> Result<(), Failure> {
    if args.secret.contains('=') || !args.misplaced.is_empty() {
        let message = "the value of a Secret must not be an argument, because other users of this \
                       machine can read command lines";
        return Err(Failure::new(Exit::Usage, message).hint(
            "pass only NAME:KEY, and enter the value at the prompt, or use stdin, --from-file or \
             --from-env",
        ));
    }
    let (name, Some(key)) = split_name_and_key(&args.secret)? else {
        return Err(Failure::new(Exit::Usage, "the key of the Secret is missing")
            .hint("specify the Secret as NAME:KEY, for example deploy:token"));
    };
    fields::secret_name(name).and_then(|()| fields::secret_key(key)).map_err(|fault| {
        Failure::new(Exit::Usage, &fault.0.message).code(fault.code()).hint(&fault.0.hint)
    })?;
    let request = SetSecretRequest {
        namespace: args.owner.namespace.clone().unwrap_or_default(),
        repository: args.owner.repository.clone().unwrap_or_default(),
        name: name.to_owned(),
        key: key.to_owned(),
        value: String::new(),
        value_base64: STANDARD.encode(value::read_value(args)?),
    };
    if let Some(file) = &args.from_file {
        SecretFiles::add_value_file(state_dir, file)?;
    }
    // The cluster refuses an empty value, so the limits must not change in that case.
    let limits = to_limits(&args.limits).filter(|_| !request.value_base64.is_empty());
    let command = format!("tenon secrets set {name}:{key}");
    let secret = store(server, request, limits, "Secret", &command)?;
    print_output(args.output, &secret, || match &*secret.repository {
        "" => format!("stored {name}:{key} for the namespace {}\n", secret.namespace),
        repository => format!("stored {name}:{key} for the repository {repository}\n"),
    })
}

/// Stores a key of a Secret, and warns if the user has named no owner and no repository gets it.
/// The warning calls the Secret `noun`, and suggests `command` with a namespace.
pub(crate) fn store(
    server: &str,
    request: SetSecretRequest,
    limits: Option<SecretLimits>,
    noun: &str,
    command: &str,
) -> Result<SecretSummary, Failure> {
    let has_owner = !request.namespace.is_empty() || !request.repository.is_empty();
    with_cluster(server, async |Remote { client, .. }| {
        let secret = match limits {
            Some(limits) => set_with_limits(&client, request, limits).await?,
            None => client.set_secret(request).await?,
        };
        if !has_owner {
            warn_about_unused_namespace(&client, &secret.namespace, noun, command).await;
        }
        Ok(secret)
    })
}

/// Removes a key of a Secret, or the whole Secret if `key` is empty.
pub(crate) fn remove(
    server: &str,
    owner: &SecretOwnerArgs,
    name: &str,
    key: &str,
) -> Result<(), Failure> {
    with_cluster(server, async |Remote { client, .. }| {
        let namespace = owner.namespace.as_deref();
        let (namespace, name) = match owner.repository {
            Some(_) => (namespace.unwrap_or_default().to_owned(), name.to_owned()),
            None => {
                resolve_name(&client, NameKind::Secret, name, namespace, Purpose::Remove).await?
            }
        };
        let (repository, key) = (owner.repository.clone().unwrap_or_default(), key.to_owned());
        client.remove_secret(RemoveSecretRequest { namespace, repository, name, key }).await?;
        Ok(())
    })
}

/// Sets the limits of a Secret, and then its value. In this order, no run gets the value without the
/// limits, even if the cluster does not support them.
async fn set_with_limits(
    client: &Client,
    request: SetSecretRequest,
    limits: SecretLimits,
) -> Result<SecretSummary, Failure> {
    let SetSecretRequest { namespace, repository, name, .. } = request.clone();
    // This request also checks that the repository belongs to the namespace.
    let list = ListSecretsRequest { namespace, repository: repository.clone() };
    let mut secrets = client.list_secrets(list).await?.secrets.into_iter();
    let previous = secrets.find(|secret| secret.repository == repository && secret.name == name);
    let limit = |limits| LimitSecretRequest {
        repository: repository.clone(),
        name: name.clone(),
        limits: Some(limits),
        create: true,
    };
    client.limit_secret(limit(limits)).await?;
    let error = match client.set_secret(request).await {
        Ok(secret) => return Ok(secret),
        Err(error) => error,
    };
    // After other errors, the value may have been stored, and must keep its new limits.
    match previous.filter(|_| error.code() == codes::TOO_LARGE_OBJECT) {
        Some(previous) => {
            _ = client.limit_secret(limit(previous.limits.unwrap_or_default())).await?;
        }
        None => terminal::wrapped_note(&format!("the Secret {name} already has the new limits")),
    }
    Err(error.into())
}

fn limit_secret(args: &SecretsLimitArgs, server: &str) -> Result<(), Failure> {
    let limits = to_limits(&args.limits).or_else(|| args.none.then(SecretLimits::default));
    if limits.is_none() {
        return Err(Failure::new(Exit::Usage, "no limits are specified")
            .hint("use --branch, --tag or --approver, or remove all limits with --none"));
    }
    let (repository, name) = (args.repository.clone(), args.name.clone());
    let request = LimitSecretRequest { repository, name, limits, create: false };
    let secret =
        with_cluster(server, async |remote| Ok(remote.client.limit_secret(request).await?))?;
    print_output(args.output, &secret, || match describe_limits(&secret) {
        Some(limits) => format!("{} is limited to {limits}\n", secret.name),
        None => format!("{} has no limits\n", secret.name),
    })
}

/// Returns the limits that the options specify, or `None` if they specify none.
pub(crate) fn to_limits(args: &SecretLimitArgs) -> Option<SecretLimits> {
    let limits = SecretLimits {
        branches: args.branch.clone(),
        tags: args.tag.clone(),
        approvers: args.approver.clone(),
    };
    (limits != SecretLimits::default()).then_some(limits)
}

pub(crate) fn describe_limits(secret: &SecretSummary) -> Option<String> {
    let SecretLimits { branches, tags, approvers } = secret.limits.clone()?;
    Some(tenon_intake::SecretLimits { branches, tags, approvers }.to_string())
}

fn list_secrets(args: &SecretsListArgs, server: &str) -> Result<(), Failure> {
    let request = ListSecretsRequest {
        namespace: args.namespace.clone().unwrap_or_default(),
        repository: args.repository.clone().unwrap_or_default(),
    };
    let list =
        with_cluster(server, async |remote| Ok(remote.client.list_secrets(request).await?))?;
    print_output(args.output, &list.secrets, || {
        if list.secrets.is_empty() {
            return "there are no Secrets: set one with `tenon secrets set NAME:KEY`\n".to_owned();
        }
        let row = |it: &SecretSummary| {
            let (created, keys) = (format_time_ago(&it.created_at), it.keys.join(", "));
            [it.namespace.clone(), it.repository.clone(), it.name.clone(), created, keys]
        };
        let heading = ["NAMESPACE", "REPOSITORY", "NAME", "CREATED", "KEYS"];
        let mut text = format_table(&heading, &list.secrets.iter().map(row).collect::<Vec<_>>());
        for secret in &list.secrets {
            let SecretSummary { name, repository, .. } = secret;
            text.extend(
                describe_limits(secret)
                    .map(|limits| format!("{name} of {repository} is limited to {limits}\n")),
            );
        }
        text
    })
}

fn remove_secret(args: &SecretsRemoveArgs, server: &str) -> Result<(), Failure> {
    let (name, key) = split_name_and_key(&args.secret)?;
    remove(server, &args.owner, name, key.unwrap_or_default())?;
    terminal::remark(&format!("removed {}", args.secret));
    Ok(())
}

/// Splits `NAME` or `NAME:KEY`. An empty key is an error, so that an unset shell variable cannot
/// select the whole Secret.
fn split_name_and_key(text: &str) -> Result<(&str, Option<&str>), Failure> {
    match text.split_once(':') {
        None => Ok((text, None)),
        Some((_, "")) => Err(Failure::new(Exit::Usage, "the key after the colon is empty")
            .hint("specify the Secret as NAME:KEY, for example deploy:token")),
        Some((name, key)) => Ok((name, Some(key))),
    }
}
