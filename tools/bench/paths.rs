//! The paths between the hosts, while no node runs: whether their ports are open, and their round trips.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate::cli::failure::Failure;

use crate::agent::protocol::{Protocol, Request};
use crate::fleet::Fleet;
use crate::host::Host;

/// A port that a run uses on each node's host.
#[derive(Clone, Copy)]
pub(crate) struct Port {
    pub(crate) protocol: Protocol,
    /// Its distance from `--base-port`.
    pub(crate) offset: u16,
    pub(crate) callers: Callers,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    Nodes,
    Client,
    All,
}

/// The data port, the control port and the catch-up port.
pub(crate) const NODE_PORTS: [Port; 3] = [
    Port { protocol: Protocol::Udp, offset: 0, callers: Callers::All },
    Port { protocol: Protocol::Udp, offset: 1, callers: Callers::Nodes },
    Port { protocol: Protocol::Tcp, offset: 1, callers: Callers::Nodes },
];

/// One end of a path.
struct End {
    /// What messages call it.
    name: String,
    host: Host,
    ip: IpAddr,
}

impl End {
    fn client(fleet: &Fleet) -> Result<Self, Failure> {
        Ok(Self { name: "the client".to_owned(), host: Host::here(), ip: fleet.client_address()? })
    }

    /// One for each host of the nodes.
    fn nodes(fleet: &Fleet) -> Vec<Self> {
        let end = |(node, host): (usize, &Host)| Self {
            name: format!("host {}", host.name),
            host: host.clone(),
            ip: fleet.address(node, 0).map_or(Ipv4Addr::LOCALHOST.into(), |at| at.ip()),
        };
        fleet.hosts().iter().enumerate().map(end).collect()
    }

    /// Answers at `address` for the duration of `work`, which gets the address that was bound.
    fn listen<T>(
        &self,
        protocol: Protocol,
        address: SocketAddr,
        work: impl FnOnce(SocketAddr) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let bound = self.host.call(&Request::Listen(protocol, address)).map_err(|error| {
            let why = format!("{}: cannot bind {}: {error}", self.name, label(protocol, address));
            Failure::failed(why).hint("Check the address in --host, or choose another --base-port.")
        })?;
        let result = work(bound);
        self.host.call::<()>(&Request::StopListening)?;
        result
    }
}

fn label(protocol: Protocol, address: SocketAddr) -> String {
    let protocol = if protocol == Protocol::Udp { "UDP" } else { "TCP" };
    format!("{protocol} port {} of {}", address.port(), address.ip())
}

/// Fails with one line for each closed port on the machines of `--host`.
pub(crate) fn check_ports(fleet: &Fleet, ports: &[Port]) -> Result<(), Failure> {
    let client = End::client(fleet)?;
    let nodes = End::nodes(fleet);
    let mut closed = Vec::new();
    for (node, end) in nodes.iter().enumerate() {
        for &Port { protocol, offset, callers } in ports {
            let Some(address) = fleet.address(node, offset) else { continue };
            let others = nodes.iter().filter(|it| it.ip != end.ip && callers != Callers::Client);
            let callers = (callers != Callers::Nodes).then_some(&client).into_iter().chain(others);
            closed.extend(end.listen(protocol, address, |to| {
                for caller in callers {
                    let request = Request::Reach(protocol, caller.ip, to);
                    if let Some(error) = caller.host.call::<Option<String>>(&request)? {
                        let port = label(protocol, to);
                        let line = format!("{}: {} cannot reach {port}", end.name, caller.name);
                        return Ok(Some(format!("{line}: {error}")));
                    }
                }
                Ok(None)
            })?);
        }
    }
    if closed.is_empty() {
        return Ok(());
    }
    let advice = "Open each of these ports in the firewalls, or choose another --base-port.";
    Err(Failure::failed(closed.join("\n")).hint(advice))
}

/// The longest median round trip from the client to a node's host, and between two nodes' hosts, in
/// microseconds. The second is `None` if the nodes share a host.
pub(crate) fn round_trips_us(fleet: &Fleet) -> Result<(f64, Option<f64>), Failure> {
    let client = End::client(fleet)?;
    let nodes = End::nodes(fleet);
    let mut client_us = 0.0_f64;
    let mut nodes_us = None::<f64>;
    for (node, end) in nodes.iter().enumerate() {
        let address = fleet.address(node, 0).unwrap_or(SocketAddr::new(end.ip, 0));
        end.listen(Protocol::Udp, address, |to| {
            let time = |caller: &End| caller.host.call::<f64>(&Request::RoundTrip(caller.ip, to));
            client_us = client_us.max(time(&client)?);
            for other in &nodes[..node] {
                nodes_us = Some(time(other)?.max(nodes_us.unwrap_or_default()));
            }
            Ok(())
        })?;
    }
    Ok((client_us, nodes_us))
}
