//! The file of tokens with cluster roles.
//!
//! Each line of the file contains a role, a name, and the SHA-256 of a token as 64 hex digits. `#` starts a comment.
//! The file contains no secrets. A name can appear on several lines, so that the old and the new token are both valid
//! during a token rotation.
//!
//! ```text
//! # role    name     printf %s "$TOKEN" | sha256sum
//! operator  alice    5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use subtle::ConstantTimeEq;

use crate::principal::Principal;
use crate::roles::ClusterRole;

/// Maximum number of tokens in the file.
const TOKENS_MAX: usize = 1_000;

/// Tokens with cluster roles, by digest.
#[derive(Clone, Debug, Default)]
pub struct RoleTokens(Vec<([u8; 32], Arc<Principal>)>);

impl RoleTokens {
    /// Parses the content of a token file.
    ///
    /// # Errors
    /// The reason, with the line number. Contains no digest.
    pub fn read(text: &str) -> Result<RoleTokens, String> {
        let (mut tokens, mut seen) = (Vec::new(), BTreeSet::new());
        for (number, line) in text.lines().enumerate().map(|(place, line)| (place + 1, line)) {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }
            let wrong = |what: &str| format!("line {number}: {what}");
            let parts: Vec<&str> = line.split_whitespace().collect();
            let [role, name, digest] = parts[..] else {
                return Err(wrong("expected a role, a name, and the SHA-256 of a token"));
            };
            let names = ClusterRole::NAMES.map(|(_, name)| name).join(", ");
            let role =
                ClusterRole::named(role).ok_or_else(|| wrong(&format!("unknown role; expected one of {names}")))?;
            let digest = HEXLOWER_PERMISSIVE.decode(digest.as_bytes()).ok().and_then(|digest| digest.try_into().ok());
            let digest = digest.ok_or_else(|| wrong("invalid SHA-256; expected 64 hex digits"))?;
            if !seen.insert(digest) {
                return Err(wrong("duplicate token"));
            }
            if tokens.len() == TOKENS_MAX {
                return Err(wrong(&format!("too many tokens; the maximum is {TOKENS_MAX}")));
            }
            tokens.push((digest, Arc::new(Principal::with_role(name, role))));
        }
        Ok(RoleTokens(tokens))
    }

    /// The principal of the token with this digest. Compares all tokens, each in constant time.
    pub(crate) fn find(&self, digest: &[u8; 32]) -> Option<Arc<Principal>> {
        let mut found = None;
        for (known, principal) in &self.0 {
            if bool::from(known.ct_eq(digest)) {
                found = Some(principal.clone());
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::{Digest, Sha256};

    fn line(role: &str, name: &str, token: &str) -> String {
        format!("{role} {name} {}\n", HEXLOWER_PERMISSIVE.encode(&Sha256::digest(token.as_bytes())))
    }

    /// Goal: tokens have their role and name, a name can have several tokens, and comments are ignored.
    #[test]
    fn tokens_have_their_roles() {
        let text = format!(
            "# who\n\n{}{}{}",
            line("viewer", "eve", "one"),
            line("admin", "ann", "two"),
            line("admin", "ann", "three")
        );
        let tokens = RoleTokens::read(&text).expect("it is a file of tokens");
        let role = |token: &str| {
            let found = tokens.find(&Sha256::digest(token.as_bytes()).into())?;
            Some((found.subject.to_string(), found.cluster_role()?))
        };
        assert_eq!(role("one"), Some(("eve".into(), ClusterRole::Viewer)));
        assert_eq!(
            (role("two"), role("three")),
            (Some(("ann".into(), ClusterRole::Admin)), Some(("ann".into(), ClusterRole::Admin)))
        );
        assert_eq!(role("four"), None);
    }

    /// Goal: errors contain the line number, but no digest.
    #[test]
    fn what_is_wrong_is_told_by_line() {
        let refusal = |text: &str| RoleTokens::read(text).expect_err("it is refused");
        assert_eq!(refusal("\nviewer eve"), "line 2: expected a role, a name, and the SHA-256 of a token");
        assert!(
            refusal(&line("king", "eve", "one"))
                .starts_with("line 1: unknown role; expected one of metrics, join, viewer")
        );
        assert_eq!(refusal("viewer eve abc"), "line 1: invalid SHA-256; expected 64 hex digits");
        assert_eq!(refusal(&line("viewer", "eve", "one").repeat(2)), "line 2: duplicate token");
    }
}
