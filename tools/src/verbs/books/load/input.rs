//! The file of a load, which is read several times so that it need not fit into memory.
//!
//! Every pass sees the same bytes as the first one, or fails. So no row is sent that was not checked.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek};
use std::path::Path;

use tables::events::{Events, Options, Remarks};
use tables::fields::Event;

use super::refusal;
use crate::catalogue::usage;
use crate::failure::Failure;

const FILE_BYTES_MAX: u64 = 2 << 30;
/// The most bytes of a pipe that are kept in memory. A longer input is copied to a temporary file without a name.
const PIPE_BYTES_IN_MEMORY: usize = 256 << 20;
/// The bytes that one checksum covers.
const BLOCK_BYTES: u64 = 1 << 20;

trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

pub(super) struct Input {
    pub(super) name: String,
    source: Box<dyn Source>,
    /// The checksum of each block that was read, including the empty one at the end.
    checksums: Vec<u32>,
}

impl Input {
    /// Opens a file, or standard input if its name is `-`.
    pub(super) fn open(file: &Path) -> Result<Self, Failure> {
        let path = Some(file).filter(|file| file.as_os_str() != "-");
        let name = path.map_or_else(
            || "standard input".to_owned(),
            |path| path.display().to_string(),
        );
        let mut copy = tempfile::spooled_tempfile(PIPE_BYTES_IN_MEMORY);
        let opened: io::Result<Option<File>> =
            wal::whole_file::open_input(path, FILE_BYTES_MAX, &mut copy);
        let source: Box<dyn Source> = match opened.map_err(|error| unreadable(&error, &name))? {
            Some(file) => Box::new(file),
            None => Box::new(copy),
        };
        Ok(Self {
            name,
            source,
            checksums: Vec::new(),
        })
    }

    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        let read = self
            .blocks()
            .and_then(|blocks| blocks.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map(|_| bytes)
            .map_err(|error| unreadable(&error, &self.name))
    }

    /// Reads the file from its start, and passes its events to `each` in parts of whole chains.
    pub(super) fn each_part<T: Event>(
        &mut self,
        options: &Options,
        mut each: impl FnMut(&Events<T>) -> Result<(), Failure>,
    ) -> Result<Remarks, Failure> {
        let (name, mut outcome) = (self.name.clone(), Ok(()));
        let mut blocks = self.blocks().map_err(|error| unreadable(&error, &name))?;
        let read = T::read_parts(&mut blocks, options, &mut |part| {
            outcome = each(&part);
            outcome.is_ok()
        });
        outcome?;
        read.map_err(|faults| refusal(&faults, &name))
    }

    fn blocks(&mut self) -> io::Result<Blocks<'_>> {
        self.source.rewind()?;
        Ok(Blocks {
            input: self,
            next: 0,
            block: Cursor::default(),
        })
    }
}

fn unreadable(error: &io::Error, name: &str) -> Failure {
    let fix = "check the path and its permissions, and split a file of more than 2 GiB";
    Failure::new(&usage::FILE_REFUSED, error.to_string(), name).with_fix(vec![fix.to_owned()])
}

/// One pass over the input. It verifies each block against its checksum before it returns any byte of that block.
struct Blocks<'a> {
    input: &'a mut Input,
    next: usize,
    block: Cursor<Vec<u8>>,
}

impl Read for Blocks<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 {
            let (source, checksums) = (&mut self.input.source, &mut self.input.checksums);
            let mut block = Vec::new();
            source.take(BLOCK_BYTES).read_to_end(&mut block)?;
            let checksum = net::checksum::crc(&block);
            checksums.extend((self.next == checksums.len()).then_some(checksum));
            let has_grown = !block.is_empty() && self.next as u64 * BLOCK_BYTES >= FILE_BYTES_MAX;
            if checksums[self.next] != checksum || has_grown {
                return Err(io::Error::other(
                    "the file has changed while it was being read",
                ));
            }
            (self.next, self.block) = (self.next + 1, Cursor::new(block));
        }
        self.block.read(out)
    }
}

#[test]
fn a_file_that_changes_between_two_readings_gives_no_row() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "id,ledger,code\n1,1,1\n").expect("room");
    let Ok(mut input) = Input::open(file.path()) else {
        panic!("it can be opened");
    };
    let mut rows = || {
        let mut rows = 0;
        let read = input.each_part::<engine::Account>(&Options::default(), |part| {
            rows += part.all.len();
            Ok(())
        });
        (read.is_ok(), rows)
    };
    assert_eq!([rows(), rows()], [(true, 1); 2]);
    std::fs::write(&file, "id,ledger,code\n2,1,1\n").expect("room");
    assert_eq!(rows(), (false, 0));
}
