//! Tests that a directly connected ledger client writes the reason for a refused chain to the
//! application's log.

use std::sync::Mutex;

use engine::Io;
use ledger::status::CreateTransferStatus;
use ledger::transfer::TransferFlags;

use crate::gateway::Bank;
use crate::gateway::caller::{account, transfer};

static LOG: Lines = Lines(Mutex::new(Vec::new()));

/// A logger that keeps only the lines that this test expects, because all tests of the process
/// share it.
struct Lines(Mutex<Vec<String>>);

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let line = record.args().to_string();
        // Ignore the lines from the differential test's thread, which sends such chains too.
        let thread = std::thread::current();
        let is_ours = !thread
            .name()
            .is_some_and(|name| name.starts_with("differential"));
        if is_ours && line.contains("its last transfer must not be linked") {
            self.0.lock().expect("no panic").push(line);
        }
    }

    fn flush(&self) {}
}

#[test]
fn a_chain_over_groups_that_is_not_closed_is_explained_once() {
    log::set_logger(&LOG).expect("no other test has one");
    log::set_max_level(log::LevelFilter::Warn);
    let bank = Bank::open(Io::Threads, 1, 1, 2);
    let client = bank.connect();
    let mut chain = [transfer(1, 1, 1, 2), transfer(2, 2, 3, 4)];
    (chain.iter_mut()).for_each(|event| event.flags = TransferFlags::LINKED.0.into());
    let created = client.create_accounts(&[account(1, 1), account(2, 1)]);
    created.expect("room").wait().expect("an answer");
    for _ in 0..3 {
        let results = client.create_transfers(&chain).expect("room").wait();
        let status = results.expect("an answer")[1].transfer_status();
        assert_eq!(status, Some(CreateTransferStatus::LinkedEventChainOpen));
    }
    assert_eq!(LOG.0.lock().expect("no panic").len(), 1);
}
