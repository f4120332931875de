//! Tests the ledger that applications start in their own tests.

use std::error::Error;
use std::time::Duration;

use engine::{Account, TestLedger, Transfer, TransferFlags};

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn its_clock_expires_all_due_holds_until_it_is_reset_and_moves_no_other_clock()
-> Result<(), Box<dyn Error>> {
    let (mut ledger, other) = (TestLedger::start()?, TestLedger::start()?);
    let client = ledger.server().client()?;
    client
        .create_accounts(&[1, 2].map(|id| Account::new(id, 1, 1)))?
        .wait()?;
    let hold = |id| Transfer {
        flags: TransferFlags::PENDING.0.into(),
        timeout: (7 * 86_400).into(),
        ..Transfer::new(id, 1, 1).between(1, 2).with_amount(1)
    };
    // Create more holds (pending transfers) than a single log entry can expire.
    for holds in Vec::from_iter((1..=60_000).map(hold)).chunks(8_000) {
        client.create_transfers(holds)?.wait()?;
    }
    for (days, held) in [(6, 60_000), (30, 0)] {
        ledger.advance(days * DAY)?;
        assert_eq!(
            client.lookup_accounts(&[1])?.wait()?[0]
                .debits_pending
                .get(),
            held
        );
    }
    let made = client.lookup_transfers(&[1])?.wait()?[0];
    let details = client
        .transfer_details(&[made])
        .wait()?
        .remove(0)
        .expect("it exists");
    assert_eq!(
        Duration::from_nanos(details.ended_at - made.timestamp.get()).as_secs() / 3_600,
        7 * 24
    );
    assert!(ledger.advance(Duration::MAX).is_err());
    assert!(ledger.now() > other.now() + 6 * DAY);

    ledger.reset()?;
    assert!(
        ledger
            .server()
            .client()?
            .lookup_accounts(&[1])?
            .wait()?
            .is_empty()
    );
    assert!(ledger.now() < other.now() + DAY);
    Ok(())
}
