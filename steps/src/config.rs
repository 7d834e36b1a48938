//! The params of each native step. `tenon steps show` and the JSON Schema contain the comments of
//! the fields, so each is a single line.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::values::{Count, DurationParam, Flag};

/// The key of a Secret with one line `https://USER:PASSWORD@HOST` for each Git server.
pub const CREDENTIALS_KEY: &str = ".git-credentials";
/// The environment variable of `git-clone` with the URL of the run's own repository.
pub const REPOSITORY_URL_VARIABLE: &str = "TENON_REPOSITORY_URL";
/// The environment variable of `git-clone` with the credentials for the run's own repository, in
/// the format of [`CREDENTIALS_KEY`].
pub const REPOSITORY_CREDENTIALS_VARIABLE: &str = "TENON_REPOSITORY_CREDENTIALS";
/// The prefix of the environment variables of `git-clone` that list further URLs for these
/// credentials, separated by spaces.
pub const SHARED_URLS_PREFIX: &str = "TENON_SHARED_URLS_";
/// The annotation of a checkout task with the full ref of its Git event.
pub const EVENT_REF_ANNOTATION: &str = "tenon.dev/checkout-ref";

/// A param of type `object`: strings by key.
pub type Texts = BTreeMap<String, String>;

macro_rules! configs {
    ($($(#[$of_type:meta])* $name:ident { $($(#[$of_field:meta])* $field:ident: $type:ty,)* })*) => {
        $(
            $(#[$of_type])*
            #[derive(Clone, Debug, Deserialize, JsonSchema)]
            #[serde(deny_unknown_fields, rename_all = "camelCase")]
            pub struct $name { $($(#[$of_field])* pub $field: $type,)* }
        )*
    };
}

configs! {
    /// The params of `git-clone`.
    GitClone {
        /// URL of the repository
        url: String,
        /// Directory for the files, e.g. source/app
        path: String,
        /// Branch, tag, ref such as refs/pull/7/head, or full commit ID [default: the default branch of the repository]
        #[serde(default)]
        revision: String,
        /// Branch or other revision into which the revision is merged; the step checks out the merge commit [default: no merge]
        #[serde(default)]
        merge_into: String,
        /// URL of the repository that contains mergeInto, if url is a fork of it [default: url]
        #[serde(default)]
        merge_url: String,
        /// Number of commits to fetch; 0 fetches the whole history of all branches and tags [default: 1]
        #[serde(default)]
        depth: Option<Count>,
        /// Create an empty branch if the branch does not exist [default: false]
        #[serde(default)]
        create: Flag,
        /// Delete existing files in the directory first; if false, a directory with files is an error [default: false]
        #[serde(default)]
        delete_existing: Flag,
        /// Fetch submodules too [default: true]
        #[serde(default)]
        submodules: Option<Flag>,
        /// Fetch the files of Git LFS; if false, they stay pointer files [default: true]
        #[serde(default)]
        lfs: Option<Flag>,
        /// Secret with username and password, token, .git-credentials or ssh-privatekey [default: the token of the run's own repository, or credentials of the ServiceAccount]
        #[serde(default)]
        secret: String,
    }

    /// The params of `git-commit`.
    GitCommit {
        /// Directory of the repository
        path: String,
        /// Commit message
        message: String,
        /// Name and email of the author [default: Tenon]
        #[serde(default)]
        author: Texts,
    }

    /// The params of `git-push`.
    GitPush {
        /// Directory of the repository
        path: String,
        /// Branch to push to [default: the current branch]
        #[serde(default)]
        branch: String,
        /// Overwrite the remote branch; if false, the new commits are rebased onto it, or with `secret` the push fails if others have pushed [default: false]
        #[serde(default)]
        force: Flag,
        /// URL to push to; required with `secret`, which is only sent to this URL [default: the URL that was cloned]
        #[serde(default)]
        url: String,
        /// Secret with username and password, token, .git-credentials or ssh-privatekey [default: credentials of the ServiceAccount]
        #[serde(default)]
        secret: String,
    }

    /// The params of `http`.
    Http {
        /// URL of the request
        url: String,
        /// HTTP method, e.g. POST [default: GET]
        #[serde(default)]
        method: String,
        /// Request headers by name; $(secret.KEY) inserts a value of the Secret
        #[serde(default)]
        headers: Texts,
        /// Request body
        #[serde(default)]
        body: String,
        /// Values that the response must contain, e.g. {body.state: done}; the request is repeated until it does [default: any 2xx status]
        #[serde(default)]
        expect: Texts,
        /// Values that make the step fail if the response contains one of them, e.g. {body.state: error}
        #[serde(default)]
        fail_on: Texts,
        /// Time between requests while waiting for the expected response [default: 10s]
        #[serde(default)]
        interval: Option<DurationParam>,
        /// Results to read from the response, e.g. {id: body.id, code: status, kind: headers.content-type}
        #[serde(default)]
        outputs: Texts,
        /// Secret whose values can be used in the URL, the headers and the body as $(secret.KEY)
        #[serde(default)]
        secret: String,
    }

    /// The params of `file-write`.
    FileWrite {
        /// File to write
        path: String,
        /// Content of the file
        contents: String,
        /// Octal permissions, e.g. 0755 [default: depends on the permissions of the directory]
        #[serde(default)]
        permissions: String,
        /// Replace an existing file; if false, an existing file is an error [default: false]
        #[serde(default)]
        overwrite: Flag,
    }

    /// The params of `copy`.
    Copy {
        /// File to copy, or directory whose contents are copied
        in_path: String,
        /// Path of the copy
        out_path: String,
    }

    /// The params of `delete`.
    Delete {
        /// Files and directories to delete
        paths: Vec<String>,
        /// Fail if one of the paths does not exist [default: false]
        #[serde(default)]
        strict: Flag,
    }

    /// The params of `yaml-update` and `json-update`.
    Update {
        /// File to change
        path: String,
        /// New values by key, e.g. {image.tag: v2, containers.0.image: app}; write a dot inside a key as \.
        updates: Texts,
    }

    /// The params of `yaml-parse` and `json-parse`.
    Parse {
        /// File to read
        path: String,
        /// Key to read for each result, e.g. {tag: image.tag}
        outputs: Texts,
    }

    /// The params of `tar`.
    Tar {
        /// File or directory to pack
        in_path: String,
        /// Archive to create; an existing file is replaced
        out_path: String,
        /// Compress the archive with gzip [default: false]
        #[serde(default)]
        gzip: Flag,
    }

    /// The params of `untar`.
    Untar {
        /// Archive to unpack; it can be compressed with gzip, xz, bzip2 or zstd
        in_path: String,
        /// Directory for the unpacked files
        out_path: String,
        /// Number of leading directories to remove from each path [default: 0]
        #[serde(default)]
        strip_components: Count,
    }

    /// The params of `compose-output`.
    Compose {
        /// Results of the step by name; if the Task declares a result with the same name, it gets the value too
        outputs: Texts,
    }

    /// The params of `fail`.
    Fail {
        /// Error message of the step
        #[serde(default)]
        message: String,
    }
}
