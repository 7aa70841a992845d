//! Reads a counterparty's schedule, which is in local time, and turns it into times in UTC.
//!
//! A time that daylight saving skips comes an hour later, and a repeated time counts once.

use jiff::ToSpan;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;

use super::config::Counterparty;
use quorate_base::text::escape::quoted;
use quorate_base::types::{Nanos, Timestamp};
use quorate_machine::fix::schedule::{Period, Schedule};

const WEEKDAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const PERIOD_EXAMPLES: &str = r#""Mon-Fri 08:00-17:00", "Sun 17:00-Fri 17:00" or "2027-01-01""#;
const EVERY_DAY: u8 = 0x7f;
/// In each of the keys `open` and `closed`.
const ENTRIES_MAX: usize = 400;
/// How far ahead the cluster knows the open periods, and how many of them.
const HORIZON_DAYS: i32 = 15;
const PERIODS_MAX: usize = 64;
/// A period that has just ended is still listed, because the cluster's clock may be behind.
const CLOCK_BEHIND_NS: u64 = 600 * Nanos::SECOND;
const DAY_NS: u64 = 86_400 * Nanos::SECOND;

/// What is wrong with a counterparty's schedule.
#[derive(Debug, thiserror::Error)]
pub(super) enum TimetableError {
    #[error("{key} is {}; expected {expected}", quoted(.text))]
    Value { key: &'static str, text: String, expected: &'static str },
    #[error("set only one of daily_reset and weekly_reset")]
    TwoResets,
    #[error("open is empty; name a period, or leave the key out to stay open")]
    NeverOpen,
    #[error("{key} has {count} entries; the limit is {ENTRIES_MAX}")]
    TooManyPeriods { key: &'static str, count: usize },
    #[error("{key} has {}; expected a period such as {PERIOD_EXAMPLES}", quoted(.text))]
    Period { key: &'static str, text: String },
}

pub(super) struct Timetable {
    zone: TimeZone,
    /// `None` means all the time.
    open: Option<Vec<Entry>>,
    closed: Vec<Entry>,
    reset: Option<Reset>,
}

/// One text of `open` or `closed`.
struct Entry {
    days: Days,
    start: Time,
    end: Time,
    /// How many midnights lie between the start and the end.
    nights: i32,
}

#[derive(Clone, Copy)]
enum Days {
    /// Bit 0 is Monday.
    Weekly(u8),
    Date(Date),
}

struct Reset {
    /// Monday is 0. `None` is a daily reset.
    weekday: Option<i32>,
    time: Time,
    zone: TimeZone,
}

impl Timetable {
    pub(super) fn of(party: &Counterparty) -> Result<Self, TimetableError> {
        let wrong = |key, text: &str, expected| TimetableError::Value {
            key,
            text: text.to_owned(),
            expected,
        };
        let name = party.time_zone.as_deref().unwrap_or("UTC");
        let expected = "a known IANA time zone, such as \"America/New_York\"";
        let zone = find_zone(name).ok_or_else(|| wrong("time_zone", name, expected))?;
        let reset = match (&party.daily_reset, &party.weekly_reset) {
            (Some(_), Some(_)) => return Err(TimetableError::TwoResets),
            (Some(text), None) => Some(Reset::daily(&plain(text), &zone).ok_or_else(|| {
                let expected = "a time and a known zone, such as \"17:00 America/New_York\"";
                wrong("daily_reset", text, expected)
            })?),
            (None, Some(text)) => Some(Reset::weekly(&plain(text), &zone).ok_or_else(|| {
                wrong("weekly_reset", text, "a weekday and a time, such as \"Sat 12:00\"")
            })?),
            (None, None) => None,
        };
        if party.open.as_ref().is_some_and(Vec::is_empty) {
            return Err(TimetableError::NeverOpen);
        }
        let open = party.open.as_deref().map(|texts| entries("open", texts)).transpose()?;
        Ok(Self { zone, open, closed: entries("closed", &party.closed)?, reset })
    }

    /// Returns consecutive resets, of which the first is not after `now` and the last is.
    pub(super) fn resets_around(&self, now: Timestamp) -> [Option<Timestamp>; 4] {
        [-1, 0, 1, 2].map(|turn: i32| {
            let Reset { weekday, time, zone } = self.reset.as_ref()?;
            let today = date_at(zone, now)?;
            let days = weekday.map_or(turn, |weekday| 7 * turn + weekday - weekday_of(today));
            instant(zone, today, days, *time)
        })
    }

    /// Writes a time in the counterparty's zone.
    #[cfg(feature = "main")]
    pub(super) fn local(&self, time: Timestamp) -> String {
        let time = jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or(jiff::Timestamp::MAX);
        time.to_zoned(self.zone.clone()).strftime("%a %Y-%m-%d %H:%M:%S %Z").to_string()
    }

    pub(super) fn schedule(&self, now: Timestamp) -> Schedule {
        let closes = self.open.is_some() || !self.closed.is_empty();
        let rule = self.reset.as_ref().map(|Reset { weekday, time, zone }| {
            let day = weekday.map_or("daily", |day| WEEKDAYS[day.unsigned_abs() as usize]);
            format!("{day} {time} {}", zone.iana_name().unwrap_or("UTC"))
        });
        Schedule {
            periods: closes.then(|| self.periods(now)),
            reset_rule: rule.unwrap_or_default(),
            resets_weekly: self.reset.as_ref().is_some_and(|reset| reset.weekday.is_some()),
        }
    }

    /// Periods that touch or overlap become one.
    fn periods(&self, now: Timestamp) -> Vec<Period> {
        let Some(today) = date_at(&self.zone, now) else { return Vec::new() };
        // Each edge changes the number of entries that say open, or of those that say closed.
        let mut edges = Vec::new();
        for (list, open, closed) in
            [(self.open.as_deref().unwrap_or_default(), 1, 0), (&self.closed[..], 0, 1)]
        {
            for day in -HORIZON_DAYS..=HORIZON_DAYS + 1 {
                for (start, end) in list.iter().filter_map(|it| it.on(&self.zone, today, day)) {
                    edges.extend([(start, open, closed), (end, -open, -closed)]);
                }
            }
        }
        let horizon = Timestamp(now.0.saturating_add(HORIZON_DAYS.unsigned_abs() as u64 * DAY_NS));
        edges.retain(|edge| edge.0 < horizon);
        edges.extend([(Timestamp(0), i32::from(self.open.is_none()), 0), (horizon, 0, 1)]);
        edges.sort_unstable();
        let (mut periods, mut opened, mut open, mut closed) = (Vec::new(), None, 0, 0);
        for together in edges.chunk_by(|a, b| a.0 == b.0) {
            open += together.iter().map(|edge| edge.1).sum::<i32>();
            closed += together.iter().map(|edge| edge.2).sum::<i32>();
            if open > 0 && closed == 0 {
                opened = opened.or(Some(together[0].0));
            } else if let Some(opens_at) = opened.take() {
                periods.push(Period { opens_at, closes_at: together[0].0 });
            }
        }
        periods.retain(|period| period.closes_at.0 > now.0.saturating_sub(CLOCK_BEHIND_NS));
        periods.truncate(PERIODS_MAX);
        periods
    }
}

/// Describes the values of a valid schedule that are easily written by mistake.
pub(super) fn doubts(party: &Counterparty) -> Vec<String> {
    let mut doubts = Vec::new();
    for (key, texts) in
        [("open", party.open.as_deref().unwrap_or_default()), ("closed", &party.closed[..])]
    {
        for text in texts {
            if let Some(end) = Entry::parse(&plain(text)).and_then(|it| it.afternoon_end(text)) {
                doubts.push(format!(
                    "{key} has {}, which ends on the next morning; write {} for the afternoon, or \
                     split the period at midnight",
                    quoted(text),
                    end.strftime("%H:%M")
                ));
            }
        }
    }
    for (key, text) in [
        ("time_zone", &party.time_zone),
        ("daily_reset", &party.daily_reset),
        ("weekly_reset", &party.weekly_reset),
    ] {
        let Some(text) = text else { continue };
        let zone = text.split_whitespace().next_back().unwrap_or_default().to_ascii_uppercase();
        let (flaw, city) = match zone.as_str() {
            "EST" => ("has no daylight saving", "America/New_York"),
            "MST" => ("has no daylight saving", "America/Denver"),
            _ if zone.starts_with("ETC/GMT") && zone.ends_with(|it: char| it.is_ascii_digit()) => {
                ("has no daylight saving, and its sign is reversed", "Europe/Paris")
            }
            _ => continue,
        };
        doubts.push(format!(
            "{key} is {}, but that zone {flaw}; name a city, such as \"{city}\"",
            quoted(text)
        ));
    }
    doubts
}

/// Undoes the dashes and non-breaking spaces of a text that was copied from a document.
fn plain(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('\u{2013}', "-")
}

fn entries(key: &'static str, texts: &[String]) -> Result<Vec<Entry>, TimetableError> {
    if texts.len() > ENTRIES_MAX {
        return Err(TimetableError::TooManyPeriods { key, count: texts.len() });
    }
    let entry = |text: &String| {
        Entry::parse(&plain(text)).ok_or_else(|| TimetableError::Period { key, text: text.clone() })
    };
    texts.iter().map(entry).collect()
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        let midnight = Time::midnight();
        let Some((head, _)) = text.split_once(':') else {
            return Some(Self { days: days(text)?, start: midnight, end: midnight, nights: 1 });
        };
        let (first, times) = text.split_at(head.rfind(' ').unwrap_or(0));
        let (start, last) = times.split_once('-')?;
        let (last, end) = last.trim().rsplit_once(' ').unwrap_or(("", last.trim()));
        let days = if first.is_empty() { Days::Weekly(EVERY_DAY) } else { days(first.trim())? };
        let is_end_of_day = matches!(end, "24:00" | "24:00:00");
        let (start, end) = (time(start.trim())?, if is_end_of_day { midnight } else { time(end)? });
        let nights = if last.is_empty() {
            i32::from(end <= start)
        } else {
            match (weekday(last)? + i32::from(is_end_of_day) - weekday(first)?).rem_euclid(7) {
                0 if end <= start => 7,
                nights => nights,
            }
        };
        Some(Self { days, start, end, nights })
    }

    /// Returns the end that is meant, if the period looks like one on a 12-hour clock.
    fn afternoon_end(&self, text: &str) -> Option<Time> {
        let names_last_day = text.rsplit(['-', '\u{2013}']).next()?.contains(char::is_alphabetic);
        let afternoon = self.end.checked_add(12.hours()).ok()?;
        // A pause of up to an hour is a daily break.
        let has_long_pause = self.end.checked_add(1.hours()).ok()? < self.start;
        (!names_last_day && self.end.hour() > 0 && has_long_pause && self.start < afternoon)
            .then_some(afternoon)
            .filter(|_| self.start.hour() <= 12)
    }

    /// Returns the period that starts `day` days after `today`, if there is one.
    fn on(&self, zone: &TimeZone, today: Date, day: i32) -> Option<(Timestamp, Timestamp)> {
        let date = today.checked_add(day.days()).ok()?;
        let applies = match self.days {
            Days::Weekly(days) => days & (1 << weekday_of(date)) != 0,
            Days::Date(only) => only == date,
        };
        let start = instant(zone, applies.then_some(date)?, 0, self.start)?;
        let end = instant(zone, date, self.nights, self.end)?;
        (start < end).then_some((start, end))
    }
}

impl Reset {
    fn daily(text: &str, default: &TimeZone) -> Option<Self> {
        let (clock, zone) = match text.trim().split_once(' ') {
            Some((clock, name)) => (clock, find_zone(name)?),
            None => (text.trim(), default.clone()),
        };
        Some(Self { weekday: None, time: time(clock)?, zone })
    }

