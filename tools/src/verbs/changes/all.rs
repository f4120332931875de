//! `quorate changes --all` prints the new accounts and the changes of all groups as one stream.

use std::io::{self, BufWriter, Write};

use engine::Client;
use engine::changes::{ChangesError, Position, Stream};

use super::{Arguments, IDLE, waits_out};
use crate::answer::is_still_read;
use crate::catalogue::disk;
use crate::client::unanswered;
use crate::failure::Failure;
use crate::polling;

/// The number of changes that are read ahead, over all groups.
const AHEAD: usize = 32_768;

pub(super) fn print(
    arguments: &Arguments,
    mut client: Client,
    after: Position,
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
    let (mut out, mut line) = (
        BufWriter::with_capacity(1 << 16, io::stdout().lock()),
        Vec::new(),
    );
    let mut left = arguments.count.unwrap_or(u64::MAX);
    while left > 0 {
        let read = match stream.read(&mut client) {
            Err(ChangesError::Client(error)) if waits_out(arguments, &error) => None,
            read => read.map_err(refuse)?,
        };
        match read {
            Some((group, event)) => {
                line.clear();
                api::encode::change_with(
                    &mut line,
                    group,
                    &event,
                    stream.details(group, &event),
                    Some(stream.position()),
                );
                if arguments.details {
                    line =
                        admin::words::printable_json(&String::from_utf8_lossy(&line)).into_bytes();
                }
                line.push(b'\n');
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
