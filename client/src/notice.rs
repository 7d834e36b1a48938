//! Messages to the user while a client repeats a request.

/// A notice that tells the user why a request is delayed, or that the cluster responds again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A coordinator has failed. The client sends the request again, to the same or another
    /// coordinator.
    Retrying {
        /// The error that caused the retry.
        why: String,
    },
    /// A coordinator responds again after earlier failures.
    Answering {
        /// The URL of the coordinator that responds.
        url: String,
    },
}
