//! Finds the Secrets in the files that a cluster should not get as they are. No finding contains a
//! value.

use std::collections::BTreeSet;

use tenon_tekton::secrets::decode_base64;

use crate::category::{Category, TRIGGERS_GROUP};
use crate::missing_objects::{Missing, set_secret_command};
use crate::objects::{Installation, Object, text};
use crate::report::{Finding, list_names, with_objects};

const PLACEHOLDER_WORDS: [&str; 6] =
    ["CHANGEME", "CHANGE_ME", "PLACEHOLDER", "REPLACEME", "REPLACE_ME", "REPLACE_WITH"];

/// Returns the keys of a Secret that have a value, with their values.
fn values(secret: &Object) -> impl Iterator<Item = (&str, String)> {
    ["stringData", "data"].into_iter().flat_map(move |field| {
        let entries = secret.json[field].as_object().into_iter().flatten();
        entries.filter(|(_, value)| !value.is_null() && **value != "").map(move |(key, value)| {
            let written = value.as_str().unwrap_or_default();
            let decoded = decode_base64(written).ok().filter(|_| field == "data");
            let bytes = decoded.as_deref().unwrap_or(written.as_bytes());
            (key.as_str(), String::from_utf8_lossy(bytes).into_owned())
        })
    })
}

fn is_placeholder(value: &str) -> bool {
    let value = value.trim();
    let words = value.to_ascii_uppercase().replace('-', "_");
    let is_enclosed = |start: &str, end: &str| value.starts_with(start) && value.ends_with(end);
    let is_description = |text: &str| {
        text.len() > 2 && text.chars().all(|c| c.is_ascii_alphanumeric() || " -_".contains(c))
    };
    let is_xml = value.contains("</") || value.contains("/>");
    let mut bracketed = value.split('<').skip(1).filter_map(|rest| rest.split_once('>'));
    PLACEHOLDER_WORDS.iter().any(|word| words.contains(word))
        || words.starts_with("YOUR_")
        || is_enclosed("${", "}")
        || is_enclosed("{{", "}}")
        || !is_xml && bracketed.any(|(inside, _)| is_description(inside))
}

fn placeholder_keys(secret: &Object) -> impl Iterator<Item = &str> {
    values(secret).filter(|(_, value)| is_placeholder(value)).map(|(key, _)| key)
}

pub fn has_placeholder(object: &Object) -> bool {
    object.kind == "Secret" && placeholder_keys(object).next().is_some()
}

/// Returns the names and keys of the Secrets with which an object checks the sender of a request.
fn webhook_keys(object: &Object) -> Vec<(&str, &str)> {
    let mut found = Vec::new();
    for (_, value) in object.fields() {
        found.extend(text(&value["secretName"]).zip(text(&value["secretKey"])));
        for call in text(value).unwrap_or_default().split(".compareSecret(").skip(1) {
            let arguments = call.split([',', ')']);
            let mut arguments = arguments.map(|argument| argument.trim().trim_matches(['\'', '"']));
            let key = arguments.next();
            found.extend(arguments.next().zip(key));
        }
    }
    found
}

pub fn steps(installation: &Installation) -> Vec<Finding> {
    let mut placeholders = Finding::new(
        "placeholder-secrets",
        "These Secrets contain placeholders. Copy the real ones from the old cluster, and never \
         apply these, because that restores the placeholders.",
    );
    let mut real = Missing::default();
    for secret in installation.supported("Secret").filter(|secret| has_placeholder(secret)) {
        let keys = list_names(placeholder_keys(secret));
        placeholders = placeholders.about([secret]).details([format!("{}: {keys}", secret.name)]);
        real.add("Secret", secret.namespace.as_deref(), &secret.name);
    }

    let mut readable = Finding::new(
        "webhook-secrets",
        "Everybody who can read these files can sign requests to your listeners. Set a new value \
         here and at the sender of the webhooks. Remove the Secret from the files, so that a later \
         apply does not restore the old value.",
    );
    let mut absent = Finding::new(
        "missing-secret-keys",
        "Listeners read keys that have no value in these Secrets, so their triggers refuse all \
         requests. Correct the name of the key, or set its value.",
    );
    let mut seen = BTreeSet::new();
    let supported = installation.of_category(Category::Supported);
    for reader in supported.filter(|object| object.group == TRIGGERS_GROUP) {
        for (name, key) in webhook_keys(reader) {
            let secret = installation.find("Secret", name, reader.namespace.as_deref());
            let secret = secret.filter(|secret| secret.category == Category::Supported);
            let Some(secret) = secret.filter(|secret| seen.insert((secret.index, key))) else {
                continue;
            };
            let namespace = secret.namespace.as_deref().or(reader.namespace.as_deref());
            let set = [set_secret_command(namespace, name, key)];
            if values(secret).any(|(own, _)| own == key) {
                readable = readable.about([secret]).commands(set);
            } else {
                absent = absent.about([secret]).details([format!("{name}: {key}")]).commands(set);
            }
        }
    }
    let placeholders = placeholders.commands(real.copy_commands());
    with_objects([placeholders.blocking(), readable.blocking(), absent.blocking()])
}
