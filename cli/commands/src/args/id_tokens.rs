//! The arguments of `tenon id-tokens`, which configures the ID tokens that a cluster issues.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::Output;

/// Configure the ID tokens with which steps log in to Vault or to cloud providers
///
/// A step requests an ID token with a projected serviceAccountToken volume. docs/pipelines/id-tokens.md
/// describes the volume and the claims of the token.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon id-tokens set --issuer https://ci.example.com\n  \
    tenon id-tokens show\n  \
    tenon id-tokens rotate")]
pub struct IdTokensArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: IdTokensCommand,
}

/// The subcommands of `tenon id-tokens`.
#[derive(Debug, Subcommand)]
pub enum IdTokensCommand {
    Show(ShowArgs),
    Set(SetArgs),
    Rotate(RotateArgs),
    Export(ExportArgs),
}

/// Print the settings and the signing keys for ID tokens
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon id-tokens show")]
pub struct ShowArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Enable or disable ID tokens, or change their settings
///
/// Settings that you do not specify keep their values.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
#[command(after_help = "Example:\n  tenon id-tokens set --issuer https://ci.example.com")]
pub struct SetArgs {
    /// Issue ID tokens with this URL as their issuer; other systems download the public keys from
    /// this URL
    #[arg(long, value_name = "URL", group = "settings",
          value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub issuer: Option<String>,

    /// Stop issuing ID tokens; the cluster keeps its signing keys
    #[arg(long, group = "settings", conflicts_with = "issuer")]
    pub disable: bool,

    /// Give ID tokens and external secrets to pull requests from forks of this repository; can be
    /// repeated
    #[arg(long, value_name = "REPOSITORY", group = "settings")]
    pub allow_forks: Vec<String>,

    /// Stop giving ID tokens and external secrets to pull requests from forks of this repository;
    /// can be repeated
    #[arg(long, value_name = "REPOSITORY", group = "settings")]
    pub deny_forks: Vec<String>,

    /// Replace the ES256 signing key after this many days; 0 disables automatic key rotation
    #[arg(long, value_name = "DAYS", group = "settings")]
    pub rotation_days: Option<u32>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Replace the key that signs ID tokens
///
/// The cluster publishes the new key immediately, and starts to sign with it after one day. The old
/// key stays published until its last token has expired.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon id-tokens rotate\n  \
    tenon id-tokens rotate --key-file rsa.pem --now")]
pub struct RotateArgs {
    /// PEM file with the new private key, or - for stdin: an RSA key for RS256, or a P-256 key for
    /// ES256 [default: the cluster generates an ES256 key]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Sign with the new key immediately and delete all other keys, which invalidates their tokens
    #[arg(long)]
    pub now: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Write the discovery document and the public keys to a directory for a static web server
///
/// Use this command if other systems cannot reach the coordinators. Publish the directory at the
/// issuer URL, and export it again after each key rotation.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon id-tokens export public")]
pub struct ExportArgs {
    /// Directory in which the command creates the subdirectory .well-known with the two files
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
}
