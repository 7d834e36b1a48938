//! The second part of `tenon repos add`: lets the cluster check the repository, set up its webhook
//! and start its first run. Prints only to stderr, because scripts read the secret from stdout.

use tenon_client::Client;
use tenon_process::confirmation::confirm;
use tenon_process::exit::Failure;
use tenon_process::terminal;
use tenon_proto::control::v1::{ConnectRepositoryRequest, ConnectRepositoryResponse, Repository};
use tenon_reporter::pretty::wrap;

use super::access::find_problem;
use super::{format_checks, format_deliveries};
use crate::args::{Output, ReposAddArgs};
use crate::started_run::with_server_timeout;

fn is_interactive(args: &ReposAddArgs) -> bool {
    terminal::can_ask() && args.output == Output::Pretty
}

/// Returns whether the command must fail if the cluster cannot access the repository. A script may
/// add a repository before it exists or while its server is down, unless an option needs the server.
pub fn requires_access(args: &ReposAddArgs) -> bool {
    is_interactive(args) || args.webhook || args.start
}

/// Connects a repository that was just added, and describes the result.
pub async fn connect(
    client: &Client,
    name: &str,
    args: &ReposAddArgs,
) -> Result<ConnectRepositoryResponse, Failure> {
    let client = with_server_timeout(client);
    let is_interactive = is_interactive(args);
    let request = ConnectRepositoryRequest {
        name: name.to_owned(),
        create_webhook: args.webhook || is_interactive && !args.no_webhook,
        start_run: args.start,
    };
    let mut response = client.connect_repository(request.clone()).await?;
    let columns = terminal::stderr_wrap_columns();
    let print_paragraph =
        |text: &str| terminal::remark(&format!("\n{}", wrap(text, columns).join("\n")));
    // The pipeline comes first, because it is long enough to scroll the checks off the screen.
    if !response.suggested_pipeline.is_empty() {
        terminal::prompt(&format!("\n{}", response.suggested_pipeline));
        print_paragraph(
            "The repository has no pipeline yet. To use the one above, run `tenon init` in a \
             clone, and push the files that it writes.",
        );
    }
    terminal::prompt(&format!("\n{}", format_checks(&response.checks, columns)));
    if !response.webhook_instructions.is_empty() && find_problem(&response.checks).is_none() {
        print_paragraph(&response.webhook_instructions);
    }
    if response.offers_first_run {
        if !is_interactive {
            terminal::wrapped_note("to start the first run now, repeat the command with --start");
        } else if confirm("\nStart the first run, for the latest commit of the main branch?") {
            let start =
                ConnectRepositoryRequest { create_webhook: false, start_run: true, ..request };
            response.delivery = client.connect_repository(start).await?.delivery;
        }
    }
    if let Some(delivery) = &response.delivery {
        terminal::prompt(&format!(
            "\n{}",
            format_deliveries(std::slice::from_ref(delivery), columns)
        ));
    }
    if let Some(run) = find_started_run(&response) {
        terminal::wrapped_note(&format!("follow the run with `tenon logs --follow {run}`"));
    }
    Ok(response)
}

/// Returns the ID of a run that the request has started.
pub fn find_started_run(response: &ConnectRepositoryResponse) -> Option<&str> {
    let runs = response.delivery.iter().flat_map(|delivery| &delivery.runs);
    runs.map(|entry| entry.run.as_str()).find(|run| !run.is_empty())
}

/// Tells the user what remains to be done about the secret, and about a plain Git server.
pub fn print_notes(
    repository: &Repository,
    args: &ReposAddArgs,
    shows_secret: bool,
    is_set_up: bool,
) {
    let name = &repository.name;
    let has_web_address = !repository.api.is_empty() || repository.url.starts_with("http");
    let is_plain = repository.forge == "git" || repository.forge.is_empty() && !has_web_address;
    if shows_secret && (is_plain || !is_set_up) {
        terminal::wrapped_note(
            "store the secret of the webhook now, because it is not shown again",
        );
    } else if !is_set_up && !is_plain && args.secret_file.is_none() {
        terminal::wrapped_note(
            "if the secret of the webhook is lost, set a new one with --secret-file",
        );
    }
    if is_plain && args.poll.is_none() {
        terminal::wrapped_note(&format!(
            "a plain Git server does not report pushes: install the hook from `tenon repos hook {name}`, or check for new commits more often with --poll 10s"
        ));
    }
}