    fn weekly(text: &str, default: &TimeZone) -> Option<Self> {
        let (day, rest) = text.trim().split_once(' ')?;
        Some(Self { weekday: Some(weekday(day)?), ..Self::daily(rest, default)? })
    }
}

/// Reads a date, or a list of weekdays and their ranges.
fn days(text: &str) -> Option<Days> {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        // A year of two digits would be read as one of the first century.
        let date = Date::strptime("%Y-%m-%d", text).ok().filter(|date| date.year() >= 1970);
        return date.map(Days::Date);
    }
    let mut bits = 0_u8;
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (weekday(first)?, weekday(last)?);
        for day in first..=first + (last - first).rem_euclid(7) {
            bits |= 1 << (day % 7);
        }
    }
    Some(Days::Weekly(bits))
}

/// Reads an English weekday, or its first three or more letters. Monday is 0.
fn weekday(text: &str) -> Option<i32> {
    let text = text.trim().to_ascii_lowercase();
    let mut named = (0..).zip(WEEKDAYS);
    named.find(|(_, name)| text.len() >= 3 && name.starts_with(&text)).map(|(day, _)| day)
}

fn weekday_of(date: Date) -> i32 {
    date.weekday().to_monday_zero_offset().into()
}

fn time(text: &str) -> Option<Time> {
    ["%H:%M:%S", "%H:%M"].iter().find_map(|form| Time::strptime(form, text).ok())
}

