//! The node's output streams and subscribers, as `web/streams.js` shows them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::http::bridge::{Bridge, BridgeError};
use quorate_admin::telemetry::subscribers::Listed;
use quorate_base::frame::output::StreamName;

/// The rows of each table: the streams with the most subscribers, and the subscribers with the most lag.
const ROWS_MAX: usize = 100;

pub(super) async fn collect(bridge: &Bridge) -> Result<Value, BridgeError> {
    let entries = bridge.sample().await?.status.sequence;
    let (mut streams, roster) = bridge.streams().await?;
    streams.push((StreamName::LOG, entries + 1));
    let mut readers = BTreeMap::<StreamName, u64>::new();
    for subscriber in &*roster.subscribers {
        *readers.entry(subscriber.stream).or_default() += 1;
    }
    let readers = |name: &StreamName| readers.get(name).copied().unwrap_or(0);
    streams.sort_by_cached_key(|(name, _)| (Reverse(readers(name)), *name));
    let stream_row = |(name, next): &(StreamName, u64)| {
        let last = next.saturating_sub(1);
        json!({"name": name.as_str(), "last": last, "subscribers": readers(name)})
    };
    let mut subscribers = roster.subscribers.to_vec();
    subscribers.sort_by_key(|one| (Reverse((one.stalled, one.lag)), one.address));
    Ok(json!({
        "stream_count": streams.len(),
        "streams": streams.iter().take(ROWS_MAX).map(stream_row).collect::<Value>(),
        "subscriber_count": subscribers.len(),
        "subscribers": subscribers.iter().take(ROWS_MAX).map(subscriber_row).collect::<Value>(),
    }))
}

fn subscriber_row(Listed { address, identity, stream, lag, stalled, .. }: &Listed) -> Value {
    json!({
        "address": address, "identity": identity.map(|name| name.to_string()),
        "stream": stream.as_str(), "lag": lag, "stalled": stalled,
    })
}
