//! Identifies the node at the other end of a connection and decides whether to accept it.
//!
//! Both nodes send their identity and their cluster. If `cluster.clusterSecret` is set, both prove that they know it
//! with a hash over the secret, both random numbers and both identities. The secret is never sent, and a proof cannot
//! be replayed or reflected.
//!
//! While the secret changes, a node also accepts the proofs of a second one. See [`Secrets`].

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use replica::Members;
use replica::forming::Greeting;
use sha2::Sha256;
use tls::Facts;

use crate::peer::wire::{Hello, PROTOCOL};

/// Why a connection was refused. Logs and operators identify the reason by `code`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: &'static str,
    pub(crate) text: String,
}

/// The code for a node that was removed from the cluster.
pub(crate) const REMOVED: &str = "removed-member";

/// The code for another peer protocol, or for a member whose version is too old.
pub(crate) const VERSION: &str = "version";

/// The code for a member of another cluster.
pub(crate) const OTHER_CLUSTER: &str = "cluster-id-mismatch";

/// The code for a failed TLS handshake, or for TLS on one side only.
pub(crate) const TLS: &str = "tls";

/// The code for a node that cannot admit members because it is not the leader.
pub(crate) const NOT_LEADER: &str = "not-leader";

/// The code for a member that has the cluster's data but cannot admit members because it cannot reach a majority of the
/// voters.
pub(crate) const NO_MAJORITY: &str = "no-majority";

/// The code for an invalid join token.
pub(crate) const BAD_TOKEN: &str = "bad-token";

/// All codes of refusals.
pub(crate) const CODES: [&str; 14] = [
    TLS,
    VERSION,
    "cluster-token-mismatch",
    OTHER_CLUSTER,
    "groups-mismatch",
    "name-taken",
    "bad-name",
    REMOVED,
    "stale-incarnation",
    "bad-secret",
    BAD_TOKEN,
    "not-admitted",
    NOT_LEADER,
    NO_MAJORITY,
];

/// The node at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerKind {
    /// A member of this cluster. This node may not know it as a member yet.
    Member(u64),
    /// A node that exchanges greetings only, because one of the two belongs to no cluster.
    Stranger,
    /// A former member of this cluster, which must learn that it was removed.
    Removed,
    /// A member of another cluster, which expects an earlier data directory of this node.
    Foreign,
}

/// Decides from its `hello` whether to accept the other node.
pub(crate) fn judge(own: &Greeting, members: &Members, hello: &Hello) -> Result<PeerKind, Refusal> {
    let other = &hello.greeting;
    let refuse = |code, text| Err(Refusal { code, text });
    let (here, there) = (&own.me.name, &other.me.name);
    if hello.protocol != PROTOCOL {
        return refuse(
            VERSION,
            format!(
                "{there} uses version {} of the peer protocol, {here} uses version {PROTOCOL}; run the same codeq \
                 release on both",
                hello.protocol
            ),
        );
    }
    if !base::is_node_name(there) {
        let text =
            format!("{there:?} is not a valid node name; use 1 to 63 of A-Z, a-z, 0-9, . _ and -, but not . or ..");
        return refuse("bad-name", text);
    }
    // The cluster id is enough to identify a member, so a former member needs no `cluster.clusterToken` to come back.
    let is_one_cluster = own.cluster.is_some() && own.cluster == other.cluster;
    if other.label != own.label && !is_one_cluster {
        return refuse(
            "cluster-token-mismatch",
            format!(
                "cluster.clusterToken is {} on {there} and {} on {here}; set the same value on both",
                other.label, own.label
            ),
        );
    }
    if let (Some(ours), Some(theirs)) = (own.cluster, other.cluster)
        && ours != theirs
    {
        return refuse(OTHER_CLUSTER, format!("{there} belongs to cluster {theirs}, {here} belongs to cluster {ours}"));
    }
    if hello.to != 0 && hello.to != own.me.id {
        let text = format!("{here} has a new data directory or an incomplete log, and asks to join as a new member");
        return refuse("stale-incarnation", text);
    }
    if !is_one_cluster {
        return Ok(PeerKind::Stranger);
    }
    if other.shards != own.shards {
        return refuse(
            "groups-mismatch",
            format!(
                "{there} has {} shards, {here} has {}; every node of a cluster needs the same number",
                other.shards, own.shards
            ),
        );
    }
    if members.was_removed(other.me.id) {
        return refuse(REMOVED, format!("{there} was removed from the cluster"));
    }
    // Only an admitted node knows the cluster's id. This node may not know it as a member: this node may have been
    // admitted just now, or have been down while other members joined.
    Ok(PeerKind::Member(other.me.id))
}

