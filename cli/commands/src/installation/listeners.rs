//! Finds the new URLs of EventListeners, and the permissions that an operator must give them.

use std::collections::BTreeSet;

use serde_json::Value;

use super::addresses::ListenerAddress;
use super::category::served_listeners;
use super::cluster_credentials::runs;
use super::command_line::{CommandLine, name_or};
use super::cron_jobs::CronJob;
use super::missing_objects::Reference;
use super::objects::{Installation, Object, fields, is_literal, items, named, text};
use super::report::{Finding, list_names, with_objects};

/// The interceptors that can check the sender of a request.
const FORGE_INTERCEPTORS: [&str; 3] = ["github", "gitlab", "bitbucket"];
/// Parts of the event types and payload fields of pull requests.
const PULL_REQUEST_MARKERS: [&str; 6] =
    ["pull_request", "issue_comment", "Merge Request", "merge_request", "pullrequest", "pr:opened"];

/// A trigger that receives the requests of a listener.
struct Trigger<'a> {
    name: &'a str,
    /// The Trigger, or the listener that contains the trigger.
    owner: &'a Object,
    spec: &'a Value,
    /// The group whose interceptors run first, or null.
    group: &'a Value,
}

impl<'a> Trigger<'a> {
    fn checks_secret(&self) -> bool {
        let mut interceptors =
            items(&self.group["interceptors"]).iter().chain(items(&self.spec["interceptors"]));
        interceptors.any(|interceptor| {
            let mut texts = fields(interceptor).into_iter().filter_map(|(_, value)| text(value));
            texts.any(|text| text.contains(".compareSecret("))
                || FORGE_INTERCEPTORS.iter().any(|&forge| {
                    let param = &named(&interceptor["params"], "secretRef")["value"];
                    interceptor["ref"]["name"] == forge && param.is_object()
                        || interceptor[forge]["secretRef"].is_object()
                })
        })
    }

    fn handles_pull_requests(&self) -> bool {
        let interceptors = [self.group, self.spec].map(|spec| fields(&spec["interceptors"]));
        let mut texts = interceptors.into_iter().flatten().filter_map(|(_, value)| text(value));
        texts.any(|text| PULL_REQUEST_MARKERS.iter().any(|marker| text.contains(marker)))
    }

