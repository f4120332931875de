//! Sends the reply or the refusal that ends a read of a group's archived log.

use machine::ids::Time;
use zerocopy::IntoBytes;

use super::reading::ArchivedRead;
use crate::context::{Context, Interfaces};
use crate::group::replica::Stamps;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::answer::{AnswerHead, Cursor};
use crate::turn::reply::{Position, Status};

impl ArchivedLogs {
    pub(super) fn answer_read<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        reading: &mut ArchivedRead,
        now: Time,
    ) {
        let replica = &context.groups[reading.slot];
        let answer = AnswerHead {
            next: Cursor {
                index: reading.next.into(),
                offset: (reading.offset as u64).into(),
            },
            applied: reading.applied.into(),
        };
        let mut body = std::mem::take(&mut reading.out);
        body[..size_of::<AnswerHead>()].copy_from_slice(answer.as_bytes());
        let position = Position::applied(replica);
        let stamps = Stamps::without_entry(reading.began, now);
        self.reads.counts.history_reads += 1;
        let replies = &mut context.turn.replies;
        replies.answer(reading.connection, &reading.head, position, body, stamps);
        replies.count_last();
        replies.send(&mut context.io.transport);
    }

    pub(super) fn refuse_read<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        reading: &ArchivedRead,
    ) {
        let leader = context.groups[reading.slot].raft.leader();
        self.reads.counts.history_refused += 1;
        let (connection, head) = (reading.connection, &reading.head);
        let replies = &mut context.turn.replies;
        replies.refuse(connection, head, Status::Unavailable, leader);
        replies.send(&mut context.io.transport);
    }
}
