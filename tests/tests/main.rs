//! Tests that run the program `tenon` as a user would. All tests are in one program, because
//! linking takes a long time.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod asked;
mod bad_input;
mod boxed;
mod breakpoints;
mod caching;
mod ci_containers;
mod claims;
mod cli;
mod clocks;
mod cluster;
mod cluster_access;
mod clusters;
mod conformance;
mod containers;
mod deploy;
mod dev;
mod docker_setups;
mod events;
mod everyday_runs;
mod executors;
mod fleet;
mod full_disk;
mod images;
mod joining;
mod k3d;
mod kubeconfig;
mod kubernetes;
mod kubernetes_client;
mod kubernetes_tools;
mod leftovers;
mod manual;
mod metrics;
mod monitoring;
mod operators;
mod output_limit;
mod packages;
mod protect;
mod pull;
mod pushes;
mod releases;
mod remote;
mod repositories;
mod resolvers;
mod rights;
mod secrets;
mod sidecars;
mod sinks;
mod steps;
mod support;
mod telemetry;
mod traces;
mod workspaces;
