//! Tests signatures with three types of keys, and the selection of policies.

use super::*;
use crate::load::{Source, load};

/// Three public keys, each with its signature of [`TASK`].
const KEYS: [(&str, &str); 3] = [
    (
        "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEyD/8F6SirAt+EpT1mOu4oHSdGhhbtB/PLdzCZfZY2ZDJPx/gCEFG6ASX7vXd0EI/TRxx9SZeGbxlEkdtfKlJMw==",
        "MEQCIF7UtsqtA4x0Mm0YjqQmt6rizJwNDIWc2fhxjaFSLmvzAiB/uRJNuDyEUArmLhSknFQuuGnCPj4ym1/hDthPkCUuFw==",
    ),
    (
        "MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAwwnv39aUCB41N1ZrOwkQWZFN3u/Nl/vNyYKVEiN8DOquvgv8RWHjFsb0F3KzR2HtYKiQ1PVhVUFYudkyRu/8RfCPC7s4KFVnnh7g9qOoQI8DLB29dbZJZcnVxQg9Llq68LzADPJxroGrgnX9CdPXnlNyW8mf22TbKjVKeL4HaObf1mq0cLg6by6mo13qz+QX12p+HaxYbDb0M4f/FwB/5vJEdyP9oUsysvX0QEjQYGPS5n+CCmmMt3a0q11eVOnWSdCnF8TKsE+gycccD7u3HRIOChAqvSULf8lPky5TqGaPfNz3yTdzOzReLA6bjEGwSiViRnLC41vMR5/5phUxJQIDAQAB",
        "VtSd3fFU+9S8p3Efq/KnTO0RiHV4QhSOhPhiEkkjuB7zEc9liOYsrUZl1Hyt1Yf/F1IdFzhLxvZo1xQLD4s+xJfqCQar39GrwXl2TqG3/wNK47OQDiLif5kzYlxhMTBRTeDh57bb5+O1hEyKmx3C1ylyFU59AL34LO0d1S+opJibauANzuxTE8mz3JS6zqdxxJLEPW17lgNNS1J8ZrgVL9AAAedhy6oCVsC6NwMh5ZG7/rWkQGUM/oacatoiQbImFi44pkYHzAXQZhhumcui8nuit4aKIJtlWHGyDflPAqGHMCT5I7IJU+3RSHpbXFjMMzjsspYsQ6QPalYlSkPAbg==",
    ),
    (
        "MCowBQYDK2VwAyEAatwjDlWrv7REqUkLqt6Ux/MFjc8LDN3nbFv5gv8nAJU=",
        "K/ElKjGwK+WpkyvpIK77N+GtlqA3LbQADV9UnYgsgDFq3h09GzofRyT+QzQeMygVprdNmTjKkkpBOkr8qLrTDw==",
    ),
];
const TASK: &str = "
apiVersion: tekton.dev/v1beta1
kind: Task
metadata:
  name: build
  annotations: {tekton.dev/signature: SIGNATURE}
spec: {steps: [{name: s, image: busybox, script: echo built}]}
";
/// The checksum of [`TASK`]. An attacker could add it to another document, so that this document
/// seems to have a valid signature.
const FORGED: &str =
    "annotations: {tenon.dev/signed-sums: 'YxcV4U9P3aHrDkbk425VZaIyOMGfKMkBAzeTo7NydNo=', ";
const HOME: &str = "git+https://h/r.git";

fn source(text: &str) -> [Source; 1] {
    [Source { name: "x".to_owned(), text: text.into() }]
}

fn metadata(text: &str) -> ObjectMeta {
    let loaded = load(&source(text), &FeatureFlags::default());
    assert!(loaded.diagnostics.is_empty(), "{:?}", loaded.diagnostics);
    loaded.bundle.documents[0].object.metadata().unwrap().clone()
}

fn policy(key: &str, more: &str) -> String {
    format!(
        "---\napiVersion: tekton.dev/v1alpha1\nkind: VerificationPolicy\nmetadata: {{name: p}}\nspec:\n  \
         resources: [{{pattern: 'https://h/.*'}}]\n  authorities: [{{name: a, key: {key}}}]\n{more}"
    )
}

fn data(key: &str) -> String {
    format!("{{data: \"-----BEGIN PUBLIC KEY-----\\n{key}\\n-----END PUBLIC KEY-----\\n\"}}")
}

fn flags(policies_text: &str, no_match: NoMatchPolicy) -> FeatureFlags {
    let mut flags = FeatureFlags::default();
    flags.defaults.verification_policies = Some(policies(&source(policies_text)).unwrap());
    flags.defaults.trusted_resources_verification_no_match_policy = no_match;
    flags
}

#[test]
fn signatures_of_all_key_types_are_verified() {
    for (key, signature) in KEYS {
        let flags = flags(&policy(&data(key), ""), NoMatchPolicy::Ignore);
        let task = TASK.replace("SIGNATURE", signature);
        let judged = |text: &str| verify(&metadata(text), HOME, "default", &flags, &Budget::new());
        assert_eq!(judged(&task), Some(VerificationResult::Passed), "{key}");
        let changed = task.replace("built", "broken");
        let forged = changed.replace("annotations: {", FORGED);
        for other in [changed, forged, TASK.replace("SIGNATURE", "aaaa")] {
            let Some(VerificationResult::Failed(why)) = judged(&other) else { panic!("{other}") };
            assert!(why.starts_with("resource verification failed: resource build"), "{why}");
        }
    }
}

