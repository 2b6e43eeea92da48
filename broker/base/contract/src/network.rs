//! IP addresses and ranges, as the config and rules write them.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// `10.0.0.0/8`, `fd00::/8`, or one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

/// The text is no [`Network`].
#[derive(Debug, thiserror::Error)]
#[error("'{0}' is not an IP address or a CIDR range such as 10.0.0.0/8")]
pub struct NetworkError(String);

impl Network {
    /// An IPv4 address that is mapped into IPv6 counts as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// The number of leading bits that all addresses of the range share.
    #[must_use]
    pub fn prefix_length(&self) -> u8 {
        self.0.prefix_len()
    }

    /// The range of `prefix_length` that contains `address`; `None` if the address has fewer bits.
    #[must_use]
    pub fn around(address: IpAddr, prefix_length: u8) -> Option<Self> {
        IpNet::new(address, prefix_length).ok().map(|network| Self(network.trunc()))
    }

    /// The first address of the range, and the first address after it. Membership changes only at these two.
    #[must_use]
    pub fn edges(&self) -> [IpAddr; 2] {
        let after = match self.0.broadcast() {
            IpAddr::V4(last) => IpAddr::V4(last.to_bits().wrapping_add(1).into()),
            IpAddr::V6(last) => IpAddr::V6(last.to_bits().wrapping_add(1).into()),
        };
        [self.0.network(), after]
    }
}

impl TryFrom<String> for Network {
    type Error = NetworkError;

    fn try_from(text: String) -> Result<Self, NetworkError> {
        let one = text.parse::<IpAddr>().ok().map(|address| address.to_canonical().into());
        one.or_else(|| text.parse().ok()).map(Self).ok_or(NetworkError(text))
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.to_string()
    }
}

/// Reads `IP:PORT` or `localhost:PORT`, which gives 127.0.0.1.
#[must_use]
pub fn socket_address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix("localhost:") {
        Some(port) => Some(([127, 0, 0, 1], port.parse().ok()?).into()),
        None => text.parse().ok(),
    }
}

/// The host of `host`, `host:port` or `scheme://host:port`, without the brackets of IPv6.
#[must_use]
pub fn host_of(text: &str) -> &str {
    let authority = text.split_once("://").map_or(text, |(_, authority)| authority);
    match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(authority, |(host, _)| host),
        None => authority.rsplit_once(':').map_or(authority, |(host, _)| host),
    }
}

/// Whether a `Host` or `Origin` header has a name that leads to this machine whatever DNS says.
#[must_use]
pub fn names_this_machine(header: &str) -> bool {
    let host = host_of(header);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
