//! The details of a run's commit that do not fit into Kubernetes labels.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

const AUTHOR_ANNOTATION: &str = "tenon.dev/commit-author";
const TITLE_ANNOTATION: &str = "tenon.dev/commit-title";
const PULL_REQUEST_URL_ANNOTATION: &str = "tenon.dev/pull-request-url";

/// The maximum number of characters that are stored of an author's name or a commit title.
const MAX_TEXT_CHARS: usize = 200;
/// The maximum length of the URL of a pull request, in bytes.
const MAX_URL_BYTES: usize = 1000;

/// The details of a run's commit that lists of runs show. Unknown values are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitDetails {
    /// The name of the commit's author.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// The first line of the commit message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// The URL of the pull request's web page.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pull_request_url: String,
}

impl CommitDetails {
    /// Reads the details from the annotations of a run. Long texts are shortened. The URL is
    /// ignored unless it begins with `http://` or `https://`, because web pages use it as a link.
    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> CommitDetails {
        let read = |key: &str| annotations.get(key).map_or("", String::as_str);
        let shorten = |text: &str| text.chars().take(MAX_TEXT_CHARS).collect();
        let url = read(PULL_REQUEST_URL_ANNOTATION);
        CommitDetails {
            author: shorten(read(AUTHOR_ANNOTATION)),
            title: shorten(read(TITLE_ANNOTATION)),
            pull_request_url: if is_web_url(url) { url.to_owned() } else { String::new() },
        }
    }

    /// Replaces the details in the annotations of a run.
    pub fn write_annotations(self, annotations: &mut BTreeMap<String, String>) {
        for (key, value) in [
            (AUTHOR_ANNOTATION, self.author),
            (TITLE_ANNOTATION, self.title),
            (PULL_REQUEST_URL_ANNOTATION, self.pull_request_url),
        ] {
            match value.is_empty() {
                true => annotations.remove(key),
                false => annotations.insert(key.to_owned(), value),
            };
        }
    }

    /// Returns whether none of the details is known.
    pub fn is_empty(&self) -> bool {
        *self == CommitDetails::default()
    }
}

fn is_web_url(text: &str) -> bool {
    (text.starts_with("https://") || text.starts_with("http://"))
        && text.len() <= MAX_URL_BYTES
        && !text.contains(|c: char| c.is_control() || c.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_and_https_urls_are_stored() {
        let stored = |url: &str| {
            let annotations = [(PULL_REQUEST_URL_ANNOTATION.to_owned(), url.to_owned())].into();
            !CommitDetails::from_annotations(&annotations).is_empty()
        };
        assert!(stored("https://example.com/o/r/pull/7") && stored("http://git/o/r/pulls/7"));
        let too_long = format!("https://{}", "a".repeat(MAX_URL_BYTES));
        for url in ["javascript:alert(1)", "//example.com", "https://a/\u{1b}[2J", &too_long] {
            assert!(!stored(url), "{url}");
        }
    }
}
