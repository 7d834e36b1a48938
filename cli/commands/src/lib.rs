//! The commands of `tenon`: each one parses its arguments, calls the crate that does the work, and
//! prints the result.
//!
//! A module is either a command or a part that commands share, such as `remote`, `run_source` and
//! `output`. The shared parts never use a command.
//!
//! stdout only contains the result of a command. Notes and errors go to stderr.

mod age;
mod agent;
mod agent_labels;
mod agents;
pub mod args;
mod artifacts;
mod audit;
mod backend;
mod badges;
mod cache;
mod claims;
pub mod cluster;
pub mod codes;
mod complete;
mod config;
mod coordinators;
mod current_clone;
mod dev;
mod doctor;
mod event_kinds;
mod events;
mod executors;
mod failed_steps;
mod forge_credentials;
#[cfg(test)]
mod format_tests;
mod grants;
mod graph;
mod hosts;
mod id_tokens;
mod images;
mod inspect;
pub mod joining;
mod k3d;
mod kubeconfig;
mod listeners;
mod local_claims;
pub mod log;
mod log_lines;
mod login;
mod logs;
pub mod notify;
mod orgs;
mod other_tools;
pub mod output;
mod pages;
mod people;
mod policy;
mod pools;
mod private_files;
mod project;
mod quotas;
pub mod remote;
mod repos;
mod retention;
mod reviews;
mod run;
mod run_request;
mod run_source;
mod runs;
mod schedules;
mod secrets;
pub mod secrets_key;
mod service_accounts;
mod shell;
mod sinks;
mod started_run;
mod status;
mod step_shell;
mod steps;
mod stored_request;
mod task_names;
mod test_reports;
mod times;
mod trends;
mod trust;
mod usage_errors;

use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser};
use tenon_client::proxy::{DIRECT, ProxySettings};
use tenon_process::exit::{Exit, Failure, print_failure};
use tenon_process::terminal;

use args::{Cli, Command, CommandLineOptions, GuardArgs, RunArgs};

pub use coordinators::CoordinatorCommands;

/// Executes the command that the user has typed, and returns the exit code of the process.
/// `coordinators` contains the commands that need the code of a coordinator.
pub fn main(coordinators: &CoordinatorCommands) -> ExitCode {
    let exit = match execute(coordinators) {
        Ok(exit) => exit,
        Err(failure) => {
            print_failure(&failure);
            failure.exit
        }
    };
    ExitCode::from(exit as u8)
}

