//! The steps for objects that restrict runs on Kubernetes, and that Tenon refuses.

use std::collections::BTreeSet;

use tenon_engine::plan::quota::object as quota;
use tenon_tekton::k8s::unenforced;

use crate::category::Category;
use crate::command_line::{CommandLine, name_or};
use crate::objects::{Installation, Object};
use crate::report::{Finding, with_objects};

/// Returns why a cluster refuses a Namespace or a ResourceQuota, with the remedy.
pub fn explain_refusal(object: &Object) -> Option<String> {
    match object.kind.as_str() {
        _ if object.category != Category::Supported => None,
        quota::KIND => quota::explain_unenforced(&object.json),
        kind => unenforced::explain(kind, &object.json),
    }
}

/// Returns the step for the objects that must be changed before kubectl can store them.
pub fn edit_steps(installation: &Installation) -> Vec<Finding> {
    let objects = installation.objects.iter();
    let (refused, reasons): (Vec<_>, Vec<_>) =
        objects.filter_map(|object| Some((object, explain_refusal(object)?))).unzip();
    let message =
        "A cluster refuses these objects, because it would not enforce them. Change them.";
    let step = Finding::new("unenforced-restrictions", message).limited_details(reasons);
    with_objects([step.about(refused).blocking()])
}

pub fn network_steps(installation: &Installation) -> Vec<Finding> {
    let policies = || installation.of_category(Category::NetworkPolicy);
    let namespaces: BTreeSet<&str> = policies().map(Object::namespace_or_default).collect();
    let commands = namespaces.into_iter().map(|namespace| {
        let command = CommandLine::new("tenon hosts set");
        command.option("--namespace", name_or(namespace, "NAMESPACE")).code("HOST...")
    });
    let step = Finding::new(
        "network-policies",
        "Tenon refuses NetworkPolicies, also among the files of a run that they would limit. If they \
         limit tasks, name the hosts that the tasks may reach, or `none`. If they protect a \
         listener, put a firewall in front of the coordinators.",
    );
    with_objects([step.about(policies()).commands(commands)])
}
