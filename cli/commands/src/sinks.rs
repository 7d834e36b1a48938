//! The command `tenon sinks`: manages the webhooks, CloudEvents receivers and chats that a cluster
//! notifies about its runs.

use std::collections::BTreeMap;
use std::path::Path;

use clap::ValueEnum as _;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    AddSinkRequest, GetSinkRequest, ListSinksRequest, RemoveSinkRequest, Sink, TestSinkRequest,
};

use crate::args::{SinkChoice, SinksAddArgs, SinksCommand};
use crate::output::{format_table, print_output};
use crate::remote::{self, Remote};

/// Executes a subcommand of `tenon sinks`.
pub fn sinks(command: &SinksCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("sinks"))?;
    remote::with_cluster(server, async |remote| execute(&remote, command).await)
}

async fn execute(remote: &Remote, command: &SinksCommand) -> Result<Exit, Failure> {
    let client = &remote.client;
    match command {
        SinksCommand::Add(args) => {
            let added = client.add_sink(create_request(args)?).await?;
            print_output(args.output, &added, || match added.signing_key.as_str() {
                "" => String::new(),
                key => format!("{key}\n"),
            })?;
            if added.warning.is_empty() {
                terminal::note(&format!("sink {} now receives messages", args.name));
            } else {
                terminal::remark(&format!(
                    "warning: sink {} is stored, but cannot receive messages yet: {}",
                    args.name, added.warning
                ));
            }
            if !added.signing_key.is_empty() {
                terminal::note("store the signing key now, because it is not shown again");
            }
        }
        SinksCommand::List(args) => {
            let sinks = client.list_sinks(ListSinksRequest {}).await?.sinks;
            print_output(args.output, &sinks, || format_sinks(&sinks))?;
        }
        SinksCommand::Show(args) => {
            let sink = client.get_sink(GetSinkRequest { name: args.name.clone() }).await?;
            print_output(args.output, &sink, || format_sink(&sink))?;
        }
        SinksCommand::Test(args) => {
            let tested = client.test_sink(TestSinkRequest { name: args.name.clone() }).await?;
            if !tested.taken {
                let message = format!(
                    "sink {} has not accepted the test message: {}",
                    args.name, tested.because
                );
                return Err(Failure::new(Exit::Environment, message));
            }
            terminal::remark(&format!("sink {} has accepted the test message", args.name));
        }
        SinksCommand::Remove(args) => {
            client.remove_sink(RemoveSinkRequest { name: args.name.clone() }).await?;
            terminal::remark(&format!("sink {} is removed", args.name));
        }
    }
    Ok(Exit::Success)
}

fn create_request(args: &SinksAddArgs) -> Result<AddSinkRequest, Failure> {
    let format = args.to.to_possible_value();
    let is_plain =
        matches!(args.to, SinkChoice::Webhook | SinkChoice::Cloudevents | SinkChoice::Matrix);
    let url = match args.url.contains("://") {
        true if is_plain => args.url.clone(),
        true => {
            let message = "--url: the webhook URL of a chat is a secret, and other users of this \
                           machine can read the command line";
            return Err(Failure::new(Exit::Usage, message)
                .hint("read the address from a file or an environment variable: --url @FILE or --url NAME"));
        }
        false => read_secret("--url", Some(&args.url))?,
    };
    let label = |label: &String| {
        let pair = label.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        pair.ok_or_else(|| {
            Failure::new(Exit::Usage, format!("--label {label}: not of the form KEY=VALUE"))
        })
    };
    Ok(AddSinkRequest {
        name: args.name.clone(),
        format: format.map(|format| format.get_name().to_owned()).unwrap_or_default(),
        url,
        signing_key: read_secret("--signing-key", args.signing_key.as_deref())?,
        token: read_secret("--bearer", args.bearer.as_deref())?,
        room: args.room.clone().unwrap_or_default(),
        structured: args.structured,
        link: args.link.clone().unwrap_or_default(),
        kinds: args.event.clone(),
        namespaces: args.namespace.clone(),
        labels: args.label.iter().map(label).collect::<Result<BTreeMap<_, _>, _>>()?,
        outcomes: args.outcome.clone(),
        branches: args.branch.clone(),
    })
}

