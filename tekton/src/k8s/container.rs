//! The Kubernetes types that describe a container: environment variables, probes, security settings
//! and resources.

use std::collections::BTreeMap;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::object::object;

object! {
    /// An environment variable of a container. Only one of `value` and `valueFrom` can be set.
    pub struct EnvVar {
        name: String,
        value: String,
        value_from: Option<EnvVarSource>,
    }
}

object! {
    /// The place from which the value of an environment variable is read, such as a Secret.
    pub struct EnvVarSource {
        field_ref: Option<ObjectFieldSelector>,
        resource_field_ref: Option<ResourceFieldSelector>,
        config_map_key_ref: Option<KeySelector>,
        secret_key_ref: Option<KeySelector>,
        file_key_ref: Value,
    }
}

object! {
    /// A reference to a field of the pod, such as `metadata.name`.
    pub struct ObjectFieldSelector {
        api_version: String,
        field_path: String,
    }
}

object! {
    /// A reference to a resource of a container, such as `limits.cpu`.
    pub struct ResourceFieldSelector {
        container_name: String,
        resource: String,
        divisor: Value,
    }
}

object! {
    /// A reference to one key of a ConfigMap or Secret.
    pub struct KeySelector {
        name: String,
        key: String,
        optional: Option<bool>,
    }
}

object! {
    /// A ConfigMap or Secret whose keys are all imported as environment variables.
    pub struct EnvFromSource {
        prefix: String,
        config_map_ref: Option<EnvSource>,
        secret_ref: Option<EnvSource>,
    }
}

object! {
    /// The name of a ConfigMap or Secret whose keys become environment variables.
    pub struct EnvSource {
        name: String,
        optional: Option<bool>,
    }
}

object! {
    /// The CPU, memory and other resources that a container requests, and their limits. `claims` is
    /// accepted but has no effect.
    pub struct ResourceRequirements {
        limits: BTreeMap<String, Quantity>,
        requests: BTreeMap<String, Quantity>,
        claims: Value,
    }
}

impl crate::object::Absent for ResourceRequirements {
    fn is_absent(&self) -> bool {
        *self == ResourceRequirements::default()
    }
}

/// An amount of a resource in the format of Kubernetes, such as `100m`, `64Mi` or `2`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Quantity(pub String);

impl crate::object::Absent for Quantity {
    fn is_absent(&self) -> bool {
        self.0.is_empty()
    }
}

object! {
    /// The path at which a volume is mounted in a container.
    pub struct VolumeMount {
        name: String,
        read_only: bool,
        recursive_read_only: Option<String>,
        mount_path: String,
        sub_path: String,
        mount_propagation: Option<String>,
        sub_path_expr: String,
    }
}

object! {
    /// A volume that a container uses as a raw block device, without a file system.
    pub struct VolumeDevice {
        name: String,
        device_path: String,
    }
}

object! {
    /// A port on which a sidecar listens. It is only informative: steps can connect to all ports of
    /// a sidecar, because they share a network namespace.
    pub struct ContainerPort {
        name: String,
        host_port: i32,
        container_port: i32,
        protocol: String,
        host_ip: String,
    }
}

object! {
    /// A check that shows whether a container is alive, ready or started. All times are in seconds.
    pub struct Probe {
        exec: Option<ExecAction>,
        http_get: Option<HttpGetAction>,
        tcp_socket: Option<TcpSocketAction>,
        grpc: Option<GrpcAction>,
        initial_delay_seconds: i32,
        timeout_seconds: i32,
        period_seconds: i32,
        success_threshold: i32,
        failure_threshold: i32,
        termination_grace_period_seconds: Option<i64>,
    }
}

object! {
    /// A probe or lifecycle hook that executes a command in the container. It succeeds if the exit
    /// code is 0.
    pub struct ExecAction {
        command: Vec<String>,
    }
}

object! {
    /// A probe or lifecycle hook that sends an HTTP GET request to the container. It succeeds if
    /// the status code is between 200 and 399.
    pub struct HttpGetAction {
        path: String,
        port: Option<IntOrString>,
        host: String,
        scheme: String,
        http_headers: Vec<HttpHeader>,
    }
}

object! {
    /// An HTTP header that a probe sends.
    pub struct HttpHeader {
        name: String,
        value: String,
    }
}

object! {
    /// A probe or lifecycle hook that opens a TCP connection to the container.
    pub struct TcpSocketAction {
        port: Option<IntOrString>,
        host: String,
    }
}

object! {
    /// A probe that uses the gRPC health checking protocol, `grpc.health.v1`.
    pub struct GrpcAction {
        port: i32,
        service: Option<String>,
    }
}

/// The port of a container: its number, or the name of a declared port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum IntOrString {
    /// The port number.
    Int(i32),
    /// The name of the port, or its number in quotes.
    String(String),
}

impl<'de> Deserialize<'de> for IntOrString {
    /// Reads a number or a string. The YAML loader recognises the type by the name `IntOrString`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = IntOrString;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an integer or a string")
            }
            fn visit_i64<E: Error>(self, value: i64) -> Result<IntOrString, E> {
                i32::try_from(value).map(IntOrString::Int).map_err(E::custom)
            }
            fn visit_u64<E: Error>(self, value: u64) -> Result<IntOrString, E> {
                i32::try_from(value).map(IntOrString::Int).map_err(E::custom)
            }
            fn visit_str<E: Error>(self, value: &str) -> Result<IntOrString, E> {
                Ok(IntOrString::String(value.to_owned()))
            }
            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                deserializer: D,
            ) -> Result<IntOrString, D::Error> {
                deserializer.deserialize_any(self)
            }
        }
        deserializer.deserialize_newtype_struct("IntOrString", Either)
    }
}

object! {
    /// The actions that run after a sidecar starts and before it stops.
    pub struct Lifecycle {
        post_start: Option<LifecycleHandler>,
        pre_stop: Option<LifecycleHandler>,
        stop_signal: Option<String>,
    }
}

object! {
    /// An action that runs after a sidecar starts or before it stops.
    pub struct LifecycleHandler {
        exec: Option<ExecAction>,
        http_get: Option<HttpGetAction>,
        tcp_socket: Option<TcpSocketAction>,
        sleep: Value,
    }
}

object! {
    /// The security settings of a container, such as its user and capabilities.
    pub struct SecurityContext {
        capabilities: Option<Capabilities>,
        privileged: Option<bool>,
        se_linux_options: Value,
        windows_options: Value,
        run_as_user: Option<i64>,
        run_as_group: Option<i64>,
        run_as_non_root: Option<bool>,
        read_only_root_filesystem: Option<bool>,
        allow_privilege_escalation: Option<bool>,
        proc_mount: Option<String>,
        seccomp_profile: Value,
        app_armor_profile: Value,
    }
}

object! {
    /// The Linux capabilities that are added to and removed from a container.
    pub struct Capabilities {
        add: Vec<String>,
        drop: Vec<String>,
    }
}

object! {
    /// The security settings for all containers of a pod. A container can override them.
    pub struct PodSecurityContext {
        se_linux_options: Value,
        windows_options: Value,
        run_as_user: Option<i64>,
        run_as_group: Option<i64>,
        run_as_non_root: Option<bool>,
        supplemental_groups: Vec<i64>,
        supplemental_groups_policy: Option<String>,
        fs_group: Option<i64>,
        sysctls: Value,
        fs_group_change_policy: Option<String>,
        seccomp_profile: Value,
        app_armor_profile: Value,
        se_linux_change_policy: Option<String>,
    }
}
