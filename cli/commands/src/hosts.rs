//! The command `tenon hosts`: manages the lists of hosts that operators set.

use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    HostList, ListHostListsRequest, RemoveHostListRequest, SetHostListRequest,
};

use crate::args::{HostListSelector, HostsCommand};
use crate::output::{format_table, print_output};
use crate::remote::{self, Remote};

/// Executes a subcommand of `tenon hosts`.
pub fn hosts(command: &HostsCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("hosts"))?;
    remote::with_cluster(server, async |remote| execute(&remote, command).await)
}

async fn execute(remote: &Remote, command: &HostsCommand) -> Result<Exit, Failure> {
    match command {
        HostsCommand::Set(args) => {
            let RemoveHostListRequest { namespace, forks, secret, repository } =
                to_request(&args.selector);
            let hosts = args.hosts.clone();
            let request = SetHostListRequest { namespace, forks, secret, repository, hosts };
            let response = remote.client.set_host_list(request).await?;
            print_output(args.output, &response.list, || format_lists(response.list.as_slice()))?;
            if !response.warning.is_empty() {
                terminal::remark(&format!("warning: {}", response.warning));
            }
        }
        HostsCommand::List(args) => {
            let request =
                ListHostListsRequest { namespace: args.namespace.clone().unwrap_or_default() };
            let lists = remote.client.list_host_lists(request).await?.lists;
            print_output(args.output, &lists, || format_lists(&lists))?;
        }
        HostsCommand::Remove(args) => {
            remote.client.remove_host_list(to_request(&args.selector)).await?;
            terminal::remark("removed the list of hosts");
        }
    }
    Ok(Exit::Success)
}

fn to_request(selector: &HostListSelector) -> RemoveHostListRequest {
    RemoveHostListRequest {
        namespace: selector.namespace.clone().unwrap_or_default(),
        forks: selector.forks,
        secret: selector.secret.clone().unwrap_or_default(),
        repository: selector.repository.clone().unwrap_or_default(),
    }
}

/// Formats a table with one row for each host.
fn format_lists(lists: &[HostList]) -> String {
    if lists.is_empty() {
        return "there are no lists of hosts; `tenon hosts set` creates one\n".to_owned();
    }
    let mut rows = Vec::new();
    for list in lists {
        let owner = match (list.repository.as_str(), list.namespace.as_str()) {
            ("", "") => "all namespaces".to_owned(),
            ("", namespace) => format!("namespace {namespace}"),
            (repository, _) => format!("repository {repository}"),
        };
        let tasks = match list.secret.as_str() {
            "" if list.forks => "of forks".to_owned(),
            "" => "all".to_owned(),
            secret => format!("with the Secret {secret}"),
        };
        let mut hosts = list.hosts.iter().cloned();
        rows.push([owner, tasks, hosts.next().unwrap_or_else(|| "none".to_owned())]);
        rows.extend(hosts.map(|host| [String::new(), String::new(), host]));
    }
    format_table(&["SCOPE", "TASKS", "HOSTS"], &rows)
}
