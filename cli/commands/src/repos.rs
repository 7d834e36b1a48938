//! The command `tenon repos`: manages the Git repositories whose pushes and pull requests start
//! runs on a cluster.

mod access;
mod connect;
mod start;

use serde::Serialize;
use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal::{self, wrap_after};
use tenon_proto::control::v1::{
    AddRepositoryRequest, ConnectRepositoryResponse, Delivery, GetRepositoryRequest,
    ListDeliveriesRequest, ListRepositoriesRequest, RemoveRepositoryRequest, RepeatDeliveryRequest,
    Repository, RepositoryCheck, TestRepositoryRequest,
};
use tenon_reporter::pretty::escape_controls;

use crate::args::{Output, ReposAddArgs, ReposCommand, ReposDeliveriesArgs};
use crate::forge_credentials::{read_file, read_secret, read_token};
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::started_run::{parse_params, with_server_timeout};
use crate::times::format_time_ago;
use crate::{codes, reviews};

/// The output of `tenon repos add` for programs.
#[derive(Serialize)]
struct AddReport<'a> {
    repository: &'a Repository,
    secret: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<&'a ConnectRepositoryResponse>,
}

/// Executes a subcommand of `tenon repos`.
pub fn repos(command: &ReposCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("repos"))?;
    with_cluster(server, async |remote| execute(&remote.client, command).await)
}

async fn execute(client: &Client, command: &ReposCommand) -> Result<Exit, Failure> {
    match command {
        ReposCommand::Add(args) => add_repository(client, args).await?,
        ReposCommand::List(args) => {
            let namespace = args.namespace.clone().unwrap_or_default();
            let all = client.list_repositories(ListRepositoriesRequest { namespace }).await?;
            print_output(args.output, &all.repositories, || {
                format_repositories(&all.repositories)
            })?;
            if all.repositories.iter().any(|repository| !repository.connection.is_empty()) {
                crate::orgs::print_all_warnings(client).await;
            }
        }
        ReposCommand::Show(args) => {
            let name = args.name.clone();
            let repository = client.get_repository(GetRepositoryRequest { name }).await?;
            print_output(args.output, &repository, || format_repository(&repository))?;
        }
        ReposCommand::Test(args) => {
            let name = args.name.clone();
            let client = with_server_timeout(client);
            let checks = client.test_repository(TestRepositoryRequest { name }).await?.checks;
            print_output(args.output, &checks, || {
                format_checks(&checks, terminal::size().columns)
            })?;
            if checks.iter().any(|it| !it.good) {
                return Ok(Exit::Environment);
            }
        }
        ReposCommand::Start(args) => start::start_pipeline(client, args).await?,
        ReposCommand::Hook(args) => {
            let name = args.name.clone();
            let repository = client.get_repository(GetRepositoryRequest { name }).await?;
            terminal::print_data(&create_hook(&repository))?;
            terminal::wrapped_note(
                "save this script as hooks/post-receive of the repository on its server, make it executable, and write the webhook's secret to hooks/tenon-secret",
            );
        }
        ReposCommand::Deliveries(args) => show_deliveries(client, args).await?,
        ReposCommand::Approve(args) => {
            reviews::decide_pull_request(client, &args.request, Some(args)).await?;
        }
        ReposCommand::Reject(args) => {
            reviews::decide_pull_request(client, &args.request, None).await?;
        }
        ReposCommand::Contributors(args) => reviews::list_contributors(client, args).await?,
        ReposCommand::Withdraw(args) => reviews::withdraw_contributor(client, args).await?,
        ReposCommand::Remove(args) => {
            let name = args.name.clone();
            client.remove_repository(RemoveRepositoryRequest { name }).await?;
            terminal::remark(&format!(
                "repository {} no longer starts runs, and its Secrets are deleted\n\
                 delete its webhook on the forge, and its badges with `tenon badges`",
                args.name
            ));
        }
    }
    Ok(Exit::Success)
}

