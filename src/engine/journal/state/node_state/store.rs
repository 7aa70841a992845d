//! The file `node.state`: two copies of the node state, each in its own checksummed block.
//!
//! A third block holds the log extent ([`Extent`]), which is updated independently of the state.
//! The control and sync threads share one store and may block on it. The core thread never uses it.
//!
//! # Invariants
//!
//! * An update writes and syncs the first copy, then the second, and only then returns. A crash in
//!   between leaves the old or the new state, and the node has not yet acted on the new one (Raft
//!   Figure 2). Opening the file completes an interrupted update.
//! * After an update returns, either copy can be corrupted without losing the newest state.
//! * The file is created under a temporary name and renamed once both copies are synced, so a file
//!   without a valid copy always means corruption.
//! * After a failed write or sync, the store refuses every further write.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{BootId, CleanMark, Extent, NodeState, Refused, Truncation};
use crate::segment::sync_marker::Mark;
use crate::storage::{Disk, DurableFile};
use quorate_base::frame::Predecessor;
use quorate_base::frame::crc::crc32c;
use quorate_base::mutants::Mutants;
use quorate_base::types::{
    Commit, CutEpoch, Generation, GroupId, Incarnation, Leadership, NodeId, Position, Term,
};

/// Name of the file in the data directory.
pub const NODE_STATE_NAME: &str = "node.state";
/// The owner of the state that `quorate-log` keeps while it changes a directory in which no node
/// has run, such as a restored one. The directory does not say which node will use it.
pub const TOOL_NODE: NodeId = NodeId(u16::MAX);
/// The file's temporary name while it is being created.
const BIRTH_NAME: &str = "node.state.new";
/// Bytes of each of its two copies.
pub const NODE_STATE_COPY_BYTES: usize = 4096;
/// The distance between the two copies in the file.
const BLOCK_BYTES: usize = NODE_STATE_COPY_BYTES;
/// First bytes of a copy.
const MAGIC: [u8; 8] = *b"QUORNODE";
/// Version of the format that this program writes.
const VERSION: u16 = 2;
/// The previous format, which is still read. It has no `unsure_to`.
const VERSION_BEFORE: u16 = 1;

const PROVISIONAL: u32 = 1;
const MAY_ACK_MEMORY: u32 = 2;
const FOUNDED: u32 = 4;
const CLEAN_MARK: u32 = 8;
const TRUNCATION: u32 = 16;
const WON_FOUNDING: u32 = 32;
const LEFT: u32 = 64;

/// Why the node state cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeStateError {
    /// An I/O error. After a failed write or sync, the store refuses every further write.
    #[error("{NODE_STATE_NAME}: {0}")]
    Io(#[source] io::Error),
    /// The file exists but neither copy is valid, so the node's term and vote are unknown.
    #[error(
        "{NODE_STATE_NAME}: both copies are damaged, so this node's term and vote are unknown; \
         move the data directory aside and let the node rejoin as new"
    )]
    Damaged,
    /// The file does not start with the expected magic.
    #[error("{NODE_STATE_NAME}: not written by Quorate")]
    Foreign,
    /// Another version of the format.
    #[error("{NODE_STATE_NAME}: format {found}, this program reads {VERSION_BEFORE} and {VERSION}")]
    Version { found: u16 },
    /// The state of another group.
    #[error(
        "{NODE_STATE_NAME}: belongs to cluster {:016x}, but group.id is {:016x}; check \
         node.data_dir",
        found.0,
        expected.0
    )]
    Group { found: GroupId, expected: GroupId },
    /// The state of another node.
    #[error(
        "{NODE_STATE_NAME}: belongs to node {found}, but node.id is {expected}; check node.data_dir"
    )]
    Node { found: NodeId, expected: NodeId },
    /// The state is that of [`TOOL_NODE`].
    #[error(
        "{NODE_STATE_NAME}: `quorate-log` was interrupted while it changed this directory; run \
         that command again"
    )]
    ToolInterrupted,
    /// An earlier write or sync failed.
    #[error("{NODE_STATE_NAME}: an earlier write or sync failed")]
    Poisoned,
    /// There is no state yet: the node has not been started.
    #[error("{NODE_STATE_NAME}: this node has not been started yet")]
    Absent,
    /// The change itself is refused.
    #[error("{NODE_STATE_NAME}: {0}")]
    Refused(#[source] Refused),
}

