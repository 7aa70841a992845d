//! Splits a message into fields, and checks them against the dictionary.

use smallvec::SmallVec;

use super::dialect::Validation;
use super::dictionary::{Definition, Dictionary, Format, Layout, is_framing};
use super::input::{Fault, Reason, Received, is_session_message};
use super::message::{DATA, Fields, GROUP, IN_BODY, Message};
use super::value::{self, split_once};
use super::wire::{BODY_BYTES_MAX, SOH};
use super::{Version, secret, tag};

#[derive(Clone, Copy)]
struct Token<'a> {
    tag: i64,
    value: &'a [u8],
    definition: Option<&'a Definition>,
    flags: u8,
    depth: u8,
    is_secret: bool,
}

impl Dictionary {
    /// Returns the message with its first fault and without its secrets, and a Logon's password.
    /// Returns `None` if the header is garbled.
    pub(crate) fn validate<'a>(&'a self, body: &'a [u8]) -> Option<(Received, &'a [u8])> {
        self.validate_as(body, Validation::Strict, false)
    }

    /// No message of a dialled counterparty is too long or too garbled to be announced, and its
    /// times are not checked.
    pub(super) fn validate_as<'a>(
        &'a self,
        body: &'a [u8],
        validation: Validation,
        is_dialled: bool,
    ) -> Option<(Received, &'a [u8])> {
        let is_lenient = validation != Validation::Strict;
        let is_off = validation == Validation::Off;
        if body.len() > BODY_BYTES_MAX && !is_dialled || !body.starts_with(b"35=") {
            return None;
        }
        let tokens = Vec::with_capacity(32);
        let mut walk = Walk { tokens, next: 0, is_lenient, is_off, enclosing: SmallVec::new() };
        let split = self.split(body, &mut walk.tokens);
        let in_header = |token: &Token<'_>| self.header.members.contains_key(&token.tag);
        if split.is_err_and(|fault| fault.tag.is_none())
            && walk.tokens.iter().all(in_header)
            && !is_dialled
        {
            return None;
        }
        let kind = walk.tokens.first()?.value;
        if is_lenient && !kind.is_empty() {
            walk.tokens.retain(|token| !token.value.is_empty());
        }
        let mut checked = split.and_then(|()| walk.message(self, kind));
        if is_off {
            // The dictionary has only found the groups. What does not fit it stays as plain fields.
            checked = split;
            for token in walk.tokens[walk.next..].iter_mut().filter(|token| !in_header(token)) {
                token.flags |= IN_BODY;
            }
        }
        let fits = |token: &Token<'_>| u16::try_from(token.value.len()).is_ok();
        if is_dialled && !walk.tokens.iter().all(fits) {
            walk.tokens.retain(fits);
            checked = Err(Reason::Value.at(tag::BODY_LENGTH));
        }
        let password = if kind == b"A" { self.password(&walk.tokens) } else { &[] };
        let mut fields = Fields::default();
        for &Token { tag, value, flags, depth, is_secret, .. } in &walk.tokens {
            let is_secret = is_secret && !self.is_attachment(kind, tag);
            let (Ok(tag), false) = (u32::try_from(tag), is_secret) else { continue };
            fields.push(tag, value, flags, depth);
            let start = fields.0.len() - value.len();
            if tag == tag::TEXT {
                secret::mask_text(&mut fields.0[start..]);
            } else if flags & DATA != 0 {
                secret::mask(&mut fields.0[start..]);
            }
        }
        if checked.is_ok() && !is_dialled {
            checked = check_duplicate(fields.message());
        }
        let fault = checked.err();
        Some((Received { fields, fault }, password))
    }

    /// `RawData` is a credential, except where an application message such as News defines it.
    fn is_attachment(&self, kind: &[u8], tag: i64) -> bool {
        let raw_data = i64::from(tag::RAW_DATA);
        (tag == raw_data || tag == raw_data - 1)
            && !is_session_message(kind)
            && kind != b"BE"
            && self.messages.get(kind).is_some_and(|body| body.members.contains_key(&raw_data))
    }

    fn password<'a>(&self, logon: &[Token<'a>]) -> &'a [u8] {
        let find = |tag: u32| logon.iter().find(|token| token.tag == i64::from(tag));
        let raw_data = find(tag::RAW_DATA).filter(|_| self.version() == Some(Version::Fix42));
        find(tag::PASSWORD).or(raw_data).map(|token| token.value).unwrap_or_default()
    }

    fn split<'a>(&'a self, mut body: &'a [u8], tokens: &mut Vec<Token<'a>>) -> Result<(), Fault> {
        let garbled = Fault { reason: Reason::UnknownTag, tag: None };
        let is_session = body.get(4) == Some(&SOH) && is_session_message(&body[3..4]);
        while !body.is_empty() {
            let (tag, rest) = split_once(body, b'=').ok_or(garbled)?;
            // Engines read `RefTagID` as a 32-bit number.
            let tag = value::integer(tag).filter(|&tag| i32::try_from(tag).is_ok());
            let tag = tag.ok_or(garbled)?;
            let definition = self.fields.get(&tag);
            let is_data = definition.is_some_and(|field| field.format == Format::Data)
                || tokens.last().is_some_and(|before| secret::is_secret_data(before.tag, tag));
            let is_secret =
                secret::is_secret(tag) || definition.is_some_and(|field| field.is_password);
            let definition = definition.filter(|field| !(is_session && field.is_application_only));
            let value;
            (value, body) = if is_data {
                let length = tokens.last().and_then(|before| value::number(before.value));
                match rest.split_at_checked(length.ok_or(Reason::Order.at(tag))? as usize) {
                    Some((value, [SOH, rest @ ..])) => (value, rest),
                    _ => return Err(Reason::Format.at(tag)),
                }
            } else {
                split_once(rest, SOH).ok_or(garbled)?
            };
            let flags = if is_data { DATA } else { 0 };
            tokens.push(Token { tag, value, definition, flags, depth: 0, is_secret });
        }
        Ok(())
    }
}

