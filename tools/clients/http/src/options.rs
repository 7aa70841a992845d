//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use axum::http::{HeaderValue, Uri};
use clap::builder::RangedU64ValueParser;
use clap::error::ErrorKind;
use clap::{ArgGroup, Args, CommandFactory, Parser};
use quorate_base::limits::HTTP_GATEWAY_NAME;

use crate::tokens::Source;

const DAY_MS: u64 = 86_400_000;
const DURATION_DAYS_MAX: u64 = 3650;

/// Serve a Quorate cluster's typed service over HTTP
#[derive(Parser)]
#[command(name = "quorate-http", version)]
pub enum Command {
    /// Run the gateway
    Serve(Box<ServeOptions>),
    /// Print a bearer token for an identity
    Token(TokenOptions),
}

#[derive(Args)]
#[command(group(ArgGroup::new("callers").required(true).multiple(true)))]
pub struct ServeOptions {
    /// Reach the cluster as this client file describes
    #[arg(long, value_name = "FILE")]
    pub client: PathBuf,
    /// Accept tokens of the identities that have a file NAME.credential in this directory
    #[arg(long, value_name = "DIR", group = "callers")]
    pub credentials: Option<PathBuf>,
    /// Run requests without a token as an anonymous client
    #[arg(long, group = "callers")]
    pub anonymous: bool,
    /// Also accept the RS256 and ES256 tokens of the identity provider that has exactly this `iss`
    #[arg(long, value_name = "URL", requires_all = ["credentials", "audience", "identity_claim"])]
    pub issuer: Option<String>,
    /// Accept a provider's token only if its `aud` has this
    #[arg(long, value_name = "TEXT")]
    audience: Option<String>,
    /// Take the identity's name from this claim of the provider's tokens
    #[arg(long, value_name = "CLAIM", requires = "issuer")]
    pub identity_claim: Option<String>,
    /// Read the provider's keys from here, and not from where its discovery document says
    #[arg(long, value_name = "URL|FILE", requires = "issuer", value_parser = Source::parse)]
    pub key_set: Option<Source>,
    /// Accept POST /commands without an Idempotency-Key, although a request that is resent is then applied twice
    #[arg(long)]
    pub allow_commands_without_key: bool,
    /// Listen on this IP address and port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8080")]
    pub listen: SocketAddr,
    /// Serve TLS with the chain and the key in this PEM file, and read it again on SIGHUP
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Serve without TLS although the address is not a loopback address
    #[arg(long, conflicts_with = "certificate")]
    pub plaintext: bool,
    /// Accept requests from pages of this origin, such as https://risk.example.com; repeatable
    #[allow(clippy::doc_markdown)] // it is help text
    #[arg(long, value_name = "ORIGIN", value_parser = origin)]
    pub allow_origin: Vec<HeaderValue>,
    /// Wait this long for the cluster in each request
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub timeout: Duration,
    /// Stop keeping a session alive after this long without a request
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub session_idle: Duration,
    /// Let the cluster expire a session after no gateway has kept it alive for this long
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = session_timeout)]
    pub session_timeout: Duration,
    /// Keep at most this many connections open
    #[arg(long, value_name = "N", default_value_t = 16_384, value_parser = count())]
    pub connections_max: usize,
    /// Hold at most this many sessions for one identity
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = count())]
    pub sessions_max: usize,
    /// Serve at most this many streams to one identity
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = count())]
    pub streams_max: usize,
    /// Keep at most this many subscriptions for one identity's readers of history, and as many for its live streams
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = count())]
    pub subscriptions_max: usize,
}

impl ServeOptions {
    pub fn audience(&self) -> &str {
        self.audience.as_deref().unwrap_or(HTTP_GATEWAY_NAME)
    }

    /// Exits as for any wrong command line if tokens would cross a network unencrypted by mistake.
    pub fn exit_if_exposed(&self) {
        if !self.listen.ip().is_loopback() && self.certificate.is_none() && !self.plaintext {
            let text = format!(
                "--listen {} is not a loopback address; add --certificate FILE, or --plaintext if \
                 a proxy provides TLS",
                self.listen
            );
            Command::command().error(ErrorKind::MissingRequiredArgument, text).exit();
        }
    }
}

#[derive(Args)]
pub struct TokenOptions {
    /// Sign with this credential file, which `quorate identity issue` has written
    #[arg(value_name = "CREDENTIAL_FILE")]
    pub credential: PathBuf,
    /// Let the token expire after this long
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub valid_for: Duration,
    /// Allow only reading streams, so that the token may appear in a URL
    #[arg(long)]
    pub streams_only: bool,
}

fn count() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=1_000_000)
}

fn duration(text: &str) -> Result<Duration, String> {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", DAY_MS)];
    let unit_ms = units.iter().find(|(name, _)| *name == unit.trim_start()).map(|(_, ms)| *ms);
    let ms = unit_ms.and_then(|unit_ms| digits.parse::<u64>().ok()?.checked_mul(unit_ms));
    let ms = ms.filter(|ms| (1..=DURATION_DAYS_MAX * DAY_MS).contains(ms));
    ms.map(Duration::from_millis).ok_or_else(|| {
        format!("expected a whole number and ms, s, m, h or d, from 1ms to {DURATION_DAYS_MAX}d")
    })
}

fn session_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    if timeout < Duration::from_secs(2) {
        return Err("expected at least 2s".to_owned());
    }
    Ok(timeout)
}

/// Returns the origin as a browser writes it: in lower case, without a slash or a default port.
fn origin(text: &str) -> Result<HeaderValue, String> {
    let canonical = || {
        let uri: Uri = text.to_ascii_lowercase().parse().ok()?;
        let scheme = uri.scheme_str()?;
        let mut host = uri.authority()?.as_str();
        if matches!((scheme, uri.port_u16()), ("http", Some(80)) | ("https", Some(443))) {
            host = uri.host()?;
        }
        let is_bare = uri.path() == "/" && !text.contains(['*', '@', '?', '#', ',']);
        HeaderValue::try_from(format!("{scheme}://{host}")).ok().filter(|_| is_bare)
    };
    canonical().ok_or_else(|| "expected SCHEME://HOST[:PORT], without a path or `*`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_needs_a_unit_and_is_bounded() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("2 h"), Ok(Duration::from_secs(7200)));
        for wrong in ["", "10", "s", "0s", "-1s", "1.5s", "3651d", "18446744073709551615d", "1é"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        assert!(session_timeout("1999ms").is_err());
    }

    #[test]
    fn origin_is_stored_as_a_browser_sends_it() {
        for (typed, sent) in [
            ("http://127.0.0.1:8000", "http://127.0.0.1:8000"),
            ("HTTPS://Risk.Example.com:443/", "https://risk.example.com"),
            ("http://[::1]:80", "http://[::1]"),
        ] {
            assert_eq!(origin(typed).unwrap(), sent);
        }
        for wrong in ["*", "null", "example.com", "https://*.example.com", "http://a/page", ""] {
            assert!(origin(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn serving_needs_credentials_or_anonymous_callers() {
        let parse = |more: &[&str]| {
            Command::try_parse_from([&["quorate-http", "serve", "--client", "c"], more].concat())
        };
        assert!(parse(&[]).is_err());
        assert!(parse(&["--anonymous"]).is_ok());
        assert!(parse(&["--anonymous", "--credentials", "d"]).is_ok());
    }
}
