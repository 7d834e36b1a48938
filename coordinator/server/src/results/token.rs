//! Converts positions in the lists of Tekton Results from and to page tokens.

use tenon_fault::{Fault, Result, codes};
use tenon_query::ListPosition;
use tenon_query::page_token::PageToken;

/// The parameters of a list request, which must stay the same across all pages.
#[derive(Clone, Copy, Debug)]
pub struct ListParameters<'a> {
    pub parent: &'a str,
    pub filter: &'a str,
    pub order_by: &'a str,
}

impl ListParameters<'_> {
    /// Returns the token with which a client requests the page after the given item.
    pub fn token(&self, (place, number): (ListPosition, usize)) -> String {
        let numbers = [place.time.cast_unsigned(), number as u64];
        PageToken { run: place.run, numbers }.encode(self.trimmed().join("\0").as_bytes())
    }

    /// Decodes a page token into the position of the last item on the previous page. Returns `None`
    /// for the first page.
    pub fn after(&self, token: &str) -> Result<Option<(ListPosition, usize)>> {
        let (token, parameters) = (token.trim(), self.trimmed());
        if token.is_empty() {
            return Ok(None);
        }
        let parsed = PageToken::decode(token, parameters.join("\0").as_bytes());
        let PageToken { run, numbers: [time, number] } = parsed.map_err(|error| {
            Fault::new(codes::INVALID_PAGE_TOKEN, error.to_string())
                .hint("use the same parent, filter and order_by as for the previous page")
                .field("page_token")
        })?;
        let number = usize::try_from(number).unwrap_or(usize::MAX);
        Ok(Some((ListPosition { time: time.cast_signed(), run }, number)))
    }

    fn trimmed(&self) -> [&str; 3] {
        [self.parent, self.filter, self.order_by].map(str::trim)
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::RunId;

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