fn execute(coordinators: &CoordinatorCommands) -> Result<Exit, Failure> {
    complete::complete_if_requested();
    // `tenon guard` is hidden, because only agents use it.
    let mut arguments = std::env::args_os().skip(1);
    let first = arguments.next();
    if first.as_ref().is_some_and(|first| first == "guard") {
        return agent::guard(GuardArgs::parse_from(std::env::args_os().skip(1)));
    }
    // `tenon image-helper` is hidden, because only the image store uses it.
    if first.as_ref().is_some_and(|first| first == tenon_images::HELPER_COMMAND) {
        std::process::exit(tenon_images::run_helper().into());
    }
    // `tenon native-step` is hidden, because only containers of native steps use it.
    if first.as_ref().is_some_and(|first| first == "native-step")
        && let Some(name) = arguments.next()
    {
        return steps::run_native_step(&name.to_string_lossy());
    }
    let files = config::read_config_files()?;
    let mut all_commands = args::group_commands(Cli::command());
    config::require_trust(&all_commands, &files)?;
    let first = first.unwrap_or_default();
    let mut command = config::configure_subcommand(&mut all_commands, &first, &files)?;
    if first == "run" && arguments.all(|argument| argument != "--help") {
        command = command.mut_subcommand("run", args::summarize_run_help);
    }
    let unread = config::without_reading_files(command.clone()).try_get_matches();
    if let Ok(matches) = &unread {
        config::check_linked_paths(&all_commands, matches, &files)?;
    }
    let matches = match unread.and_then(|_| command.clone().try_get_matches()) {
        Ok(matches) => matches,
        Err(error) => match config::find_invalid_variable(&command, &error) {
            Some(variable) => {
                return Err(usage_errors::parse_failure(&error)
                    .hint(format!("the value comes from the environment variable {variable}")));
            }
            None => return usage_errors::handle_parse_error(command, error),
        },
    };
    let mut cli =
        Cli::from_arg_matches(&matches).map_err(|error| usage_errors::parse_failure(&error))?;
    let state_dir = cli.state_dir.clone().unwrap_or_else(tenon_history::default_state_dir);
    // Containers mount directories inside the state directory, and mounts need absolute paths.
    let state_dir = std::path::absolute(&state_dir).map_err(|error| {
        Failure::new(Exit::Usage, format!("--state-dir {}: {error}", state_dir.display()))
    })?;
    tenon_protect::reject_committed_state(&state_dir)?;
    let server = login::select_server(&cli, &state_dir)?;
    let server = server.as_deref();
    remote::set_access(cli.token.as_deref(), cli.ca.as_deref(), server)?;
    // Coordinators always connect to each other directly.
    let is_coordinator = matches!(cli.command, Command::Coordinator(_));
    ProxySettings::new(if is_coordinator { Some(DIRECT) } else { cli.proxy.as_deref() }).install();
    // Agents and coordinators run for a long time, so that an option without effect could stay
    // unnoticed.
    match &cli.command {
        Command::Agent(_) => usage_errors::warn_about_variables(&command, "agent"),
        Command::Coordinator(_) => usage_errors::warn_about_variables(&command, "coordinator"),
        _ => {}
    }
    if matches!(cli.command, Command::Run(_) | Command::Validate(_)) {
        project::restore_schema();
    }
    if let Command::Run(args) = &mut cli.command {
        args.typed = matches
            .subcommand_matches("run")
            .map(CommandLineOptions::from_matches)
            .unwrap_or_default();
        usage_errors::merge_paths(&mut args.files, &matches)?;
        if server.is_none() {
            config::confine_workspaces(args, &all_commands, &files)?;
        }
    }
    if server.is_some() {
        run::cluster_flags::adapt_command(&mut cli.command, &matches)?;
    }
    match cli.command {
        Command::Run(args) => run::execute_command(*args, server, state_dir),
        Command::Init(args) => project::init(&args),
        Command::Trust(args) => config::execute_trust(&args, &all_commands),
        Command::Validate(mut args) => {
            // Resolver commands from a config file are ignored, because validating untrusted files
            // must not execute their commands.
            let given =
                matches.subcommand_matches("validate").and_then(|it| it.value_source("resolver"));
            if given != Some(ValueSource::CommandLine) {
                args.resolvers.resolver.clear();
            }
            usage_errors::merge_paths(&mut args.files, &matches)?;
            inspect::validate(&args, &state_dir)
        }
        Command::List(mut args) => {
            usage_errors::merge_paths(&mut args.files, &matches)?;
            inspect::list(&args)
        }
        Command::Graph(mut args) => {
            usage_errors::merge_paths(&mut args.files, &matches)?;
            graph::graph(&args)
        }
        Command::Runs(args) => runs::execute_runs(&args.command, server, &state_dir),
        Command::Artifacts(args) => artifacts::execute_artifacts(&args.command, server, &state_dir),
        Command::Status(args) => status::status(&args, server, is_typed(&matches, "server")),
        Command::Logs(args) => {
            logs::execute_logs(&args, server, &state_dir, is_typed(&matches, "run"))
        }
        Command::Tests(args) => {
            test_reports::tests(&*run_source::open(server, &state_dir)?, &args.command)
        }
        Command::Trends(args) => trends::trends(&args, server),
        Command::Badges(args) => badges::badges(&args.command, server),
        Command::Shell(args) => shell::execute_shell(&args, server, &state_dir),
        Command::Events(args) => {
            events::print_events(&*run_source::open(server, &state_dir)?, &args)
        }
        Command::Coordinator(args) => (coordinators.run)(&args, server, &state_dir),
        Command::Agent(args) if args.print_config => {
            terminal::print_data(&config::describe_options(&command, &matches, "agent", &files))
                .map(|_| Exit::Success)
        }
        Command::Agent(args) => agent::agent(&args, server, &state_dir),
        Command::Retention(args) => retention::retention(&args.command, server),
        Command::IdTokens(args) => id_tokens::id_tokens(&args.command, server),
        Command::Agents(args) => agents::agents(&args.command, server),
        Command::Pools(args) => pools::pools(&args.command, server),
        Command::Executors(args) => executors::executors(&args.command, server),
        Command::Claims(args) => claims::claims(&args.command, &state_dir, server),
        Command::Hosts(args) => hosts::hosts(&args.command, server),
        Command::Quotas(args) => quotas::quotas(&args.command, server),
        Command::Sinks(args) => sinks::sinks(&args.command, server),
        Command::Steps(args) => steps::steps(&args.command),
        Command::Cache(args) => cache::cache(&args.command, &state_dir, server),
        Command::Images(args) => images::images(&args.command, &state_dir),
        Command::Repos(args) => repos::repos(&args.command, server).map_err(Failure::wrapped),
        Command::Orgs(args) => orgs::orgs(&args.command, server).map_err(Failure::wrapped),
        Command::Listeners(args) => {
            let mut parse =
                |options: &[String]| parse_run_options(options, server, &mut all_commands, &files);
            listeners::listeners(&args.command, server, state_dir, &mut parse)
        }
        Command::Waiting(args) => reviews::list_waiting(&args, server).map_err(Failure::wrapped),
        Command::ServiceAccounts(args) => {
            service_accounts::execute(&args.command, server).map_err(Failure::wrapped)
        }
        Command::Secrets(args) => {
            secrets::secrets(&args.command, server, &state_dir).map_err(Failure::wrapped)
        }
        Command::Schedules(args) => schedules::schedules(&args.command, server),
        Command::Login(args) => login::login(&args, server, cli.ca.as_deref()),
        Command::Logout(args) => login::logout(&args, server, cli.ca.as_deref()),
        Command::People(args) => people::people(&args.command, server),
        Command::Tokens(args) => trust::tokens(&args.command, server),
        Command::Certificates(args) => trust::certificates(&args.command, server),
        Command::Audit(args) => audit::audit(&args, server),
        Command::Cluster(args) => cluster::cluster(&args.command, server, coordinators),
        Command::Dev(args) => dev::dev(&args.command, &state_dir),
        Command::K3d(args) => k3d::k3d(&args.command, &state_dir),
        Command::Doctor(args) => doctor::doctor(&args, server, &state_dir),
        Command::Schema(args) => project::schema(&args),
        Command::Version(args) => inspect::version(&args),
        Command::Completions(args) => pages::completions(&args),
        Command::Man(args) => pages::man(&all_commands, &args),
        Command::HelpConfig => terminal::print(config::HELP).map(|()| Exit::Success),
    }
}

