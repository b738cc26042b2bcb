//! Cluster settings of a node: peer addresses, encryption, and how the node creates or joins a cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use cluster::forming::Plan;
use cluster::{Identity, JoinSecret, PeerConfig};

use crate::access::{Access, resolve};
use crate::files::PeerFiles;
use crate::kinds::{Address, PEER_PORT};
use crate::notice::Notice;
use crate::sources::read_by_others;
use crate::values::Values;

/// The result of the cluster settings.
#[derive(Debug)]
pub(crate) struct Meeting {
    /// Name of the node.
    pub(crate) name: String,
    /// URL under which clients reach the node.
    pub(crate) url: String,
    /// Peer settings. `None` if the node has no peer port.
    pub(crate) peers: Option<PeerConfig>,
    /// TLS files of the peer port.
    pub(crate) encryption: Option<PeerFiles>,
}

const LIST: &str = "cluster.initialCluster";
const ADDR: &str = "cluster.raftAddr";
const ADVERTISE: &str = "cluster.raftAdvertise";
const EXPECT: &str = "cluster.bootstrapExpect";
const BOOTSTRAP: &str = "cluster.bootstrap";
const JOIN: &str = "cluster.join";
const REPLICA: &str = "cluster.replica";
const CERT: &str = "cluster.peerCert";
const KEY: &str = "cluster.peerKey";
const CA: &str = "cluster.peerCa";
const SECRET: &str = "cluster.clusterSecret";
const ACCEPTED: &str = "cluster.acceptedSecret";

/// The cluster secret in the manual of earlier releases.
const PUBLISHED_SECRET: &str = "a-long-random-secret-the-same-on-all-three";

/// Derives the cluster settings. `recorded` is the identity in the data directory, if it exists.
pub(crate) fn decide(
    values: &Values,
    access: &Access,
    recorded: Option<&Identity>,
    notices: &mut Vec<Notice>,
    problems: &mut Vec<String>,
) -> Meeting {
    check_forming(values, problems);
    let name = name_of(values, recorded);
    let own = own_entry(values, &name, problems);
    let is_open = values.flag("cluster.raft")
        && (values.nodes(LIST).is_some()
            || !values.hosts(JOIN).is_empty()
            || values.number(EXPECT) > 0
            || [ADDR, ADVERTISE].into_iter().any(|name| values.is_given(name))
            || is_existing(values));
    let advertise = if is_open { advertised(values, own, problems) } else { None };
    let url = match (values.maybe_text("publicUrl"), values.urls("cluster.peerHttp").remove(&name)) {
        (Some(given), _) => given.into(),
        (None, Some(own)) => own,
        (None, None) if access.encryption.is_some() => {
            format!("https://{}", http_advertised(values, access, advertise.as_ref()))
        }
        (None, None) => format!("http://{}", http_advertised(values, access, advertise.as_ref())),
    };
    let Some(advertise) = advertise else { return Meeting { name, url, peers: None, encryption: None } };
    check_redirects(values, problems);
    let listen = listener(values, own, &advertise, problems);
    check_listeners(values, access, listen, problems);
    let plan = plan(values, &name);
    let secret = values.maybe_text(SECRET).map(|secret| Arc::from(secret.as_bytes()));
    check_secrets(values, notices);
    let token = values.maybe_text("cluster.joinToken").and_then(JoinSecret::read);
    values.refuse_if(token.is_none() && values.is_given("cluster.joinToken"), &["cluster.joinToken"], problems, || {
        format!("{} is not a valid join token; create one with codeq token create", values.told("cluster.joinToken"))
    });
    let encryption = encryption(values, &name, notices, problems);
    // Only for new nodes: a member no longer uses its join token, and the authorities may have changed since it joined.
    if let Some(token) = token.as_ref().filter(|_| recorded.is_none_or(|recorded| recorded.cluster == 0)) {
        check_authority(values, token, encryption.as_ref(), problems);
    }
    // The default open mode on loopback does not open the cluster to a network.
    let is_open_on_purpose = values.text("auth.mode") == "open" || values.flag("insecure");
    let admits_anybody = access.auth.open.is_some() && (is_open_on_purpose || listen.ip().is_loopback());
    if secret.is_none() && encryption.is_none() && !listen.ip().is_loopback() {
        let risk = if admits_anybody { "join the cluster and read all data" } else { "pose as a member" };
        let what =
            format!("the peer port {listen} has no authentication: every host that can connect to it can {risk}");
        // A running cluster gains its first secret in two rounds. In the first, its nodes only accept the secret.
        notices.push(match values.is_given(ACCEPTED) && recorded.is_some() {
            true => Notice::warning(format!("{what}; set {SECRET} when all nodes have {ACCEPTED}")),
            false => Notice::weakness(format!(
                "{what}; set {SECRET} or {CERT}, or cluster.raft = false for a single node. In a running cluster, set \
                 {ACCEPTED} on all nodes first"
            )),
        });
    }
    tell(values, &plan, recorded, notices);
    let addresses = values.nodes(LIST).into_iter().flat_map(BTreeMap::values).chain(values.hosts(JOIN));
    let mut addresses: Vec<String> = addresses.map(Address::to_string).collect();
    addresses.sort_unstable();
    addresses.dedup();
    let peers = PeerConfig {
        listen,
        advertise: advertise.to_string(),
        label: values.text("cluster.clusterToken").into(),
        secret,
        tls: encryption.as_ref().map(|files| files.tls.clone()),
        token,
        replica: values.flag(REPLICA),
        plan,
        addresses,
        bootstrap: values.flag(BOOTSTRAP) && !is_existing(values),
        listed: values.nodes(LIST).into_iter().flat_map(BTreeMap::keys).cloned().collect(),
        admits_anybody,
        promote_lag: values.number("cluster.promoteLag"),
        promote_after: values.duration("cluster.promoteAfter"),
        health_interval: values.duration("cluster.healthInterval"),
        zone: values.text("cluster.zone").into(),
    };
    Meeting { name, url, peers: Some(peers), encryption }
}

