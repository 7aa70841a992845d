//! The `[capacity]` section: the room that a node allocates, so that the limits of `[group]` can rise.

use super::error::Rule;
use super::settings::Settings;
use super::value::Value;

/// The keys that set a limit's initial value. Each has a key of the same name under `[capacity]`.
const LIMITS: [&str; 8] = [
    "group.book.orders_max",
    "group.book.levels_max",
    "group.book.changes_max",
    "group.command_bytes_max",
    "group.sessions_max",
    "group.session_in_flight_max",
    "group.reply_bytes_total",
    "group.session_reply_bytes",
];

fn room_key(limit: &str) -> String {
    limit.replacen("group", "capacity", 1)
}

impl Settings {
    /// The keys of `[capacity]` that are set, with their values.
    #[doc(hidden)]
    pub fn capacities(&self) -> impl Iterator<Item = (&str, u64)> {
        self.effective.iter().filter_map(|(key, assigned)| match assigned.as_ref()?.value {
            Value::Number(room) if key.starts_with("capacity.") => Some((key.as_str(), room)),
            _ => None,
        })
    }

    /// The configured room for a limit such as `sessions_max`.
    #[doc(hidden)]
    #[must_use]
    pub fn room(&self, limit: &str) -> Option<u64> {
        let mut all = self.capacities();
        all.find(|(key, _)| key.strip_prefix("capacity.") == Some(limit)).map(|(_, room)| room)
    }
}

/// Checks the keys against their limits. `number` returns a key's effective value.
pub(super) fn rules(number: &dyn Fn(&str) -> Option<u64>) -> Vec<(String, Rule)> {
    let mut wrong = Vec::new();
    for because in LIMITS {
        let key = room_key(because);
        if let Some((room, min)) = number(&key).zip(number(because))
            && room < min
        {
            wrong.push((key, Rule::AtLeast { min, because }));
        }
    }
    let (total, because) = ("capacity.reply_bytes_total", "capacity.session_reply_bytes");
    let room = number(total).or_else(|| number("group.reply_bytes_total"));
    if let Some(min) = number(because).filter(|min| Some(*min) > room) {
        wrong.push((total.to_owned(), Rule::AtLeast { min, because }));
    }
    wrong
}