async fn add_repository(client: &Client, args: &ReposAddArgs) -> Result<(), Failure> {
    let own = |text: &Option<String>| text.clone().unwrap_or_default();
    let token = read_token("--token", args.token_file.as_deref(), args.token_env.as_deref())?;
    let fork_token = read_token(
        "--fork-token",
        args.fork_token_file.as_deref(),
        args.fork_token_env.as_deref(),
    )?;
    let request = AddRepositoryRequest {
        url: args.url.clone(),
        name: own(&args.name),
        namespace: own(&args.namespace),
        token,
        fork_token,
        allow_fork_secrets: args.allow_fork_secret.clone(),
        deny_fork_secrets: args.deny_fork_secret.clone(),
        run_permissions: args.run_permission.clone(),
        secret: args
            .secret_file
            .as_deref()
            .map(|file| read_secret("--secret-file", file))
            .transpose()?,
        forge: own(&args.forge),
        api: own(&args.api),
        poll: own(&args.poll),
        status_name: own(&args.status_name),
        params: parse_params(&args.param)?,
        public: (args.public || args.private).then_some(args.public),
        app: own(&args.github_app.app),
        app_key: args
            .github_app
            .app_key_file
            .as_deref()
            .map(|file| read_file("--app-key-file", file))
            .transpose()?,
        require_access: connect::requires_access(args),
        require_credentials: true,
        change_url: args.change_url,
    };
    let known = match args.namespace.is_some() || !args.deny_fork_secret.is_empty() {
        true => client.list_repositories(ListRepositoriesRequest::default()).await?.repositories,
        false => Vec::new(),
    };
    let added = access::add_accessible_repository(client, request).await?;
    let repository = added.repository.clone().unwrap_or_default();
    if args.output == Output::Pretty {
        let mut text = format_repository(&repository);
        if !added.secret.is_empty() {
            text.push_str(&format!("  {:<11}{}\n", "secret", added.secret));
        }
        terminal::print(&text)?;
    }
    if let Some(before) = known.iter().find(|known| known.name == repository.name) {
        print_update_notes(before, &repository, args);
    }
    let connected = connect::connect(client, &repository.name, args).await;
    let connection = connected.as_ref().ok();
    let repository = connection.and_then(|done| done.repository.clone()).unwrap_or(repository);
    let is_set_up = connection.is_some_and(|done| done.webhook_instructions.is_empty());
    connect::print_notes(&repository, args, !added.secret.is_empty(), is_set_up);
    let problem = connection.and_then(|done| access::find_problem(&done.checks));
    let problem = problem.map(|why| format!("the repository was added, but does not work: {why}"));
    let report = AddReport { repository: &repository, secret: &added.secret, connection };
    print_output(args.output, &report, String::new)?;
    if let Some(problem) = problem {
        if connect::requires_access(args) {
            return Err(
                Failure::new(Exit::Environment, problem).code(codes::UNAVAILABLE_REPOSITORY)
            );
        }
        terminal::wrapped_note(&problem);
    }
    match connected {
        Ok(connection) if args.start && connect::find_started_run(&connection).is_none() => {
            Err(Failure::new(Exit::Environment, "the repository was added, but no run has started"))
        }
        Ok(_) => Ok(()),
        Err(failure) if args.webhook || args.start => Err(failure),
        Err(failure) => {
            terminal::wrapped_note(&format!(
                "the repository was added, but not connected: {}; check it with `tenon repos test {}`",
                failure.message, repository.name
            ));
            Ok(())
        }
    }
}

/// Prints a note if a repository has changed its namespace, or if denying a Secret had no effect.
fn print_update_notes(before: &Repository, after: &Repository, args: &ReposAddArgs) {
    if before.namespace != after.namespace {
        terminal::wrapped_note(&format!(
            "the repository has moved from the namespace {}, where its runs, badges, claims and \
             caches stay; its approvals, --public and the rights of its forks were reset",
            before.namespace
        ));
    }
    if after.fork_secrets.is_empty() {
        return;
    }
    let allowed = [&before.fork_secrets[..], &args.allow_fork_secret].concat();
    for name in args.deny_fork_secret.iter().filter(|name| !allowed.contains(name)) {
        terminal::wrapped_note(&format!(
            "--deny-fork-secret {name:?} matches no allowed name; forks still get {}",
            after.fork_secrets.join(", ")
        ));
    }
}

