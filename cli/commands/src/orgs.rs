//! The command `tenon orgs`: manages the connections to organisations on a forge.

use std::time::{Duration, Instant};

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal::{self, wrap_after};
use tenon_proto::control::v1::{
    AddConnectionRequest, Connection, GetConnectionRequest, ListConnectionsRequest,
    RemoveConnectionRequest,
};

use crate::args::{OrgsCommand, OrgsRemoveArgs, OrgsSettings};
use crate::forge_credentials::{read_file, read_secret, read_token};
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};

/// The timeout for a request that can change every repository of a connection.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);
/// The time after which the command no longer waits for the leader to add the repositories.
const MAX_DISCOVERY_WAIT: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Executes a subcommand of `tenon orgs`.
pub fn orgs(command: &OrgsCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("orgs"))?;
    with_cluster(server, async |remote| execute(&remote.client, command).await)
}

async fn execute(client: &Client, command: &OrgsCommand) -> Result<Exit, Failure> {
    match command {
        OrgsCommand::Add(args) => {
            let request = AddConnectionRequest {
                url: args.url.clone(),
                name: args.name.clone().unwrap_or_default(),
                create_webhook: !args.no_webhook,
                ..to_request(&args.settings)?
            };
            save_connection(client, request, &args.settings).await?;
        }
        OrgsCommand::Update(args) => {
            let OrgsSettings { github_app, secret_file, .. } = &args.settings;
            let changes_webhook =
                args.url.is_some() || github_app.app.is_some() || secret_file.is_some();
            let request = AddConnectionRequest {
                url: args.url.clone().unwrap_or_default(),
                name: args.name.clone(),
                must_exist: true,
                create_webhook: args.webhook || changes_webhook,
                unexclude: args.unexclude.clone(),
                unshare: args.unshare.clone(),
                ..to_request(&args.settings)?
            };
            save_connection(client, request, &args.settings).await?;
        }
        OrgsCommand::List(args) => {
            let all = client.list_connections(ListConnectionsRequest {}).await?.connections;
            print_output(args.output, &all, || format_connections(&all))?;
            all.iter().for_each(print_warnings);
        }
        OrgsCommand::Show(args) => {
            let name = args.name.clone();
            let connection = client.get_connection(GetConnectionRequest { name }).await?;
            print_output(args.output, &connection, || format_connection(&connection, ""))?;
            print_warnings(&connection);
        }
        OrgsCommand::Remove(args) => remove_connection(client, args).await?,
    }
    Ok(Exit::Success)
}

fn to_request(settings: &OrgsSettings) -> Result<AddConnectionRequest, Failure> {
    let own = |text: &Option<String>| text.clone().unwrap_or_default();
    let key =
        settings.github_app.app_key_file.as_deref().map(|file| read_file("--app-key-file", file));
    let secret = settings.secret_file.as_deref().map(|file| read_secret("--secret-file", file));
    Ok(AddConnectionRequest {
        token: read_token(
            "--token",
            settings.token_file.as_deref(),
            settings.token_env.as_deref(),
        )?,
        run_token: read_token(
            "--run-token",
            settings.run_token_file.as_deref(),
            settings.run_token_env.as_deref(),
        )?,
        token_expires: own(&settings.token_expires),
        app: own(&settings.github_app.app),
        app_key: key.transpose()?,
        secret: secret.transpose()?,
        namespace: own(&settings.namespace),
        select: settings.select.clone(),
        exclude: settings.exclude.clone(),
        share: settings.share.clone(),
        join: settings.join,
        forge: own(&settings.forge),
        api: own(&settings.api),
        poll: own(&settings.poll),
        ..AddConnectionRequest::default()
    })
}

fn show_progress(text: &str) {
    if terminal::stderr_is_live() {
        terminal::show_progress(text);
    }
}

