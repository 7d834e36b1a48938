//! The subcommands of `tenon listeners` that show and change the listeners of a cluster.

use tenon_client::Client;
use tenon_process::exit::Failure;
use tenon_process::terminal::{self, wrap_after};
use tenon_proto::control::v1::{
    ListListenerDeliveriesRequest, ListListenersRequest, Listener, RepeatListenerDeliveryRequest,
    SetListenerPermissionsRequest,
};

use crate::args::{ListenerPermissionsArgs, ListenersDeliveriesArgs, ListenersListArgs};
use crate::output::print_output;
use crate::remote::{NameKind, Purpose, resolve_name};
use crate::repos::format_deliveries;

pub async fn list(client: &Client, args: &ListenersListArgs) -> Result<(), Failure> {
    let request = ListListenersRequest { namespace: args.namespace.clone().unwrap_or_default() };
    let all = client.list_listeners(request).await?.listeners;
    print_output(args.output, &all, || {
        if all.is_empty() {
            return "there are no listeners yet: create an EventListener with `kubectl apply`\n"
                .to_owned();
        }
        all.iter().map(format_listener).collect()
    })
}

pub async fn show_deliveries(
    client: &Client,
    args: &ListenersDeliveriesArgs,
) -> Result<(), Failure> {
    let (namespace, name) = resolve_name(
        client,
        NameKind::Listener,
        &args.name,
        args.namespace.as_deref(),
        Purpose::Use,
    )
    .await?;
    if let Some(id) = args.again.clone() {
        let request = RepeatListenerDeliveryRequest { namespace, name, id };
        let delivery = client.repeat_listener_delivery(request).await?;
        return print_output(args.output, &delivery, || {
            format!("processing delivery {} again\n", delivery.id)
        });
    }
    let request = ListListenerDeliveriesRequest { namespace, name };
    let all = client.list_listener_deliveries(request).await?.deliveries;
    print_output(args.output, &all, || {
        let list = if all.is_empty() {
            "there are no deliveries yet\n".to_owned()
        } else {
            format_deliveries(&all, terminal::size().columns)
        };
        format!("{list}\nrequests with a wrong signature or token appear only in `tenon audit`\n")
    })
}

/// Grants or withdraws the permissions that `args` selects.
pub async fn set_permissions(
    client: &Client,
    args: &ListenerPermissionsArgs,
    is_granted: bool,
) -> Result<(), Failure> {
    let select =
        |names: &[String], is_selected: bool| if is_selected { names.to_vec() } else { Vec::new() };
    let (namespace, name) = resolve_name(
        client,
        NameKind::Listener,
        &args.name,
        args.namespace.as_deref(),
        Purpose::Use,
    )
    .await?;
    let request = SetListenerPermissionsRequest {
        add_task_namespaces: select(&args.tasks_from, is_granted),
        remove_task_namespaces: select(&args.tasks_from, !is_granted),
        add_fork_secrets: select(&args.fork_secret, is_granted),
        remove_fork_secrets: select(&args.fork_secret, !is_granted),
        namespace,
        name,
        anonymous: args.anonymous.then_some(is_granted),
        forks: args.forks.then_some(is_granted),
        other_namespaces: args.other_namespaces.then_some(is_granted),
    };
    let listener = client.set_listener_permissions(request).await?;
    print_output(args.output, &listener, || format_listener(&listener))
}

fn format_listener(listener: &Listener) -> String {
    let Listener { namespace, name, url, problems, .. } = listener;
    let columns = terminal::size().columns;
    let row = |label: &str, text: &str| wrap_after(&format!("  {label:<9}"), text, 11, columns);
    // A wrapped URL could not be copied.
    let mut text = format!("{namespace}/{name}\n  url      {url}\n");
    if listener.needs_token {
        text.push_str(&row("token", "needed for the triggers without a secret"));
    }
    let permissions = [
        (listener.allows_anonymous, "anonymous requests"),
        (listener.allows_forks, "forks"),
        (listener.allows_other_namespaces, "other namespaces"),
    ];
    let allowed: Vec<&str> = permissions
        .into_iter()
        .filter_map(|(is_allowed, what)| is_allowed.then_some(what))
        .collect();
    if !allowed.is_empty() {
        text.push_str(&row("allows", &allowed.join(", ")));
    }
    if !listener.task_namespaces.is_empty() {
        text.push_str(&row("tasks", &format!("from {}", listener.task_namespaces.join(", "))));
    }
    if !listener.fork_secrets.is_empty() {
        let readers = if listener.allows_forks { "forks" } else { "forks, after --forks" };
        text.push_str(&row(
            "secrets",
            &format!("for {readers}: {}", listener.fork_secrets.join(", ")),
        ));
    }
    text.extend(problems.iter().map(|problem| row("problem", problem)));
    text
}
