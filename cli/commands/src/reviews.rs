//! The command `tenon waiting`, and the subcommands of `tenon repos` that approve pull requests and
//! contributors.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    Contributor, DecidePullRequestRequest, ListContributorsRequest, ListWaitingRequest,
    WaitingItem, WithdrawContributorRequest,
};
use tenon_proto::run_name::{RunName, run_argument};
use tenon_reporter::pretty::escape_controls;

use crate::args::{
    PullRequestArgs, ReposApproveArgs, ReposContributorsArgs, ReposWithdrawArgs, WaitingArgs,
};
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::times::format_time_ago;

/// Executes `tenon waiting`.
pub fn list_waiting(args: &WaitingArgs, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("waiting"))?;
    let request = ListWaitingRequest { namespace: args.namespace.clone().unwrap_or_default() };
    let list =
        with_cluster(server, async |remote| Ok(remote.client.list_waiting(request).await?))?;
    print_output(args.output, &list.items, || match list.items.is_empty() {
        true => "nothing is waiting for a person\n".to_owned(),
        false => list.items.iter().map(format_item).collect::<Vec<_>>().join("\n"),
    })?;
    if list.more {
        terminal::note("the list is incomplete, because too many runs are in progress");
    }
    Ok(Exit::Success)
}

/// Formats a waiting item with the people who can decide, and the command that lets it continue.
fn format_item(item: &WaitingItem) -> String {
    let WaitingItem { namespace, run, run_display_name, task, .. } = item;
    let argument = run_argument(run_display_name, &item.run_id);
    let name = match RunName::parse(run_display_name) {
        Some(name) => name.to_string(),
        None => format!("{namespace}/{run}"),
    };
    let (subject, command) = match &item.pull_request {
        Some(request) => {
            let (repository, number) = (&request.repository, request.number);
            (
                format!("pull request {number} of {repository} by {}", request.author),
                format!("tenon repos approve {repository} {number} {}", request.commit),
            )
        }
        None if task.is_empty() => {
            (format!("pending run {name}"), format!("tenon runs release {argument}"))
        }
        None => (
            format!("task {task} of {name}"),
            format!("tenon runs approve {argument} --task {task}"),
        ),
    };
    let columns = terminal::size().columns;
    let heading = format!("{}  ({})", escape_controls(&subject), format_time_ago(&item.since));
    let mut text = terminal::wrap_after("", &heading, 4, columns);
    let url = item.pull_request.as_ref().map_or("", |request| &request.url);
    let commit = format!("{:.12} {}", item.commit, item.commit_title);
    for (name, value) in [
        ("title", &*item.title),
        ("link", url),
        ("repository", &item.repository),
        ("ref", &item.git_ref),
        ("commit", commit.trim()),
        ("started by", &item.started_by),
        ("expires", &item.expires_at),
        ("approvers", &item.approvers),
        ("warning", &item.warning),
        if item.refusal.is_empty() { ("command", &command) } else { ("note", &item.refusal) },
    ] {
        if !value.is_empty() {
            // A line break would prevent copying the command.
            let columns = if name == "command" { usize::MAX } else { columns };
            let start = format!("  {name:<11}");
            text.push_str(&terminal::wrap_after(
                &start,
                &escape_controls(value),
                start.len(),
                columns,
            ));
        }
    }
    text
}

/// Executes `tenon repos approve`, or `tenon repos reject` if `approval` is `None`.
pub async fn decide_pull_request(
    client: &Client,
    args: &PullRequestArgs,
    approval: Option<&ReposApproveArgs>,
) -> Result<(), Failure> {
    let always = approval.is_some_and(|approval| approval.always);
    let request = DecidePullRequestRequest {
        repository: args.name.clone(),
        number: args.number,
        commit: approval.map(|approval| approval.commit.clone()).unwrap_or_default(),
        approved: approval.is_some(),
        always,
        message: args.message.clone().unwrap_or_default(),
    };
    let decided = client.decide_pull_request(request).await?.pull_request.unwrap_or_default();
    print_output(args.output, &decided, || {
        let verb = if approval.is_some() { "approved" } else { "rejected" };
        let (name, number) = (&args.name, args.number);
        let mut text =
            format!("{verb} pull request {number} of {name} at {:.12}\n", decided.commit);
        if always {
            let author = escape_controls(&decided.author);
            text.push_str(&format!("later pull requests of {author} need no approval\n"));
        }
        text
    })
}

/// Executes `tenon repos contributors`.
pub async fn list_contributors(
    client: &Client,
    args: &ReposContributorsArgs,
) -> Result<(), Failure> {
    let request = ListContributorsRequest { repository: args.name.clone().unwrap_or_default() };
    let all = client.list_contributors(request).await?.contributors;
    print_output(args.output, &all, || {
        if all.is_empty() {
            return terminal::indent_text(
                "there are no approved contributors: approve one with `tenon repos approve --always`",
                0,
            );
        }
        let row = |it: &Contributor| {
            [&it.repository, &it.name, &it.id, &it.approved_by, &format_time_ago(&it.approved_at)]
                .map(|cell| escape_controls(cell).into_owned())
        };
        let heading = ["REPOSITORY", "CONTRIBUTOR", "USER ID", "APPROVED BY", "APPROVED"];
        format_table(&heading, &all.iter().map(row).collect::<Vec<_>>())
    })
}

/// Executes `tenon repos withdraw`.
pub async fn withdraw_contributor(
    client: &Client,
    args: &ReposWithdrawArgs,
) -> Result<(), Failure> {
    let request =
        WithdrawContributorRequest { repository: args.name.clone(), user: args.user.clone() };
    let Contributor { name, repository, .. } = client.withdraw_contributor(request).await?;
    let name = escape_controls(&name);
    terminal::remark(&format!("pull requests of {name} in {repository} need an approval again"));
    Ok(())
}
