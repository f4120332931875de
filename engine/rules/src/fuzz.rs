//! Checks that no input causes a panic when it is decoded or evaluated as rules. A property test and a
//! fuzz target share this check.

use machine::caller::Caller;

use crate::facts::Facts;
use crate::judge::{Judge, Memo};
use crate::policy::Policy;
use crate::trail::Record;
use crate::version::Version;

/// Decodes the bytes as a signed version of the rules, as audit records and as a policy. Returns true
/// if they are a policy.
#[must_use]
pub fn check(bytes: &[u8]) -> bool {
    if let Some(version) = Version::decode(bytes) {
        assert_eq!(version.encode(), bytes);
        let _ = version.follows(None);
    }
    let mut records = bytes;
    while let Some(record) = Record::take(&mut records) {
        let _ = record.entry();
    }
    let Some(policy) = Policy::decode(bytes) else {
        return false;
    };
    let mut marks = Vec::new();
    policy.add_marks(&mut marks);
    for total in policy.rules.iter().filter_map(|rule| rule.total) {
        assert!(total.sum.calendar.period(1 << 62).contains(1 << 62));
    }
    let judge = Judge::new(policy, &marks);
    for (ledger, foreign_debit) in (1..8).flat_map(|ledger| [(ledger, None), (ledger, Some(1))]) {
        let facts = Facts {
            ledger,
            foreign_debit,
            ..Facts::default()
        };
        let _ = judge.transfer(&mut Memo::default(), &Caller::LOCAL, &facts, |_| 0);
    }
    true
}
