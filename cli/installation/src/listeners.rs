//! Finds the new URLs of EventListeners, and the permissions that an operator must give them.

use std::collections::BTreeSet;

use crate::addresses::ListenerAddress;
use crate::category::served_listeners;
use crate::command_line::{CommandLine, name_or};
use crate::cron_jobs::CronJob;
use crate::forks::ForkSteps;
use crate::objects::{Installation, Object, text};
use crate::plans::Plans;
use crate::report::{Finding, list_names, with_objects};
use crate::samples::param_variable;
use crate::triggers::{Template, Trigger, find_triggers};

pub fn steps(
    installation: &Installation,
    plans: &Plans<'_>,
    cron_jobs: &[CronJob<'_>],
) -> Vec<Finding> {
    let scheduled: BTreeSet<&str> = cron_jobs.iter().flat_map(CronJob::listeners).collect();
    let exposed: BTreeSet<&str> = installation.objects.iter().flat_map(served_listeners).collect();
    let mut webhooks = Finding::new(
        "webhooks",
        "Try each listener with a saved payload, which needs no cluster. Then give the sender of \
         the webhooks the new URL, where COORDINATOR is the URL of your cluster.",
    );
    let mut anonymous = Finding::new(
        "triggers-without-secret",
        "Triggers without a secret only accept requests with a submitter's token. Add a secretRef, \
         or send \"Authorization: Bearer TOKEN\". Otherwise, an operator can let everyone who \
         reaches the cluster start these runs.",
    );
    let mut forks = ForkSteps::new();
    let mut unknown_namespace = Finding::new(
        "namespace",
        "These listeners have no namespace, but select the Triggers of one. If you apply the files \
         to that namespace, create the report for it. Otherwise, they need --other-namespaces.",
    );
    let mut namespaces = Finding::new(
        "other-namespaces",
        "These listeners can select Triggers or create runs outside their own namespace, which an \
         operator must allow. All submitters of the listener's namespace can then use the Secrets \
         of all namespaces.",
    );
    let mut shared_tasks = Finding::new(
        "tasks-from",
        "The runs of these listeners use Tasks or Pipelines of another namespace with the resolver \
         cluster. They only find them if an operator allows it.",
    );
    for listener in installation.supported("EventListener") {
        let (name, namespace) = (listener.name.as_str(), listener.namespace_or_default());
        let triggers = find_triggers(listener, installation);
        let allow = |flag| [allow_command(listener).code(flag)];
        let selectors = listener.fields().into_iter().filter(|(key, _)| *key == "matchNames");
        let mut selected: BTreeSet<&str> = selectors.filter_map(|(_, name)| text(name)).collect();
        selected.remove(namespace);
        let only = selected.first().copied().filter(|&only| selected.len() == 1 && only != "*");
        let assumed = only.filter(|_| listener.namespace.is_none());
        if assumed.is_some() {
            let validate = CommandLine::new("tenon validate").files(&installation.paths);
            unknown_namespace =
                unknown_namespace.about([listener]).commands([validate.namespace(assumed)]);
        }
        let leaves_namespace = assumed.is_none() && !selected.is_empty()
            || triggers.iter().any(|one| leaves(one, assumed.unwrap_or(namespace), installation));
        if leaves_namespace {
            namespaces = namespaces.about([listener]).commands(allow("--other-namespaces"));
        }
        let runs = triggers.iter().flat_map(|trigger| plans.of_trigger(trigger, installation));
        let others: BTreeSet<&String> = runs.flat_map(|run| &run.other_namespaces).collect();
        for other in others {
            let allow = allow_command(listener).option("--tasks-from", name_or(other, "NAMESPACE"));
            shared_tasks = shared_tasks.about([listener]).commands([allow]);
        }
        // A listener that only CronJobs call needs no webhook, and should not become public.
        if scheduled.contains(name)
            && !exposed.contains(name)
            && !triggers.iter().any(Trigger::checks_secret)
        {
            continue;
        }
        let address =
            ListenerAddress { name: name.to_owned(), namespace: listener.namespace.clone() };
        let mut try_listener = CommandLine::new("tenon listeners try")
            .name(name)
            .namespace(listener.namespace.as_deref())
            .files(&installation.paths)
            .code("--payload FILE");
        if leaves_namespace {
            try_listener = try_listener.code("--other-namespaces");
        }
        let types = triggers.iter().find_map(Trigger::event_types);
        let header =
            types.and_then(|(header, types)| Some(format!("{header}: {}", text(&types[0])?)));
        webhooks = webhooks
            .about([listener])
            .details([address.url()])
            .commands([try_listener.options("-H", header)]);
        let open = triggers.iter().filter(|trigger| !trigger.checks_secret());
        let open = list_names(open.map(|trigger| trigger.name));
        if !open.is_empty() {
            anonymous = anonymous
                .about([listener])
                .details([format!("{name}: {open}")])
                .commands(allow("--anonymous"));
        }
        forks = forks.add(listener, &triggers, installation, plans);
    }
    let webhooks = webhooks.commands([CommandLine::new("tenon listeners list")]);
    let ForkSteps { runs, secrets } = forks;
    with_objects([unknown_namespace, namespaces, shared_tasks, anonymous, runs, secrets, webhooks])
}

/// Returns the start of the command that gives a listener a permission.
pub fn allow_command(listener: &Object) -> CommandLine {
    let allow = CommandLine::new("tenon listeners allow").name(&listener.name);
    allow.namespace(listener.namespace.as_deref())
}

/// Returns whether a trigger or one of its runs can be outside `namespace`.
fn leaves<'a>(trigger: &Trigger<'a>, namespace: &str, installation: &'a Installation) -> bool {
    let differs = |written: &str, template: &Template<'_>| {
        let mut constants = template.constants.iter();
        written != namespace
            && !constants
                .any(|(name, value)| *value == namespace && param_variable(name) == written)
    };
    trigger.owner.namespace.as_deref().is_some_and(|own| own != namespace)
        || trigger.template(installation).is_some_and(|template| {
            let runs = template.resources().iter();
            runs.filter_map(|run| text(&run["metadata"]["namespace"]))
                .any(|one| differs(one, &template))
        })
}
