//! The formats of GitHub, GitLab, Gitea, Forgejo, Bitbucket and plain Git servers. Tenon calls
//! these servers *forges*.
//!
//! - A webhook request with a valid signature is converted to [`Event`]s, which have the same type
//!   for all forges.
//! - An [`ApiCall`] is an HTTP request to a forge, for example to set a commit status. The caller
//!   sends it.
//! - [`Repository`], [`Connection`] and [`Delivery`] are the records that a cluster stores.
//!
//! This crate does no I/O, does not read the clock, and does not know what a run is.

#![forbid(unsafe_code)]

mod address;
mod admission;
mod api;
mod app;
mod app_events;
mod app_webhook;
mod bitbucket;
mod branch_snapshot;
mod check_output;
mod comment;
mod connection;
mod delivery;
mod detection;
mod duplicates;
mod event;
mod event_repository;
mod forge;
mod git_hook;
mod github;
mod gitlab;
mod history;
mod json;
mod merge_group;
mod payload;
mod permissions;
mod proposal;
mod pull_requests;
mod refs;
mod registration;
mod repository;
mod required_statuses;
mod review;
mod run_permissions;
mod status;
pub mod status_rights;
mod target;
#[cfg(test)]
mod tests;
mod webhook;
mod webhook_settings;

pub use address::{
    hide_possible_credentials, is_same_server, remove_credentials, split_owner_and_name, to_web_url,
};
pub use admission::{Admission, UserTrust, decide_admission};
pub use api::{ApiCall, CallOutcome, RepositoryApi, interpret_response};
pub use app::{App, build_access_token_call, build_installation_call, parse_access_token};
pub use app_events::check_app_events;
pub use app_webhook::AppWebhook;
pub use branch_snapshot::BranchSnapshot;
pub use check_output::{FailedTest, RunDetails, TaskRow};
pub use comment::CommentCommand;
pub use connection::{
    Activity, Connection, ConnectionState, ListedRepository, Membership, OrganisationApi,
    SelectionRule,
};
pub use delivery::{Delivery, Stage, StatusReport, TriggerResult};
pub use detection::{build_detection_calls, build_version_call, has_skipped_state, is_response_of};
pub use duplicates::{COMPARISON_ID_PREFIX, find_first_delivery};
pub use event::{AuthorTrust, Event, EventKind, ForgeUser};
pub use event_repository::EventRepository;
pub use forge::{Forge, UnknownForge};
pub use git_hook::compare_refs;
pub use history::PullRequestHistory;
pub use json::has_skip_marker;
pub use payload::{PushedCommit, complete_payload};
pub use permissions::{
    Permission, build_commit_pull_requests_call, build_permission_call, build_status_probe_call,
    build_team_members_call, build_teams_call, build_token_rights_call, find_merged_pull_request,
    find_missing_token_rights, find_open_pull_request, lacks_write_access, parse_permission,
    parse_writing_teams,
};
pub use proposal::Proposal;
pub use pull_requests::{
    PullRequest, PullRequestList, build_open_pull_requests_call, build_pull_request_call,
};
pub use refs::{parse_ref_name, to_full_ref};
pub use registration::Registration;
pub use repository::Repository;
pub use required_statuses::RequiredStatuses;
pub use review::{
    Contributor, HeldRequest, PULL_REQUEST_APPROVERS, Review, hide_approver_addresses,
};
pub use run_permissions::{RunPermissionError, TokenScope};
pub use status::{
    CommitState, CommitStatus, build_annotation_calls, build_status_calls, parse_check_run_id,
};
pub use webhook::{WebhookContent, WebhookRequest, hash};
pub use webhook_settings::{
    WebhookChange, WebhookPage, WebhookSettings, build_webhook_list_call, parse_webhook_id,
    parse_webhook_page, plan_webhook_change,
};
