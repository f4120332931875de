//! Tests that a directly connected ledger client writes the reason for a refused chain to the
//! application's log.

use std::sync::Mutex;

use engine::{Io, LedgerClient};
use ledger::status::CreateTransferStatus;
use ledger::transfer::TransferFlags;

use crate::gateway::Bank;
use crate::gateway::caller::transfer;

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
        if line.starts_with("a chain over several groups") && line.contains("no flag but linked") {
            self.0.lock().expect("no panic").push(line);
        }
    }

    fn flush(&self) {}
}

#[test]
fn a_chain_with_a_flag_that_cannot_cross_is_explained_once() {
    log::set_logger(&LOG).expect("no other test has one");
    log::set_max_level(log::LevelFilter::Warn);
    let bank = Bank::open(Io::Threads, 1, 1, 2);
    let client = LedgerClient::connect(bank.cluster(), &bank.addresses()).expect("it answers");
    let mut chain = [transfer(1, 1, 1, 2), transfer(2, 2, 3, 4)];
    chain[0].flags = (TransferFlags::LINKED | TransferFlags::PENDING).0.into();
    for _ in 0..3 {
        let told = client.create_transfers(&chain).expect("room").wait();
        let status = told.expect("an answer")[0].transfer_status();
        assert_eq!(
            status,
            Some(CreateTransferStatus::FlagsAreMutuallyExclusive)
        );
    }
    assert_eq!(LOG.0.lock().expect("no panic").len(), 1);
}