#[test]
fn all_matching_policies_apply_and_warnings_do_not_prevent_a_run() {
    let (key, signature) = KEYS[2];
    let task = metadata(&TASK.replace("SIGNATURE", signature));
    let (right, wrong) = (policy(&data(key), ""), policy(&data(KEYS[0].0), ""));
    let judged = |text: &str, uri: &str, no_match: NoMatchPolicy| {
        verify(&task, uri, "default", &flags(text, no_match), &Budget::new())
    };
    let both = format!("{right}{wrong}");
    assert!(matches!(
        judged(&both, HOME, NoMatchPolicy::Ignore),
        Some(VerificationResult::Failed(_))
    ));
    let warns = format!("{both}  mode: warn\n");
    assert!(matches!(
        judged(&warns, HOME, NoMatchPolicy::Ignore),
        Some(VerificationResult::Warned(_))
    ));
    let elsewhere = wrong.replace("{name: p}", "{name: p, namespace: other}");
    assert_eq!(
        judged(&format!("{right}{elsewhere}"), HOME, NoMatchPolicy::Fail),
        Some(VerificationResult::Passed)
    );

    // A URL that only contains the trusted URL is not trusted.
    let far = "https://evil/?https://h/r.git";
    assert_eq!(judged(&right, far, NoMatchPolicy::Ignore), None);
    assert!(matches!(
        judged(&right, far, NoMatchPolicy::Warn),
        Some(VerificationResult::Warned(_))
    ));
    let Some(VerificationResult::Failed(why)) = judged(&right, far, NoMatchPolicy::Fail) else {
        panic!()
    };
    assert!(why.ends_with(&format!("for resource: build against source: {far}")), "{why}");
}

#[test]
fn unavailable_keys_are_reported() {
    let task = metadata(&TASK.replace("SIGNATURE", KEYS[2].1));
    let why = |key: &str, more: &str| match verify(
        &task,
        HOME,
        "default",
        &flags(&policy(key, more), NoMatchPolicy::Ignore),
        &Budget::new(),
    ) {
        Some(VerificationResult::Failed(why)) => why,
        other => panic!("{key}: {other:?}"),
    };
    assert!(why("{kms: 'gcpkms://k'}", "").contains("does not support gcpkms://k"));
    assert!(why("{secretRef: {name: s}}", "").contains("no Secret \"s\""));
    assert!(why("{data: x}", "").contains("BEGIN PUBLIC KEY"));
    assert!(why("{data: x, hashAlgorithm: sha224}", "").contains("invalid hash algorithm: sha224"));
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", KEYS[2].0);
    let secret = format!(
        "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: s}}\ndata: {{k: {}}}\n",
        STANDARD.encode(pem)
    );
    let flags = flags(&policy("{secretRef: {name: s}}", &secret), NoMatchPolicy::Ignore);
    assert_eq!(
        verify(&task, HOME, "default", &flags, &Budget::new()),
        Some(VerificationResult::Passed)
    );

    for (text, why) in [
        (policy("{}", ""), "expected exactly one, got neither: key[0].data, key[0].kms"),
        (policy("{data: x, kms: k}", ""), "got both"),
        (policy("{data: x}", "  mode: maybe\n"), "available values are: enforce, warn"),
        (policy("{data: x}", "").replace("'https://h/.*'", "'('"), "ResourcePattern"),
        (policy("{data: x}", "").replace("resources", "others"), "missing field(s): resources"),
    ] {
        let found = policies(&source(&text)).unwrap_err();
        assert!(found.contains(why), "{found}");
    }
}

#[test]
fn policies_that_exceed_the_budget_fail_the_verification() {
    let mut flags = flags(&policy(&data(KEYS[2].0), ""), NoMatchPolicy::Ignore);
    let policies = flags.defaults.verification_policies.as_mut().unwrap();
    policies[0].spec.resources[0].pattern = format!("(?i){}", r"\pL".repeat(1_000));
    let task = metadata(&TASK.replace("SIGNATURE", KEYS[2].1));
    let verdict = verify(&task, HOME, "default", &flags, &Budget::new());
    assert!(matches!(verdict, Some(VerificationResult::Failed(why)) if why.contains("operations")));
}

#[test]
fn a_slow_type_of_key_costs_more_operations() {
    let p384 = "MHYwEAYHKoZIzj0CAQYFK4EEACIDYgAETaN711/smehUeN64ynjHkWe3SlClXfFw9Ay2CGlX471ogBmt3uAru4+XdOn7YwhmO6YiWIHqCqdnjX7fw0VnljHFXiQsjiNdxFuXUYIOVjQ4AR2NHrZTYST1EV9YmfxE";
    let cost = |key: &str| {
        let flags = flags(&policy(&data(key), ""), NoMatchPolicy::Ignore);
        let budget = Budget::new();
        verify(&metadata(&TASK.replace("SIGNATURE", KEYS[0].1)), HOME, "default", &flags, &budget);
        budget.operations()
    };
    for (fast, _) in KEYS {
        assert!(cost(p384) > cost(fast) + 5 * SIGNATURE_OPERATIONS, "{fast}");
    }
}