/// Stores a connection, waits for its repositories, and prints the result.
async fn save_connection(
    client: &Client,
    request: AddConnectionRequest,
    settings: &OrgsSettings,
) -> Result<(), Failure> {
    show_progress("checking the credentials");
    let saved = client.with_time(CHANGE_TIMEOUT, CHANGE_TIMEOUT).add_connection(request).await;
    show_progress("");
    let mut saved = saved?;
    let connection = wait_for_discovery(client, saved.connection.take().unwrap_or_default()).await;
    saved.connection = Some(connection.clone());
    print_output(settings.output, &saved, || format_connection(&connection, &saved.secret))?;
    if !saved.joined.is_empty() {
        terminal::wrapped_note(&format!(
            "repositories that have joined: {}; delete their own webhooks and tokens on the forge",
            saved.joined.len()
        ));
    }
    if connection.discovering {
        terminal::wrapped_note(&format!(
            "the cluster still looks for repositories; see `tenon orgs show {}`",
            connection.name
        ));
    }
    print_warnings(&connection);
    if !saved.webhook_instructions.is_empty() {
        terminal::wrapped_note(&saved.webhook_instructions);
    }
    if saved.webhook_error.is_empty() {
        return Ok(());
    }
    let message = format!("the connection was saved, but not its webhook: {}", saved.webhook_error);
    Err(Failure::new(Exit::Environment, message))
}

/// Returns the connection after its listing, or its last known state. An error is not returned,
/// because the caller must still print the secret.
async fn wait_for_discovery(client: &Client, mut connection: Connection) -> Connection {
    let deadline = Instant::now() + MAX_DISCOVERY_WAIT;
    while connection.discovering && Instant::now() < deadline {
        show_progress(&format!("looking for repositories: {}", connection.repositories.len()));
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let name = connection.name.clone();
        let Ok(current) = client.get_connection(GetConnectionRequest { name }).await else { break };
        connection = current;
    }
    show_progress("");
    connection
}

async fn remove_connection(client: &Client, args: &OrgsRemoveArgs) -> Result<(), Failure> {
    let request = RemoveConnectionRequest {
        name: args.name.clone(),
        remove_repositories: args.remove_repositories,
    };
    show_progress("removing the connection");
    let removed = client.with_time(CHANGE_TIMEOUT, CHANGE_TIMEOUT).remove_connection(request).await;
    show_progress("");
    let removed = removed?;
    print_output(args.output, &removed, String::new)?;
    let fate = if args.remove_repositories { "removed" } else { "kept without credentials" };
    terminal::remark(&format!(
        "the connection {} is removed; delete its webhook on the forge\nrepositories {fate}: {}",
        args.name,
        removed.repositories.len()
    ));
    Ok(())
}

/// Prints the warnings of all connections, if the caller may see them.
pub async fn print_all_warnings(client: &Client) {
    if let Ok(all) = client.list_connections(ListConnectionsRequest {}).await {
        all.connections.iter().for_each(print_warnings);
    }
}

fn print_warnings(connection: &Connection) {
    for warning in &connection.warnings {
        terminal::wrapped_note(&format!("connection {}: {warning}", connection.name));
    }
}

fn format_connections(all: &[Connection]) -> String {
    if all.is_empty() {
        return "there are no connections yet: add one with `tenon orgs add URL`\n".to_owned();
    }
    let row = |connection: &Connection| {
        let Connection { name, forge, token_expires, url, repositories, .. } = connection;
        [name, forge, &repositories.len().to_string(), token_expires, url].map(String::clone)
    };
    let heading = ["NAME", "FORGE", "REPOS", "EXPIRES", "URL"];
    format_table(&heading, &all.iter().map(row).collect::<Vec<_>>())
}

fn format_connection(connection: &Connection, secret: &str) -> String {
    let columns = terminal::size().columns;
    let mut text = format!("{}  {}\n", connection.name, connection.url);
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            let start = format!("  {name:<14}");
            text.push_str(&wrap_after(&start, value, start.len(), columns));
        }
    };
    line("forge", &connection.forge);
    line("api", &connection.api);
    line("app", &connection.app);
    line("token expires", &connection.token_expires);
    line("run token", if connection.has_run_token { "yes" } else { "" });
    line("namespace", &connection.namespace);
    line("selects", &connection.select.join(", "));
    line("excludes", &connection.excluded.join(", "));
    line("shares", &connection.shared.join(", "));
    line("listed", &format!("every {} s", connection.poll_ms / 1000));
    line("webhook", &connection.webhook);
    line("secret", secret);
    line("repositories", &connection.repositories.len().to_string());
    for skipped in &connection.skipped {
        line("skipped", &format!("{}: {}", skipped.path, skipped.reason));
    }
    text
}
