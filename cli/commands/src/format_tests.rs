//! Tests that the files of local runs from all released formats are read and written without loss.

#[path = "../../../tests/stored-formats/check.rs"]
mod check;

#[test]
fn files_of_released_formats_lose_nothing() {
    check::assert_nothing_is_lost(&[
        ("dev-cluster", check::rewrite::<crate::dev::Fleet>),
        ("local-cancel", check::rewrite::<crate::run_source::CancelRequest>),
        ("local-decision", check::rewrite::<crate::run_source::ApprovalDecision>),
        ("local-request", check::rewrite::<crate::stored_request::StoredRequest>),
    ]);
}