    /// Returns the parts of the trigger's template in which to search for the fields of its runs.
    fn template_values(&self, installation: &'a Installation) -> Vec<&'a Value> {
        let template = &self.spec["template"];
        let name = text(&template["ref"]).or(text(&template["name"]));
        let namespace = self.owner.namespace.as_deref();
        match name.and_then(|name| installation.find("TriggerTemplate", name, namespace)) {
            Some(stored) => runs(stored),
            None => fields(template).into_iter().map(|(_, value)| value).collect(),
        }
    }

    /// Returns whether the trigger or one of its runs can be outside `namespace`.
    fn leaves(&self, namespace: &str, installation: &'a Installation) -> bool {
        let runs = self.template_values(installation).into_iter();
        let of_runs = runs.filter_map(|run| text(&run["metadata"]["namespace"]));
        of_runs.chain(self.owner.namespace.as_deref()).any(|other| other != namespace)
    }

    /// Returns the other namespaces that the trigger's runs read with the resolver `cluster`.
    fn task_namespaces(&self, installation: &'a Installation) -> BTreeSet<&'a str> {
        let (mut namespaces, mut visited) = (BTreeSet::new(), BTreeSet::new());
        let runs = self.template_values(installation).into_iter();
        for run in runs.filter(|run| run["apiVersion"].is_string()) {
            let own = text(&run["metadata"]["namespace"]).filter(|name| is_literal(name));
            let own = own.or(self.owner.namespace.as_deref());
            let mut pending = vec![run];
            while let Some(object) = pending.pop() {
                let references = fields(&object["spec"]).into_iter();
                let references = references.filter_map(|(key, value)| Reference::parse(key, value));
                for Reference { kind, name, namespace, .. } in
                    references.filter(|found| !found.is_remote)
                {
                    namespaces.extend(namespace.filter(|&other| other != own.unwrap_or("default")));
                    let found = installation.find(kind, name, namespace.or(own));
                    let found = found.filter(|found| visited.insert((found.index, own)));
                    pending.extend(found.map(|found| &found.json));
                }
            }
        }
        namespaces
    }
}

pub fn steps(installation: &Installation, cron_jobs: &[CronJob<'_>]) -> Vec<Finding> {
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
    let mut forks = Finding::new(
        "forks",
        "Pull requests from forks start no runs. If you want to run their code, an operator can \
         allow it.",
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
        let allow = |flag| {
            let allow = CommandLine::new("tenon listeners allow").name(name);
            [allow.namespace(listener.namespace.as_deref()).code(flag)]
        };
        let selectors = listener.fields().into_iter().filter(|(key, _)| *key == "matchNames");
        let leaves_namespace = selectors.into_iter().any(|(_, selected)| selected != namespace)
            || triggers.iter().any(|trigger| trigger.leaves(namespace, installation));
        if leaves_namespace {
            namespaces = namespaces.about([listener]).commands(allow("--other-namespaces"));
        }
        let others: BTreeSet<&str> =
            triggers.iter().flat_map(|trigger| trigger.task_namespaces(installation)).collect();
        for other in others {
            let allow = CommandLine::new("tenon listeners allow").name(name);
            let allow = allow.namespace(listener.namespace.as_deref());
            let allow = allow.option("--tasks-from", name_or(other, "NAMESPACE"));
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
        let header = event_header(&triggers);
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
        if triggers.iter().any(Trigger::handles_pull_requests) {
            forks = forks.about([listener]).commands(allow("--forks"));
        }
    }
    let webhooks = webhooks.commands([CommandLine::new("tenon listeners list")]);
    with_objects([namespaces, shared_tasks, anonymous, forks, webhooks])
}

/// Returns the header with the first event type that a trigger accepts.
fn event_header(triggers: &[Trigger<'_>]) -> Option<String> {
    let specs = triggers.iter().flat_map(|trigger| [trigger.group, trigger.spec]);
    specs.flat_map(|spec| items(&spec["interceptors"])).find_map(|interceptor| {
        let headers = ["X-GitHub-Event", "X-Gitlab-Event", "X-Event-Key"];
        FORGE_INTERCEPTORS.into_iter().zip(headers).find_map(|(forge, header)| {
            let types = if interceptor["ref"]["name"] == forge {
                &named(&interceptor["params"], "eventTypes")["value"]
            } else {
                &interceptor[forge]["eventTypes"]
            };
            Some(format!("{header}: {}", text(&types[0])?))
        })
    })
}

fn find_triggers<'a>(listener: &'a Object, installation: &'a Installation) -> Vec<Trigger<'a>> {
    let spec = &listener.json["spec"];
    let stored = |owner: &'a Object, group| Trigger {
        name: &owner.name,
        owner,
        spec: &owner.json["spec"],
        group,
    };
    let mut triggers = Vec::new();
    for trigger in items(&spec["triggers"]) {
        if let Some(name) = text(&trigger["triggerRef"]) {
            let found = installation.find("Trigger", name, listener.namespace.as_deref());
            triggers.extend(found.map(|found| stored(found, &Value::Null)));
        } else {
            let name = text(&trigger["name"]).unwrap_or("(unnamed)");
            triggers.push(Trigger { name, owner: listener, spec: trigger, group: &Value::Null });
        }
    }
    // A Trigger counts once, with the first selector that matches it.
    let groups = items(&spec["triggerGroups"]).iter();
    let groups = groups.map(|group| (&group["triggerSelector"], group));
    let selectors: Vec<_> = [(spec, &Value::Null)].into_iter().chain(groups).collect();
    for trigger in installation.supported("Trigger") {
        let first = selectors.iter().find(|(selector, _)| selects(selector, listener, trigger));
        triggers.extend(first.map(|(_, group)| stored(trigger, group)));
    }
    triggers
}

/// Returns whether the `namespaceSelector` and `labelSelector` in `selector` match a Trigger.
fn selects(selector: &Value, listener: &Object, trigger: &Object) -> bool {
    let namespaces = items(&selector["namespaceSelector"]["matchNames"]);
    let label_selector = &selector["labelSelector"];
    let namespace = trigger.namespace.as_deref().unwrap_or(listener.namespace_or_default());
    let is_in_scope = if namespaces.is_empty() {
        label_selector.is_object() && namespace == listener.namespace_or_default()
    } else {
        namespaces.iter().any(|selected| selected == "*" || selected == namespace)
    };
    let labels = &trigger.json["metadata"]["labels"];
    let mut required = label_selector["matchLabels"].as_object().into_iter().flatten();
    is_in_scope
        && required.all(|(key, value)| labels[key] == *value)
        && items(&label_selector["matchExpressions"]).iter().all(|expression| {
            let label = &labels[text(&expression["key"]).unwrap_or_default()];
            match text(&expression["operator"]) {
                Some("In") => items(&expression["values"]).contains(label),
                Some("NotIn") => !items(&expression["values"]).contains(label),
                Some("DoesNotExist") => label.is_null(),
                _ => !label.is_null(),
            }
        })
}
