//! Listens, accepts connections, and stops in order.

mod connection;
mod connections;

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_io::process::open_files;
use quorate_sdk::security::certificates::{WebCertificate, provider};
use tokio::net::{TcpListener, TcpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use self::connections::Connections;
use crate::gateway::Gateway;
use crate::options::ServeOptions;
use crate::{Fatal, report, routes};

const BACKLOG: u32 = 4096;
/// The descriptors that connections leave for subscriptions and files, unless the limit is very low.
const SPARE_FILES: usize = 512;
const PAUSE: Duration = Duration::from_millis(20);
/// How long a stop waits for responses to be written, after the last request has timed out.
const STOP_MARGIN: Duration = Duration::from_secs(2);

pub fn run(options: ServeOptions) -> Result<(), Fatal> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(serve(options))
}

async fn serve(mut options: ServeOptions) -> Result<(), Fatal> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let connections_max = connections_max(options.connections_max);
    options.connections_max = connections_max;
    let mut tls = options.certificate.as_deref().map(read_certificate).transpose()?;
    let gateway = Gateway::start(options)?;
    let address = gateway.options.listen;
    let listener =
        listen(address).map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    // Nobody may be reading.
    let _ = writeln!(io::stdout(), "listening on {scheme}://{}", listener.local_addr()?);

    let router = routes::router(&gateway);
    let mut connections = Connections::default();
    let mut is_failing = false;
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = hangup.recv() => {
                tls = reread_certificate(&gateway.options).or(tls);
                continue;
            }
        };
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        let socket = match accepted {
            Ok((socket, _)) => socket,
            Err(error) => {
                if !was_failing {
                    report("warning", format!("cannot accept a connection: {error}"));
                }
                sleep(PAUSE).await;
                continue;
            }
        };
        if connections.count() >= connections_max {
            gateway.metrics.count_shed();
            if !connections.shed() {
                continue;
            }
        }
        let gateway = Arc::clone(&gateway);
        tokio::spawn(connection::serve(
            gateway,
            router.clone(),
            tls.clone(),
            socket,
            connections.add(),
        ));
    }

    drop(listener);
    gateway.stop();
    let deadline = Instant::now() + gateway.options.timeout + STOP_MARGIN;
    while connections.count() > 0 && Instant::now() < deadline {
        sleep(PAUSE).await;
    }
    gateway.close_shared_sessions().await;
    Ok(())
}

/// Lowers the limit to what the process can open, because it must accept a connection to shed another.
fn connections_max(wanted: usize) -> usize {
    let files = open_files::raise_limit();
    let possible = files - SPARE_FILES.min(files / 2);
    if possible < wanted {
        let text = format!("the limit of {files} open files allows only {possible} connections");
        report("warning", text);
    }
    wanted.min(possible)
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Allows TLS 1.2, because common proxies offer nothing newer to the servers behind them.
fn read_certificate(path: &Path) -> Result<TlsAcceptor, Fatal> {
    let read = WebCertificate::read_valid(path)?.config;
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::clone(&read.cert_resolver));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

fn reread_certificate(options: &ServeOptions) -> Option<TlsAcceptor> {
    let read = read_certificate(options.certificate.as_deref()?);
    match &read {
        Ok(_) => report("note", "new connections get the certificate that was just read"),
        Err(error) => report("warning", format!("the earlier certificate stays in use: {error}")),
    }
    read.ok()
}
