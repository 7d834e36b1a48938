//! The arguments of `tenon service-accounts`, which connects ServiceAccounts to Kubernetes clusters.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Output, SecretLimitArgs, SecretOwnerArgs};

/// Give the steps of a ServiceAccount access to a Kubernetes cluster
///
/// The steps find the address, the CA and the token where a Pod has them, so kubectl and helm need
/// no configuration. The cluster stores each connection as the Secret NAME.kubernetes-access.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon service-accounts connect deployer --kubeconfig deployer.yaml\n  \
    tenon service-accounts list")]
pub struct ServiceAccountsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ServiceAccountsCommand,
}

/// The subcommands of `tenon service-accounts`.
#[derive(Debug, Subcommand)]
pub enum ServiceAccountsCommand {
    Connect(ServiceAccountsConnectArgs),
    List(ServiceAccountsListArgs),
    Disconnect(ServiceAccountsDisconnectArgs),
}

/// Connect a ServiceAccount to a Kubernetes cluster, or replace its connection
///
/// The user in the kubeconfig must have a token, because a Pod cannot use client certificates or
/// plugins. If the context has no namespace, steps use the namespace of their run.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon service-accounts connect deployer --kubeconfig deployer.yaml -n shop\n  \
    tenon service-accounts connect deployer --kubeconfig deployer.yaml \\\n    \
    --repository app --branch main")]
pub struct ServiceAccountsConnectArgs {
    /// Name of the ServiceAccount, as in the serviceAccountName of runs
    pub name: String,

    /// File with the address, the CA and the token of the Kubernetes cluster
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: PathBuf,

    /// Context of the kubeconfig [default: its current context]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,

    /// The namespace or the repository whose runs get the connection.
    #[command(flatten)]
    pub owner: SecretOwnerArgs,

    /// The new limits of the connection. Without any, it keeps its limits.
    #[command(flatten)]
    pub limits: SecretLimitArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the ServiceAccounts that are connected to Kubernetes clusters
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon service-accounts list -n shop")]
pub struct ServiceAccountsListArgs {
    /// List only the connections of this namespace and of its repositories
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// List only the connections of this repository and of its namespace
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove the connection of a ServiceAccount
///
/// Runs in progress keep their copy of the token. To stop its use at once, revoke it in Kubernetes.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon service-accounts disconnect deployer -n shop")]
pub struct ServiceAccountsDisconnectArgs {
    /// Name of the ServiceAccount
    pub name: String,

    /// The namespace or the repository of the connection.
    #[command(flatten)]
    pub owner: SecretOwnerArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
