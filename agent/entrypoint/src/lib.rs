//! The formats for the communication between the agent and the entrypoint of a container. The agent
//! writes a [`Spec`] with the command, and the entrypoint writes a record of the output and result
//! ([`frame`]).
//!
//! Both are files that the agent and the container share. They therefore work with every backend.
//! If the Docker daemon is on another machine, [`relay`] transfers the files.
//!
//! The crate also contains the program `tenon-entrypoint`. It is a small static program, which only
//! uses the standard library, libc, `tenon-confined` and `tenon-expression`.

#![forbid(unsafe_code)]

pub mod access_list;
pub mod breakpoint;
pub mod cache_job;
pub mod container_processes;
pub mod frame;
pub mod fs_group;
pub mod git_settings;
mod image_launch;
mod launch;
pub mod lent;
pub mod pinned;
pub mod post_file;
pub mod private_access;
pub mod relay;
pub mod signal;
mod spec;
pub mod step_files;
mod typed;
mod wire;

pub use image_launch::{ControlGroup, ImageLaunch, SHIFTED_IDS, Sandbox, TapInterface, TaskUsers};
pub use launch::{
    KILL_SIGNAL, Launch, Mount, OOM_SCORE_ADJUSTMENT, PATH_DENIED, PATH_MISSING, SOURCE_CHANGED,
    ShiftedHost, Source,
};
pub use spec::{
    Certificates, CredentialFile, Mode, NamedPort, OnError, ProxyEndpoint, SpanEndpoint, Spec,
    WaitFile, When, WhenOperator,
};
pub use typed::{TerminalInput, TerminalSize, TypedReader};
pub use wire::DecodeError;
