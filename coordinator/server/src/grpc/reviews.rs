//! The gRPC service `tenon.control.v1.Reviews`.

use tenon_proto::control::v1::reviews_server::Reviews;
use tenon_proto::control::v1::{
    Contributor, DecidePullRequestRequest, DecidePullRequestResponse, GetRunActivityRequest,
    ListContributorsRequest, ListContributorsResponse, ListWaitingRequest, ListWaitingResponse,
    RunActivity, WithdrawContributorRequest,
};

implement_service! {
    Reviews:
    list_waiting: ListWaitingRequest => ListWaitingResponse,
    decide_pull_request: DecidePullRequestRequest => DecidePullRequestResponse,
    list_contributors: ListContributorsRequest => ListContributorsResponse,
    withdraw_contributor: WithdrawContributorRequest => Contributor,
    get_run_activity: GetRunActivityRequest => RunActivity,
}
