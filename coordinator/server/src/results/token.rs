//! Page tokens in the format of Tekton Results.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use prost_types::Timestamp;
use tenon_engine::RunId;
use tenon_member::fault::{Fault, Result};
use tenon_query::ListPosition;

use super::operations::timestamp;

#[derive(Clone, PartialEq, Message)]
struct PageToken {
    #[prost(string, tag = "1")]
    parent: String,
    #[prost(string, tag = "2")]
    filter: String,
    #[prost(message, optional, tag = "3")]
    last_item: Option<LastItem>,
}

#[derive(Clone, PartialEq, Message)]
struct LastItem {
    /// The ID of the run to which the last item on the page belongs, and the number of the item
    /// within the run.
    #[prost(string, tag = "1")]
    uid: String,
    #[prost(message, optional, tag = "2")]
    order_by: Option<OrderBy>,
}

#[derive(Clone, PartialEq, Message)]
struct OrderBy {
    /// The sort order of the list, including the direction.
    #[prost(string, tag = "1")]
    field_name: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Timestamp>,
}

/// The parameters of a request for a list. A client must use the same parameters for all pages of
/// the list.
#[derive(Clone, Copy, Debug)]
pub struct ListParameters<'a> {
    pub parent: &'a str,
    pub filter: &'a str,
    pub order_by: &'a str,
}

impl ListParameters<'_> {
    /// Returns the token with which a client requests the page after the given item.
    pub fn token(&self, (place, number): (ListPosition, usize)) -> String {
        let value = Some(timestamp(place.time));
        let order_by = OrderBy { field_name: self.order_by.trim().to_owned(), value };
        let uid = format!("{}.{number}", place.run);
        let token = PageToken {
            parent: self.parent.trim().to_owned(),
            filter: self.filter.trim().to_owned(),
            last_item: Some(LastItem { uid, order_by: Some(order_by) }),
        };
        URL_SAFE_NO_PAD.encode(token.encode_to_vec())
    }

    /// Returns the position of the last item on the previous page, which the page token contains.
    /// Returns `None` for the first page.
    pub fn after(&self, token: &str) -> Result<Option<(ListPosition, usize)>> {
        if token.trim().is_empty() {
            return Ok(None);
        }
        let wrong = |why: &str| {
            Fault::new("invalid/page-token", format!("invalid page token: {why}"))
                .field("page_token")
        };
        let none = || wrong("the format is wrong");
        let bytes = URL_SAFE_NO_PAD.decode(token.trim()).map_err(|_| none())?;
        let token = PageToken::decode(&bytes[..]).map_err(|_| none())?;
        let item = token.last_item.ok_or_else(none)?;
        let order_by = item.order_by.ok_or_else(none)?;
        for (what, before, now) in [
            ("parent", &token.parent, self.parent),
            ("filter", &token.filter, self.filter),
            ("order_by", &order_by.field_name, self.order_by),
        ] {
            if before != now.trim() {
                let why = format!(
                    "the provided {what} differs from that of the previous page, {before:?}"
                );
                return Err(wrong(&why));
            }
        }
        let (run, number) = item.uid.split_once('.').ok_or_else(none)?;
        let run: RunId = run.parse().map_err(|_| none())?;
        let number = number.parse().map_err(|_| none())?;
        let value = order_by.value.ok_or_else(none)?;
        let time = value.seconds.checked_mul(1000).ok_or_else(none)?;
        let time = time.saturating_add(i64::from(value.nanos) / 1_000_000);
        Ok(Some((ListPosition { time, run }, number)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_only_valid_for_its_list() {
        let list =
            ListParameters { parent: "-", filter: "parent == 'a'", order_by: "create_time desc" };
        let run = RunId(ulid::Ulid::from_parts(1_700_000_000_123, 7));
        for time in [1_700_000_000_123, i64::MAX, 0] {
            let last = (ListPosition { time, run }, 3);
            assert_eq!(list.after(&list.token(last)).unwrap(), Some(last));
        }
        assert_eq!(list.after("").unwrap(), None);
        let token = list.token((ListPosition { time: 7, run }, 3));
        for other in [
            ListParameters { parent: "a", ..list },
            ListParameters { filter: "", ..list },
            ListParameters { order_by: "create_time asc", ..list },
        ] {
            assert_eq!(other.after(&token).unwrap_err().code(), "invalid/page-token");
        }
        assert_eq!(list.after("%%").unwrap_err().code(), "invalid/page-token");
        assert_eq!(list.after("AAAA").unwrap_err().code(), "invalid/page-token");
    }
}
