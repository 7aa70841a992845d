//! The Rust client, as a program that `drivers.py` controls. It uses the async forms, because the C
//! library already exercises the blocking ones.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use quorate_base::frame::output::StreamName;
use quorate_client::Takeover;
use quorate_sdk::client::events::ClientEvent;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::{ClientError, Pending};
use quorate_sdk::client::stop::StopCause;
use quorate_sdk::subscription::async_subscriber::AsyncSubscriber;
use quorate_sdk::subscription::subscriber::Subscriber;
use quorate_subscription::client::SubscribeError;
use quorate_subscription::history::Start;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Cancels the future after `limit`, as an async runtime's timeout does.
fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let (start, waker) = (Instant::now(), Arc::new(Unpark(thread::current())).into());
    let mut future = pin!(future);
    while let Some(left) = limit.checked_sub(start.elapsed()) {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return Some(output),
            Poll::Pending => thread::park_timeout(left),
        }
    }
    None
}

fn result(pending: &mut VecDeque<Pending<Vec<u8>>>, limit: Duration) -> Result<String> {
    let Some(result) = within(limit, &mut pending[0]) else { return Ok("interrupted".into()) };
    pending.pop_front();
    Ok(match result {
        Err(ClientError::Unknown) => "unknown".into(),
        Err(ClientError::NotSent(_) | ClientError::Stopped(StopCause::CommandsLost)) => {
            "not-sent".into()
        }
        Err(ClientError::Replaced | ClientError::Stopped(StopCause::Replaced)) => "replaced".into(),
        Err(ClientError::NumberReused | ClientError::Stopped(StopCause::NumberReused)) => {
            "number-reused".into()
        }
        reply => format!("applied {}", u64::from_le_bytes(reply?[..].try_into()?)),
    })
}

fn read(subscriber: &mut AsyncSubscriber, limit: Duration) -> Result<String> {
    Ok(match within(limit, subscriber.recv()) {
        None => "interrupted".into(),
        Some(Err(SubscribeError::Cut { last, .. })) => format!("cut {}", last + 1),
        Some(Err(SubscribeError::Denied(_))) => "denied".into(),
        Some(message) => {
            let message = message?;
            let sequence = message.sequence.ok_or("the message has no sequence")?.0;
            let text = str::from_utf8(message.bytes)?;
            format!("message {} {sequence} {text} {}", message.number, message.position)
        }
    })
}

fn entry(subscriber: &mut AsyncSubscriber, limit: Duration) -> Result<String> {
    let mut words = Vec::new();
    loop {
        let message = within(limit, subscriber.recv()).ok_or("no message")??;
        let sequence = message.sequence.ok_or("the message has no sequence")?.0;
        words.push(format!("{}:{}:{sequence}", message.stream, message.number));
        if message.ends_entry {
            return Ok(format!("{} {}", words.join(" "), message.position));
        }
    }
}

fn event(client: &quorate_sdk::client::shared::Client, limit: Duration) -> Result<&'static str> {
    Ok(match within(limit, client.events().next()).flatten() {
        Some(ClientEvent::Connected(_)) => "connected",
        Some(ClientEvent::LeaderChanged(_)) => "leader-changed",
        Some(ClientEvent::Disconnected(_)) => "disconnected",
        Some(ClientEvent::Replaced(_)) => "replaced",
        other => return Err(format!("unexpected event {other:?}").into()),
    })
}

fn loss(client: &quorate_sdk::client::shared::Client, limit: Duration) -> Result<String> {
    loop {
        let (word, range) = match client.events().wait_for(limit).ok_or("no event")? {
            ClientEvent::CommandsLost(range) => ("lost", range),
            ClientEvent::CommandsInDoubt(range) => ("in-doubt", range),
            _ => continue,
        };
        return Ok(format!("{word} {} {}", range.first.0, range.last.0));
    }
}

fn describe(takeover: &Takeover) -> String {
    let replies = takeover.replies.iter().map(|it| format!("{}:{}", it.number.0, it.sequence.0));
    format!("took {} {}", takeover.last_applied.0, replies.collect::<Vec<_>>().join(" "))
}

fn try_over(mut config: ClientConfig, ticket: quorate_client::SessionTicket) -> String {
    config.timeout = Duration::from_millis(300);
    match <quorate_sdk::client::shared::Client>::take_over(config, ticket).wait() {
        Err(ClientError::Unknown) => "unknown".into(),
        other => format!("{other:?}"),
    }
}

fn main() -> Result<()> {
    let mut limit = Duration::from_secs(60);
    let mut config = ClientConfig::load(std::env::args().nth(1).ok_or("no client file")?)?;
    config.timeout = limit;
    let mut client: quorate_sdk::client::shared::Client =
        quorate_sdk::client::shared::Client::connect_with(config.clone()).wait()?;
    let mut spare = client.clone();
    let stream = StreamName::public("commands");
    let mut subscriber = Subscriber::new(&config, stream, Start::New)?.into_async()?;
    let mut pending = VecDeque::new();
    println!("ok");
    for line in std::io::stdin().lines() {
        let (line, mut answer) = (line?, "ok".to_owned());
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("send", command) => pending.push_back(client.execute(command.as_bytes())),
            ("result", _) => answer = result(&mut pending, limit)?,
            ("read", _) => answer = read(&mut subscriber, limit)?,
            ("resume", position) => {
                subscriber = Subscriber::resume(&config, &position.parse()?)?.into_async()?;
            }
            ("all", _) => {
                subscriber =
                    Subscriber::new(&config, StreamName::ALL, Start::At(1))?.into_async()?;
            }
            ("entry", _) => answer = entry(&mut subscriber, limit)?,
            ("progress", _) => {
                answer = format!("progress {}", subscriber.progress().ok_or("no position")?);
            }
            ("ticket", _) => answer = format!("ticket {}", client.ticket().wait()?),
            ("take-over", ticket) => {
                let (new, takeover) =
                    quorate_sdk::client::shared::Client::take_over(config.clone(), ticket.parse()?)
                        .wait()?;
                (spare, answer) = (new, describe(&takeover));
            }
            ("try-over", ticket) => answer = try_over(config.clone(), ticket.parse()?),
            ("open", arguments) => {
                let (name, timeout_ms) = arguments.split_once(' ').ok_or("no timeout")?;
                let mut config = config.clone();
                config.timeout = Duration::from_millis(timeout_ms.parse()?);
                let (new, takeover) =
                    quorate_sdk::client::shared::Client::open_session(config, name).wait()?;
                (spare, answer) = (new, describe(&takeover));
            }
            ("fail", _) => spare = client.clone(),
            ("end", _) => spare.clone().end_session().wait()?,
            ("rejoin", ticket) => {
                config.resume = Some(ticket.parse()?);
                spare = quorate_sdk::client::shared::Client::connect_with(config.clone()).wait()?;
            }
            ("swap", _) => std::mem::swap(&mut client, &mut spare),
            ("event", _) => event(&client, limit)?.clone_into(&mut answer),
            ("loss", _) => answer = loss(&client, limit)?,
            ("interrupt", _) => limit = Duration::from_millis(1),
            _ => return Err(format!("unknown instruction {line}").into()),
        }
        println!("{answer}");
    }
    Ok(client.close().wait()?)
}
