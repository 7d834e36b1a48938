//! Tests of listeners, from their YAML to the runs that a request starts.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod authentication;
mod bindings;
mod expressions;
mod selection;
mod support;
mod templates;
mod validation;