/// UTC needs no time zone database.
fn find_zone(name: &str) -> Option<TimeZone> {
    if name.trim() == "UTC" { Some(TimeZone::UTC) } else { TimeZone::get(name.trim()).ok() }
}

fn date_at(zone: &TimeZone, now: Timestamp) -> Option<Date> {
    Some(zone.to_datetime(jiff::Timestamp::from_nanosecond(now.0.into()).ok()?).date())
}

fn instant(zone: &TimeZone, date: Date, days_later: i32, time: Time) -> Option<Timestamp> {
    let local = date.checked_add(days_later.days()).ok()?.to_datetime(time);
    zone.to_timestamp(local).ok()?.as_nanosecond().try_into().ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// New York's clocks go forward on Sunday, 8 March 2026, and back on Sunday, 1 November.
    const NEW_YORK: &str = "time_zone = 'America/New_York'\n";

    fn read(keys: &str) -> Result<Timetable, TimetableError> {
        Timetable::of(&toml::from_str(&format!("comp_id = 'A'\ncredential = 'a'\n{keys}")).unwrap())
    }

    fn utc(text: &str) -> Timestamp {
        let time: jiff::Timestamp = format!("2026-{text}Z").parse().unwrap();
        Timestamp(time.as_nanosecond().try_into().unwrap())
    }

    fn show(time: Timestamp) -> String {
        jiff::Timestamp::from_nanosecond(time.0.into()).unwrap().strftime("%m-%dT%H:%M").to_string()
    }

    /// The first periods, in UTC.
    #[track_caller]
    fn assert_periods(keys: &str, now: &str, expected: &[&str]) {
        let periods = read(keys).unwrap().schedule(utc(now)).periods.unwrap();
        let shown =
            periods.iter().map(|it| format!("{} {}", show(it.opens_at), show(it.closes_at)));
        assert_eq!(shown.take(expected.len()).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn weekdays_keep_their_local_hours_across_daylight_saving() {
        let keys = format!("{NEW_YORK}open = ['Mon-Fri 09:30-16:00']");
        assert_periods(
            &keys,
            "03-06T12:00",
            &["03-06T14:30 03-06T21:00", "03-09T13:30 03-09T20:00"],
        );
        assert_periods(
            &keys,
            "10-30T19:00",
            &["10-30T13:30 10-30T20:00", "11-02T14:30 11-02T21:00"],
        );
    }

    #[test]
    fn period_that_contains_a_clock_change_ends_at_its_local_time() {
        let keys = format!("{NEW_YORK}open = ['sat\u{a0}22:00 \u{2013} 6:00']");
        assert_periods(&keys, "03-07T12:00", &["03-08T03:00 03-08T10:00"]);
        assert_periods(&keys, "10-31T12:00", &["11-01T02:00 11-01T11:00"]);
        // The first is skipped altogether, and the second occurs twice.
        let keys = format!("{NEW_YORK}open = ['Sun 02:30-03:00']");
        assert_periods(&keys, "03-07T12:00", &["03-15T06:30 03-15T07:00"]);
        let keys = format!("{NEW_YORK}open = ['Sun 01:15-01:45']");
        assert_periods(
            &keys,
            "10-31T12:00",
            &["11-01T05:15 11-01T05:45", "11-08T06:15 11-08T06:45"],
        );
    }

    #[test]
    fn closed_periods_are_cut_out_of_a_weekly_session() {
        let week = "open = ['Sunday 17:00-Friday 17:00']\n";
        assert_periods(
            week,
            "01-09T16:00",
            &["01-04T17:00 01-09T17:00", "01-11T17:00 01-16T17:00"],
        );
        let keys = format!("{week}closed = ['Mon,Thu-Fri 17:00-17:05', '2026-01-07']");
        let expected =
            ["01-04T17:00 01-05T17:00", "01-05T17:05 01-07T00:00", "01-08T00:00 01-08T17:00"];
        assert_periods(&keys, "01-03T00:00", &expected);
    }

    #[test]
    fn periods_that_touch_do_not_close_the_session() {
        let keys = "open = ['Fri-Mon', 'Tue 00:00-12:00', 'Tue 11:00-Tue 24:00']";
        assert_periods(keys, "01-05T00:00", &["01-02T00:00 01-07T00:00"]);
        // This one starts in 1970, and ends at the horizon.
        assert_periods("closed = ['2026-12-25']", "06-01T00:00", &["01-01T00:00 06-16T00:00"]);
        assert!(read(NEW_YORK).unwrap().schedule(utc("01-01T00:00")).periods.is_none());
    }

    #[test]
    fn closed_session_knows_its_next_opening() {
        let schedule = read("open = ['08:00-17:00']").unwrap().schedule(utc("01-01T12:00"));
        assert!(schedule.period_at(utc("01-01T08:00")).is_ok());
        assert_eq!(schedule.period_at(utc("01-01T17:00")), Err(Some(utc("01-02T08:00"))));
        assert_eq!(schedule.period_at(utc("02-01T12:00")), Err(None));
    }

    #[test]
    fn resets_follow_daylight_saving() {
        let resets = |keys: &str| {
            let times = read(keys).unwrap().resets_around(utc("03-08T12:00"));
            times.map(|time| show(time.unwrap())).join(" ")
        };
        let evening = "03-07T22:00 03-08T21:00 03-09T21:00 03-10T21:00";
        assert_eq!(resets("daily_reset = '17:00 America/New_York'"), evening);
        assert_eq!(resets(&format!("{NEW_YORK}daily_reset = '17:00'")), evening);
        let skipped = "03-07T07:00 03-08T07:00 03-09T06:00 03-10T06:00";
        assert_eq!(resets("daily_reset = '2:00 America/New_York'"), skipped);
        let plain = "03-07T17:00 03-08T17:00 03-09T17:00 03-10T17:00";
        assert_eq!(resets("daily_reset = '17:00:30'"), plain);
        let weekly = "02-28T17:00 03-07T17:00 03-14T16:00 03-21T16:00";
        assert_eq!(resets(&format!("{NEW_YORK}weekly_reset = 'Sat 12:00'")), weekly);
    }

    #[test]
    fn twelve_hour_clock_and_zone_without_daylight_saving_are_doubted() {
        let doubts = |keys: &str| {
            let party = toml::from_str(&format!("comp_id = 'A'\ncredential = 'a'\n{keys}"));
            doubts(&party.unwrap()).concat()
        };
        for (keys, advice) in [
            ("open = ['9:30-4:00']", "write 16:00"),
            ("open = ['Mon-Fri 08:00 \u{2013} 05:30']", "write 17:30"),
            ("closed = ['12:00-1:00']", "write 13:00"),
            ("daily_reset = '17:00 EST'", "America/New_York"),
            ("weekly_reset = 'Sat 17:00 mst'", "America/Denver"),
            ("time_zone = 'Etc/GMT+5'", "reversed"),
        ] {
            assert!(doubts(keys).contains(advice), "{keys}: {}", doubts(keys));
        }
        let periods =
            "'22:00-6:00', '18:00-17:00', '07:00-06:55', 'Mon 9:00-Tue 4:00', '9:00-24:00'";
        assert_eq!(
            doubts(&format!("{NEW_YORK}daily_reset = '17:00'\nopen = [{periods}, 'Sat']")),
            ""
        );
    }

    #[test]
    fn mistakes_name_the_key_and_the_value() {
        let periods = [
            "",
            "Mo",
            "8-17",
            "08:00",
            "Mon 8:00am-5:00pm",
            "08:00-24:01",
            "24:00-08:00",
            "08:00-Fri 17:00",
            "Mon-Tue 08:00-Fri 17:00",
            "08:00-17:00 UTC",
            "26-01-01",
            "2026-02-30",
            "01/02/2026",
            "é:é-é",
        ];
        for text in periods {
            let error = read(&format!("closed = ['{text}']")).err().expect(text).to_string();
            assert!(error.starts_with(&format!("closed has {}", quoted(text))), "{error}");
        }
        for text in ["17:00+02:00", "5:00 PM", "24:00", "17", "17:00 Nowhere"] {
            let error = read(&format!("daily_reset = '{text}'")).err().expect(text).to_string();
            assert!(error.starts_with("daily_reset is") && error.contains(text), "{error}");
        }
        for (keys, start) in [
            ("time_zone = 'New York'", "time_zone is"),
            ("weekly_reset = '12:00'", "weekly_reset is"),
            ("weekly_reset = 'Sat 12:00'\ndaily_reset = '12:00'", "set only one"),
            ("open = []", "open is empty"),
        ] {
            assert!(read(keys).err().expect(keys).to_string().starts_with(start), "{keys}");
        }
    }
}