/// The only access to the stored node state.
#[derive(Debug)]
pub struct NodeStateStore<F> {
    group: GroupId,
    node: NodeId,
    inner: Mutex<Inner<F>>,
}

#[derive(Debug)]
struct Inner<F> {
    /// None until the first start writes a state.
    current: Option<(F, NodeState)>,
    number: u64,
    extent: Option<Extent>,
    poisoned: bool,
}

impl<F: DurableFile> NodeStateStore<F> {
    /// Opens the state of this node, if it has one.
    ///
    /// # Errors
    /// [`NodeStateError`]: an I/O error, or a file that is corrupt or belongs to another node.
    pub fn open<D: Disk<File = F>>(
        disk: &D,
        group: GroupId,
        node: NodeId,
    ) -> Result<Self, NodeStateError> {
        let names = disk.list().map_err(NodeStateError::Io)?;
        if names.iter().any(|name| name == BIRTH_NAME) {
            disk.remove(BIRTH_NAME).map_err(NodeStateError::Io)?;
        }
        let mut inner = Inner { current: None, number: 0, extent: None, poisoned: false };
        if names.iter().any(|name| name == NODE_STATE_NAME) {
            let mut file = disk.open(NODE_STATE_NAME).map_err(NodeStateError::Io)?;
            let (state, number, both) = read(&file)?;
            if state.group != group {
                return Err(NodeStateError::Group { found: state.group, expected: group });
            }
            if state.node != node && state.node == TOOL_NODE {
                return Err(NodeStateError::ToolInterrupted);
            }
            if state.node != node {
                return Err(NodeStateError::Node { found: state.node, expected: node });
            }
            if !both {
                write_copies(&mut file, &state, number).map_err(NodeStateError::Io)?;
            }
            let extent = Extent::read(&file);
            inner = Inner { current: Some((file, state)), number, extent, poisoned: false };
        }
        Ok(Self { group, node, inner: Mutex::new(inner) })
    }

    /// The group and node that the state belongs to.
    #[must_use]
    pub fn owner(&self) -> (GroupId, NodeId) {
        (self.group, self.node)
    }

    /// The stored state, or `None` before the first start.
    #[must_use]
    pub fn state(&self) -> Option<NodeState> {
        self.lock().current.as_ref().map(|(_, state)| state.clone())
    }

    /// Durably writes the state computed at start. Only this method can create the file.
    ///
    /// # Errors
    /// Any I/O error. The store then refuses every further write.
    pub fn record_start<D: Disk<File = F>>(
        &self,
        disk: &D,
        state: &NodeState,
    ) -> Result<(), NodeStateError> {
        assert!(state.group == self.group && state.node == self.node && state.clean_mark.is_none());
        let mut inner = self.lock();
        if inner.current.is_some() {
            return inner.write(state.clone());
        }
        if inner.poisoned {
            return Err(NodeStateError::Poisoned);
        }
        let born = give_birth(disk, state);
        inner.poisoned = born.is_err();
        inner.number = 1;
        inner.current = Some((born.map_err(NodeStateError::Io)?, state.clone()));
        Ok(())
    }

    /// Like [`NodeStateStore::record_start`], but skips the write. Used only by a planted bug.
    pub(crate) fn assume_start(&self, state: &NodeState) {
        if let Some((_, current)) = &mut self.lock().current {
            current.clone_from(state);
        }
    }

    /// Changes the state; it is on the disk when this returns. A refused change changes nothing.
    ///
    /// # Errors
    /// If `change` refuses, or on an I/O error, after which the store refuses every further write.
    pub fn update(
        &self,
        change: impl FnOnce(&mut NodeState) -> Result<(), Refused>,
    ) -> Result<NodeState, NodeStateError> {
        let mut inner = self.lock();
        let Some((_, state)) = &inner.current else { return Err(NodeStateError::Absent) };
        let mut changed = state.clone();
        change(&mut changed).map_err(NodeStateError::Refused)?;
        if changed != *state || inner.poisoned {
            inner.write(changed.clone())?;
        }
        Ok(changed)
    }

