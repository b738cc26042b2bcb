//! Join tokens, with which new nodes prove that they may join. `admin` creates and revokes them.
//!
//! The text of a token is `codeq_join_`, its id as 16 hex digits, `_`, and its secret as 64 hex digits. If the members
//! use TLS, `_` and the fingerprint of the cluster's first certificate authority (64 hex digits) follow, so that the
//! new node can verify the cluster. The cluster stores the SHA-256 of the secret. The new node proves that it knows the
//! secret as in SCRAM (RFC 5802): it sends the secret, masked with a hash over both hellos whose key is that SHA-256.
//! An eavesdropper cannot remove the mask, and a reader of the stored SHA-256 does not learn the secret.

use base::Millis;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use replica::tokens::{Invalid, TokenKey};
use sha2::{Digest, Sha256};
use tls::Fingerprint;

use crate::peer::handshake::{HAS_TOKEN, proof};
use crate::peer::wire::Hello;

/// Longest lifetime of a token.
pub const TOKEN_TTL_MAX: Millis = Millis(30 * 24 * 3_600_000);

/// Default lifetime of a token.
pub const TOKEN_TTL: Millis = Millis(3_600_000);

const PREFIX: &str = "codeq_join_";

/// A join token with its secret. Every node that has it may join. It is shown only when it is created.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret {
    id: u64,
    secret: [u8; 32],
    authority: Option<Fingerprint>,
}

impl std::fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "JoinSecret({:016x})", self.id)
    }
}

impl JoinSecret {
    /// Creates a random token.
    pub(crate) fn new(authority: Option<Fingerprint>) -> JoinSecret {
        let mut id = [0; 8];
        let mut secret = [0; 32];
        for bytes in [&mut id[..], &mut secret[..]] {
            getrandom::fill(bytes).expect("the operating system has random numbers");
        }
        // The id 0 means no token.
        JoinSecret { id: u64::from_le_bytes(id).max(1), secret, authority }
    }

    /// Parses a token; `None`: the text is not a valid one.
    pub fn read(text: &str) -> Option<JoinSecret> {
        let (id, rest) = text.trim().strip_prefix(PREFIX)?.split_once('_')?;
        let (secret, authority) = match rest.split_once('_') {
            Some((secret, authority)) => (secret, Some(Fingerprint(bytes(authority)?))),
            None => (rest, None),
        };
        let id = u64::from_be_bytes(bytes(id)?);
        (id != 0).then_some(JoinSecret { id, secret: bytes(secret)?, authority })
    }

    /// The token as text, with its secret.
    pub fn reveal(&self) -> String {
        let secret = HEXLOWER.encode(&self.secret);
        let authority = self.authority.map(|authority| format!("_{authority}")).unwrap_or_default();
        format!("{PREFIX}{:016x}_{secret}{authority}", self.id)
    }

    /// The certificate authority of the cluster that created it; `None`: its members do not use TLS.
    pub fn authority(&self) -> Option<Fingerprint> {
        self.authority
    }

    /// The token's id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The SHA-256 of the secret, which the cluster stores.
    pub(crate) fn key(&self) -> TokenKey {
        TokenKey(Sha256::digest(self.secret).into())
    }

    /// Proves to `challenger` that `prover` knows the secret.
    pub(crate) fn prove(&self, prover: &Hello, challenger: &Hello) -> [u8; 32] {
        masked(self.secret, self.key(), prover, challenger)
    }
}

/// Decodes `N` bytes from hex digits.
fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

/// Whether `given` proves to `challenger` that `prover` knows the secret of `key`.
pub(crate) fn is_proved(key: TokenKey, prover: &Hello, challenger: &Hello, given: [u8; 32]) -> bool {
    // The comparison need not take constant time: an attacker cannot choose the compared hash.
    *Sha256::digest(masked(given, key, prover, challenger)) == key.0
}

fn masked(mut secret: [u8; 32], key: TokenKey, prover: &Hello, challenger: &Hello) -> [u8; 32] {
    let mask = proof(HAS_TOKEN, &key.0, prover, challenger);
    secret.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
    secret
}

