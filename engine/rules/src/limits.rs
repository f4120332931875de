//! The limits of a file of rules.

/// The maximum size of a file in bytes.
pub const TEXT_BYTES_MAX: usize = 256 << 10;
/// The maximum size of a compiled policy in bytes. Together with the file, it fits into one request.
pub(crate) const POLICY_BYTES_MAX: usize = 640 << 10;

/// The maximum number of rules in a file.
pub const RULES_MAX: usize = 512;
/// The maximum number of rules that apply to one ledger. Each of them takes one bit of a 64-bit mask.
pub const LEDGER_RULES_MAX: usize = u64::BITS as usize;
/// The maximum number of rules for one ledger that have a total (a limit on a customer's sum).
pub const LEDGER_TOTALS_MAX: usize = 4;
/// The maximum number of distinct marks (labels on accounts or owners) over all versions of a region's
/// rules.
pub const MARKS_MAX: usize = u32::BITS as usize;
/// The maximum length in bytes of the name of a rule, a mark, an approver, a client or a site.
pub const NAME_BYTES_MAX: usize = 64;
/// The highest limit that a rule may set on a customer's sum. A stored sum has 96 bits.
pub const TOTAL_MAX: u128 = (1 << 96) - 2;
/// The number of steps into which the window of a rolling sum is divided.
pub const ROLLING_STEPS: u32 = 30;
/// The shortest and the longest rolling sum in seconds, which are five minutes and ten years.
pub(crate) const ROLLING_SECONDS: std::ops::RangeInclusive<u32> = 300..=3_653 * 86_400;

/// The number of approvers who must sign a version of the rules.
pub const SIGNATURES_NEEDED: usize = 2;
/// The minimum number of approvers. It includes one spare approver, because the rules could never be changed again if
/// too many keys were lost.
pub(crate) const APPROVERS_MIN: usize = SIGNATURES_NEEDED + 1;
/// The maximum number of approvers, and of signatures on a version of the rules.
pub const APPROVERS_MAX: usize = 32;
