//! The command `tenon quotas`: manages the quotas of namespaces, and shows their usage over time.

use tenon_engine::plan::quota::QuotaResource;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    GetUsageRequest, ListQuotasRequest, NamespaceUsage, Quota, RemoveQuotaRequest, SetQuotaRequest,
};

use crate::args::{QuotasCommand, QuotasSetArgs};
use crate::output::{format_table, print_output};
use crate::remote::{self, Remote};

/// Executes a subcommand of `tenon quotas`.
pub fn quotas(command: &QuotasCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("quotas"))?;
    remote::with_cluster(server, async |remote| execute(&remote, command).await)
}

async fn execute(remote: &Remote, command: &QuotasCommand) -> Result<Exit, Failure> {
    match command {
        QuotasCommand::Set(args) => {
            let quotas = [remote.client.set_quota(set_request(args)).await?];
            print_output(args.output, &quotas[0], || format_quotas(&quotas))?;
            print_warnings(&quotas);
        }
        QuotasCommand::List(args) => {
            let namespace = args.namespace.clone().unwrap_or_default();
            let quotas = remote.client.list_quotas(ListQuotasRequest { namespace }).await?.quotas;
            print_output(args.output, &quotas, || format_quotas(&quotas))?;
            print_warnings(&quotas);
        }
        QuotasCommand::Usage(args) => {
            let period = if args.weeks.is_some() { "week" } else { "day" };
            let request = GetUsageRequest {
                namespace: args.namespace.clone().unwrap_or_default(),
                period: period.to_owned(),
                count: args.weeks.or(args.days),
            };
            let report = remote.client.get_usage(request).await?;
            print_output(args.output, &report, || format_usage(&report.usage, period))?;
            if report.usage.iter().any(|usage| usage.unmeasured_runs > 0) {
                terminal::wrapped_note(
                    "the time does not include unmeasured runs, which an earlier release has started",
                );
            }
        }
        QuotasCommand::Remove(args) => {
            let (namespace, name) = (args.namespace.clone(), args.name.clone().unwrap_or_default());
            remote.client.remove_quota(RemoveQuotaRequest { namespace, name }).await?;
            terminal::remark(&format!("removed the quota of namespace {}", args.namespace));
        }
    }
    Ok(Exit::Success)
}

fn set_request(args: &QuotasSetArgs) -> SetQuotaRequest {
    // In the API, an empty value removes a limit.
    let quantity = |option: &Option<String>| {
        option.clone().map(|value| if value == "none" { String::new() } else { value })
    };
    let limits = [
        (QuotaResource::Tasks, &args.tasks),
        (QuotaResource::Cpu, &args.cpu),
        (QuotaResource::Memory, &args.memory),
        (QuotaResource::Runs, &args.runs),
        (QuotaResource::Storage, &args.storage),
    ];
    let hard = limits
        .into_iter()
        .filter_map(|(resource, option)| Some((resource.key().to_owned(), quantity(option)?)));
    SetQuotaRequest {
        namespace: args.namespace.clone(),
        name: args.name.clone().unwrap_or_default(),
        hard: hard.collect(),
        default_cpu: quantity(&args.default_cpu),
        default_memory: quantity(&args.default_memory),
    }
}

fn format_quotas(quotas: &[Quota]) -> String {
    if quotas.is_empty() {
        return "there are no quotas; `tenon quotas set` creates one\n".to_owned();
    }
    let mut rows = Vec::new();
    for Quota { namespace, name, limits, .. } in quotas {
        let mut add_row = |cells: [&str; 3]| {
            rows.push([namespace, name, cells[0], cells[1], cells[2]].map(str::to_owned));
        };
        if limits.is_empty() {
            add_row(["-", "no limit is enforced", "-"]);
        }
        for limit in limits {
            let resource = QuotaResource::from_key(&limit.resource);
            let label = resource.map_or(&*limit.resource, |resource| resource.label());
            add_row([label, &limit.summary, &format!("{}%", limit.percent)]);
        }
    }
    format_table(&["NAMESPACE", "NAME", "RESOURCE", "USED", "SHARE"], &rows)
}

fn format_usage(all: &[NamespaceUsage], period: &str) -> String {
    if all.is_empty() {
        return "no run has ended in this period\n".to_owned();
    }
    let row = |usage: &NamespaceUsage| {
        let minutes = usage.agent_ms.map(|millis| format!("{:.2}", millis as f64 / 60_000.0));
        let unmeasured = Some(usage.unmeasured_runs).filter(|count| *count > 0);
        [
            usage.namespace.clone(),
            usage.start.clone(),
            usage.runs.to_string(),
            minutes.unwrap_or_else(|| "unknown".to_owned()),
            unmeasured.map(|count| count.to_string()).unwrap_or_default(),
        ]
    };
    let rows: Vec<[String; 5]> = all.iter().map(row).collect();
    let period = period.to_uppercase();
    format_table(&["NAMESPACE", period.as_str(), "RUNS", "AGENT MINUTES", "UNMEASURED RUNS"], &rows)
}

fn print_warnings(quotas: &[Quota]) {
    let limits = quotas.iter().flat_map(|quota| &quota.limits);
    for limit in limits.filter(|limit| !limit.warning.is_empty()) {
        terminal::remark(&format!("warning: {}", limit.warning));
    }
}
