//! The command `tenon cluster kubeconfig`: creates a kubeconfig with which `kubectl` and other
//! Kubernetes tools can use a Tenon cluster.

mod merge;

use std::env;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tenon_client::connect::urls;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::WhoAmIRequest;
use tenon_tekton::yaml_out::to_yaml;
use tenon_trust::COORDINATOR;

use crate::args::KubeconfigArgs;
use crate::output::print_output;
use crate::remote::{self, Remote};

/// The data with which `kubectl` and other Kubernetes tools can reach a Tenon cluster.
struct ClusterAccess {
    name: String,
    /// The cluster's addresses, each with its kubeconfig context name. The first context represents
    /// the cluster as a whole.
    ///
    /// Each coordinator gets its own context, because Kubernetes tools allow only one address per
    /// context.
    clusters: Vec<(String, Value)>,
    /// The token of the user in the kubeconfig format. `None` if the cluster does not require a
    /// token.
    user: Option<Value>,
    /// The namespace that tools use by default. `None` if the token is valid for all namespaces.
    namespace: Option<String>,
}

impl ClusterAccess {
    /// Returns the kubeconfig entries to add, each paired with the name of its top-level list.
    fn entries(&self) -> Vec<(&'static str, Value)> {
        let mut entries = Vec::new();
        for (name, cluster) in &self.clusters {
            let mut context = json!({"cluster": name});
            if self.user.is_some() {
                context["user"] = self.name.as_str().into();
            }
            if let Some(namespace) = &self.namespace {
                context["namespace"] = namespace.as_str().into();
            }
            entries.push(("clusters", json!({"name": name, "cluster": cluster})));
            entries.push(("contexts", json!({"name": name, "context": context})));
        }
        let user = self.user.iter().map(|user| json!({"name": self.name, "user": user}));
        entries.extend(user.map(|user| ("users", user)));
        entries
    }

    /// Returns a standalone kubeconfig for accessing only this cluster.
    fn to_kubeconfig(&self) -> Value {
        let mut whole = json!({"apiVersion": "v1", "kind": "Config", "current-context": self.name});
        for (list, entry) in self.entries() {
            match whole[list].as_array_mut() {
                Some(entries) => entries.push(entry),
                None => whole[list] = json!([entry]),
            }
        }
        whole
    }
}

/// Executes `tenon cluster kubeconfig`.
pub async fn kubeconfig(
    remote: &Remote,
    servers: &str,
    args: &KubeconfigArgs,
) -> Result<Exit, Failure> {
    let access = create_access(remote, servers, &args.name).await?;
    let whole = access.to_kubeconfig();
    if !args.merge {
        print_output(args.output, &whole, || to_yaml(&whole))?;
        return Ok(Exit::Success);
    }
    let path = kubeconfig_path()?;
    let cannot = |error: &dyn std::fmt::Display| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    };
    let old = match fs::read_to_string(&path) {
        Ok(old) => old,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(cannot(&error)),
    };
    let new = match old.trim() {
        "" => to_yaml(&whole),
        _ => merge::merge(&old, &access.name, &access.entries()).map_err(|why| {
            cannot(&why).hint(
                "write the kubeconfig to a separate file without --merge, and use both files: KUBECONFIG=FILE:FILE",
            )
        })?,
    };
    replace_file(&path, &new).map_err(|error| cannot(&error))?;
    let told = json!({"file": path, "context": access.name});
    print_output(args.output, &told, || {
        format!("{} now contains the context {}\n", path.display(), access.name)
    })?;
    terminal::note(&format!("try: kubectl --context {} get pipelineruns", access.name));
    Ok(Exit::Success)
}

async fn create_access(
    remote: &Remote,
    servers: &str,
    name: &str,
) -> Result<ClusterAccess, Failure> {
    let caller = remote.client.who_am_i(WhoAmIRequest {}).await?;
    let own = remote::access();
    let urls = urls(&[servers])?;
    let mut found = Err(Failure::new(Exit::Usage, "no server is given"));
    for url in urls {
        found = own.authority(&url).await.map(|authority| (url, authority)).map_err(Failure::from);
        if found.is_ok() {
            break;
        }
    }
    let (url, authority) = found?;
    let (certificate, server_name) = match authority {
        Some(it) => (Some(STANDARD.encode(to_pem(&it.certificate))), it.server_name),
        None => (None, None),
    };
    let cluster = |url: &str, server_name: Option<&str>| {
        let mut cluster = json!({"server": url});
        if let Some(certificate) = &certificate {
            cluster["certificate-authority-data"] = certificate.as_str().into();
        }
        if let Some(name) = server_name {
            cluster["tls-server-name"] = name.into();
        }
        cluster
    };
    let mut clusters = vec![(name.to_owned(), cluster(&url, server_name))];
    let members = remote.client.status().await?.members;
    // The CA of a reverse proxy cannot verify the coordinators behind it.
    let is_direct = server_name.is_some() || url.starts_with("http://");
    for member in members.iter().filter(|_| is_direct && members.len() > 1) {
        // The certificates of all coordinators are valid for this name.
        let server_name = certificate.as_ref().map(|_| COORDINATOR);
        clusters.push((format!("{name}-{}", member.name), cluster(&member.url, server_name)));
    }
    let token = own.header().and_then(|header| header.to_str().ok()?.strip_prefix("Bearer "));
    let user = token.map(|token| json!({"token": token}));
    let namespace = caller.namespaces.into_iter().next();
    Ok(ClusterAccess { name: name.to_owned(), clusters, user, namespace })
}

fn to_pem(der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for at in (0..text.len()).step_by(64) {
        pem.push_str(&text[at..text.len().min(at + 64)]);
        pem.push('\n');
    }
    pem + "-----END CERTIFICATE-----\n"
}

/// Returns the path of the kubeconfig file that the command `kubectl config` would change.
fn kubeconfig_path() -> Result<PathBuf, Failure> {
    let named = env::var_os("KUBECONFIG").unwrap_or_default();
    if let Some(path) = env::split_paths(&named).find(|path| !path.as_os_str().is_empty()) {
        return Ok(path);
    }
    let home = env::var_os("HOME").filter(|home| !home.is_empty()).ok_or_else(|| {
        Failure::new(Exit::Environment, "cannot find the kubeconfig, because HOME is not set")
            .hint("set KUBECONFIG to the path of the file")
    })?;
    Ok(Path::new(&home).join(".kube/config"))
}

/// Replaces a file atomically. Only the owner can read the new file, because it contains
/// credentials.
fn replace_file(path: &Path, text: &str) -> std::io::Result<()> {
    // If the path is a link, its target is replaced.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    let mut part = path.clone().into_os_string();
    part.push(format!(".{}.part", std::process::id()));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&part, &path)).inspect_err(|_| {
        let _ = fs::remove_file(&part);
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_replaced_file_is_only_readable_by_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kube/config");
        replace_file(&path, "a").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        replace_file(&link, "b").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "b");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(link.is_symlink() && fs::read_dir(dir.path().join("kube")).unwrap().count() == 1);
    }
}