/// Adds notices about a published secret, and about a change of the secret that is not finished.
fn check_secrets(values: &Values, notices: &mut Vec<Notice>) {
    for name in [SECRET, ACCEPTED].into_iter().filter(|name| values.maybe_text(name) == Some(PUBLISHED_SECRET)) {
        let text = format!(
            "{name} appears in public examples; create another one with codeq credentials create --only \
             cluster-secret"
        );
        notices.push(Notice::weakness(text));
    }
    if values.is_given(ACCEPTED) {
        let text = format!("nodes with {ACCEPTED} can join too; remove it when all nodes have the new {SECRET}");
        notices.push(Notice::info(text));
    }
}

/// Reads the TLS files of the peer port. Either all three or none must be set, and the certificate must contain the
/// node's name.
fn encryption(values: &Values, name: &str, notices: &mut Vec<Notice>, problems: &mut Vec<String>) -> Option<PeerFiles> {
    let paths = [CERT, KEY, CA].map(|name| values.maybe_text(name));
    let [Some(certificate), Some(key), Some(authorities)] = paths else {
        let given = [CERT, KEY, CA].into_iter().find(|name| values.is_given(name));
        if let Some(given) = given {
            let missing = [CERT, KEY, CA].into_iter().filter(|name| !values.is_given(name)).collect::<Vec<_>>();
            values.refuse_if(true, &[CERT, KEY, CA], problems, || {
                format!("{} also requires {}", values.told(given), missing.join(" and "))
            });
        }
        return None;
    };
    match PeerFiles::open(certificate, key, authorities) {
        Ok(files) => {
            notices.extend(read_by_others(key.as_ref()));
            let names = files.tls.facts().names;
            values.refuse_if(!names.iter().any(|known| known == name), &[CERT], problems, || {
                let names = names.join(", ");
                format!(
                    "{} is a certificate for {names}, but the name of this node is {name} (cluster.nodeId)",
                    values.told(CERT)
                )
            });
            Some(files)
        }
        Err(why) => {
            problems.push(why);
            None
        }
    }
}

/// Refuses a join token of a cluster with certificates unless this node trusts the cluster's authority. The node
/// thereby authenticates the cluster.
fn check_authority(values: &Values, token: &JoinSecret, encryption: Option<&PeerFiles>, problems: &mut Vec<String>) {
    let Some(authority) = token.authority() else { return };
    let trusted = encryption.map(|files| files.tls.fingerprints()).unwrap_or_default();
    values.refuse_if(!trusted.contains(&authority), &["cluster.joinToken", CERT, KEY, CA], problems, || {
        let why = match encryption {
            None => format!("{CERT}, {KEY} and {CA} are not set"),
            Some(_) => format!("{} does not contain it", values.told(CA)),
        };
        format!("cluster.joinToken belongs to a cluster with the certificate authority {authority}, but {why}")
    });
}

fn is_existing(values: &Values) -> bool {
    values.text("cluster.initialClusterState") == "existing"
}