/// A possible duplicate states when it was first sent. Engines omit that in a gap fill.
fn check_duplicate(message: Message<'_>) -> Result<(), Fault> {
    if !message.flag(tag::POSS_DUP_FLAG) || message.kind() == "4" {
        return Ok(());
    }
    match message.time(tag::ORIG_SENDING_TIME) {
        None => Err(Reason::Missing.at(tag::ORIG_SENDING_TIME)),
        first if first > message.time(tag::SENDING_TIME) => {
            Err(Reason::SendingTime.at(tag::ORIG_SENDING_TIME))
        }
        _ => Ok(()),
    }
}

type Seen = SmallVec<[i64; 32]>;

/// Assigns each token to its section and group.
struct Walk<'a> {
    tokens: Vec<Token<'a>>,
    next: usize,
    is_lenient: bool,
    /// The walk goes on after a fault that leaves the groups recognisable.
    is_off: bool,
    /// The sections of the message and the groups that are open. Only lenient validation keeps them.
    enclosing: SmallVec<[&'a Layout; 8]>,
}

impl<'a> Walk<'a> {
    fn message(&mut self, dictionary: &'a Dictionary, kind: &[u8]) -> Result<(), Fault> {
        let body = dictionary.messages.get(kind).ok_or(Reason::MessageType.at(tag::MSG_TYPE))?;
        let sections = [(&dictionary.header, 0), (body, IN_BODY), (&dictionary.trailer, 0)];
        let mut seen = Seen::new();
        if self.is_lenient {
            self.enclosing.extend(sections.map(|(layout, _)| layout));
        }
        loop {
            let start = self.next;
            for (layout, flags) in sections {
                while let Some(tag) = self.peek()?
                    && let Some(member) = layout.members.get(&tag)
                {
                    if seen.contains(&tag) {
                        return Err(Reason::Repeated.at(tag));
                    }
                    seen.push(tag);
                    self.field(member.group.as_ref(), flags, 0)?;
                }
            }
            self.take_extra(self.extra_fields(), IN_BODY, 0);
            if !self.is_lenient || self.next == start {
                break;
            }
        }
        match self.peek()? {
            Some(tag) if seen.contains(&tag) || is_framing(tag) => Err(Reason::Repeated.at(tag)),
            Some(tag) if sections.iter().any(|(layout, _)| layout.members.contains_key(&tag)) => {
                Err(Reason::Order.at(tag))
            }
            Some(tag) => Err(Reason::NotInMessage.at(tag)),
            None => sections.iter().try_for_each(|(layout, _)| require(layout, &seen)),
        }
    }

