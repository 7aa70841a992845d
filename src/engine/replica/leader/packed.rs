//! Appends a client's [packed](quorate_transport::channel::packed) commands as one [frame](quorate_base::frame::run),
//! or as one frame each while packing is off.
//!
//! The commands that the log already has are trimmed by number, so a client may cut a resent run
//! differently. If only part of a run may be appended, the message stays in its channel, and the
//! same rule finds the rest later.

use zerocopy::IntoBytes;

use super::requests::NotAppended;
use super::singles::{Single, push_singles};
use crate::clients::Clients;
use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::limits::{COMMAND_PREFIX_BYTES, LOG_MAX};
use quorate_base::mutants::Mutant;
use quorate_base::types::ClientSequence;
use quorate_journal::SegmentMemory;
use quorate_machine::service::{CloseReason, Service};
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::message::RequestHeader;
use quorate_transport::channel::packed::Commands;
use quorate_transport::channel::pool::Parts;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Without packing, each command gets its own frame, which older log readers understand.
    pub fn set_pack_runs(&mut self, pack_runs: bool) {
        self.clients.pack_runs = pack_runs;
    }

    /// Takes the run at the front of a channel. Returns the number of commands, or `None` if there
    /// is no room for an answer.
    #[inline(never)]
    pub(super) fn take_packed(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        request: &RequestHeader,
    ) -> Option<usize> {
        if !self.is_valid_run(channel, request) {
            return self.close_session(now, channel, CloseReason::Protocol).then_some(1);
        }
        if self.has_given_up(channel, request.received_through.get()) {
            return self.close_session(now, channel, CloseReason::GivenUp).then_some(1);
        }
        let first = request.client_sequence.get();
        let last = first + request.further_commands();
        let ingress = &mut self.clients.ingress[channel.0 as usize];
        ingress.packs = true;
        ingress.answered.get_or_insert(ClientSequence(first - 1));
        let applied = self.state.sessions().info(ingress.session).map_or(0, |info| info.last.0);
        let known = ingress.appended.0.max(applied);
        let mut start = (known + 1).clamp(first, last);
        if start > first {
            self.clients.settle(channel, &self.state);
        }
        let length = (size_of::<RequestHeader>() as u32).into();
        let next = RequestHeader { length, client_sequence: start.into(), ..*request };
        let appended = self.admit(now, channel, &next).and_then(|room| {
            start = if self.planted(Mutant::RepeatRunPrefix) { first } else { start };
            if self.clients.pack_runs {
                self.append_packed(now, channel, request, start, room)
            } else {
                self.append_singly(now, channel, request, start, room)
            }
        });
        let count = match appended {
            Ok(count) => count,
            Err(why) => return self.drop_request(now, channel, &next, why),
        };
        if self.settings.mutants.asserts_hot_path() {
            assert_eq!(start, known + 1, "commands are appended in order, once each");
            assert!(count > 0 && start + count <= last + 1, "they are all from this request");
            assert!(!self.clients.ingress[channel.0 as usize].closing, "none follows the close");
        }
        self.as_leader.note_commands(channel, count, self.log.tail().sequence);
        if start + count > last {
            self.consume_request(now, channel);
        } else {
            self.clients.channels.put_back(channel);
        }
        Some(count as usize)
    }

    /// Whether the run at the front of a channel holds the commands that its header announces.
    pub(crate) fn is_valid_run(&self, channel: ChannelIndex, request: &RequestHeader) -> bool {
        let commands = self.clients.packed(channel, &self.network.lent(), request, 0);
        (1..LOG_MAX).contains(&request.client_sequence.get())
            && commands.are_exactly(request.run_commands(), self.settings.command_bytes_max)
    }

    /// Appends up to `room` of the commands, from number `start` on. Returns how many.
    fn append_packed(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        request: &RequestHeader,
        start: u64,
        room: u64,
    ) -> Result<u64, NotAppended> {
        let known = start - request.client_sequence.get();
        let commands = self.clients.packed(channel, &self.network.lent(), request, known);
        let mut count = request.run_commands() - known;
        let mut bytes = commands.stored_bytes();
        let bytes_max = self.settings.run_bytes_max();
        if count > room || bytes > bytes_max {
            (count, bytes) = first_commands(commands.clone(), room, bytes_max);
        }
        // A single command is no run, and has no length before it.
        let single = if count == 1 { commands.clone().next() } else { None };
        let prefix = CommandPrefix {
            session: self.clients.ingress[channel.0 as usize].session.0.into(),
            client_sequence: start.into(),
            received_through: request.received_through,
        };
        let (before, time) = (self.log.tail(), self.cluster_time(now));
        let length = COMMAND_PREFIX_BYTES + single.as_ref().map_or(bytes, Parts::len);
        let appended = self.log.append_burst(self.fence.term, time, length, |frames| {
            frames.push_packed(Kind::Command, (count - 1) as u8, length, |payload| {
                let (front, rest) = payload.split_at_mut(COMMAND_PREFIX_BYTES);
                front.copy_from_slice(prefix.as_bytes());
                match single {
                    Some(command) => command.copy_to(rest),
                    None => commands.copy_to(rest),
                }
            });
        });
        appended.map_err(|_| self.no_room())?;
        self.stages.frames_joined(before, &self.log, now.at, &self.shared);
        self.clients.ingress[channel.0 as usize].appended = ClientSequence(start + count - 1);
        Ok(count)
    }

    /// As [`Self::append_packed`], but each command gets a frame of its own.
    #[inline(never)]
    fn append_singly(
        &mut self,
        now: Now,
        channel: ChannelIndex,
        request: &RequestHeader,
        start: u64,
        room: u64,
    ) -> Result<u64, NotAppended> {
        let known = start - request.client_sequence.get();
        let mut commands = self.clients.packed(channel, &self.network.lent(), request, known);
        let first_bytes = COMMAND_PREFIX_BYTES + commands.clone().next().map_or(0, |it| it.len());
        let session = self.clients.ingress[channel.0 as usize].session.0.into();
        let received_through = request.received_through;
        let before = self.log.tail();
        let time = self.cluster_time(now);
        let mut count = 0;
        let appended = self.log.append_burst(self.fence.term, time, first_bytes, |burst| {
            let pushed = push_singles(
                burst,
                room,
                u64::MAX,
                #[inline(always)]
                |earlier| {
                    let client_sequence = (start + earlier).into();
                    let prefix = CommandPrefix { session, client_sequence, received_through };
                    Some(Single { kind: Kind::Command, prefix, command: commands.next()?, span: 0 })
                },
            );
            count = pushed.count;
        });
        appended.map_err(|_| self.no_room())?;
        self.stages.frames_joined(before, &self.log, now.at, &self.shared);
        self.clients.ingress[channel.0 as usize].appended = ClientSequence(start + count - 1);
        Ok(count)
    }
}

impl Clients {
    /// The commands of the complete run at the front of a channel, after the first `skipped`.
    pub(crate) fn packed<'a>(
        &'a self,
        channel: ChannelIndex,
        lent: &Lent<'a>,
        request: &RequestHeader,
        skipped: u64,
    ) -> Commands<'a> {
        let mut commands =
            Commands::new(request, self.channels.front_payload(channel, lent, request));
        commands.by_ref().take(skipped as usize).for_each(drop);
        commands
    }
}

/// The number and the bytes of the first commands within both limits. There is at least one.
fn first_commands(commands: Commands<'_>, count_max: u64, bytes_max: usize) -> (u64, usize) {
    let (mut count, mut bytes) = (0, 0);
    for item in commands {
        let end = bytes + LENGTH_BYTES + item.len();
        if count > 0 && (count >= count_max || end > bytes_max) {
            break;
        }
        (count, bytes) = (count + 1, end);
    }
    (count, bytes)
}
