//! The records of a PAX header, which hold values that do not fit into an ordinary tar header.

use super::reader::malformed;
use crate::Result;

/// The keys and values of a PAX header, in their original order.
#[derive(Default)]
pub(super) struct PaxRecords(pub(super) Vec<(String, Vec<u8>)>);

impl PaxRecords {
    /// Parses records of the form `LENGTH KEY=VALUE\n`. A value can contain any bytes.
    pub(super) fn parse(mut bytes: &[u8]) -> Result<PaxRecords> {
        let mut records = Vec::new();
        while !bytes.is_empty() {
            let (key, value, rest) =
                split_record(bytes).ok_or_else(|| malformed("a PAX record is invalid"))?;
            records.push((String::from_utf8_lossy(key).into_owned(), value.to_vec()));
            bytes = rest;
        }
        Ok(PaxRecords(records))
    }

    /// Returns the last value of a key. An empty value counts as missing.
    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.0.iter().rfind(|(name, _)| name == key)?;
        Some(&value[..]).filter(|value| !value.is_empty())
    }

    pub(super) fn number(&self, key: &str) -> Result<Option<u64>> {
        self.get(key).map(parse_number).transpose()
    }

    /// Returns the seconds and nanoseconds of a time such as `1700000000.25`.
    pub(super) fn time(&self, key: &str) -> Option<(i64, u32)> {
        let text = str::from_utf8(self.get(key)?).ok()?;
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        let nanoseconds = format!("{fraction:0<9.9}").parse().ok()?;
        Some((seconds.parse().ok()?, nanoseconds))
    }
}

/// Returns the key and the value of the first record, and the remaining bytes.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let space = bytes.iter().position(|byte| *byte == b' ')?;
    let length = usize::try_from(parse_number(&bytes[..space]).ok()?).ok()?;
    let (record, rest) = bytes.split_at_checked(length)?;
    let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = pair.iter().position(|byte| *byte == b'=')?;
    Some((&pair[..equals], &pair[equals + 1..], rest))
}

/// Parses a decimal number.
pub(super) fn parse_number(digits: &[u8]) -> Result<u64> {
    let number = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| malformed("a number in a PAX header is invalid"))
}
