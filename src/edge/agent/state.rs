//! The edge's durable ownership state: one line of text with a checksum.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_base::frame::crc::crc32c;
use quorate_handoff::{Epoch, Profile, Side, SiteRecord};
use quorate_sdk::security::key_file::replace;

/// The state file in the edge's data directory.
const STATE_NAME: &str = "edge.state";

/// Reads the last process instance number and the ownership record. A missing or damaged file gives
/// 0 and `None`.
pub(super) fn read_state(folder: &Path) -> io::Result<(u64, Option<SiteRecord>)> {
    match fs::read_to_string(folder.join(STATE_NAME)) {
        Ok(text) => Ok(parse_state(&text).unwrap_or_default()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok((0, None)),
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok((0, None)),
        Err(error) => Err(error),
    }
}

fn parse_state(text: &str) -> Option<(u64, Option<SiteRecord>)> {
    let (said, sum) = text.trim_end().rsplit_once(' ')?;
    if u32::from_str_radix(sum, 16).ok()? != crc32c(0, said.as_bytes()) {
        return None;
    }
    let mut words = said.split(' ');
    let life = words.next()?.parse().ok()?;
    let Some(epoch) = words.next() else { return Some((life, None)) };
    let owner = match words.next()? {
        "edge" => Some(Side::Edge),
        "group" => Some(Side::Master),
        _ => None,
    };
    let alone = words.next()? == "alone";
    let profile = Profile::numbered(words.next()?.parse().ok()?);
    let epoch = Epoch(epoch.parse().ok()?);
    Some((life, Some(SiteRecord { epoch, owner, alone, profile })))
}

fn state_text(life: u64, record: Option<SiteRecord>) -> String {
    let agreed = record.map_or_else(String::new, |SiteRecord { epoch, owner, alone, profile }| {
        let owner = match owner {
            Some(Side::Edge) => "edge",
            Some(Side::Master) => "group",
            None => "nobody",
        };
        let how = if alone { "alone" } else { "agreed" };
        format!(" {} {owner} {how} {}", epoch.0, profile.number())
    });
    let text = format!("{life}{agreed}");
    format!("{text} {:08x}\n", crc32c(0, text.as_bytes()))
}

pub(super) fn write_state(folder: &Path, life: u64, record: Option<SiteRecord>) -> io::Result<()> {
    let path = folder.join(STATE_NAME);
    replace(&path.with_extension("new"), &path, &state_text(life, record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_down_is_read_and_damage_is_nothing() {
        let records = [None, Some(Side::Edge), Some(Side::Master)].into_iter().flat_map(|owner| {
            let of = |alone, profile| SiteRecord { epoch: Epoch(9), owner, alone, profile };
            [of(false, Profile::Seed), of(true, Profile::Sticky), of(false, Profile::Strict(60))]
        });
        for record in records.map(Some).chain([None]) {
            let text = state_text(7 << 32, record);
            assert_eq!(parse_state(&text), Some((7 << 32, record)));
            for at in 0..text.len() - 1 {
                let mut bytes = text.clone().into_bytes();
                bytes[at] ^= 1;
                let changed = String::from_utf8(bytes).expect("ASCII");
                assert_eq!(parse_state(&changed), None, "{changed:?}");
                assert_eq!(parse_state(&text[..at]), None);
            }
        }
    }
}
