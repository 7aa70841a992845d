//! Refuses the requests that another web site can make a browser send.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::http::context::Context;
use crate::http::message::Request;
use quorate_base::text::escape;

/// Why a request may come from another web site.
#[derive(Debug, thiserror::Error)]
pub(super) enum Forbidden {
    #[error(
        "the console is not served under the name {}; use the node's IP address, or add the name \
         to http.hosts",
        escape::quoted(.0)
    )]
    Host(String),
    #[error("the request comes from another site")]
    Origin,
}

/// The names in `http.hosts`, in the node's member address and in its certificates, and the host's own name.
pub(super) fn own_names(context: &Context) -> Vec<String> {
    let Context { http, settings, bridge, certificates, .. } = context;
    let mut names = http.hosts.clone();
    names.extend(settings.own().host.clone());
    names.extend(bridge.last_sample().and_then(|sample| {
        let mut members = sample.members.members.iter().map(|located| &located.member);
        let own = members.find(|member| member.node == settings.node.id.0)?;
        Some(own.data.rsplit_once(':')?.0.to_owned())
    }));
    names.extend(bridge.credentials().into_iter().flat_map(|node| node.dns_names()));
    names.extend(certificates.current().into_iter().flat_map(|web| web.dns_names()));
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    names.extend(host.ok().map(|name| name.trim().to_owned()));
    names
}

/// Guards against DNS rebinding: a site can point its own name at the node, but the browser then sends that name as the host.
pub(super) fn check_host(request: &Request, allowed: &[String]) -> Result<(), Forbidden> {
    let host = request.header("host").unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let bracketed = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    let is_address = name.parse::<Ipv4Addr>().is_ok()
        || bracketed.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
    let mut names = allowed.iter().map(String::as_str).chain(["localhost"]);
    let is_named =
        |known: &str| known.trim_end_matches('.').eq_ignore_ascii_case(name.trim_end_matches('.'));
    if is_address || names.any(is_named) {
        return Ok(());
    }
    Err(Forbidden::Host(name.to_owned()))
}

/// Guards against cross-site requests, by the headers that a page cannot forge.
pub(super) fn check_origin(request: &Request) -> Result<(), Forbidden> {
    let host = request.header("host").unwrap_or_default();
    // Behind a proxy that ends TLS, the origin's scheme differs from the connection's.
    let is_own = |origin: &str| {
        origin.split_once("://").is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host))
    };
    let passes = |name: &str, test: &dyn Fn(&str) -> bool| {
        request.headers.get_all(name).iter().all(|value| value.to_str().is_ok_and(test))
    };
    if passes("origin", &is_own)
        && passes("sec-fetch-site", &|site: &str| matches!(site, "same-origin" | "none"))
    {
        return Ok(());
    }
    Err(Forbidden::Origin)
}

#[cfg(test)]
mod tests {
    use hyper::{Method, Uri};

    use super::*;

    fn request(headers: &[(&str, &str)]) -> Request {
        let headers =
            headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        Request {
            method: Method::GET,
            uri: Uri::from_static("/"),
            headers: headers.collect::<Vec<(hyper::header::HeaderName, _)>>().into_iter().collect(),
            body: hyper::body::Bytes::new(),
            peer: (Ipv4Addr::LOCALHOST, 1).into(),
            tls: false,
        }
    }

    #[test]
    fn only_addresses_localhost_and_listed_names_are_hosts() {
        let allowed = ["node.example".to_owned()];
        let passes = |host| check_host(&request(&[("host", host)]), &allowed).is_ok();
        for host in
            ["10.0.0.1", "10.0.0.1:80", "[::1]", "[::1]:80", "LocalHost:1", "Node.example:443"]
        {
            assert!(passes(host), "{host}");
        }
        for host in [
            "",
            "other.example",
            "10.0.0.1.example",
            "localhost.example:80",
            "a.node.example",
            "[a]",
        ] {
            assert!(!passes(host), "{host}");
        }
        assert!(check_host(&request(&[]), &allowed).is_err());
    }

    #[test]
    fn other_origins_are_refused() {
        let passes = |header| check_origin(&request(&[("host", "localhost:80"), header])).is_ok();
        assert!(passes(("origin", "http://localhost:80")));
        assert!(passes(("sec-fetch-site", "same-origin")));
        for origin in ["null", "http://localhost:81", "http://localhost:80.example"] {
            assert!(!passes(("origin", origin)), "{origin}");
        }
        assert!(!passes(("sec-fetch-site", "same-site")));
        assert!(!passes(("sec-fetch-site", "cross-site")));
    }
}
