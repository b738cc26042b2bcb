//! The addresses that webhooks may reach. Tenants choose the URLs, so a webhook must not reach the network behind the
//! server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use url::{Host, Url};

use crate::kinds::networks;

/// The addresses that webhooks may reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Targets {
    /// All addresses.
    Any,
    /// Public addresses, and those in these networks.
    Public(Vec<IpNet>),
}

/// IPv4 addresses that are not public: of this host, private, shared, link-local, for protocols, documentation and
/// benchmarks, multicast and reserved.
const CLOSED: [Ipv4Net; 15] = [
    v4([0, 0, 0, 0], 8),
    v4([10, 0, 0, 0], 8),
    v4([100, 64, 0, 0], 10),
    v4([127, 0, 0, 0], 8),
    v4([169, 254, 0, 0], 16),
    v4([172, 16, 0, 0], 12),
    v4([192, 0, 0, 0], 24),
    v4([192, 0, 2, 0], 24),
    v4([192, 88, 99, 0], 24),
    v4([192, 168, 0, 0], 16),
    v4([198, 18, 0, 0], 15),
    v4([198, 51, 100, 0], 24),
    v4([203, 0, 113, 0], 24),
    v4([224, 0, 0, 0], 4),
    v4([240, 0, 0, 0], 4),
];

/// The IPv6 addresses of networks that are reachable from everywhere, without those in `CLOSED_V6`.
const GLOBAL_V6: Ipv6Net = v6([0x2000, 0], 3);
/// Protocol assignments with Teredo, and documentation.
const CLOSED_V6: [Ipv6Net; 3] = [v6([0x2001, 0], 23), v6([0x2001, 0xdb8], 32), v6([0x3fff, 0], 20)];
/// Addresses that contain an IPv4 address: translated, and 6to4.
const NAT64: Ipv6Net = v6([0x64, 0xff9b], 96);
const SIX_TO_FOUR: Ipv6Net = v6([0x2002, 0], 16);

const fn v4([a, b, c, d]: [u8; 4], bits: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), bits)
}

const fn v6([a, b]: [u16; 2], bits: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, 0), bits)
}

impl Targets {
    /// Parses `public`, `any`, or networks such as `10.1.0.0/16` separated by commas.
    pub fn parse(text: &str) -> Option<Targets> {
        match text {
            "any" => Some(Targets::Any),
            "public" => Some(Targets::Public(Vec::new())),
            nets => networks(nets).map(Targets::Public),
        }
    }

    /// Whether webhooks may reach an address.
    pub fn allow(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        match self {
            Targets::Any => true,
            Targets::Public(further) => is_public(address) || further.iter().any(|net| net.contains(&address)),
        }
    }

    /// Whether webhooks may reach a port. Other services than web servers have the ports below 1024.
    pub fn allow_port(&self, port: u16) -> bool {
        *self == Targets::Any || matches!(port, 80 | 443 | 1024..)
    }
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !CLOSED.iter().any(|net| net.contains(&address)),
        IpAddr::V6(address) => {
            let [_, one, two, .., last, end] = address.segments();
            let inner = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
            if NAT64.contains(&address) {
                return is_public(inner(last, end).into());
            }
            if SIX_TO_FOUR.contains(&address) {
                return is_public(inner(one, two).into());
            }
            GLOBAL_V6.contains(&address) && !CLOSED_V6.iter().any(|net| net.contains(&address))
        }
    }
}

/// The address that the host of a URL spells. `None`: it is a name.
pub(crate) fn literal_address(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Domain(_) => None,
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn literal_address(host: &str) -> Option<IpAddr> {
        super::literal_address(&Url::parse(&format!("http://{host}/")).ok()?)
    }

    /// Goal: every notation of a forbidden address is recognized, without a resolver.
    #[test]
    fn forbidden_addresses_are_recognized_in_every_notation() {
        let public = Targets::parse("public").expect("it is a word");
        for host in [
            "127.0.0.1",
            "127.0.0.1.",
            "127.1",
            "2130706433",
            "0x7f000001",
            "0x7f.1",
            "0177.0.0.1",
            "0",
            "0.0.0.0",
            "10.1.2.3",
            "172.31.255.255",
            "192.168.0.1",
            "100.64.0.1",
            "169.254.169.254",
            "198.19.0.1",
            "203.0.113.9",
            "224.0.0.1",
            "255.255.255.255",
            "[::]",
            "[::1]",
            "[::ffff:10.0.0.1]",
            "[::ffff:a9fe:a9fe]",
            "[64:ff9b::10.0.0.1]",
            "[64:ff9b:1::1]",
            "[2002:7f00:1::]",
            "[2001:0:4136:e378:8000:63bf:3fff:fdd2]",
            "[fc00::1]",
            "[fe80::1]",
            "[fec0::1]",
            "[ff02::1]",
            "[2001:db8::1]",
            "[::7f00:1]",
        ] {
            let address = literal_address(host).unwrap_or_else(|| panic!("{host} is an address"));
            assert!(!public.allow(address), "{host}");
            assert!(Targets::Any.allow(address), "{host}");
        }
        for host in
            ["8.8.8.8", "134744072", "172.32.0.1", "[2606:4700::1111]", "[64:ff9b::8.8.8.8]", "[2002:808:808::]"]
        {
            assert!(literal_address(host).is_some_and(|address| public.allow(address)), "{host}");
        }
        for name in ["example.com", "localhost", "1.2.3.4.5", "1.2.3.256", "256.1", "1..2", "", "+1", "4294967296"] {
            assert_eq!(literal_address(name), None, "{name}");
        }
    }

    #[test]
    fn networks_add_to_the_public_addresses() {
        let targets = Targets::parse("10.1.0.0/16, fd00::/8").expect("they are networks");
        let allows = |host: &str| targets.allow(literal_address(host).expect("it is an address"));
        assert!(allows("10.1.2.3") && allows("[::ffff:10.1.2.3]") && allows("[fd00::1]") && allows("8.8.8.8"));
        assert!(!allows("10.2.0.1") && !allows("127.0.0.1"));
        assert_eq!(Targets::parse("10.1.0.0/33"), None);
        assert_eq!(Targets::parse("private"), None);
        assert!(targets.allow_port(443) && targets.allow_port(8080) && !targets.allow_port(25));
    }
}
