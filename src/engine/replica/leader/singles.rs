//! Writes commands into the log as one frame each.

use zerocopy::IntoBytes;

use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::limits::COMMAND_PREFIX_BYTES;
use quorate_journal::hot::Burst;
use quorate_transport::channel::pool::Parts;

/// A command or batch that gets a frame of its own.
pub(super) struct Single<'a> {
    pub(super) kind: Kind,
    pub(super) prefix: CommandPrefix,
    pub(super) command: Parts<'a>,
    /// The bytes by which it moves its channel.
    pub(super) span: u64,
}

#[derive(Default)]
pub(super) struct Pushed {
    pub(super) count: u64,
    pub(super) span: u64,
}

/// Pushes commands until the burst is full, or either limit is reached. `next` gets the number so far.
#[inline(always)]
pub(super) fn push_singles<'a>(
    burst: &mut Burst<'_>,
    count_max: u64,
    span_max: u64,
    mut next: impl FnMut(u64) -> Option<Single<'a>>,
) -> Pushed {
    let mut pushed = Pushed::default();
    while let Some(Single { kind, prefix, command, span }) = next(pushed.count) {
        let length = COMMAND_PREFIX_BYTES + command.len();
        let write = |payload: &mut [u8]| {
            let (front, rest) = payload.split_at_mut(COMMAND_PREFIX_BYTES);
            front.copy_from_slice(prefix.as_bytes());
            command.copy_to(rest);
        };
        if !burst.push(kind, length, write) {
            break;
        }
        pushed.count += 1;
        pushed.span += span;
        if pushed.count == count_max || pushed.span >= span_max {
            break;
        }
    }
    pushed
}
