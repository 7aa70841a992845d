//! The fields that only a gateway knows. They may be secret, so they never enter the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::{Route, Stored};
use super::value::{self, split_once, time_text, to_buffer};
use super::wire::{SOH, find_field};
use super::{Logon, LogonError, secret, tag};
use quorate_base::types::Timestamp;

/// A shorter value in a Logon field of the venue's own is a flag or a code, and is not masked.
const SECRET_BYTES_MIN: usize = 8;
/// The optional header fields that route a message.
pub const ROUTING_TAGS: [u32; 10] = [50, 57, 115, 116, 128, 129, 142, 143, 144, 145];
/// The fields that the session layer writes itself. 95 is the length of `RawData`.
pub const OWN_TAGS: [u32; 17] =
    [8, 9, 10, 34, 35, 43, 49, 52, 56, 95, 97, 98, 108, 122, 141, 789, 1137];
/// The data fields of a Logon. The tag before each is that of its length.
const DATA_TAGS: [u32; 5] = [91, 96, 355, 1402, 1404];
/// `SecureData` with its length, and `LastMsgSeqNumProcessed`.
const OTHER_HEADER_TAGS: [u32; 3] = [90, 91, 369];
const COMPUTED_BYTES_MAX: usize = 4096;

pub type LogonHook = Arc<dyn Fn(&mut Logon) -> Result<(), LogonError> + Send + Sync>;

#[derive(Clone, Default)]
pub struct Additions {
    /// For every message. All of them are in [`ROUTING_TAGS`].
    pub header: BTreeMap<u32, String>,
    pub logon: BTreeMap<u32, String>,
    pub secret: Option<String>,
    pub hook: Option<LogonHook>,
    /// What the hook has added to the last Logon.
    pub computed: BTreeMap<u32, String>,
}

impl Additions {
    /// Makes `NewPassword` the password.
    pub fn use_new_password(&mut self) {
        if let Some(new) = self.logon.remove(&tag::NEW_PASSWORD) {
            self.logon.insert(tag::PASSWORD, new);
        }
    }

    /// Overwrites the secrets that an inbound message quotes in its `Text` or `EncodedText`, and the
    /// fields of our Logon that its answer echoes. Returns `None` if there are none.
    #[must_use]
    pub fn mask(&self, body: &[u8]) -> Option<Vec<u8>> {
        let may_echo = matches!(find_field(body, tag::MSG_TYPE), Some(b"A" | b"3" | b"5"));
        let mut masked = None;
        let mut end = 0;
        for field in body.split(|&byte| byte == SOH) {
            end += field.len() + 1;
            let Some((tag, text)) = split_once(field, b'=') else { continue };
            let is_added = || {
                self.computed
                    .keys()
                    .chain(self.logon.keys())
                    .any(|&it| value::number(tag) == Some(it.into()))
            };
            let filler = match tag {
                b"58" | b"355" => b'*',
                // A number must stay valid.
                _ if may_echo && is_added() => b'0',
                _ => continue,
            };
            for value in self.secrets() {
                for at in (0..text.len()).filter(|&at| text[at..].starts_with(value.as_bytes())) {
                    let copy: &mut Vec<u8> = masked.get_or_insert_with(|| body.to_vec());
                    copy[end - 1 - text.len() + at..][..value.len()].fill(filler);
                }
            }
        }
        masked
    }

    fn secrets(&self) -> impl Iterator<Item = &String> {
        let fields = self.logon.iter().chain(&self.computed).filter(|(tag, value)| {
            secret::is_secret((**tag).into()) || value.len() >= SECRET_BYTES_MIN
        });
        fields.map(|(_, value)| value).chain(&self.secret).filter(|value| !value.is_empty())
    }

