//! Reads the page tokens of earlier releases, so that a client can continue a list while the
//! coordinators are upgraded. The coordinators no longer create these tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use tenon_query::page_token::PageToken;

/// Parses a legacy Kubernetes API page token of the form `VERSION.RUN`.
pub fn parse_kubernetes(token: &str) -> Option<PageToken<1>> {
    let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
    let (version, run) = text.split_once('.')?;
    Some(PageToken { run: run.parse().ok()?, numbers: [version.parse().ok()?] })
}

/// Parses a legacy, protobuf-encoded Tekton Results page token. `parameters` holds the request's
/// parent, filter and order, which must match the token.
pub fn parse_results(token: &str, parameters: [&str; 3]) -> Option<PageToken<2>> {
    let token = ResultsToken::decode(&URL_SAFE_NO_PAD.decode(token).ok()?[..]).ok()?;
    let item = token.last_item?;
    let order = item.order_by?;
    let (run, number) = item.uid.split_once('.')?;
    let time = order.value?;
    let time = time.seconds.checked_mul(1000)?.saturating_add(i64::from(time.nanos) / 1_000_000);
    let numbers = [time.cast_unsigned(), number.parse().ok()?];
    let is_same_request = [&*token.parent, &*token.filter, &*order.field_name] == parameters;
    is_same_request.then_some(PageToken { run: run.parse().ok()?, numbers })
}

#[derive(Message)]
struct ResultsToken {
    #[prost(string, tag = "1")]
    parent: String,
    #[prost(string, tag = "2")]
    filter: String,
    #[prost(message, optional, tag = "3")]
    last_item: Option<LastItem>,
}

#[derive(Message)]
struct LastItem {
    #[prost(string, tag = "1")]
    uid: String,
    #[prost(message, optional, tag = "2")]
    order_by: Option<OrderBy>,
}

#[derive(Message)]
struct OrderBy {
    #[prost(string, tag = "1")]
    field_name: String,
    #[prost(message, optional, tag = "2")]
    value: Option<prost_types::Timestamp>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_earlier_releases_are_accepted() {
        let run = "01HF7YAT00000000000000000A".parse().unwrap();
        let token = "NDIuMDFIRjdZQVQwMDAwMDAwMDAwMDAwMDAwMEE";
        assert_eq!(parse_kubernetes(token), Some(PageToken { run, numbers: [42] }));
        let token = "CgEtGjEKHDAxSEY3WUFUMDAwMDAwMDAwMDAwMDAwMDBBLjMSEQoLY3JlYXRlX3RpbWUSAggH";
        let parsed = parse_results(token, ["-", "", "create_time"]);
        assert_eq!(parsed, Some(PageToken { run, numbers: [7_000, 3] }));
        assert_eq!(parse_results(token, ["team", "", "create_time"]), None);
    }
}
