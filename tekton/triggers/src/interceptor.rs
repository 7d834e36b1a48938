//! Reads the interceptors of a trigger or a trigger group.

use serde::{Deserialize, Serialize};

use crate::expression::{self, SecretComparison};
use crate::limits::MAX_JSON_DEPTH;
use crate::reader::{Field, Reader, shorten};

/// The names of the supported interceptors. In the old syntax, they are fields.
const NAMES: [&str; 4] = ["cel", "github", "gitlab", "bitbucket"];
const SUPPORTED: &str = "Tenon has the interceptors cel, github, gitlab and bitbucket";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Interceptor {
    Forge(ForgeInterceptor),
    Cel(CelInterceptor),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ForgeInterceptor {
    pub forge: Forge,
    pub secret: Option<SecretRef>,
    /// `None` allows all types.
    pub event_types: Option<Vec<String>>,
    pub adds_changed_files: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CelInterceptor {
    /// Empty if there is no filter.
    pub filter: String,
    pub overlays: Vec<Overlay>,
    /// The calls of `compareSecret` in the filter and the overlays.
    pub comparisons: Vec<SecretComparison>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Overlay {
    pub key: String,
    pub expression: String,
}

/// A key of a Secret in the namespace of the trigger.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SecretRef {
    pub name: String,
    pub key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Forge {
    GitHub,
    GitLab,
    Bitbucket,
}

impl Forge {
    pub fn event_header(self) -> &'static str {
        match self {
            Forge::GitHub => "X-GitHub-Event",
            Forge::GitLab => "X-Gitlab-Event",
            Forge::Bitbucket => "X-Event-Key",
        }
    }

    /// Returns the header with the signature or token.
    pub fn credential_header(self) -> &'static str {
        match self {
            Forge::GitHub => "X-Hub-Signature-256",
            Forge::GitLab => "X-Gitlab-Token",
            Forge::Bitbucket => "X-Hub-Signature",
        }
    }
}

impl Interceptor {
    pub fn name(&self) -> &'static str {
        match self {
            Interceptor::Cel(_) => "cel",
            Interceptor::Forge(interceptor) => match interceptor.forge {
                Forge::GitHub => "github",
                Forge::GitLab => "gitlab",
                Forge::Bitbucket => "bitbucket",
            },
        }
    }

    /// Reads a list of interceptors. Those that are missing from the result have a problem.
    pub fn read_all(list: &Field<'_>, reader: &mut Reader) -> Vec<Interceptor> {
        reader.list(list).iter().filter_map(|field| read(field, reader)).collect()
    }
}

impl Overlay {
    /// Splits the key at its dots. `\.` is a dot within a part.
    pub fn key_parts(&self) -> Vec<String> {
        crate::jsonpath::split_at_dots(&self.key)
    }
}

/// The params of an interceptor: the name, the field that contains the name, and the value.
type Params<'a> = Vec<(&'a str, Field<'a>, Field<'a>)>;

fn read(field: &Field<'_>, reader: &mut Reader) -> Option<Interceptor> {
    reader.check_fields(field, &[&["name", "ref", "params", "webhook"], &NAMES[..]].concat());
    reader.text(&field.get("name"));
    if field.get("webhook").is_set() {
        let message = format!("the interceptor \"webhook\" is not supported; {SUPPORTED}");
        reader.unsupported(&field.get("webhook"), message);
        return None;
    }
    let old_names: Vec<_> = NAMES.into_iter().filter(|name| field.get(name).is_set()).collect();
    let (name, params) = match old_names[..] {
        [] => (read_reference(&field.get("ref"), reader)?, read_params(field, reader)),
        // Exports from Kubernetes have an empty `ref` next to the old syntax.
        [name] if !field.get("ref").get("name").is_set() && !field.get("params").is_set() => {
            let entries = reader.entries(&field.get(name)).into_iter();
            (name, entries.map(|(key, value)| (key, value.clone(), value)).collect())
        }
        _ => {
            reader.invalid(field, "set only one of ref, cel, github, gitlab and bitbucket");
            return None;
        }
    };
    Some(match name {
        "github" => read_forge(Forge::GitHub, params, reader),
        "gitlab" => read_forge(Forge::GitLab, params, reader),
        "bitbucket" => read_forge(Forge::Bitbucket, params, reader),
        _ => read_cel(params, reader),
    })
}

