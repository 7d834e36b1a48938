//! The mirrors with which the native step `git-clone` fetches only new objects.
//!
//! A mirror is a directory of the agent with Git packs that never change. It contains no Git
//! configuration and no credentials, and is never mounted. A clone has three phases:
//!
//! 1. The agent checks that the author of the task cannot run own code in the step ([`key`]), and
//!    gives the step hard links to the packs and to three empty files ([`offer`]).
//! 2. The step requests its refs from the server with its own credentials, even if the packs
//!    contain them. It copies exactly the objects of these refs to a private repository, which
//!    verifies their hashes, and stores the new objects in the empty files ([`fetch`]).
//! 3. The step deletes the links, and only then runs Git in the workspace. Other tasks can change a
//!    workspace at any time, and could make Git execute their programs.
//!
//! Each clone writes its own files `N.pack`, `N.idx` and `N.json`, so clones never wait for each
//! other. The complete `N.json` with the highest number describes the mirror.

mod fetch;
mod key;
mod offer;

use serde::{Deserialize, Serialize};
use tenon_blobs::ChunkId;

pub(super) use fetch::{Fetched, Mirror, close};
pub(crate) use offer::offer;

/// The directory in the step's container through which the step uses a mirror.
const EXCHANGE_DIR: &str = "/tekton/.mirror";
/// The subdirectory of [`EXCHANGE_DIR`] with everything that gives access to the mirror.
const LINKS_DIR: &str = "links";
/// The file in [`LINKS_DIR`] that contains the [`Offer`].
const OFFER_FILE: &str = "offer.json";
/// The environment variable with the hash of the URL to which the mirror belongs.
const URL_HASH_VARIABLE: &str = "TENON_STEP_MIRROR";
/// The file name extensions of a Git pack and its index.
const PACK_EXTENSIONS: [&str; 2] = ["pack", "idx"];
/// The file name extension of a [`Manifest`].
const MANIFEST_EXTENSION: &str = "json";

/// The content of a mirror.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Manifest {
    /// The numbers in the file names of the mirror's packs.
    packs: Vec<u64>,
    /// The IDs of the commits and tags that were fetched, the latest first.
    tips: Vec<String>,
    /// The content of Git's file `shallow`, which lists the commits whose parents are missing.
    shallow: String,
}

/// The agent's description of a mirror for one step.
#[derive(Debug, Serialize, Deserialize)]
struct Offer {
    manifest: Manifest,
    /// The number `N` in the names of the empty files `N.pack`, `N.idx` and `N.json` that the step
    /// can fill.
    next: u64,
}

fn hash(text: &str) -> String {
    ChunkId::of(text.as_bytes()).to_string()
}
