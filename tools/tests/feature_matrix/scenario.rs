//! The life of one bank, from an upgrade to the loss of its region, while its customers pay.

use super::customers::{Api, Customers};
use super::disasters::{lose_a_site, lose_the_region};
use super::procedures::{self, Procedure, UPGRADE};
use super::{Bank, Buckets, last_release};

#[rustfmt::skip]
const LIFE: &[Procedure] = &[
    Procedure { name: "other numbers of cores",  run: procedures::change_cores },
    Procedure { name: "a split",                 run: procedures::split },
    Procedure { name: "six nodes",               run: procedures::grow },
    Procedure { name: "a rotation of keys",      run: procedures::rotate_keys },
    Procedure { name: "new certificates",        run: procedures::renew_certificates },
    Procedure { name: "a move to another store", run: procedures::move_to_another_store },
    Procedure { name: "the loss of a site",      run: lose_a_site },
    Procedure { name: "the loss of the region",  run: lose_the_region },
];

/// `.ci/scenario` builds the last release, starts an S3 server, and runs this test with both.
#[test]
#[ignore = "slow"]
fn a_bank_is_upgraded_grows_and_outlives_its_region() {
    let mut bank = Bank::found(last_release(), 70);
    bank.later_buckets = Buckets::All;
    bank.memory.customers = Some(Customers::open(&bank.deployment, 70));
    let upgrade = bank.deployment.older.is_some().then_some(&UPGRADE);
    for procedure in upgrade.into_iter().chain(LIFE) {
        undergo_while_paying(&mut bank, procedure);
    }
}

fn undergo_while_paying(bank: &mut Bank, procedure: &Procedure) {
    let mut customers = bank.memory.customers.take().expect("they have accounts");
    let api = Api::of(&bank.deployment);
    customers.pay_during(api, || bank.step(procedure.name, procedure.run));
    customers.settle(&bank.deployment, bank.memory.restored_to.take());
    customers.compare(&bank.deployment);
    bank.model.accounts.extend(&customers.model.accounts);
    let count = customers.model.transfers.len();
    eprintln!("  the customers have booked {count} transfers");
    bank.memory.customers = Some(customers);
    bank.check_everything();
}
