//! The settings with which a node serves output streams.

use core::net::SocketAddr;

use super::addresses::endpoint;
use super::error::Rule;
use super::settings::{MemberSettings, Settings, Values};
use super::value::Value;
use crate::names::Endpoint;
use ipnetwork::IpNetwork;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Nanos, NodeId};
use quorate_subscription::server::Timeouts;

/// The keys of `[output]` that concern subscribers.
#[derive(Debug)]
pub struct SubscriptionSettings {
    /// The local address of the SoupBinTCP server.
    pub listen: Option<SocketAddr>,
    /// Where subscribers reach the members, this node first.
    pub addresses: Vec<(NodeId, Endpoint)>,
    pub tls: bool,
    /// TLS is on only because `output.tls` is not set.
    pub is_tls_by_default: bool,
    pub(crate) subscribers_max: usize,
    pub timeouts: Timeouts,
    pub mold: Option<MoldSettings>,
}

#[derive(Debug)]
pub struct MoldSettings {
    pub stream: StreamName,
    pub destination: SocketAddr,
    pub listen: Option<SocketAddr>,
    pub networks: Vec<IpNetwork>,
    pub requests_per_second: u64,
}

/// A key, and the rule that it breaks.
type Invalid = (&'static str, Rule);

impl Settings {
    #[doc(hidden)]
    #[must_use]
    pub fn subscription(&self) -> SubscriptionSettings {
        read(self, &|key| self.value(key).cloned()).expect("the settings were validated")
    }
}

/// Reads and validates the keys. `value` returns a key's effective value.
pub(super) fn read(
    values: &Values,
    value: &dyn Fn(&str) -> Option<Value>,
) -> Result<SubscriptionSettings, Invalid> {
    let keys = Keys(value);
    let advertised = |place: usize| endpoint(&value(&format!("members.{place}.output"))?);
    let own = values.members.iter().position(|member| member.id == values.node.id);
    let own = own.expect("the node is a member");
    let data = |member: &MemberSettings| Endpoint::new(member.host.as_deref(), member.data);
    let own_data = data(&values.members[own]);
    let listen = keys.address("output.listen")?.or_else(|| {
        let mut address = advertised(own)?.address();
        // A DNS name stands for the address at which the node was resolved.
        let named = address.ip().is_unspecified().then(|| values.members[own].data.ip());
        address.set_ip(values.node.bind.or(named).unwrap_or(address.ip()));
        Some(address)
    });
    if listen.is_some_and(|address| address.ip().is_multicast()) {
        return Err(invalid("output.listen", "a TCP address cannot be a multicast group"));
    }
    let address_of = |(place, member): (usize, &MemberSettings)| {
        let assumed = listen.and_then(|listen| {
            let same_port = data(member).with_port(listen.port());
            match place == own {
                true if !listen.ip().is_unspecified() => Some(listen.into()),
                true => Some(same_port),
                false => (same_port != own_data.with_port(listen.port())).then_some(same_port),
            }
        });
        Some((member.id, advertised(place).or(assumed)?))
    };
    let mut addresses: Vec<_> = values.members.iter().enumerate().filter_map(address_of).collect();
    addresses.sort_by_key(|&(node, _)| node != values.node.id);
    let is_remote = |(_, at): &(NodeId, Endpoint)| !at.is_loopback();
    let is_exposed = listen.map_or_else(
        || addresses.iter().any(is_remote),
        |at| !at.ip().to_canonical().is_loopback(),
    );
    let has_secrets = values.keys.file.is_some() || values.keys.certificate.is_some();
    let is_tls_by_default = value("output.tls").is_none() && is_exposed && has_secrets;
    let tls = is_tls_by_default || value("output.tls") == Some(Value::Flag(true));
    if tls && values.keys.certificate.is_none() {
        let why = "requires keys.certificate. Set output.tls = false to send passwords and messages in clear text";
        return Err(invalid("output.tls", why));
    }
    Ok(SubscriptionSettings {
        listen,
        addresses,
        tls,
        is_tls_by_default,
        subscribers_max: keys.number("output.subscribers_max") as usize,
        timeouts: Timeouts {
            login_ns: keys.number("output.login_timeout_ms") * Nanos::MILLISECOND,
            silence_ns: keys.number("output.silence_timeout_ms") * Nanos::MILLISECOND,
        },
        mold: mold(&keys)?,
    })
}

fn mold(keys: &Keys<'_>) -> Result<Option<MoldSettings>, Invalid> {
    const STREAM: &str = "output.mold.stream";
    const DESTINATION: &str = "output.mold.destination";
    const LISTEN: &str = "output.mold.listen";
    const NETWORKS: &str = "output.mold.request_networks";
    let (destination, listen) = (keys.address(DESTINATION)?, keys.address(LISTEN)?);
    let networks = keys.text(NETWORKS).unwrap_or_default();
    let networks = networks.split([',', ' ']).filter(|part| !part.is_empty()).map(str::parse);
    let networks: Vec<IpNetwork> = networks.collect::<Result<_, _>>().map_err(|_| {
        invalid(NETWORKS, "expected networks with commas between, such as \"10.1.0.0/16, ::1\"")
    })?;
    let Some(stream) = keys.text(STREAM) else {
        let needed = destination.or(listen).is_some();
        return if needed {
            Err(invalid(STREAM, "must be set to use MoldUDP64"))
        } else {
            Ok(None)
        };
    };
    let stream: StreamName = stream.parse().map_err(|error| invalid(STREAM, error))?;
    if stream.owner().is_some() || stream == StreamName::LOG {
        return Err(invalid(STREAM, "MoldUDP64 has no login, so the stream must be public"));
    }
    let destination = destination.filter(|address| !address.ip().is_unspecified());
    let destination = destination
        .ok_or_else(|| invalid(DESTINATION, "must be a multicast group or a receiver's address"))?;
    match listen {
        Some(_) if networks.is_empty() => {
            return Err(invalid(NETWORKS, "must list who may send requests to output.mold.listen"));
        }
        Some(own) if own.is_ipv4() != destination.is_ipv4() || own.ip().is_multicast() => {
            return Err(invalid(LISTEN, "must be a local address of the destination's IP version"));
        }
        None if !networks.is_empty() => {
            return Err(invalid(LISTEN, "must be set to answer output.mold.request_networks"));
        }
        _ => {}
    }
    let requests_per_second = keys.number("output.mold.requests_per_second");
    Ok(Some(MoldSettings { stream, destination, listen, networks, requests_per_second }))
}

struct Keys<'a>(&'a dyn Fn(&str) -> Option<Value>);

