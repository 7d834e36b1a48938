//! Approvals and credentials of pull requests from forks.
