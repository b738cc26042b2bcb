//! Join tokens: a node with a valid token becomes a member, and a node without one does not, whichever node leads.

use codeq_cluster::forming::Plan;
use codeq_cluster::{Actor, Data, Grant, Handle, JoinSecret, Millis, Node, NodeConfig, PeerConfig, Refused, Right};

use crate::logged;
use crate::register::Register;
use crate::three_nodes::{SHARD, Three, eventually, free_addrs};

const HOUR: Millis = Millis(3_600_000);
const MANY: Grant = Grant { ttl: HOUR, once: false, replica: false };

/// A cluster that admits only its founding nodes and nodes with a join token.
struct Closed(Three);

fn closed(config: NodeConfig) -> NodeConfig {
    let peers = config.peers.clone().map(|peers| PeerConfig { secret: None, ..peers });
    NodeConfig { peers, ..config }
}

impl Closed {
    async fn begin() -> Closed {
        let mut three = Three::prepare();
        (0..3).for_each(|place| three.start_with(place, closed(three.config(place))));
        three.ready().await;
        three.connected().await;
        Closed(three)
    }

    fn node(&self, place: usize) -> &Handle<Register> {
        self.0.node(place)
    }

    /// Starts a node named `name` that requests admission.
    fn newcomer(&self, name: &str, token: Option<&JoinSecret>, replica: bool) -> Node<Register> {
        let addr = free_addrs(1)[0];
        let like = closed(self.0.config(0));
        let peers = like.peers.clone().map(|peers| PeerConfig {
            listen: addr,
            advertise: addr.to_string(),
            plan: Plan::Join,
            listed: [].into(),
            token: token.cloned(),
            replica,
            ..peers
        });
        let data = Data::Directory(self.0.folder.path().join(name));
        self.0.start_another(NodeConfig { name: name.into(), data, peers, ..like })
    }

    /// Checks that a node with this token is rejected for the given reason, and that both sides report it.
    async fn refuses(&self, name: &str, token: Option<&JoinSecret>, reason: &str) {
        let node = self.newcomer(name, token, false);
        let is_said = |event: &str| {
            logged()
                .iter()
                .any(|line| line.contains(event) && line.contains(reason) && line.contains(&format!("{name} ")))
        };
        let what = format!("both sides report of {name}: {reason}");
        eventually(&what, || is_said("raft.join.refused") && is_said("raft.peer.rejected")).await;
        assert!(self.node(0).members().named(name).is_none());
        stop(node).await;
    }

    /// Checks that a node with this token becomes a member in the view of the node `place`.
    async fn admits(&self, place: usize, name: &str, token: &JoinSecret, replica: bool) -> Node<Register> {
        let node = self.newcomer(name, Some(token), replica);
        let known = || self.node(place).members().named(name).is_some();
        eventually("it is a member", known).await;
        node
    }
}

async fn stop(mut node: Node<Register>) {
    node.handle().stop();
    node.ended().await.expect("it stops without a fault");
}

fn changed(secret: &JoinSecret) -> JoinSecret {
    let text = secret.reveal();
    let (rest, last) = text.split_at(text.len() - 1);
    JoinSecret::read(&format!("{rest}{}", if last == "0" { "1" } else { "0" })).expect("it is one")
}

/// Goal: a node without a token, or with an invalid, revoked, expired or used one, is rejected, and both sides report
/// the reason. So is a voter with a token for replicas. With a valid token a node becomes a voter or, as a replica, a
/// learner that an operator must promote. Tokens stay valid after a leader change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_token_matrix() {
    let mut three = Closed::begin().await;
    let any = three.node(1).clone();
    let create = async |grant| any.create_token(grant).await.expect("the cluster has a leader").0;
    let many = create(MANY).await;
    let once = create(Grant { once: true, ..MANY }).await;
    let revoked = create(MANY).await;
    any.revoke_token(revoked.id()).await.expect("it is there");
    assert_eq!(any.revoke_token(revoked.id()).await, Err(Refused::UnknownToken(revoked.id())));
    let expired = create(Grant { ttl: Millis(1), ..MANY }).await;
    let replicas = create(Grant { replica: true, ..MANY }).await;

    three.0.time.clock.advance(Millis(2));

    three.refuses("none", None, "has no join token").await;
    three.refuses("wrong", Some(&changed(&many)), "wrong").await;
    three.refuses("revoked", Some(&revoked), "revoked").await;
    three.refuses("expired", Some(&expired), "expired").await;
    three.refuses("voter", Some(&replicas), "--replica").await;

    let replica = three.admits(0, "r", &replicas, true).await;
    let id = replica.handle().id();
    assert!(three.node(0).members().is_demoted(id), "it waits for an operator");

    // The first node to use the token is admitted.
    let two = [three.newcomer("x", Some(&once), false), three.newcomer("y", Some(&once), false)];
    let is_member = |name: &str| three.node(0).members().named(name).is_some();
    eventually("one of two is a member", || is_member("x") || is_member("y")).await;
    three.refuses("used", Some(&once), "has been used").await;
    assert!(is_member("x") != is_member("y"), "one of two");

    let leader = (0..3).find(|place| three.node(*place).id() == any.leader(SHARD)).expect("a founder leads");
    let left = (leader + 1) % 3;
    let before = three.0.nodes[leader].take().expect("it runs");
    let gone = before.handle().id();
    stop(before).await;
    let node = three.node(left).clone();
    eventually("another one leads", || ![0, gone].contains(&node.leader(SHARD))).await;
    let late = three.admits(left, "late", &many, false).await;
    let votes = || node.members().configuration.voters.contains(&late.handle().id());
    eventually("it votes", votes).await;
    assert!(!node.members().configuration.voters.contains(&id), "a replica does not");
    node.promote("r").await.expect("it has caught up");
    let uses = |secret: &JoinSecret| node.members().tokens().get(secret.id()).map(|token| token.uses);
    assert_eq!((uses(&many), uses(&once), uses(&replicas)), (Some(1), Some(1), Some(1)));
    for one in two.into_iter().chain([late, replica]) {
        stop(one).await;
    }
}

/// Goal: only administrators can create and revoke tokens, also through a node that forwards the request. Other actors
/// never see a secret.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_administrators_make_tokens() {
    let three = Three::begin().await;
    for place in 0..2 {
        let ann = |right| three.node(place).on_behalf_of(Actor { name: "ann".into(), right });
        let refused = ann(Right::Operate).create_token(MANY).await;
        assert!(matches!(refused, Err(Refused::NotAllowed(_))), "{refused:?}");
        let (secret, token, _) = ann(Right::Administer).create_token(MANY).await.expect("the cluster has a leader");
        let refused = ann(Right::Operate).revoke_token(secret.id()).await;
        assert!(matches!(refused, Err(Refused::NotAllowed(_))), "{refused:?}");
        assert_eq!((token.id, token.uses), (secret.id(), 0));
        assert!(logged().iter().all(|line| !line.contains(&secret.reveal())));
    }
    let meeting = three.node(0).meeting().expect("it has peers");
    assert_eq!((meeting.addresses.len(), meeting.shards, meeting.has_secret), (3, 1, true));
}
