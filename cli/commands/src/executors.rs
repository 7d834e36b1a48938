//! The command `tenon executors`: lists the programs that execute custom tasks of a cluster.

use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{Executor, ListExecutorsRequest};

use crate::args::ExecutorsCommand;
use crate::output::{format_table, print_output};
use crate::remote;

/// Executes a subcommand of `tenon executors`.
pub fn executors(command: &ExecutorsCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let ExecutorsCommand::List(args) = command;
    let server = server.ok_or_else(|| remote::needs_cluster("executors"))?;
    remote::with_cluster(server, async |remote| {
        let found = remote.client.list_executors(ListExecutorsRequest {}).await?.executors;
        print_output(args.output, &found, || format_executors(&found))?;
        Ok(Exit::Success)
    })
}

fn format_executors(executors: &[Executor]) -> String {
    if executors.is_empty() {
        return "no executor is connected\n".to_owned();
    }
    let row = |executor: &Executor| {
        let kinds = executor.kinds.iter().map(|it| format!("{} {}", it.api_version, it.kind));
        [
            executor.name.clone(),
            format!("{}/{}", executor.calls, executor.parallel),
            kinds.collect::<Vec<_>>().join(", "),
            executor.namespaces.join(","),
            executor.software.clone(),
            executor.connected_at.clone(),
        ]
    };
    let rows: Vec<[String; 6]> = executors.iter().map(row).collect();
    format_table(&["NAME", "CALLS", "KINDS", "NAMESPACES", "SOFTWARE", "SINCE"], &rows)
}
