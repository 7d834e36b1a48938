//! The path from the root of a document to a value. It is a linked list on the stack, which is only
//! converted to text for an error message.

/// Maximum length of a key in the text of a path, which is copied into each error.
const MAX_KEY_BYTES: usize = 512;

/// The path to a value in a document, such as `spec.steps[0].image`, stored as a linked list of
/// segments.
pub(super) enum Path<'p> {
    Root,
    /// A field of a Tekton or Kubernetes type, such as `steps`.
    Field(&'p Path<'p>, &'p str),
    /// A key that the author of the document can choose, such as the name of a label.
    Key(&'p Path<'p>, &'p str),
    /// An item of a list, by its index.
    Index(&'p Path<'p>, usize),
}

impl Path<'_> {
    /// Returns the complete path, such as `spec.steps[0].image`.
    pub(super) fn path_text(&self) -> String {
        match self {
            Path::Root => String::new(),
            Path::Field(parent, name) | Path::Key(parent, name) => {
                let mut text = parent.path_text();
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(&name[..name.floor_char_boundary(MAX_KEY_BYTES)]);
                text
            }
            Path::Index(parent, index) => format!("{}[{index}]", parent.path_text()),
        }
    }

    /// Returns the path as in the error messages of Go's decoder, without indexes and map keys:
    /// `spec.steps.image`.
    pub(super) fn go_path(&self) -> String {
        match self {
            Path::Root => String::new(),
            Path::Field(parent, name) => {
                let mut text = parent.go_path();
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(name);
                text
            }
            Path::Key(parent, _) | Path::Index(parent, _) => parent.go_path(),
        }
    }

    /// Returns true if Tekton's schemas do not cover this path, so that field names are matched
    /// case-insensitively. Elsewhere, Kubernetes rejects names with the wrong case.
    pub(super) fn is_schemaless(&self) -> bool {
        match self {
            Path::Root => false,
            Path::Field(_, "taskSpec" | "pipelineSpec" | "volumeClaimTemplate" | "volumes") => true,
            Path::Field(Path::Field(_, owner), "affinity" | "securityContext") => {
                matches!(*owner, "podTemplate" | "taskPodTemplate")
            }
            Path::Field(parent, _) | Path::Key(parent, _) | Path::Index(parent, _) => {
                parent.is_schemaless()
            }
        }
    }

    /// Returns the name of the last field in the path, such as `labels` for a value in a map of
    /// labels.
    pub(super) fn field(&self) -> &str {
        match self {
            Path::Root => "",
            Path::Field(_, name) => name,
            Path::Key(parent, _) | Path::Index(parent, _) => parent.field(),
        }
    }
}