impl Keys<'_> {
    fn number(&self, key: &str) -> u64 {
        match (self.0)(key) {
            Some(Value::Number(number)) => number,
            other => unreachable!("{key} is a number with a default, not {other:?}"),
        }
    }

    fn text(&self, key: &str) -> Option<String> {
        if let Value::Text(text) = (self.0)(key)? { Some(text.trim().to_owned()) } else { None }
    }

    /// Unlike a member's address, this one may be a wildcard or a multicast group.
    fn address(&self, key: &'static str) -> Result<Option<SocketAddr>, Invalid> {
        let parse = |text: String| {
            let address = text.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
            address.ok_or_else(|| {
                invalid(key, "expected an IP address and a port, such as \"10.0.0.1:7100\"")
            })
        };
        self.text(key).map(parse).transpose()
    }
}

fn invalid(key: &'static str, message: impl core::fmt::Display) -> Invalid {
    (key, Rule::Syntax { message: message.to_string() })
}

#[cfg(test)]
mod tests {
    use crate::config::{ConfigBuilder, Settings};

    /// Node 1 of three, of which node 2 shares its host.
    fn settings(set: &[(&str, &str)]) -> Result<Settings, String> {
        let mut layers = ConfigBuilder::new()
            .set("group.id", "1")
            .set("node.id", "1")
            .set("node.data_dir", "/q");
        for (place, host) in ["10.0.0.1", "10.0.0.2", "10.0.0.2"].iter().enumerate() {
            layers = layers
                .set(&format!("members.{place}.data"), &format!("{host}:70{place}0"))
                .set(&format!("members.{place}.control"), &format!("{host}:70{place}1"));
        }
        let layers = layers.set("transport.kind", "unicast");
        let layers = set.iter().fold(layers, |layers, (key, text)| layers.set(key, text));
        layers.check().map_err(|errors| errors.to_string())
    }

    fn addresses(set: &[(&str, &str)]) -> (Option<String>, Vec<String>) {
        let found = settings(set).unwrap().subscription();
        let addresses = found.addresses.iter().map(|(node, at)| format!("{node}={at}")).collect();
        (found.listen.map(|address| address.to_string()), addresses)
    }

    #[test]
    fn setting_output_listen() {
        assert_eq!(addresses(&[]), (None, vec![]));
        let (listen, all) = addresses(&[("output.listen", "0.0.0.0:9")]);
        assert_eq!(listen.unwrap(), "0.0.0.0:9");
        assert_eq!(all, ["1=10.0.0.2:9", "0=10.0.0.1:9"]);
    }

    #[test]
    fn setting_members_output() {
        let set = [("members.1.output", "10.9.0.2:8"), ("members.2.output", "feed.example:7")];
        let (listen, all) = addresses(&set);
        assert_eq!(listen.unwrap(), "10.9.0.2:8");
        assert_eq!(all, ["1=10.9.0.2:8", "0=10.0.0.1:8", "2=feed.example:7"]);
    }

    #[test]
    fn invalid_output_settings_name_the_key() {
        let (stream, to) =
            (("output.mold.stream", "trades"), ("output.mold.destination", "[::1]:9"));
        for (set, key) in [
            (&[("output.listen", "host")][..], "output.listen"),
            (&[("output.tls", "true")], "requires keys.certificate"),
            (&[stream], "output.mold.destination"),
            (&[to], "output.mold.stream"),
            (&[("output.mold.stream", "@alice"), to], "must be public"),
            (&[("output.mold.stream", "log"), to], "must be public"),
            (&[stream, to, ("output.mold.listen", "[::1]:8")], "output.mold.request_networks"),
            (&[stream, to, ("output.mold.request_networks", "10.0/8")], "expected networks"),
        ] {
            let error = settings(set).unwrap_err();
            assert!(error.contains(key), "{error}");
        }
    }
}