/// How a new node creates or joins a cluster.
fn plan(values: &Values, name: &str) -> Plan {
    let expected = values.count(EXPECT);
    match values.nodes(LIST) {
        _ if is_existing(values) => Plan::Join,
        Some(list) => Plan::List(list.keys().cloned().collect()),
        None if expected > 0 => Plan::Expect(expected),
        None if values.hosts(JOIN).is_empty() => Plan::List([name.to_owned()].into()),
        // Creates a cluster only if the search finds none.
        None if values.flag(BOOTSTRAP) => Plan::Expect(1),
        None => Plan::Join,
    }
}

/// Refuses settings for creating or joining a cluster that exclude each other.
fn check_forming(values: &Values, problems: &mut Vec<String>) {
    let asks = |name: &str| match name {
        LIST | JOIN => values.is_given(name),
        EXPECT => values.number(name) > 0,
        _ => values.flag(name),
    };
    if !values.flag("cluster.raft") {
        for name in [LIST, BOOTSTRAP, EXPECT, JOIN].into_iter().filter(|name| asks(name)) {
            values.refuse_if(true, &["cluster.raft", name], problems, || {
                let raft = values.told("cluster.raft");
                format!("{raft} disables clustering, which {} requires; remove one", values.told(name))
            });
        }
    }
    values.refuse_if(asks(REPLICA) && asks(BOOTSTRAP), &[REPLICA, BOOTSTRAP], problems, || {
        format!(
            "{} (a non-voting member) conflicts with {} (creates a cluster); remove one",
            values.told(REPLICA),
            values.told(BOOTSTRAP)
        )
    });
    for name in [LIST, BOOTSTRAP].into_iter().filter(|name| asks(name) && asks(EXPECT)) {
        values.refuse_if(true, &[EXPECT, name], problems, || {
            format!("{} conflicts with {}; remove one", values.told(EXPECT), values.told(name))
        });
    }
    if let Some(list) = values.nodes(LIST) {
        for name in values.urls("cluster.peerHttp").keys().filter(|name| !list.contains_key(*name)) {
            values.refuse_if(true, &[LIST, "cluster.peerHttp"], problems, || {
                format!("{} contains {name}, which is not in {}", values.told("cluster.peerHttp"), values.told(LIST))
            });
        }
    }
}

/// The name of the node. In order of precedence: `cluster.nodeId`, the name in the data directory, the host name if it
/// is in `cluster.initialCluster`, the name of the listen address in that list, the host name.
fn name_of(values: &Values, recorded: Option<&Identity>) -> String {
    let given = values.maybe_text("cluster.nodeId").map(str::to_owned);
    let recorded = || recorded.map(|identity| identity.node.clone());
    let listed = || {
        let listen = values.maybe_addr(ADDR)?;
        values.nodes(LIST)?.iter().find(|(_, address)| *address == listen).map(|(name, _)| name.clone())
    };
    let host = || {
        let name = host_name();
        let is_listed = values.nodes(LIST).is_none_or(|list| list.contains_key(&name));
        is_listed.then_some(name)
    };
    given.or_else(recorded).or_else(host).or_else(listed).unwrap_or_else(host_name)
}

/// The entry of this node in `cluster.initialCluster`.
fn own_entry<'a>(values: &'a Values, name: &str, problems: &mut Vec<String>) -> Option<&'a Address> {
    let list = values.nodes(LIST)?;
    let own = list.get(name);
    values.refuse_if(own.is_none(), &[LIST, "cluster.nodeId"], problems, || {
        let who = match values.is_given("cluster.nodeId") {
            true => values.told("cluster.nodeId"),
            false => format!("{name}, the default because cluster.nodeId is not set"),
        };
        format!("{} does not contain this node: {who}", values.told(LIST))
    });
    own
}

/// The peer address that this node announces.
fn advertised(values: &Values, own: Option<&Address>, problems: &mut Vec<String>) -> Option<Address> {
    let listen = values.maybe_addr(ADDR);
    if let Some(given) = values.maybe_addr(ADVERTISE) {
        return Some(given.clone());
    }
    if values.is_auto(ADVERTISE) {
        // The other members connect to the address in the list, and the host name of a container may not resolve
        // elsewhere.
        let port = listen.map_or(PEER_PORT, |address| address.port);
        return Some(own.cloned().unwrap_or_else(|| Address { host: host_name(), port }));
    }
    if let Some(known) = own.or(listen.filter(|listen| !listen.is_unspecified())) {
        return Some(known.clone());
    }
    // If the list exists but lacks this node, `own_entry` has reported it.
    let about = [LIST, ADDR, ADVERTISE];
    values.refuse_if(values.nodes(LIST).is_none(), &about, problems, || {
        let why = match listen {
            Some(_) => format!("{} is not an address that peers can connect to", values.told(ADDR)),
            None => {
                let asks = [JOIN, EXPECT].into_iter().find(|name| values.is_given(name));
                format!("{} requires it", values.told(asks.unwrap_or("cluster.initialClusterState")))
            }
        };
        format!(
            "cluster.raftAdvertise is not set, and {why}; set --raft-advertise to HOST:{PEER_PORT}, or to auto for \
                 the host name"
        )
    });
    None
}

