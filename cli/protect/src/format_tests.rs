//! Tests that the records of saved directories from all released formats are read and written
//! without loss.

#[path = "../../../tests/stored-formats/check.rs"]
mod check;

#[test]
fn records_of_released_formats_lose_nothing() {
    check::assert_nothing_is_lost(&[(
        "local-saved-directories",
        check::rewrite::<crate::record::Record>,
    )]);
}
