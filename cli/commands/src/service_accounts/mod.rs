//! The command `tenon service-accounts`: stores, lists and removes the Secrets that connect
//! ServiceAccounts to Kubernetes clusters.

mod kubeconfig;

use serde_json::{Value, json};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{ListSecretsRequest, SecretSummary, SetSecretRequest};
use tenon_query::fields;
use tenon_tekton::connection::{CONNECTION_KEY, account_name, secret_name};

use crate::args::{
    ServiceAccountsCommand, ServiceAccountsConnectArgs, ServiceAccountsDisconnectArgs,
    ServiceAccountsListArgs,
};
use crate::codes;
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::secrets::{self, describe_limits, to_limits};
use crate::times::format_time_ago;

/// Executes a subcommand of `tenon service-accounts`.
pub fn execute(command: &ServiceAccountsCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("service-accounts"))?;
    match command {
        ServiceAccountsCommand::Connect(args) => connect(args, server)?,
        ServiceAccountsCommand::List(args) => list(args, server)?,
        ServiceAccountsCommand::Disconnect(args) => disconnect(args, server)?,
    }
    Ok(Exit::Success)
}

fn connect(args: &ServiceAccountsConnectArgs, server: &str) -> Result<(), Failure> {
    let name = to_secret_name(&args.name)?;
    let context = kubeconfig::read(&args.kubeconfig, args.context.as_deref(), terminal::now())?;
    let request = SetSecretRequest {
        namespace: args.owner.namespace.clone().unwrap_or_default(),
        repository: args.owner.repository.clone().unwrap_or_default(),
        name,
        key: CONNECTION_KEY.to_owned(),
        value: json!(context.connection).to_string(),
        value_base64: String::new(),
    };
    let command = format!("tenon service-accounts connect {} --kubeconfig FILE", args.name);
    let secret = secrets::store(server, request, to_limits(&args.limits), "connection", &command)?;
    for warning in &context.warnings {
        terminal::wrapped_note(&format!("warning: {warning}"));
    }
    print_output(args.output, &to_json(&secret), || {
        let owner = match &*secret.repository {
            "" => format!("the namespace {}", secret.namespace),
            repository => format!("the repository {repository}"),
        };
        format!("connected {} of {owner} to {}\n", args.name, context.server)
    })
}

fn list(args: &ServiceAccountsListArgs, server: &str) -> Result<(), Failure> {
    let request = ListSecretsRequest {
        namespace: args.namespace.clone().unwrap_or_default(),
        repository: args.repository.clone().unwrap_or_default(),
    };
    let mut secrets =
        with_cluster(server, async |remote| Ok(remote.client.list_secrets(request).await?))?
            .secrets;
    secrets.retain(|secret| account_name(&secret.name).is_some());
    print_output(args.output, &secrets.iter().map(to_json).collect::<Vec<_>>(), || {
        if secrets.is_empty() {
            return "no ServiceAccount is connected: use `tenon service-accounts connect`\n".into();
        }
        let row = |secret: &SecretSummary| {
            [
                secret.namespace.clone(),
                secret.repository.clone(),
                account_name(&secret.name).unwrap_or_default().to_owned(),
                format_time_ago(&secret.created_at),
                describe_limits(secret).unwrap_or_default(),
            ]
        };
        let heading = ["NAMESPACE", "REPOSITORY", "NAME", "CREATED", "LIMITS"];
        format_table(&heading, &secrets.iter().map(row).collect::<Vec<_>>())
    })
}

fn disconnect(args: &ServiceAccountsDisconnectArgs, server: &str) -> Result<(), Failure> {
    secrets::remove(server, &args.owner, &to_secret_name(&args.name)?, "").map_err(|failure| {
        if failure.code.as_deref() != Some(codes::NOT_FOUND_SECRET) {
            return failure;
        }
        let message = format!("the ServiceAccount {} is not connected", args.name);
        Failure::new(Exit::Usage, message).code(codes::NOT_FOUND_SECRET).hint(
            "`tenon service-accounts list` shows the namespace and the repository of each connection",
        )
    })?;
    print_output(args.output, &json!({"name": args.name}), || {
        format!("disconnected {}\n", args.name)
    })
}

/// Checks the name of a ServiceAccount, and returns the name of the Secret with its connection.
fn to_secret_name(account: &str) -> Result<String, Failure> {
    let name = secret_name(account);
    fields::secret_name(account).and_then(|()| fields::secret_name(&name)).map_err(|fault| {
        Failure::new(Exit::Usage, format!("{account:?} is not a valid name of a ServiceAccount"))
            .code(fault.code())
            .hint(&fault.0.hint)
    })?;
    Ok(name)
}

fn to_json(secret: &SecretSummary) -> Value {
    json!({
        "namespace": secret.namespace,
        "repository": secret.repository,
        "name": account_name(&secret.name),
        "secret": secret.name,
        "createdAt": secret.created_at,
        "limits": secret.limits,
    })
}