/// The properties of a new token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Lifetime; more than 0, at most [`TOKEN_TTL_MAX`].
    pub ttl: Millis,
    /// The token admits one node only.
    pub once: bool,
    /// Nodes that join with it do not vote until an operator promotes them.
    pub replica: bool,
}

/// The settings that a new node needs, besides its token, to join this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meeting {
    /// Peer addresses of the members.
    pub addresses: Vec<String>,
    /// The cluster's `cluster.clusterToken`.
    pub label: String,
    /// Number of Raft groups.
    pub shards: u16,
    /// The node must use TLS.
    pub encrypted: bool,
    /// The node needs the `cluster.clusterSecret` too.
    pub has_secret: bool,
}

/// Why a token is invalid, for the new node and the log.
pub(crate) fn why(invalid: Invalid, id: u64) -> String {
    match invalid {
        Invalid::Unknown => "the cluster does not know its join token: it is wrong, was revoked, or has expired".into(),
        Invalid::Expired => format!("join token {id:016x} has expired; create a new one"),
        Invalid::Used => format!("join token {id:016x} admits one node only and has been used; create a new one"),
        Invalid::OnlyReplicas => format!("join token {id:016x} admits replicas only; start the node with --replica"),
    }
}

#[cfg(test)]
mod tests {
    use replica::Member;

    use super::*;
    use crate::peer::wire::PROTOCOL;
    use replica::forming::{Greeting, Plan};

    /// Goal: a token can be parsed from its text and from nothing else, and only that text shows its secret.
    #[test]
    fn a_token_can_be_parsed_from_its_text() {
        let secret = JoinSecret::new(None);
        let text = secret.reveal();
        assert_eq!(JoinSecret::read(&format!("{text}\n")), Some(secret.clone()));
        assert!((0..text.len()).all(|length| JoinSecret::read(&text[..length]).is_none()));
        let vouched = JoinSecret { authority: Some(Fingerprint([0xab; 32])), ..secret };
        assert_eq!(vouched.reveal(), format!("{text}_{}", "ab".repeat(32)));
        assert_eq!(JoinSecret::read(&vouched.reveal()), Some(vouched));
        assert!(JoinSecret::read(&format!("{text}_{}", "ab".repeat(31))).is_none());
        assert!(JoinSecret::read(&format!("{text}0")).is_none());
        assert!(JoinSecret::read(&format!("{PREFIX}{:016x}_{}", 0, "0".repeat(64))).is_none());
        assert!(JoinSecret::read(&format!("{PREFIX}{}_{}", "+".repeat(16), "é".repeat(32))).is_none());
        let shown = format!("{secret:?}");
        assert!(shown.contains(&format!("{:016x}", secret.id())) && !shown.contains(&text[text.len() - 16..]));
        assert_ne!(secret, JoinSecret::new(None));
    }

    fn hello(name: &str, nonce: u8) -> Hello {
        let greeting = Greeting {
            label: "codeq".into(),
            me: Member { id: 1, name: name.into(), ..Member::default() },
            shards: 1,
            plan: Plan::Join,
            bootstrap: false,
            accepted: None,
            cluster: None,
            acquaintances: vec![],
        };
        Hello { protocol: PROTOCOL, nonce: [nonce; 16], to: 0, greeting }
    }

    /// Goal: a node that knows the secret can prove it to one challenger once; a node that knows only the stored hash
    /// cannot.
    #[test]
    fn only_a_node_with_the_secret_can_prove_it() {
        let secret = JoinSecret::new(None);
        let new = hello("new", 1);
        let leader = hello("leader", 2);
        let given = secret.prove(&new, &leader);
        assert!(is_proved(secret.key(), &new, &leader, given));
        assert!(!is_proved(secret.key(), &new, &hello("leader", 3), given), "replayed");
        assert!(!is_proved(secret.key(), &leader, &new, given), "reflected");
        assert!(!is_proved(JoinSecret::new(None).key(), &new, &leader, given), "another token");
        let stolen = JoinSecret { secret: secret.key().0, ..secret };
        assert!(!is_proved(secret.key(), &new, &leader, masked(stolen.secret, secret.key(), &new, &leader)));
    }
}
