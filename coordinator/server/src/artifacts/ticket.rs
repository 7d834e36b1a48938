//! Tickets, which are temporary permissions to read one artifact.
//!
//! An HTML report runs in a browser sandbox, so its requests for styles, scripts and images contain
//! no session cookie. The address of the report therefore contains a ticket, which relative
//! addresses inherit. A ticket is the encrypted ID of the artifact with an expiry time.

use tenon_fault::{Fault, Result, codes};
use tenon_replica::seal::SealKey;

use crate::access::now;
use crate::api::Api;

/// The validity period of a ticket in milliseconds.
const VALIDITY_MS: i64 = 3_600_000;
/// The name to which the encryption is bound, so that no other encrypted value is a valid ticket.
const SEAL_NAME: &str = "artifact-ticket";

impl Api {
    /// Creates a ticket for an artifact. The caller must have checked the user's permissions.
    pub(crate) fn create_ticket(&self, artifact: u64) -> Result<String> {
        create(&self.node.artifact_ticket_key()?, artifact, now())
    }

    /// Returns the ID of the artifact that a ticket permits to read.
    pub(crate) fn redeem_ticket(&self, ticket: &str) -> Result<u64> {
        redeem(&self.node.artifact_ticket_key()?, ticket, now()).ok_or_else(|| {
            Fault::new(
                codes::NOT_FOUND_TICKET,
                "this address of a report has expired or is invalid",
            )
            .hint("open the report again from the page of its run")
        })
    }
}

fn create(key: &SealKey, artifact: u64, now: i64) -> Result<String> {
    key.seal_text(SEAL_NAME, &format!("{artifact} {}", now + VALIDITY_MS)).map_err(Fault::internal)
}

fn redeem(key: &SealKey, ticket: &str, now: i64) -> Option<u64> {
    let text = key.open_text(SEAL_NAME, ticket).ok()?;
    let (artifact, expires) = text.split_once(' ')?;
    artifact.parse().ok().filter(|_| expires.parse().is_ok_and(|expires: i64| now < expires))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_valid_for_one_hour_in_its_own_cluster() {
        let key = SealKey::new([1; 32]);
        let ticket = create(&key, 7, 1000).unwrap();
        assert_eq!(redeem(&key, &ticket, VALIDITY_MS), Some(7));
        assert_eq!(redeem(&key, &ticket, VALIDITY_MS + 1000), None);
        assert_eq!(redeem(&SealKey::new([2; 32]), &ticket, 1000), None);
        assert_eq!(redeem(&key, &ticket[2..], 1000), None);
    }
}