    /// Has the program compute its fields for this Logon. The error quotes no secret.
    pub(super) fn compute(
        &mut self,
        message: Stored<'_>,
        route: Route<'_>,
        now: Timestamp,
    ) -> Result<(), LogonError> {
        let Some(hook) = &self.hook else { return Ok(()) };
        let number = message.number.to_string();
        let time = time_text(now);
        let header = [
            (tag::BEGIN_STRING, route.version.begin_string()),
            (tag::MSG_TYPE, "A"),
            (tag::MSG_SEQ_NUM, &number),
            (tag::SENDER_COMP_ID, route.sender),
            (tag::SENDING_TIME, str::from_utf8(&time)?),
            (tag::TARGET_COMP_ID, route.target),
        ];
        let stored = str::from_utf8(message.fields)?.split('\x01').filter_map(|field| {
            let (tag, value) = field.split_once('=')?;
            Some((tag.parse().ok()?, value))
        });
        let configured = self.header.iter().chain(&self.logon).map(|(&tag, it)| (tag, it.as_str()));
        let mut logon = Logon::new(configured.chain(stored).chain(header), self.secret.as_deref());
        let result = hook(&mut logon);
        self.computed = logon.added;
        if let Err(error) = result {
            return Err(self
                .secrets()
                .fold(error.to_string(), |text, it| text.replace(it, "***"))
                .into());
        }
        for (tag, value) in &self.computed {
            if *tag == 0 || OWN_TAGS.contains(tag) {
                return Err(format!("it cannot set tag {tag}, which the gateway writes").into());
            }
            if !(1..=COMPUTED_BYTES_MAX).contains(&value.len()) || value.contains(char::is_control)
            {
                let rule = format!("1 to {COMPUTED_BYTES_MAX} bytes, and no control character");
                return Err(format!("the value of tag {tag} must have {rule}").into());
            }
        }
        Ok(())
    }

    /// Returns the fields of `message` after its required header.
    pub(super) fn complete(&self, message: Stored<'_>) -> Vec<u8> {
        let own = self.logon.iter().chain(&self.computed).filter(|_| message.kind == b"A");
        let mut all = BTreeMap::new();
        all.extend(self.header.iter().chain(own).map(|(&tag, value)| (tag, value)));
        let mut header = Vec::new();
        let mut body = Vec::new();
        for (&tag, value) in &all {
            if find_field(message.fields, tag).is_none() {
                let is_header = ROUTING_TAGS.contains(&tag) || OTHER_HEADER_TAGS.contains(&tag);
                let part = if is_header { &mut header } else { &mut body };
                if DATA_TAGS.contains(&tag) && !all.contains_key(&(tag - 1)) {
                    part.extend_from_slice(&to_buffer(((tag - 1, "="), (value.len(), "\x01"))));
                }
                part.extend_from_slice(&to_buffer(((tag, "="), (value, "\x01"))));
            }
        }
        [&header[..], message.fields, &body[..]].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fix::Version;

    const LOGON: Stored<'_> = Stored { kind: b"A", number: 7, time: b"", fields: b"108=30\x01" };

    fn computed(hook: fn(&mut Logon) -> Result<(), LogonError>) -> Result<Additions, LogonError> {
        let mut additions = Additions {
            hook: Some(Arc::new(hook)),
            secret: Some("hush".into()),
            ..Additions::default()
        };
        let route = Route { version: Version::Fix44, sender: "US", target: "THEM" };
        additions.compute(LOGON, route, Timestamp(0)).map(|()| additions)
    }

    #[test]
    fn computed_field_gets_its_length_and_is_masked_in_the_answer() {
        let additions = computed(|logon| {
            let text = [34, 49, 56, 108].map(|tag| logon.get(tag).unwrap()).concat();
            logon.set(1402, text).set(9005, "signature");
            Ok(())
        })
        .unwrap();
        assert_eq!(
            additions.complete(LOGON),
            b"108=30\x011401=9\x011402=7USTHEM30\x019005=signature\x01"
        );
        let masked = additions.mask(b"35=A\x019005=signature\x0158=a 7USTHEM30\x01").unwrap();
        assert_eq!(masked, b"35=A\x019005=000000000\x0158=a *********\x01");
    }

    #[test]
    fn mistakes_of_the_hook_are_errors_without_the_secret() {
        let error = |hook| computed(hook).err().unwrap().to_string();
        assert_eq!(error(|it| Err(format!("bad {}", it.secret().unwrap()).into())), "bad ***");
        assert!(
            error(|it| {
                it.set(34, "1");
                Ok(())
            })
            .contains("tag 34")
        );
        assert!(
            error(|it| {
                it.set(96, "a\x01");
                Ok(())
            })
            .contains("tag 96")
        );
    }
}