/// Returns the name of the referenced interceptor, if it is one of [`NAMES`].
fn read_reference<'a>(field: &Field<'a>, reader: &mut Reader) -> Option<&'a str> {
    reader.check_fields(field, &["name", "kind", "apiVersion"]);
    let name = reader.required_text(&field.get("name"));
    let quoted = shorten(name);
    match reader.text(&field.get("kind")) {
        _ if name.is_empty() => {}
        "" | "ClusterInterceptor" if NAMES.contains(&name) => return Some(name),
        "" | "ClusterInterceptor" => {
            let message = format!("the interceptor {quoted:?} is not supported; {SUPPORTED}");
            reader.unsupported(&field.get("name"), message);
        }
        "NamespacedInterceptor" => {
            let message =
                format!("the NamespacedInterceptor {quoted:?} is not supported; {SUPPORTED}");
            reader.unsupported(&field.get("kind"), message);
        }
        _ => reader.invalid(&field.get("kind"), "use ClusterInterceptor, or omit the kind"),
    }
    None
}

fn read_params<'a>(interceptor: &Field<'a>, reader: &mut Reader) -> Params<'a> {
    let params = reader.list(&interceptor.get("params"));
    let read = |param: &Field<'a>| {
        reader.check_fields(param, &["name", "value"]);
        (reader.text(&param.get("name")), param.get("name"), param.get("value"))
    };
    params.iter().map(read).collect()
}

/// Returns the values of the params `names`, and refuses all others.
fn select_params<'a>(
    params: Params<'a>,
    names: &[&'static str],
    reader: &mut Reader,
) -> Vec<(&'static str, Field<'a>)> {
    let mut selected: Vec<(&'static str, Field<'a>)> = Vec::new();
    for (name, name_field, value) in params {
        match names.iter().find(|known| known.eq_ignore_ascii_case(name)) {
            Some(known) if selected.iter().any(|(earlier, _)| earlier == known) => {
                reader.invalid(&name_field, format!("the param {known:?} is set twice"));
            }
            Some(known) => selected.push((known, value)),
            None => {
                let message = format!(
                    "the param {:?} is not supported; the params of this interceptor are {}",
                    shorten(name),
                    names.join(", ")
                );
                reader.unsupported(&name_field, message);
            }
        }
    }
    selected.retain(|(_, value)| value.is_set());
    selected
}

fn read_forge(forge: Forge, mut params: Params<'_>, reader: &mut Reader) -> Interceptor {
    let mut names = vec!["secretRef", "eventTypes"];
    if forge == Forge::GitHub {
        names.push("addChangedFiles");
        params.retain(|(name, _, value)| {
            *name != "githubOwners" || value.get("enabled").value != false
        });
    }
    let mut interceptor =
        ForgeInterceptor { forge, secret: None, event_types: None, adds_changed_files: false };
    for (name, value) in select_params(params, &names, reader) {
        match name {
            "secretRef" => {
                // Tekton ignores the namespace, which old releases have used.
                reader.check_fields(&value, &["secretName", "secretKey", "namespace"]);
                interceptor.secret = Some(SecretRef {
                    name: reader.required_text(&value.get("secretName")).to_owned(),
                    key: reader.required_text(&value.get("secretKey")).to_owned(),
                });
            }
            "eventTypes" => interceptor.event_types = Some(reader.texts(&value)),
            _ => {
                reader.check_fields(&value, &["enabled", "personalAccessToken"]);
                interceptor.adds_changed_files = reader.flag(&value.get("enabled"));
            }
        }
    }
    Interceptor::Forge(interceptor)
}

fn read_cel(params: Params<'_>, reader: &mut Reader) -> Interceptor {
    let mut interceptor =
        CelInterceptor { filter: String::new(), overlays: Vec::new(), comparisons: Vec::new() };
    for (name, value) in select_params(params, &["filter", "overlays"], reader) {
        if name == "filter" {
            reader.text(&value).clone_into(&mut interceptor.filter);
            interceptor.comparisons.extend(expression::check(&value, reader));
            continue;
        }
        for field in reader.list(&value) {
            reader.check_fields(&field, &["key", "expression"]);
            let overlay = Overlay {
                key: reader.required_text(&field.get("key")).to_owned(),
                expression: reader.required_text(&field.get("expression")).to_owned(),
            };
            if let Err(limit) = MAX_JSON_DEPTH.check(overlay.key_parts().len() as u64) {
                reader.invalid(&field.get("key"), limit.to_string());
            }
            interceptor.comparisons.extend(expression::check(&field.get("expression"), reader));
            interceptor.overlays.push(overlay);
        }
    }
    Interceptor::Cel(interceptor)
}