    /// Records durably that the log is durable up to `end` in cut epoch `epoch`. Does nothing on a
    /// node without state, whose next start is provisional anyway.
    pub(crate) fn record_extent(
        &self,
        end: Position,
        epoch: CutEpoch,
    ) -> Result<(), NodeStateError> {
        let inner = &mut *self.lock();
        if inner.poisoned {
            return Err(NodeStateError::Poisoned);
        }
        let Some((file, _)) = &mut inner.current else { return Ok(()) };
        let written = Extent::write(file, inner.extent, end, epoch);
        inner.poisoned = written.is_err();
        inner.extent = Some(written.map_err(NodeStateError::Io)?);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Inner<F>> {
        // After a panic under the lock, memory still holds the last durable state, never a partial update.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<F: DurableFile> Inner<F> {
    fn write(&mut self, changed: NodeState) -> Result<(), NodeStateError> {
        if self.poisoned {
            return Err(NodeStateError::Poisoned);
        }
        let Some((file, state)) = &mut self.current else { return Err(NodeStateError::Absent) };
        self.number += 1;
        // Set first: a panic or an error in the middle must not leave the store usable.
        self.poisoned = true;
        write_copies(file, &changed, self.number).map_err(NodeStateError::Io)?;
        *state = changed;
        self.poisoned = false;
        Ok(())
    }
}

fn give_birth<D: Disk>(disk: &D, state: &NodeState) -> io::Result<D::File> {
    let mut file = disk.create(BIRTH_NAME)?;
    write_copies(&mut file, state, 1)?;
    drop(file);
    disk.sync_directory()?;
    disk.rename(BIRTH_NAME, NODE_STATE_NAME)?;
    disk.sync_directory()?;
    disk.open(NODE_STATE_NAME)
}

fn write_copies<F: DurableFile>(file: &mut F, state: &NodeState, number: u64) -> io::Result<()> {
    let block = Block::new(state, number);
    for copy in 0..2 {
        file.write_at(block.as_bytes(), copy * BLOCK_BYTES as u64)?;
        file.sync()?;
    }
    Ok(())
}

/// Returns the newest valid copy, its write number, and whether the other copy matches it.
fn read<F: DurableFile>(file: &F) -> Result<(NodeState, u64, bool), NodeStateError> {
    let mut blocks = [[0; BLOCK_BYTES]; 2];
    let mut failure = None;
    for (block, offset) in blocks.iter_mut().zip([0, BLOCK_BYTES as u64]) {
        // A block that cannot be read is a bad copy: the other one may be good.
        if let Err(error) = file.read_at(block, offset) {
            block.fill(0);
            failure = Some(error);
        }
    }
    let copies = blocks.each_ref().map(|block| decode_node_state(block));
    let newest = copies
        .iter()
        .filter_map(|copy| copy.as_ref().ok())
        .max_by_key(|&&(_, number)| number)
        .cloned();
    let Some((state, number)) = newest else {
        return match (failure, copies) {
            (Some(error), _) => Err(NodeStateError::Io(error)),
            (None, [Err(first @ NodeStateError::Version { .. }), _]) => Err(first),
            (None, [Err(NodeStateError::Foreign), Err(NodeStateError::Foreign)]) => {
                Err(NodeStateError::Foreign)
            }
            _ => Err(NodeStateError::Damaged),
        };
    };
    let both = copies.iter().all(|copy| copy.as_ref().is_ok_and(|&(_, n)| n == number));
    Ok((state, number, both))
}

/// Decodes one copy. Returns the state and the number of the write that stored it.
///
/// # Errors
/// [`NodeStateError::Foreign`], [`NodeStateError::Version`] or [`NodeStateError::Damaged`].
pub fn decode_node_state(block: &[u8]) -> Result<(NodeState, u64), NodeStateError> {
    let Ok((block, _)) = Block::ref_from_prefix(block) else { return Err(NodeStateError::Damaged) };
    if block.magic != MAGIC {
        let foreign = block.magic.iter().zip(MAGIC).any(|(&found, m)| found != 0 && found != m);
        return Err(if foreign { NodeStateError::Foreign } else { NodeStateError::Damaged });
    }
    if ![VERSION, VERSION_BEFORE].contains(&block.version.get()) {
        return Err(NodeStateError::Version { found: block.version.get() });
    }
    let known =
        PROVISIONAL | MAY_ACK_MEMORY | FOUNDED | CLEAN_MARK | TRUNCATION | WON_FOUNDING | LEFT;
    let as_written =
        block.flags.get() & !known == 0 && block.reserved.iter().all(|&byte| byte == 0);
    if block.crc.get() != block.checksum() || !as_written {
        return Err(NodeStateError::Damaged);
    }
    Ok((block.state(), block.number.get()))
}

/// The on-disk layout of one copy.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Block {
    magic: [u8; 8],
    version: U16,
    node: U16,
    flags: U32,
    number: U64,
    group: U64,
    generation: U64,
    term: U32,
    /// Node voted for, plus one; 0 for none.
    vote: U32,
    boot_id: [u8; 16],
    hot_tier_id: U64,
    incarnation: U32,
    truncation_epoch: U32,
    clean_tail: Mark,
    clean_commit: U64,
    truncation: Mark,
    unsure_to: U64,
    reserved: [u8; BLOCK_BYTES - 148],
    /// Covers the whole block.
    crc: U32,
}

const _: () = assert!(size_of::<Block>() == BLOCK_BYTES && align_of::<Block>() == 1);

impl Block {
    fn new(state: &NodeState, number: u64) -> Self {
        let flag = |on: bool, bit: u32| if on { bit } else { 0 };
        let flags = flag(state.provisional, PROVISIONAL)
            | flag(state.may_ack_memory, MAY_ACK_MEMORY)
            | flag(state.founded, FOUNDED)
            | flag(state.clean_mark.is_some(), CLEAN_MARK)
            | flag(state.truncation.is_some(), TRUNCATION)
            | flag(state.won_founding, WON_FOUNDING)
            | flag(state.left, LEFT);
        let mark = state.clean_mark.unwrap_or_else(|| CleanMark {
            tail: Predecessor::default(),
            commit: Commit(Position(0)),
        });
        let truncation = state
            .truncation
            .unwrap_or_else(|| Truncation { at: Predecessor::default(), epoch: CutEpoch(0) });
        let mut block = Self {
            magic: MAGIC,
            version: U16::new(VERSION),
            node: U16::new(state.node.0),
            flags: U32::new(flags),
            number: U64::new(number),
            group: U64::new(state.group.0),
            generation: U64::new(state.leadership.generation.to_u64()),
            term: U32::new(state.leadership.term.0),
            vote: U32::new(state.vote.map_or(0, |node| u32::from(node.0) + 1)),
            boot_id: state.boot_id.0,
            hot_tier_id: U64::new(state.hot_tier_id),
            incarnation: U32::new(state.incarnation.0),
            truncation_epoch: U32::new(truncation.epoch.0),
            clean_tail: Mark::new(mark.tail),
            clean_commit: U64::new(mark.commit.position().0),
            truncation: Mark::new(truncation.at),
            unsure_to: U64::new(state.unsure_to.0),
            reserved: [0; BLOCK_BYTES - 148],
            crc: U32::new(0),
        };
        block.crc = U32::new(block.checksum());
        block
    }

