//! Tests two-phase commit against real ledgers. The simulator combines it with faults.

mod bank;
mod guessing;
mod maps;
mod model;
mod nonsense;
mod old_reservations;
mod order;
mod peering;
mod reconciling;
mod remote_payments;
mod restored_bank;
mod retries;
mod sequences;
mod shortcuts;
mod world;

use ledger::mutants as books;
use transaction::mutants as carriers;