async fn show_deliveries(client: &Client, args: &ReposDeliveriesArgs) -> Result<(), Failure> {
    let repository = args.name.clone().unwrap_or_default();
    if let Some(id) = &args.again {
        let request = RepeatDeliveryRequest { id: id.clone(), repository };
        let delivery = client.repeat_delivery(request).await?;
        return print_output(args.output, &delivery, || {
            format!("processing {} again\n", delivery.what)
        });
    }
    let all = client.list_deliveries(ListDeliveriesRequest { repository }).await?.deliveries;
    print_output(args.output, &all, || format_deliveries(&all, terminal::size().columns))
}

/// Formats the results of the checks of a repository, followed by the commands that fix problems.
/// The messages say what to do, so they are wrapped at `columns` instead of being cut.
fn format_checks(checks: &[RepositoryCheck], columns: usize) -> String {
    let row = |what: &str, state: &str, message: &str| {
        let start = format!("{what:<10}{state:<9}");
        wrap_after(&start, &message.replace('\n', " "), start.len(), columns)
    };
    let mut text = row("WHAT", "STATE", "FOUND");
    for check in checks {
        let state = match (check.good, check.unchecked) {
            (false, _) => "failed",
            (true, true) => "unknown",
            (true, false) => "ok",
        };
        text.push_str(&row(&check.what, state, &check.message));
    }
    let mut commands = checks.iter().filter(|it| !it.command.is_empty()).peekable();
    if commands.peek().is_some() {
        text.push_str("\nTo fix the problems, run:\n");
    }
    for check in commands {
        text.push_str(&format!("  {}\n", check.command));
    }
    text
}

fn format_repositories(all: &[Repository]) -> String {
    if all.is_empty() {
        return "there are no repositories yet: add one with `tenon repos add URL`\n".to_owned();
    }
    // The table omits a column without values.
    let private = if all.iter().any(|repository| repository.public) { "no" } else { "" };
    let row = |repository: &Repository| {
        let Repository { name, namespace, forge, url, public, .. } = repository;
        [&**name, namespace, forge, if *public { "yes" } else { private }, url].map(str::to_owned)
    };
    let heading = ["NAME", "NAMESPACE", "FORGE", "PUBLIC", "URL"];
    format_table(&heading, &all.iter().map(row).collect::<Vec<_>>())
}

fn format_repository(it: &Repository) -> String {
    let mut text = format!("{}  {}\n", it.name, it.url);
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<11}{value}\n"));
        }
    };
    line("namespace", &it.namespace);
    line("connection", &it.connection);
    line("forge", &it.forge);
    line("api", &it.api);
    match it.app.is_empty() {
        true => line("token", if it.has_token { "yes" } else { "no" }),
        false => line("app", &it.app),
    }
    line("runs get", &it.run_permissions.join(", "));
    line("fork token", if it.has_fork_token { "yes" } else { "" });
    line("forks get", &it.fork_secrets.join(", "));
    line("public", if it.public { "anybody can read the runs and logs" } else { "" });
    if it.poll_ms > 0 {
        line("polled", &format!("every {} s", it.poll_ms / 1000));
    }
    line("webhook", &it.webhook);
    text
}