    fn peek(&self) -> Result<Option<i64>, Fault> {
        match self.tokens.get(self.next) {
            Some(&Token { tag, definition: None, .. }) if !self.is_lenient || tag <= 0 => {
                Err(Reason::UnknownTag.at(tag))
            }
            token => Ok(token.map(|token| token.tag)),
        }
    }

    /// Counts the next fields that lenient validation allows, although they have no place here.
    fn extra_fields(&self) -> usize {
        let is_extra = |&&Token { tag, .. }: &&Token<'_>| {
            self.is_lenient
                && tag > 0
                && !is_framing(tag)
                && !self.enclosing.iter().any(|layout| layout.members.contains_key(&tag))
        };
        self.tokens[self.next..].iter().take_while(is_extra).count()
    }

    fn take_extra(&mut self, count: usize, flags: u8, depth: u8) {
        for token in &mut self.tokens[self.next..self.next + count] {
            token.flags |= flags;
            token.depth = depth;
        }
        self.next += count;
    }

    /// Takes the next field, and the entries of its group.
    fn field(&mut self, group: Option<&'a Layout>, flags: u8, depth: u8) -> Result<(), Fault> {
        let token = &mut self.tokens[self.next];
        self.next += 1;
        token.flags |= flags | group.map_or(0, |_| GROUP);
        token.depth = depth;
        let Token { tag, value, definition, .. } = *token;
        match definition.map_or(Ok(()), |field| field.check(value)) {
            Err(reason) if self.is_off || self.is_lenient && reason == Reason::Value => {}
            checked => checked.map_err(|reason| reason.at(tag))?,
        }
        let Some(layout) = group else { return Ok(()) };
        self.enclosing.extend(self.is_lenient.then_some(layout));
        let mut entries = 0;
        while self.entry(layout, flags, depth + 1)? {
            entries += 1;
        }
        self.enclosing.pop();
        if value::number(value) == Some(entries) || self.is_off {
            Ok(())
        } else {
            Err(Reason::GroupCount.at(tag))
        }
    }

    /// Takes one entry of a group. Returns false at the end of the group.
    fn entry(&mut self, layout: &'a Layout, flags: u8, depth: u8) -> Result<bool, Fault> {
        let (mut seen, mut previous) = (Seen::new(), None);
        while let Some(tag) = self.peek()?
            && let Some(member) = layout.members.get(&tag)
        {
            match (previous.replace(member.place), member.place) {
                (Some(_), 0) => break,
                (None, 0) => {}
                (Some(before), place) if before < place && !self.is_lenient => {}
                (Some(_), _) if self.is_lenient && !seen.contains(&tag) => {}
                _ => return Err(Reason::GroupOrder.at(tag)),
            }
            seen.push(tag);
            self.field(member.group.as_ref(), flags, depth)?;
            // Extra fields belong to the entry only if the group continues after them.
            if let extra @ 1.. = self.extra_fields()
                && let Some(after) = self.tokens.get(self.next + extra)
                && layout.members.contains_key(&after.tag)
            {
                self.take_extra(extra, flags, depth);
            }
        }
        if seen.is_empty() || self.is_off {
            Ok(!seen.is_empty())
        } else {
            require(layout, &seen).map(|()| true)
        }
    }
}

fn require(layout: &Layout, seen: &[i64]) -> Result<(), Fault> {
    let missing = layout.required.iter().find(|tag| !seen.contains(tag));
    missing.map_or(Ok(()), |&tag| Err(Reason::Missing.at(tag)))
}

impl Definition {
    fn check(&self, text: &[u8]) -> Result<(), Reason> {
        let is_well_formed = match self.format {
            _ if text.is_empty() => return Err(Reason::Empty),
            Format::Text | Format::Words | Format::Data => true,
            Format::Character => text.len() == 1,
            Format::Boolean => matches!(text, b"Y" | b"N"),
            Format::Integer => value::integer(text).is_some(),
            Format::Unsigned => value::number(text).is_some(),
            Format::Float => value::float(text).is_some(),
            Format::Timestamp => value::timestamp(text).is_some(),
            Format::Date => value::date(text).is_some(),
            Format::Time => value::time(text).is_some(),
        };
        let mut words = text.split(|&byte| byte == b' ' && self.format == Format::Words);
        if !is_well_formed {
            Err(Reason::Format)
        } else if self.values.is_empty() || words.all(|word| self.values.contains(word)) {
            Ok(())
        } else {
            Err(Reason::Value)
        }
    }
}
