//! Gives containers the address and the credentials of a Kubernetes cluster, in the places where a
//! Pod of that cluster has them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use tenon_tekton::connection::{CONNECTION_KEY, Connection, account_name, secret_name};
use tenon_tekton::k8s::{EnvVar, SecretVolumeSource, Volume, VolumeMount};
use tenon_tekton::pod::{NATIVE_IMAGE, Pod};

use super::paths::clean;
use super::{Materials, PodRefusal, SecretValues};

/// The directory in which the clients of Kubernetes look for their credentials.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The name of the volume with the credentials, and of its Secret. No valid name has an underscore.
const VOLUME: &str = "kube_api_access";

/// Returns the Pod with the volume and the variables for the connection of its ServiceAccount, and
/// adds the files of the volume to `materials`. A Pod without a connection stays unchanged.
pub(super) fn apply<'a>(
    pod: &'a Pod,
    materials: &mut Materials,
    warnings: &mut Vec<String>,
) -> Result<Cow<'a, Pod>, PodRefusal> {
    let name = secret_name(&pod.service_account_name);
    if !pod.credential_secrets.contains(&name) {
        return Ok(Cow::Borrowed(pod));
    }
    let account = account_name(&name).unwrap_or_default();
    let mut pod = pod.clone();
    pod.credential_secrets.retain(|secret| *secret != name);
    let Some(secret) = materials.secrets.get(&name) else {
        warnings.push(format!(
            "this task does not get the Kubernetes credentials of the ServiceAccount {account}; \
             `tenon service-accounts list` shows their limits"
        ));
        return Ok(Cow::Owned(pod));
    };
    let connection = secret.values.get(CONNECTION_KEY).and_then(|json| Connection::from_json(json));
    let connection = connection.ok_or_else(|| PodRefusal {
        reason: "CreateContainerConfigError",
        message: format!(
            "the Secret {name} contains no connection to Kubernetes: replace it with \
             `tenon service-accounts connect {account}`"
        ),
    })?;
    let variables = service_variables(&connection);
    let steps = pod.steps.iter_mut().filter(|step| step.image != NATIVE_IMAGE);
    let steps = steps.map(|step| (&mut step.env, &mut step.volume_mounts));
    let sidecars = pod.sidecars.iter_mut().map(|one| (&mut one.env, &mut one.volume_mounts));
    for (env, mounts) in steps.chain(sidecars) {
        // The container's own variables and mounts take precedence.
        env.splice(0..0, variables.iter().cloned());
        if mounts.iter().all(|mount| clean(&mount.mount_path) != MOUNT_PATH) {
            let (name, mount_path) = (VOLUME.to_owned(), MOUNT_PATH.to_owned());
            mounts.push(VolumeMount { name, mount_path, read_only: true, ..Default::default() });
        }
    }
    let source = SecretVolumeSource { secret_name: VOLUME.to_owned(), ..Default::default() };
    pod.volumes.push(Volume { name: VOLUME.to_owned(), secret: Some(source), ..Volume::default() });
    let values = files(connection, &pod.namespace);
    materials.secrets.insert(VOLUME.to_owned(), SecretValues { values, ..Default::default() });
    Ok(Cow::Owned(pod))
}

fn files(connection: Connection, run_namespace: &str) -> BTreeMap<String, Vec<u8>> {
    let Connection { ca, namespace, token, .. } = connection;
    let namespace = if namespace.is_empty() { run_namespace.to_owned() } else { namespace };
    let files = [("ca.crt", ca), ("namespace", namespace), ("token", token)].into_iter();
    let files = files.filter(|(_, text)| !text.is_empty());
    files.map(|(name, text)| (name.to_owned(), text.into_bytes())).collect()
}

/// Returns the variables that the kubelet sets for the Service `kubernetes`.
fn service_variables(Connection { host, port, .. }: &Connection) -> Vec<EnvVar> {
    let bracketed = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let url = format!("tcp://{bracketed}:{port}");
    let port = port.to_string();
    let variables = [
        ("KUBERNETES_SERVICE_HOST", host.as_str()),
        ("KUBERNETES_SERVICE_PORT", &port),
        ("KUBERNETES_SERVICE_PORT_HTTPS", &port),
        ("KUBERNETES_PORT", &url),
        ("KUBERNETES_PORT_443_TCP", &url),
        ("KUBERNETES_PORT_443_TCP_ADDR", host),
        ("KUBERNETES_PORT_443_TCP_PORT", &port),
        ("KUBERNETES_PORT_443_TCP_PROTO", "tcp"),
    ];
    let to_variable = |(name, value): (&str, &str)| EnvVar {
        name: name.to_owned(),
        value: value.to_owned(),
        value_from: None,
    };
    variables.map(to_variable).into()
}
