//! One subscription to every stream that a credential permits.

use std::fs;
use std::time::{Duration, Instant};

use quorate::client::ClientConfig;
use quorate::subscribe::{Start, StreamName, SubscribeError, Subscriber};
use quorate::types::NodeId;

use super::Feed;
use crate::group::{PATIENCE, err, quorate};

/// A message's entry, stream, number and bytes.
type Read = (u64, String, u64, Vec<u8>);

impl Feed {
    fn config(&self, credential: Option<&str>) -> ClientConfig {
        let mut config = ClientConfig::of(&self.group.nodes[0].settings);
        (config.credential_file, config.timeout) = (credential.map(Into::into), PATIENCE);
        config
    }

    /// Makes two traders trade once, which publishes on the public stream and on both private ones.
    fn trade(&self, traders: [&str; 2], id: u64) {
        let input = self.group.path().join("order");
        for (file, side, id) in [(traders[0], "sell", 2 * id), (traders[1], "buy", 2 * id + 1)] {
            fs::write(&input, format!("new {side} 5 @ 10.00 id {id}")).unwrap();
            let mut send = quorate();
            send.args(["send", "--credential", file]).stdin(fs::File::open(&input).unwrap());
            let output = send.arg("--config").arg(&self.group.nodes[0].file).output().unwrap();
            assert!(output.status.success(), "{}", err(&output));
        }
    }
}

/// Reads one entry. Its messages after the first are there at once.
fn entry(subscriber: &mut Subscriber) -> Vec<Read> {
    let (mut read, mut timeout) = (Vec::<Read>::new(), PATIENCE);
    loop {
        let message = subscriber.recv(timeout).unwrap().expect("a message arrives");
        let sequence = message.sequence.unwrap().0;
        assert!(read.iter().all(|earlier| earlier.0 == sequence) && message.time.is_some());
        read.push((sequence, message.stream.to_string(), message.number, message.bytes.into()));
        if message.ends_entry {
            return read;
        }
        timeout = Duration::ZERO;
    }
}

/// The private streams in the entries of the next trade.
fn owners(subscriber: &mut Subscriber) -> Vec<String> {
    let read = [entry(subscriber), entry(subscriber)].concat();
    read.into_iter().map(|it| it.1).filter(|stream| stream.starts_with('@')).collect()
}

#[test]
fn subscription_to_all_streams_follows_grants_and_shows_nothing_else() {
    let mut feed = Feed::found_with(1, "book", &[]).start_all();
    let [[alice, ..], [bob, ..], [copy, ..]] = ["alice", "bob", "copy"].map(|it| feed.issue(it));
    let all = |credential| Subscriber::new(&feed.config(credential), StreamName::ALL, Start::New);
    let [mut own, mut granted, mut key] =
        [Some(&*alice), Some(&*copy), None].map(|credential| all(credential).unwrap());
    let changes =
        [("", &[][..]), ("grant copy bob", &["@bob"]), ("grant copy --all", &["@alice", "@bob"])];
    for (id, (change, expected)) in (1..).zip(changes) {
        if !change.is_empty() {
            feed.stdout(0, &format!("identity {change}"));
        }
        feed.trade([&alice, &bob], id);
        assert_eq!(owners(&mut granted), expected);
        assert_eq!(owners(&mut own), ["@alice"]);
        assert_eq!(owners(&mut key), [""; 0]);
    }
    let text = feed.stdout(0, &format!("subscribe --all --no-follow --credential {bob}"));
    assert!(text.contains(" @bob 3 ") && !text.contains("@alice"), "{text}");
    feed.stdout(0, "identity revoke copy");
    feed.trade([&alice, &bob], 4);
    assert!(matches!(granted.recv(PATIENCE), Err(SubscribeError::Denied(_))));
}

#[test]
fn all_streams_equal_the_single_ones_and_resume_after_any_message_at_another_node() {
    let mut feed = Feed::found_with(2, "book", &[]).start_all();
    let [[alice, ..], [bob, ..]] = ["alice", "bob"].map(|name| feed.issue(name));
    feed.stdout(0, "identity grant bob alice");
    (1..=2).for_each(|id| feed.trade([&alice, &bob], id));
    feed.group.settle();
    let config = feed.config(Some(&bob));
    let rest = |mut subscriber: Subscriber| {
        let (mut read, deadline) = (Vec::new(), Instant::now() + PATIENCE);
        while !subscriber.is_caught_up() {
            assert!(Instant::now() < deadline);
            if let Some(it) = subscriber.recv(Duration::from_millis(10)).unwrap() {
                let message = (it.stream, it.number, it.sequence, it.time, it.bytes.to_vec());
                read.push((message, it.position));
            }
        }
        read
    };
    let from_start = |stream| rest(Subscriber::new(&config, stream, Start::At(1)).unwrap());
    let all = from_start(StreamName::ALL);
    assert!(all.is_sorted_by_key(|(message, _)| message.2));
    for stream in [all[0].0.0, "@alice".parse().unwrap(), "@bob".parse().unwrap()] {
        let single: Vec<_> = from_start(stream).into_iter().map(|it| it.0).collect();
        let merged = all.iter().map(|it| &it.0).filter(|message| message.0 == stream);
        assert!(!single.is_empty() && merged.eq(&single), "{stream}");
    }
    for (index, (_, position)) in all.iter().enumerate() {
        let resumed = Subscriber::resume(&config, &position.to_string().parse().unwrap()).unwrap();
        assert_eq!(rest(resumed.prefer(NodeId(1))), all[index + 1..]);
    }
}