/// Checks that the other node's certificate contains the node name that it sent.
pub(crate) fn check_certificate(facts: Option<&Facts>, hello: &Hello) -> Result<(), Refusal> {
    let name = &hello.greeting.me.name;
    match facts {
        Some(facts) if !facts.names.contains(name) => {
            let names = facts.names.join(", ");
            let text = format!("the certificate of {name} is for {names}; issue one for the node name {name}");
            Err(Refusal { code: TLS, text })
        }
        _ => Ok(()),
    }
}

/// What a proof is for. Each use has its own text, so that a proof for one is invalid for the other.
const IS_PEER: &[u8] = b"codeq peer";
pub(crate) const HAS_TOKEN: &[u8] = b"codeq join token";

/// The start of the nonce of a node that requires a proof. A hello has no field for that, and members refuse one with
/// an additional field. 96 random bits remain.
const REQUIRES_PROOF: [u8; 4] = *b"auth";

impl Hello {
    /// Whether the sender says that it has a cluster secret.
    pub(crate) fn announces_secret(&self) -> bool {
        self.nonce.starts_with(&REQUIRES_PROOF)
    }
}

/// The cluster secrets of a node.
pub(crate) struct Secrets {
    /// The secret that the node proves. If it is set, the node requires a proof from every other node.
    pub(crate) own: Option<Arc<[u8]>>,
    /// A further secret that other nodes may prove. A node without its own secret proves this one to nodes that require
    /// a proof, so that a cluster can get its first secret node by node.
    pub(crate) accepted: Option<Arc<[u8]>>,
}

impl Secrets {
    /// Draws the nonce of a hello.
    pub(crate) fn nonce(&self) -> [u8; 16] {
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).expect("the operating system has random numbers");
        if self.own.is_some() {
            nonce[..REQUIRES_PROOF.len()].copy_from_slice(&REQUIRES_PROOF);
        }
        nonce
    }

    /// The proof that this node sends. `None`: this connection has no proofs, in either direction.
    pub(crate) fn proof(&self, own: &Hello, theirs: &Hello) -> Option<[u8; 32]> {
        let on_request = self.accepted.as_ref().filter(|_| theirs.announces_secret());
        self.own.as_ref().or(on_request).map(|secret| proof(IS_PEER, secret, own, theirs))
    }

    /// Whether `given` proves that the other node knows one of the secrets.
    pub(crate) fn accepts(&self, own: &Hello, theirs: &Hello, given: &[u8]) -> bool {
        self.own.iter().chain(&self.accepted).any(|secret| is_proof(IS_PEER, secret, theirs, own, given))
    }
}

/// Proof that `prover` knows the secret: an HMAC over the challenger's hello, the prover's hello and `what`.
pub(crate) fn proof(what: &[u8], secret: &[u8], prover: &Hello, challenger: &Hello) -> [u8; 32] {
    let mut mac = prover_mac(secret, prover, challenger);
    mac.update(what);
    mac.finalize().into_bytes().into()
}

/// Whether `given` is the proof that `prover` owes `challenger`. Compares in constant time.
pub(crate) fn is_proof(what: &[u8], secret: &[u8], prover: &Hello, challenger: &Hello, given: &[u8]) -> bool {
    let mut mac = prover_mac(secret, prover, challenger);
    mac.update(what);
    mac.verify_slice(given).is_ok()
}