/// The listen address for peers. Defaults to loopback if the node announces a loopback address.
fn listener(values: &Values, own: Option<&Address>, advertise: &Address, problems: &mut Vec<String>) -> SocketAddr {
    let given = values.maybe_addr(ADDR).cloned();
    let host = if advertise.is_loopback() { advertise.host.clone() } else { String::new() };
    let address = given.unwrap_or(Address { host, port: own.map_or(PEER_PORT, |own| own.port) });
    resolve(&address, true).unwrap_or_else(|| {
        let setting = if values.is_given(ADDR) { values.told(ADDR) } else { values.told(LIST) };
        problems.push(format!("{setting}: cannot resolve {address}"));
        SocketAddr::from(([127, 0, 0, 1], address.port))
    })
}

/// The HTTP address that this node announces.
fn http_advertised(values: &Values, access: &Access, peers: Option<&Address>) -> Address {
    if let Some(given) = values.maybe_addr("http.advertise") {
        return given.clone();
    }
    let host = match peers {
        _ if values.is_auto("http.advertise") => host_name(),
        _ if !access.addr.ip().is_unspecified() => access.addr.ip().to_string(),
        Some(peers) => peers.host.clone(),
        None => host_name(),
    };
    Address { host, port: access.addr.port() }
}

fn check_listeners(values: &Values, access: &Access, listen: SocketAddr, problems: &mut Vec<String>) {
    let http = access.addr;
    let is_shared = http.port() == listen.port()
        && listen.port() != 0
        && (http.ip() == listen.ip() || http.ip().is_unspecified() || listen.ip().is_unspecified());
    let name = if values.is_given(ADDR) { ADDR } else { LIST };
    values.refuse_if(is_shared, &["http.addr", name], problems, || {
        format!("{} and {} use the same port, {}", values.told("http.addr"), values.told(name), listen.port())
    });
}

/// Refuses redirects without a configured public URL.
fn check_redirects(values: &Values, problems: &mut Vec<String>) {
    let about = ["followerWrites", "publicUrl", "cluster.peerHttp"];
    let is_told = values.is_given("publicUrl") || values.is_given("cluster.peerHttp");
    values.refuse_if(values.text("followerWrites") == "redirect" && !is_told, &about, problems, || {
        format!("{} requires publicUrl or cluster.peerHttp", values.told("followerWrites"))
    });
}

/// Adds notices about how the cluster is created.
fn tell(values: &Values, plan: &Plan, recorded: Option<&Identity>, notices: &mut Vec<Notice>) {
    if let Plan::Expect(count) = plan
        && count.is_multiple_of(2)
    {
        let text =
            format!("{}: an even number of nodes tolerates no more failures than one node fewer", values.told(EXPECT));
        notices.push(Notice::warning(text));
    }
    if values.text("storage.provider") == "memory" {
        let text = format!("{}: a node that restarts joins as a new member", values.told("storage.provider"));
        notices.push(Notice::warning(text));
    }
    if recorded.is_some_and(|identity| identity.cluster != 0) {
        let names = [BOOTSTRAP, LIST, EXPECT, JOIN, "cluster.initialClusterState", "cluster.joinTimeout"];
        let given: Vec<&str> = names.into_iter().filter(|name| values.is_given(name)).collect();
        if !given.is_empty() {
            let text = format!(
                "the data directory already belongs to a cluster, so these settings create and join none; their \
                 addresses are only used to find its members: {}",
                given.join(", ")
            );
            notices.push(Notice::info(text));
        }
    }
}

/// The host name, with characters replaced that a node name cannot contain.
fn host_name() -> String {
    let name = gethostname::gethostname();
    let allowed = |char: char| if char.is_ascii_alphanumeric() || "._-".contains(char) { char } else { '-' };
    let name: String = name.to_string_lossy().chars().map(allowed).take(63).collect();
    if base::is_node_name(&name) { name } else { "codeq".into() }
}
