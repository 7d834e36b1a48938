//! API tokens, which are sent with every request, and join tokens, which are used once.
//!
//! The format is `tna_ID_SECRET_FINGERPRINT` for API tokens and `tnj_ID_SECRET_FINGERPRINT` for
//! join tokens, in lower-case hexadecimal digits. The fingerprint is that of the authority's
//! certificate. It lets a client verify the cluster before it sends the secret.
//!
//! The cluster stores only the ID and a SHA-256 hash of the secret. A hash without salt is
//! sufficient, because each secret has 160 random bits.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Error, Result};
use crate::random;

/// The SHA-256 fingerprint of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Computes the fingerprint of a certificate in DER format.
    pub fn of(der: &[u8]) -> Fingerprint {
        Fingerprint(Sha256::digest(der).into())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The purpose of a token: joining a cluster, or using its API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// A join token, with which an agent or coordinator gets its first certificate. It can be used
    /// only once.
    Join,
    /// An API token, which authenticates each request to the API.
    Api,
}

impl TokenKind {
    fn prefix(self) -> &'static str {
        match self {
            TokenKind::Join => "tnj",
            TokenKind::Api => "tna",
        }
    }

    /// Returns the name of this kind of token for messages, such as "API token".
    pub fn noun(self) -> &'static str {
        match self {
            TokenKind::Join => "join token",
            TokenKind::Api => "API token",
        }
    }
}

/// The secret part of a token. Its `Debug` output does not contain the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 20]);

impl Secret {
    /// Returns the SHA-256 hash of the secret in hexadecimal. The cluster stores this hash instead
    /// of the secret.
    pub fn hash(&self) -> String {
        hex::encode(Sha256::digest(self.0))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// A complete API token or join token, including its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// The purpose of the token: joining a cluster, or using its API.
    pub kind: TokenKind,
    /// The public ID of the token, which the cluster uses to look up the stored record.
    pub id: String,
    /// The secret part of the token, with which the owner proves that the token is genuine.
    pub secret: Secret,
    /// The fingerprint of the cluster's certificate authority. A client checks it before it sends
    /// the secret.
    pub authority: Fingerprint,
}

impl Token {
    /// Creates a token with a random ID and secret, for the cluster with this certificate
    /// authority.
    pub fn random(kind: TokenKind, authority: Fingerprint) -> Result<Token> {
        let id = hex::encode(random::bytes::<6>()?);
        Ok(Token { kind, id, secret: Secret(random::bytes()?), authority })
    }

    /// Parses a token of the given kind from its text form. Surrounding white space is ignored.
    pub fn parse(kind: TokenKind, text: &str) -> Result<Token> {
        let wrong = || Error::Token(kind.noun());
        let token: Token = text.trim().parse().map_err(|_| wrong())?;
        if token.kind == kind { Ok(token) } else { Err(wrong()) }
    }

    /// Returns the complete token as text, including the secret. The cluster shows this text only
    /// once and never stores it.
    pub fn reveal(&self) -> String {
        let (prefix, secret) = (self.kind.prefix(), hex::encode(self.secret.0));
        format!("{prefix}_{}_{secret}_{}", self.id, self.authority)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_…", self.kind.prefix(), self.id)
    }
}

impl FromStr for Token {
    type Err = Error;

    fn from_str(text: &str) -> Result<Token> {
        let wrong = || Error::Token("token");
        let mut parts = text.split('_');
        let kind = match parts.next() {
            Some("tnj") => TokenKind::Join,
            Some("tna") => TokenKind::Api,
            _ => return Err(wrong()),
        };
        let id = parts.next().filter(|id| random::unhex::<6>(id).is_some()).ok_or_else(wrong)?;
        let secret = parts.next().and_then(random::unhex).ok_or_else(wrong)?;
        let authority = parts.next().and_then(random::unhex).ok_or_else(wrong)?;
        if parts.next().is_some() {
            return Err(wrong());
        }
        let id = id.to_owned();
        Ok(Token { kind, id, secret: Secret(secret), authority: Fingerprint(authority) })
    }
}

/// The stored SHA-256 hash of a token's secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretHash(String);

impl SecretHash {
    /// Computes the hash of a secret.
    pub fn of(secret: &Secret) -> SecretHash {
        SecretHash(secret.hash())
    }

    /// Parses a stored hash in the format of [`Secret::hash`]. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<SecretHash> {
        random::unhex::<32>(text).map(|_| SecretHash(text.to_owned()))
    }

    /// Returns true if `other` is the same hash. The comparison takes constant time, so that an
    /// attacker cannot guess the hash byte by byte.
    pub fn is(&self, other: &str) -> bool {
        let (mine, theirs) = (self.0.as_bytes(), other.as_bytes());
        mine.len() == theirs.len()
            && mine.iter().zip(theirs).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_can_be_parsed_from_its_text_and_hides_its_secret() {
        let token = Token::random(TokenKind::Join, Fingerprint::of(b"ca")).unwrap();
        let text = token.reveal();
        assert!(Token::parse(TokenKind::Join, &format!(" {text}\n")).unwrap() == token);
        let secret = text.split('_').nth(2).unwrap();
        assert!(!format!("{token:?} {:?}", token.secret).contains(&secret[..4]));
        assert!(SecretHash::of(&token.secret).is(&token.secret.hash()));
        let other = Token::random(TokenKind::Join, Fingerprint::of(b"ca")).unwrap();
        assert!(!SecretHash::of(&token.secret).is(&other.secret.hash()));
        assert_ne!(token.id, other.id);
    }

    #[test]
    fn invalid_token_texts_are_refused() {
        let text = Token::random(TokenKind::Api, Fingerprint::of(b"ca")).unwrap().reveal();
        let upper = text.to_uppercase();
        let longer = format!("{text}0");
        let more = format!("{text}_0");
        let cut = &text[..text.len() - 1];
        for wrong in ["", "tna", "tna___", cut, &longer, &more, &upper, "tna_é_é_é"] {
            let error = Token::parse(TokenKind::Api, wrong).expect_err(wrong);
            assert_eq!(error.code(), "invalid/token");
            assert!(!error.to_string().contains(&text[20..40]));
        }
        assert!(Token::parse(TokenKind::Join, &text).is_err());
    }
}