fn prover_mac(secret: &[u8], prover: &Hello, challenger: &Hello) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("a key may have any length");
    for side in [challenger, prover] {
        let mut bytes = Vec::new();
        side.encode(&mut bytes);
        mac.update(&(bytes.len() as u64).to_le_bytes());
        mac.update(&bytes);
    }
    mac
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::Member;
    use replica::forming::{ClusterId, Plan};

    fn greeting(name: &str, id: u64, cluster: Option<u128>) -> Greeting {
        Greeting {
            label: "codeq".into(),
            me: Member { id, name: name.into(), peer: format!("{name}:7000"), url: String::new() },
            shards: 1,
            plan: Plan::Join,
            bootstrap: false,
            accepted: None,
            cluster: cluster.map(ClusterId),
            acquaintances: vec![],
        }
    }

    fn hello(greeting: Greeting) -> Hello {
        Hello { protocol: PROTOCOL, nonce: [7; 16], to: 0, greeting }
    }

    #[test]
    fn members_are_accepted_and_other_nodes_get_the_reason() {
        let own = greeting("a", 1, Some(9));
        let members = Members::of_voters([own.me.clone(), greeting("b", 2, None).me]);
        let judged = |hello: &Hello| judge(&own, &members, hello);
        assert_eq!(judged(&hello(greeting("b", 2, Some(9)))), Ok(PeerKind::Member(2)));
        assert_eq!(judged(&hello(greeting("b", 2, None))), Ok(PeerKind::Stranger));
        let unlabelled = Greeting { label: "x".into(), ..greeting("b", 2, Some(9)) };
        assert_eq!(judged(&hello(unlabelled)), Ok(PeerKind::Member(2)), "its cluster is known");
        assert_eq!(judged(&hello(greeting("c", 3, Some(9)))), Ok(PeerKind::Member(3)), "it was admitted by others");
        assert_eq!(judged(&hello(greeting("b", 3, Some(9)))), Ok(PeerKind::Member(3)), "it has taken the place of b");
        let cases = [
            (Hello { protocol: PROTOCOL + 1, ..hello(greeting("b", 2, Some(9))) }, "version"),
            (hello(Greeting { label: "x".into(), ..greeting("b", 2, Some(8)) }), "cluster-token-mismatch"),
            (hello(Greeting { label: "x".into(), ..greeting("b", 2, None) }), "cluster-token-mismatch"),
            (Hello { to: 5, ..hello(greeting("b", 2, Some(9))) }, "stale-incarnation"),
            (hello(greeting("..", 2, None)), "bad-name"),
            (hello(greeting("b/c", 2, None)), "bad-name"),
            (hello(greeting("b", 2, Some(8))), "cluster-id-mismatch"),
            (hello(Greeting { shards: 2, ..greeting("b", 2, Some(9)) }), "groups-mismatch"),
        ];
        for (hello, expected) in cases {
            let refusal = judged(&hello).expect_err(expected);
            assert_eq!(refusal.code, expected);
            assert!(CODES.contains(&refusal.code));
        }
    }

    /// Goal: nodes in neighbouring steps of a change of the secret connect. Nodes that skip a step do not.
    #[test]
    fn neighbouring_steps_of_a_change_connect() {
        let steps = [("", ""), ("", "old"), ("old", ""), ("old", "new"), ("new", "old"), ("new", "")];
        let secret = |text: &str| (!text.is_empty()).then(|| Arc::from(text.as_bytes()));
        let steps = steps.map(|(own, accepted)| Secrets { own: secret(own), accepted: secret(accepted) });
        let connect = |a: &Secrets, b: &Secrets| {
            let of_a = Hello { nonce: a.nonce(), ..hello(greeting("a", 1, None)) };
            let of_b = Hello { nonce: b.nonce(), ..hello(greeting("b", 2, None)) };
            match (a.proof(&of_a, &of_b), b.proof(&of_b, &of_a)) {
                (Some(by_a), Some(by_b)) => a.accepts(&of_a, &of_b, &by_b) && b.accepts(&of_b, &of_a, &by_a),
                (by_a, by_b) => by_a == by_b,
            }
        };
        let row = |a| String::from_iter(steps.iter().map(|b| if connect(a, b) { 'x' } else { '.' }));
        assert_eq!(steps.each_ref().map(row), ["xx....", "xxxx..", ".xxx..", ".xxxx.", "...xxx", "....xx"]);
    }

    #[test]
    fn a_proof_holds_for_one_secret_one_pair_and_one_direction() {
        let (one, other) = (hello(greeting("a", 1, None)), hello(greeting("b", 2, None)));
        let given = proof(IS_PEER, b"secret", &one, &other);
        assert!(is_proof(IS_PEER, b"secret", &one, &other, &given));
        assert!(!is_proof(IS_PEER, b"another", &one, &other, &given));
        assert!(!is_proof(IS_PEER, b"secret", &other, &one, &given), "reflected");
        assert!(!is_proof(HAS_TOKEN, b"secret", &one, &other, &given), "of something else");
        let later = Hello { nonce: [8; 16], ..other };
        assert!(!is_proof(IS_PEER, b"secret", &one, &later, &given), "replayed");
    }
}
