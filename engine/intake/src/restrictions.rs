//! Refuses runs whose files contain a Kubernetes object that is meant to restrict them, but that
//! Tenon does not enforce.

use tenon_tekton::k8s::unenforced;
use tenon_tekton::load::{Diagnostic, Source, UntypedDocument, load_untyped};

use crate::{Error, PreparedRun, Result, RunRequest, codes};

/// The API groups and the kinds of the objects that can restrict a run.
const KINDS: [(&str, &str); 2] = [("networking.k8s.io", "NetworkPolicy"), ("", "Namespace")];

/// Fails if the files of a request restrict one of its runs in a way that has no effect.
pub(crate) fn check(request: &RunRequest, runs: &[PreparedRun]) -> Result<()> {
    // A Kubernetes cluster enforces the objects that were applied to it.
    let runs = runs.iter().map(|run| &run.submission.run);
    let runs = runs.filter(|run| !request.for_cluster.unwrap_or_else(|| run.is_for_cluster()));
    let namespaces: Vec<&str> = runs.map(|run| run.metadata().namespace.as_str()).collect();
    for (group, kind) in KINDS {
        let sources = request.sources.iter().filter(|source| source.text.contains(kind));
        let (documents, _) = load_untyped(&sources.cloned().collect::<Vec<Source>>(), group);
        let mut documents = documents.iter().filter(|document| document.object["kind"] == kind);
        if let Some(error) = documents.find_map(|document| find_error(kind, document, &namespaces))
        {
            return Err(Error::Documents(vec![error]));
        }
    }
    Ok(())
}

fn find_error(kind: &str, document: &UntypedDocument, namespaces: &[&str]) -> Option<Diagnostic> {
    let object = &document.object;
    let namespace = match kind {
        "Namespace" => &object["metadata"]["name"],
        _ if unenforced::limits_egress_of_tasks(object) => &object["metadata"]["namespace"],
        _ => return None,
    };
    let applies = |of_run: &&str| namespace.as_str().is_none_or(|own| own == *of_run);
    let message = unenforced::explain(kind, object).filter(|_| namespaces.iter().any(applies))?;
    let error = document.diagnostic(codes::DECODE_OTHER_KIND, message, "kind".to_owned());
    let help = format!("then remove this {kind} from the files of the run");
    Some(Diagnostic { help: Some(help), ..error })
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;

    use super::*;
    use crate::{RunSeed, prepare};

    fn is_refused(object: &str) -> bool {
        let run = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: a, namespace: ci},
          spec: {taskSpec: {steps: [{image: busybox, script: make}]}}}";
        let text = format!("{run}\n---\n{object}").into();
        let sources = vec![Source { name: "ci.yaml".to_owned(), text }];
        let request = RunRequest { sources, ..RunRequest::default() };
        match prepare(&request, &mut RunSeed { now: Time(1), random: &mut || 1 }, &mut |_| {}) {
            Ok(_) => false,
            Err(Error::Documents(errors)) => errors[0].message.contains("does not enforce"),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn only_a_network_policy_that_limits_the_tasks_of_the_run_is_refused() {
        for (namespace, selector, types, expected) in [
            ("null", "{}", "Egress", true),
            ("ci", "{matchLabels: {tekton.dev/task: build}}", "Ingress, Egress", true),
            ("ci", "{matchExpressions: [{key: app, operator: DoesNotExist}]}", "Egress", true),
            ("shop", "{}", "Egress", false),
            ("ci", "{matchLabels: {app: shop}}", "Egress", false),
            ("ci", "{}", "Ingress", false),
        ] {
            let policy = format!(
                "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy,
                  metadata: {{name: p, namespace: {namespace}}},
                  spec: {{podSelector: {selector}, policyTypes: [{types}]}}}}"
            );
            assert_eq!(is_refused(&policy), expected, "{policy}");
        }
    }

    #[test]
    fn only_the_pod_security_of_the_namespace_of_the_run_is_refused() {
        for (name, level, expected) in
            [("ci", "restricted", true), ("ci", "privileged", false), ("shop", "baseline", false)]
        {
            let namespace = format!(
                "{{apiVersion: v1, kind: Namespace,
                  metadata: {{name: {name}, labels: {{pod-security.kubernetes.io/enforce: {level}}}}}}}"
            );
            assert_eq!(is_refused(&namespace), expected, "{namespace}");
        }
    }
}