/// Returns whether an argument of the subcommand is on the command line.
fn is_typed(matches: &clap::ArgMatches, id: &str) -> bool {
    let source = matches.subcommand().and_then(|(_, matches)| matches.value_source(id));
    source == Some(ValueSource::CommandLine)
}

/// Parses options of `tenon run` for another command that executes runs. It selects the files and
/// the runs itself.
fn parse_run_options(
    options: &[String],
    server: Option<&str>,
    all_commands: &mut clap::Command,
    files: &[config::ConfigFile],
) -> Result<RunArgs, Failure> {
    let invalid = |error| usage_errors::parse_failure(&error);
    let command = config::configure_subcommand(all_commands, "run".as_ref(), files)?;
    let words = || ["tenon", "run"].into_iter().chain(options.iter().map(String::as_str));
    let unread = config::without_reading_files(command.clone());
    config::check_linked_paths(
        all_commands,
        &unread.try_get_matches_from(words()).map_err(invalid)?,
        files,
    )?;
    let all_matches = command.try_get_matches_from(words()).map_err(invalid)?;
    let matches = all_matches.subcommand_matches("run").unwrap_or(&all_matches);
    let selecting = [
        "path",
        "file",
        "pipeline",
        "task",
        "watch",
        "event",
        "branch",
        "payload",
        "run",
        "namespace",
    ];
    let global = ["server", "token", "ca", "proxy", "state_dir", "config"];
    let is_typed = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
    if let Some(id) = selecting.into_iter().chain(global).find(is_typed) {
        let option =
            if id == "path" { "a path".to_owned() } else { format!("--{}", id.replace('_', "-")) };
        return Err(Failure::new(Exit::Usage, format!("{option} is not allowed after `--`"))
            .hint("only the options that control how runs execute belong there, e.g. --backend"));
    }
    let args = RunArgs::from_arg_matches(matches).map_err(invalid)?;
    let mut args = RunArgs { typed: CommandLineOptions::from_matches(matches), ..args };
    match server {
        Some(_) => run::cluster_flags::adapt_run(&mut args, matches)?,
        None => config::confine_workspaces(&mut args, all_commands, files)?,
    }
    Ok(args)
}