    fn checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[..BLOCK_BYTES - 4])
    }

    fn state(&self) -> NodeState {
        let flags = self.flags.get();
        let on = |bit| flags & bit != 0;
        NodeState {
            group: GroupId(self.group.get()),
            node: NodeId(self.node.get()),
            leadership: Leadership {
                generation: Generation::from_u64(self.generation.get()),
                term: Term(self.term.get()),
            },
            vote: self.vote.get().checked_sub(1).map(|node| NodeId(node as u16)),
            boot_id: BootId(self.boot_id),
            incarnation: Incarnation(self.incarnation.get()),
            hot_tier_id: self.hot_tier_id.get(),
            may_ack_memory: on(MAY_ACK_MEMORY),
            provisional: on(PROVISIONAL),
            founded: on(FOUNDED),
            won_founding: on(WON_FOUNDING),
            left: on(LEFT),
            clean_mark: on(CLEAN_MARK).then(|| CleanMark {
                tail: self.clean_tail.predecessor(),
                commit: Commit(Position(self.clean_commit.get())),
            }),
            truncation: on(TRUNCATION).then(|| Truncation {
                at: self.truncation.predecessor(),
                epoch: CutEpoch(self.truncation_epoch.get()),
            }),
            unsure_to: match self.version.get() {
                VERSION_BEFORE => Position(u64::MAX), // the next start lowers it to the tail
                _ => Position(self.unsure_to.get()),
            },
            mutants: Mutants::NONE,
        }
    }
}
