//! The command `tenon schedules`: manages runs that a cluster starts at certain times.

use tenon_client::Client;
use tenon_input::pipelines_as_code;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    AddScheduleRequest, GetScheduleRequest, ListSchedulesRequest, ManifestFile,
    PauseScheduleRequest, RemoveScheduleRequest, Schedule, StartScheduleRequest,
};
use tenon_reporter::pretty::escape_controls;

use crate::args::{MissedChoice, OverlapChoice, SchedulesAddArgs, SchedulesCommand};
use crate::output::{format_table, print_output};
use crate::remote::{NameKind, Purpose, needs_cluster, resolve_name, with_cluster};
use crate::started_run::{parse_params, print_started_run, to_branch_ref, with_server_timeout};

/// Executes a subcommand of `tenon schedules`.
pub fn schedules(command: &SchedulesCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("schedules"))?;
    with_cluster(server, async |remote| execute(&remote.client, command).await)
}

async fn execute(client: &Client, command: &SchedulesCommand) -> Result<Exit, Failure> {
    let resolve = async |name: &str, namespace: &Option<String>, purpose| {
        resolve_name(client, NameKind::Schedule, name, namespace.as_deref(), purpose).await
    };
    match command {
        SchedulesCommand::Add(args) => add_schedule(client, args).await?,
        SchedulesCommand::List(args) => {
            let request =
                ListSchedulesRequest { namespace: args.namespace.clone().unwrap_or_default() };
            let all = client.list_schedules(request).await?.schedules;
            print_output(args.output, &all, || format_schedules(&all))?;
        }
        SchedulesCommand::Show(args) => {
            let (namespace, name) = resolve(&args.name, &args.namespace, Purpose::Use).await?;
            let schedule = client.get_schedule(GetScheduleRequest { namespace, name }).await?;
            print_output(args.output, &schedule, || format_schedule(&schedule))?;
        }
        SchedulesCommand::Start(args) => {
            let (namespace, name) = resolve(&args.name, &args.namespace, Purpose::Use).await?;
            let request = StartScheduleRequest { namespace, name };
            print_started_run(
                &with_server_timeout(client).start_schedule(request).await?,
                args.output,
            )?;
        }
        SchedulesCommand::Pause(args) => {
            let (namespace, name) = resolve(&args.name, &args.namespace, Purpose::Use).await?;
            let request = PauseScheduleRequest { namespace, name, resume: false };
            client.pause_schedule(request).await?;
            terminal::remark(&format!("schedule {} is paused until it is resumed", args.name));
        }
        SchedulesCommand::Resume(args) => {
            let (namespace, name) = resolve(&args.name, &args.namespace, Purpose::Use).await?;
            let request = PauseScheduleRequest { namespace, name, resume: true };
            let schedule = client.pause_schedule(request).await?;
            let next = schedule.next_at.unwrap_or_default();
            terminal::remark(&format!("schedule {} starts its next run at {next}", args.name));
        }
        SchedulesCommand::Remove(args) => {
            let (namespace, name) = resolve(&args.name, &args.namespace, Purpose::Remove).await?;
            client.remove_schedule(RemoveScheduleRequest { namespace, name }).await?;
            terminal::remark(&format!("schedule {} is removed", args.name));
        }
    }
    Ok(Exit::Success)
}

async fn add_schedule(client: &Client, args: &SchedulesAddArgs) -> Result<(), Failure> {
    let (mut files, mut origin) = (Vec::new(), String::new());
    if args.repository.is_none() && args.listener.is_none() {
        files = tenon_input::read_sources(&args.file)?;
        origin = pipelines_as_code::describe_origin(&files);
    }
    let request = AddScheduleRequest {
        cron: args.cron.clone(),
        zone: args.zone.clone(),
        name: args.name.clone().unwrap_or_default(),
        namespace: args.namespace.clone().unwrap_or_default(),
        files: files
            .into_iter()
            .map(|file| ManifestFile { name: file.name, text: file.text.to_string() })
            .collect(),
        params: parse_params(&args.param)?,
        overlap: match args.overlap {
            OverlapChoice::Skip => "skip",
            OverlapChoice::Allow => "allow",
            OverlapChoice::Replace => "replace",
        }
        .to_owned(),
        missed: match args.missed {
            MissedChoice::Skip => "skip",
            MissedChoice::Once => "once",
        }
        .to_owned(),
        origin,
        repository: args.repository.clone().unwrap_or_default(),
        git_ref: to_branch_ref(args.branch.as_deref()),
        pipeline: args.pipeline.clone().unwrap_or_default(),
        listener: args.listener.clone().unwrap_or_default(),
        body: args.body.clone().unwrap_or_default(),
        headers: args.header.clone(),
    };
    let schedule = with_server_timeout(client).add_schedule(request).await?;
    print_output(args.output, &schedule, || format_schedule(&schedule))
}

fn format_next_start(it: &Schedule) -> String {
    match &it.next_at {
        _ if it.paused => "paused".to_owned(),
        Some(next) => next.clone(),
        None => "-".to_owned(),
    }
}

fn format_schedules(all: &[Schedule]) -> String {
    if all.is_empty() {
        return "there are no schedules yet\n".to_owned();
    }
    let row = |it: &Schedule| {
        let file = it.file.strip_prefix(".tekton/").unwrap_or(&it.file);
        [
            it.namespace.clone(),
            it.name.clone(),
            it.cron.clone(),
            it.zone.clone(),
            // A cron expression has no seconds.
            format_next_start(it).replace(":00.000Z", "Z"),
            escape_controls(file).into_owned(),
        ]
    };
    let rows: Vec<[String; 6]> = all.iter().map(row).collect();
    let mut text = format_table(&["NAMESPACE", "NAME", "CRON", "ZONE", "NEXT", "SOURCE"], &rows);
    for schedule in all {
        if let Some(problem) = schedule.message.lines().next() {
            let Schedule { namespace, name, .. } = schedule;
            text.push_str(&format!("\n{namespace}/{name}: {}\n", escape_controls(problem)));
        }
    }
    text
}

fn format_schedule(it: &Schedule) -> String {
    let mut text = format!("{}  {}  {}\n", it.name, it.cron, it.zone);
    for (name, value) in [
        ("namespace", &it.namespace),
        ("repository", &it.repository),
        ("branch", &it.git_ref),
        ("pipeline", &it.pipeline),
        ("file", &it.file),
        ("listener", &it.listener),
        ("next", &format_next_start(it)),
        ("overlap", &it.overlap),
        ("missed", &it.missed),
        ("last run", &it.last_run),
        ("last time", &it.message),
    ] {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<11}{}\n", escape_controls(value)));
        }
    }
    text
}