/// Reads a secret that the user has not typed directly. `place` is the name of an environment
/// variable, or `@` and the path of a file.
fn read_secret(flag: &str, place: Option<&str>) -> Result<String, Failure> {
    let text = match place.map(|place| (place, place.strip_prefix('@'))) {
        None => return Ok(String::new()),
        Some((_, Some(path))) => tenon_input::read_text(Path::new(&tenon_input::expand_home(path)))
            .map_err(|error| {
                Failure::new(Exit::Usage, format!("{flag}: cannot read {path}: {error}"))
            })?,
        // The text may be the secret itself, typed by mistake. The message must not repeat it.
        Some((name, None)) => std::env::var(name).map_err(|_| {
            Failure::new(
                Exit::Usage,
                format!("{flag}: there is no environment variable of that name"),
            )
            .hint(format!(
                "{flag} expects the name of an environment variable or @FILE, not the value itself"
            ))
        })?,
    };
    Ok(text.trim().to_owned())
}

fn format_sinks(sinks: &[Sink]) -> String {
    if sinks.is_empty() {
        return "there are no sinks yet\n".to_owned();
    }
    let rows: Vec<[String; 5]> = sinks
        .iter()
        .map(|sink| {
            let sent = if sink.sent_at.is_empty() { "-" } else { &sink.sent_at };
            [&sink.name, &sink.format, &sink.server, &sink.state, sent].map(str::to_owned)
        })
        .collect();
    format_table(&["NAME", "FORMAT", "SERVER", "STATE", "SENT"], &rows)
}

fn format_sink(sink: &Sink) -> String {
    let mut text = format!("{}  {}\n", sink.name, sink.state);
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<11}{value}\n"));
        }
    };
    line("because", &sink.because);
    line("since", &sink.since);
    line("format", &sink.format);
    line("server", &sink.server);
    line("signed", if sink.signed { "yes" } else { "" });
    line("link", &sink.link);
    line("events", &sink.kinds.join(", "));
    line("outcomes", &sink.outcomes.join(", "));
    line("branches", &sink.branches.join(", "));
    line("namespaces", &sink.namespaces.join(", "));
    for (key, value) in &sink.labels {
        line("label", &format!("{key}={value}"));
    }
    line("sent", &sink.sent_at);
    let number = |number: u64| if number == 0 { String::new() } else { number.to_string() };
    line("behind", &number(sink.behind));
    line("lost", &number(sink.lost));
    line("rejected", &number(sink.rejected));
    if sink.state == "off" {
        text.push_str("This sink is off. To use it again, add it again with `tenon sinks add`.\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    fn asked(line: &str) -> Result<AddSinkRequest, Failure> {
        let words = ["tenon", "sinks", "add", "x"].into_iter().chain(line.split(' '));
        let Command::Sinks(args) = Cli::try_parse_from(words).unwrap().command else {
            unreachable!()
        };
        let SinksCommand::Add(args) = args.command else { unreachable!() };
        create_request(&args)
    }

    #[test]
    fn secrets_are_read_from_files_or_variables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "https://hooks.example.com/T0/secret\n").unwrap();
        let path = file.path().display();
        let chat = asked(&format!("--to slack --url @{path}")).unwrap();
        assert_eq!((&*chat.format, &*chat.url), ("slack", "https://hooks.example.com/T0/secret"));
        let hook =
            asked("--url https://example.com/hook -l team=web --event run-end,task-end").unwrap();
        assert_eq!((hook.labels["team"].as_str(), hook.kinds.len()), ("web", 2));
        for wrong in [
            "--to slack --url https://hooks.example.com/hunter2",
            "--to slack --url hunter2",
            "--url https://example.com/ --bearer hunter2",
            "--url https://example.com/ --signing-key @/no/such/file",
            "--url https://example.com/ -l team",
        ] {
            let failure = asked(wrong).unwrap_err();
            assert_eq!(failure.exit, Exit::Usage, "{wrong}");
            assert!(!failure.message.contains("hunter2"), "{}", failure.message);
        }
    }
}
