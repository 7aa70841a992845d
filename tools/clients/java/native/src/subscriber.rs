//! The methods behind Java's `Subscriber`.

use std::collections::HashMap;
use std::time::Duration;

use quorate_base::frame::output::StreamName;
use quorate_base::text::escape;
use quorate_base::types::Generation;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::subscription::subscriber::Subscriber;
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;

use crate::delivery::{Delivery, NOTHING, Overflow};
use crate::failure::{Failure, Result};
use crate::jvm::{Array, Class, Env};

struct Subscription {
    subscriber: Subscriber,
    last: Option<StreamPosition>,
    /// The stream of the last message, and the index under which Java keeps each stream's name.
    stream: StreamName,
    indices: HashMap<StreamName, u64>,
    overflow: Overflow,
}

fn position_in(stream: StreamName, text: &str) -> Result<StreamPosition> {
    let name = format!("position {}", escape::quoted(text));
    let position: StreamPosition = text.parse().map_err(|error| Failure::argument(&name, error))?;
    if position.stream() != stream {
        return Err(Failure::argument(&name, format_args!("not in stream {}", stream.as_str())));
    }
    Ok(position)
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberNew(
    env: Env<'_>,
    class: Class,
    config: &ClientConfig,
    stream: Array,
    number: u64,
    has_generation: bool,
    generation: u64,
    after: Array,
) -> Option<Box<Subscription>> {
    env.call(class, || {
        let name = env.bytes(stream);
        let invalid =
            |error| Failure::argument(&format!("stream {}", escape::quoted(&name)), error);
        let stream = StreamName::parse_subscribed(&name).map_err(invalid)?;
        let last = env.text(after).map(|text| position_in(stream, &text)).transpose()?;
        let mut subscriber = match (&last, number) {
            (Some(position), _) => Subscriber::resume(config, position),
            (None, 0) => Subscriber::begin(config, stream, Start::New),
            (None, u64::MAX) => Subscriber::begin(config, stream, Start::Oldest),
            (None, _) => Subscriber::begin(config, stream, Start::At(number)),
        }?;
        if has_generation {
            subscriber = subscriber.in_generation(Generation::from_u64(generation));
        }
        let (indices, overflow) = (HashMap::from([(stream, 0)]), Overflow::default());
        Ok(Some(Box::new(Subscription { subscriber, last, stream, indices, overflow })))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberAwaitStart(
    env: Env<'_>,
    class: Class,
    Subscription { subscriber, .. }: &mut Subscription,
    wait_ns: u64,
) -> bool {
    env.call(class, || Ok(subscriber.wait_for_start(Duration::from_nanos(wait_ns))))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberPoll(
    env: Env<'_>,
    class: Class,
    Subscription { subscriber, last, stream, indices, overflow }: &mut Subscription,
    delivery: &mut Delivery,
    wait_ns: u64,
) -> isize {
    env.call(class, || {
        if let Some(length) = delivery.put_again(overflow) {
            return Ok(length);
        }
        let received = match wait_ns {
            0 => subscriber.poll(),
            _ => subscriber.recv(Duration::from_nanos(wait_ns)),
        };
        let Some(message) = received? else { return Ok(NOTHING) };
        *last = Some(message.position);
        delivery.fields = [
            message.number,
            message.generation.to_u64(),
            message.sequence.map_or(0, |entry| entry.0),
            message.time.map_or(0, |time| time.0),
        ];
        let [index, overall_number, ends_entry] = &mut delivery.more_fields;
        if std::mem::replace(stream, message.stream) != message.stream {
            let new = indices.len() as u64;
            *index = *indices.entry(message.stream).or_insert(new);
        }
        (*overall_number, *ends_entry) = (message.position.number(), message.ends_entry.into());
        Ok(delivery.put(message.bytes, overflow))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberPosition(
    env: Env<'_>,
    class: Class,
    subscription: &mut Subscription,
) -> Array {
    env.call(class, || Ok(env.optional_text(subscription.last)))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberStream(
    env: Env<'_>,
    class: Class,
    subscription: &mut Subscription,
) -> Array {
    env.call(class, || Ok(env.optional_text(Some(subscription.stream))))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberProgress(
    env: Env<'_>,
    class: Class,
    subscription: &mut Subscription,
) -> Array {
    env.call(class, || Ok(env.optional_text(subscription.subscriber.progress())))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberIsCaughtUp(
    env: Env<'_>,
    class: Class,
    subscription: &mut Subscription,
) -> bool {
    env.call(class, || Ok(subscription.subscriber.is_caught_up()))
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberCommit(
    env: Env<'_>,
    class: Class,
    subscription: &mut Subscription,
    number: u64,
) {
    env.call(class, || {
        subscription.subscriber.commit(number);
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_subscriberFree(
    env: Env<'_>,
    class: Class,
    subscription: Box<Subscription>,
) {
    env.free(class, subscription);
}
