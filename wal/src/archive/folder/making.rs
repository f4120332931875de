//! The producer thread, which generates the contents of files piece by piece while the I/O thread
//! writes earlier pieces.
//!
//! - Groups are served round-robin. The files of one group are produced one after the other.
//! - Steps run only on idle processors, so that requests come first, unless a core has declared its
//!   work urgent.
//! - A core may also pass other computations to this thread, which runs them between two pieces. They run at normal
//!   priority, because the core cannot take a computation back once it has begun.
//! - Only a few pieces are in flight at a time, and their buffers are reused.
//! - The command to discard a file is queued after the file's last produced piece, so that no piece
//!   arrives after it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};

use super::idle::Idle;
use super::{Command, FolderState, Job};
use crate::archive::{Maker, Name, PIECE_BYTES_MAX, Place, Work};

/// The size in bytes at which a piece is complete. Smaller writes cost much more for each byte.
const PIECE_BYTES: usize = PIECE_BYTES_MAX;

/// The buffers that form one piece of a file. Each holds the output of one step. The I/O thread gets them separately,
/// because joining them would copy the whole file.
type Parts = [Vec<u8>; 8];

/// The maximum number of pieces in flight to the disk.
const PIECES: usize = 3;

pub(super) enum ProducerCommand {
    Make(Arc<FolderState>, Name, Maker),
    Abandon(Arc<FolderState>, Name),
    Run(Arc<FolderState>, Work),
}

/// A piece of a file. Dropping it returns its buffers to the producer thread.
pub(super) struct Piece {
    pub(super) parts: Parts,
    back: Sender<Parts>,
}

impl Drop for Piece {
    fn drop(&mut self) {
        // The producer thread may have ended.
        let _ = self.back.send(std::mem::take(&mut self.parts));
    }
}

struct FileInProgress {
    state: Arc<FolderState>,
    name: Name,
    maker: Maker,
    has_begun: bool,
}

impl FileInProgress {
    /// Fills the next piece. Returns true if it is the last piece of the file.
    fn fill(&mut self, parts: &mut Parts, idle: &mut Idle, others: &GroupQueues) -> bool {
        parts.iter_mut().for_each(Vec::clear);
        let (mut used, mut bytes, mut is_last) = (0, 0, false);
        while used < parts.len() && bytes < PIECE_BYTES && !is_last {
            let mut maker = std::mem::replace(&mut self.maker, Box::new(|_| true));
            let mut part = std::mem::take(&mut parts[used]);
            let hurries =
                || self.state.hurries() || others.0.iter().any(|lane| lane[0].state.hurries());
            (is_last, self.maker, parts[used]) =
                idle.run(hurries, move || (maker(&mut part), maker, part));
            bytes += parts[used].len();
            used += usize::from(!parts[used].is_empty());
        }
        is_last
    }

    fn is_of(&self, state: &Arc<FolderState>, group: u64) -> bool {
        self.name.group == group && Arc::ptr_eq(&self.state, state)
    }
}

/// The files to produce, with one FIFO queue per group.
#[derive(Default)]
struct GroupQueues(VecDeque<VecDeque<FileInProgress>>);

impl GroupQueues {
    fn take(&mut self, producer_command: ProducerCommand, disk: &Sender<Job>) {
        match producer_command {
            ProducerCommand::Make(state, name, maker) => {
                let mut lanes = self.0.iter_mut();
                let lane = lanes.find(|lane| lane[0].is_of(&state, name.group));
                let making = FileInProgress {
                    state,
                    name,
                    maker,
                    has_begun: false,
                };
                match lane {
                    Some(lane) => lane.push_back(making),
                    None => self.0.push_back(VecDeque::from([making])),
                }
            }
            ProducerCommand::Abandon(state, name) => {
                for lane in &mut self.0 {
                    lane.retain(|one| one.name != name || !Arc::ptr_eq(&one.state, &state));
                }
                self.0.retain(|lane| !lane.is_empty());
                let command = Command::AbandonMade(name);
                // The send cannot fail, because the I/O thread outlives this thread.
                let _ = disk.send(Job { state, command });
            }
            ProducerCommand::Run(state, work) => {
                work();
                state.notify_core(None);
            }
        }
    }

    /// Produces one piece for the next group and sends it to the I/O thread.
    fn go_on(
        &mut self,
        mut parts: Parts,
        back: &Sender<Parts>,
        disk: &Sender<Job>,
        idle: &mut Idle,
    ) {
        let Some(mut lane) = self.0.pop_front() else {
            return;
        };
        let making = &mut lane[0];
        let is_last = making.fill(&mut parts, idle, self);
        let position = Place {
            is_first: !making.has_begun,
            is_last,
        };
        making.has_begun = true;
        let back = back.clone();
        let command = Command::Made(making.name, Piece { parts, back }, position);
        let state = Arc::clone(&making.state);
        // The send cannot fail, because the I/O thread outlives this thread.
        let _ = disk.send(Job { state, command });
        if is_last {
            lane.pop_front();
        }
        if !lane.is_empty() {
            self.0.push_back(lane);
        }
    }
}

pub(super) fn work(commands: &Receiver<ProducerCommand>, disk: &Sender<Job>, idle: &mut Idle) {
    let (back, free) = channel();
    for _ in 0..PIECES {
        // The send cannot fail, because this function holds the receiver.
        let _ = back.send(Parts::default());
    }
    let mut lanes = GroupQueues::default();
    loop {
        if lanes.0.is_empty() {
            match commands.recv() {
                Ok(command) => lanes.take(command, disk),
                Err(_) => return,
            }
        }
        let Ok(parts) = free.recv() else { return };
        loop {
            match commands.try_recv() {
                Ok(command) => lanes.take(command, disk),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return,
            }
        }
        if lanes.0.is_empty() {
            // There is no file to produce, so the buffers go back unused.
            let _ = back.send(parts);
        } else {
            lanes.go_on(parts, &back, disk, idle);
        }
    }
}
