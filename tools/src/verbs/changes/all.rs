//! Prints the events of several groups as one stream.

use std::io::{self, BufWriter, Write};

use engine::changes::{ChangesError, Event, Position, Stream};
use engine::{Client, GroupId};

use super::{Arguments, FAMILY_PREFIX, IDLE, waits_out};
use crate::answer::is_still_read;
use crate::catalogue::disk;
use crate::client::unanswered;
use crate::failure::Failure;
use crate::polling;

/// The number of changes that are read ahead, over all groups.
const AHEAD: usize = 32_768;

/// The events that are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The new accounts and the changes of all groups, as in the HTTP API.
    All,
    /// The changes of group 0 and of the groups that descend from it, in the same format as those of one group.
    FirstFamily,
}

/// Prints at most `left` events.
pub(super) fn print(
    arguments: &Arguments,
    mut client: Client,
    scope: Scope,
    after: Position,
    mut left: u64,
) -> Result<(), Failure> {
    let refuse = |error| match error {
        ChangesError::Client(error) => unanswered(&error, arguments.nodes.addresses_text()),
        error => {
            let fix =
                "continue after an earlier cursor, or leave --after out to read everything again";
            let failure = Failure::new(
                &disk::READER_AHEAD,
                error.to_string(),
                arguments.nodes.addresses_text(),
            );
            failure.with_fix(vec![fix.to_owned()])
        }
    };
    let mut stream = Stream::new(client.layout().groups, after, AHEAD).map_err(refuse)?;
    if arguments.details {
        stream = stream.with_details();
    }
    if scope == Scope::FirstFamily {
        stream = stream.of_first_family();
    }
    let (mut out, mut line) = (
        BufWriter::with_capacity(1 << 16, io::stdout().lock()),
        Vec::new(),
    );
    while left > 0 {
        let read = match stream.read(&mut client) {
            Err(ChangesError::Client(error)) if waits_out(arguments, &error) => None,
            read => read.map_err(refuse)?,
        };
        match read {
            Some((group, event)) => {
                line.clear();
                match event
                    .numbered_change()
                    .filter(|_| scope == Scope::FirstFamily)
                {
                    Some(change) => {
                        let cursor = format!("{FAMILY_PREFIX}{}", stream.position());
                        tables::changes::line::write(&mut line, change, &cursor);
                    }
                    None => write_event(&mut line, &stream, group, &event, arguments.details),
                }
                left -= 1;
                if !is_still_read(out.write_all(&line))? {
                    return Ok(());
                }
            }
            None if arguments.follow && is_still_read(out.flush())? => polling::pause(IDLE),
            None => break,
        }
    }
    is_still_read(out.flush()).map(drop)
}

fn write_event(
    line: &mut Vec<u8>,
    stream: &Stream,
    group: GroupId,
    event: &Event,
    has_texts: bool,
) {
    let details = stream.details(group, event);
    api::encode::change_with(line, group, event, details, Some(stream.position()));
    if has_texts {
        *line = admin::words::printable_json(&String::from_utf8_lossy(line)).into_bytes();
    }
    line.push(b'\n');
}