/// Formats a list of webhook deliveries, each followed by the results of the runs it triggered.
pub fn format_deliveries(all: &[Delivery], columns: usize) -> String {
    if all.is_empty() {
        return "there are no deliveries yet: push a commit, or run `tenon repos test NAME`\n"
            .to_owned();
    }
    // Further lines of a message are indented more, so that text from a pull request cannot look
    // like another delivery or run.
    let format_detail = |message: &str| wrap_after("  ", message.trim_end(), 4, columns);
    let mut text = String::new();
    for it in all {
        let short: String = it.id.chars().take(13).collect();
        // A terminal has no room for the complete time.
        let time = if columns == usize::MAX {
            it.received_at.clone()
        } else {
            format_time_ago(&it.received_at)
        };
        let subject = format!("{}  {}  {}", it.repository, escape_controls(&it.what), it.state);
        // The delivery of a listener has no repository.
        let subject = subject.trim_start();
        text.push_str(&wrap_after(&format!("{time}  {short}  "), subject, 4, columns));
        if it.missed {
            text.push_str(&format_detail(
                "no webhook has reported this push: see the webhook's page on the forge for the reason",
            ));
        }
        if !it.message.is_empty() {
            text.push_str(&format_detail(&it.message));
        }
        for run in &it.runs {
            let state = match (run.run.is_empty(), run.failed) {
                (_, true) => "failed: ".to_owned(),
                (false, _) => format!("run {} ", run.run),
                (true, _) => String::new(),
            };
            let name = escape_controls(&run.name);
            let result = format!("{state}{}", run.message);
            text.push_str(&wrap_after(&format!("  {name}  "), result.trim_end(), 4, columns));
        }
        // All runs often have the same error, which is only printed once.
        let mut refused: Vec<_> = it.statuses.iter().filter(|it| !it.message.is_empty()).collect();
        refused.dedup_by(|one, other| one.message == other.message);
        for status in refused {
            text.push_str(&format_detail(&format!(
                "the forge has rejected the commit status {}: {}",
                status.name, status.message
            )));
        }
    }
    text
}

/// Returns the script of a Git hook that notifies the cluster of each push. It delays the user's
/// `git push` by at most two seconds.
fn create_hook(repository: &Repository) -> String {
    let Repository { name, webhook, .. } = repository;
    format!(
        r#"#!/bin/sh
# Notifies Tenon of pushes to {name}. The file tenon-secret next to this script contains the secret of the webhook.
secret="$(dirname "$0")/tenon-secret"
answer=$(curl --silent --show-error --output /dev/null --write-out '%{{http_code}}' --max-time 2 \
    --config /dev/fd/3 --data-binary @- '{webhook}' 3<<CONFIG
header = "Content-Type: text/plain"
header = "X-Tenon-Event: post-receive"
header = "X-Tenon-Token: $(cat "$secret")"
CONFIG
)
case $answer in
2*) ;;
404) echo "Tenon was not notified of this push: $secret does not contain the secret from 'tenon repos add'" >&2 ;;
000) echo 'Tenon was not notified of this push: the cluster is not reachable' >&2 ;;
*) echo "Tenon was not notified of this push: {webhook} responded with status $answer" >&2 ;;
esac
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_messages_of_checks_stay_in_their_column() {
        let message = "the token cannot set commit statuses".to_owned();
        let checks =
            [RepositoryCheck { what: "forge".to_owned(), message, ..RepositoryCheck::default() }];
        let wrapped = format_checks(&checks, 40);
        assert_eq!(
            wrapped.lines().skip(1).collect::<Vec<_>>(),
            ["forge     failed   the token cannot set", "                   commit statuses"]
        );
        assert_eq!(format_checks(&checks, usize::MAX).lines().count(), 2);
    }

    #[test]
    fn deliveries_fit_the_terminal_and_indent_further_lines() {
        let message = format!("{}\nci  run 1", "a long reason ".repeat(10));
        let what = format!("push to {}", "x".repeat(60));
        let deliveries = [Delivery { what, message, missed: true, ..Delivery::default() }];
        let text = format_deliveries(&deliveries, 80);
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
        assert!(text.ends_with("\n    ci  run 1\n"), "{text}");
        assert_eq!(format_deliveries(&deliveries, usize::MAX).lines().count(), 4);
    }

    #[test]
    fn the_list_shows_which_repositories_are_public() {
        let repository = |public| Repository { public, ..Repository::default() };
        assert!(!format_repositories(&[repository(false)]).contains("PUBLIC"));
        let text = format_repositories(&[repository(false), repository(true)]);
        assert!(text.contains("PUBLIC") && text.ends_with("\nno\nyes\n"), "{text}");
    }
}
