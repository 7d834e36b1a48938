//! The network messages of Tenon as Rust types, which are generated from the `.proto` files in this
//! crate. Also converts errors of the control API to gRPC statuses.
//!
//! Each `rpc` declares its role, retry rule and HTTP route with the options in
//! `tenon/options.proto`. The macros of this crate pass these declarations to the client and the
//! server.

#![forbid(unsafe_code)]

#[cfg(feature = "grpc")]
pub mod codec;
pub mod codes;
mod json;
mod results;
pub mod run_name;
#[cfg(feature = "grpc")]
pub mod status;
pub mod test_names;

include!(concat!(env!("OUT_DIR"), "/operations.rs"));

/// Messages between an agent and a coordinator.
pub mod agent {
    /// Version 1 of these messages.
    #[allow(clippy::all, reason = "generated")]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/tenon.agent.v1.rs"));

        /// The start of [`InputsUse::miss`] if the files of a matching result could not be restored.
        /// The coordinator then verifies these files.
        pub const CACHED_RESULT_NOT_RESTORED: &str = "the cached result cannot be restored";
    }
}

/// Messages between a coordinator and executors, the programs that run custom tasks.
pub mod executor {
    /// Version 1 of these messages.
    #[allow(clippy::all, reason = "generated")]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/tenon.executor.v1.rs"));
    }
}

/// Messages between the coordinators of a cluster.
pub mod raft {
    /// Version 1 of these messages.
    #[allow(clippy::all, reason = "generated")]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/tenon.raft.v1.rs"));
    }
}

/// The control API of a cluster, for users and programs.
pub mod control {
    /// Version 1 of the control API.
    #[allow(clippy::all, reason = "generated")]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/tenon.control.v1.rs"));

        /// The response header with the sequence number after which an event stream starts.
        pub const SINCE_HEADER: &str = "tenon-since";
    }
}

/// Messages that Tekton defines.
pub mod tekton {
    /// The Tekton Results API, which provides the history of runs.
    pub mod results {
        /// Version 1, alpha 2, of the Tekton Results API.
        #[allow(clippy::all, reason = "generated")]
        pub mod v1alpha2 {
            include!(concat!(env!("OUT_DIR"), "/tekton.results.v1alpha2.rs"));
        }
    }
}

/// Messages that Google defines for several APIs.
pub mod google {
    /// Messages for the bodies of HTTP requests and responses.
    #[allow(clippy::all, reason = "generated")]
    pub mod api {
        include!(concat!(env!("OUT_DIR"), "/google.api.rs"));
    }
}

/// All `.proto` files in encoded form, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
