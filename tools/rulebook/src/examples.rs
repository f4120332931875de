//! Example files of rules for four jurisdictions. They are not legal advice.

/// Reports of cash and of structured deposits, rolling limits, the travel rule and blocked funds.
pub const UNITED_STATES: &str = include_str!("../files/united-states.toml");
/// Data of the payer, a list of sanctions, payments that are held for review, and the fields that may
/// leave the region.
pub const EUROPEAN_UNION: &str = include_str!("../files/european-union.toml");
/// Residency, yearly remittances, frozen accounts and copies at three sites.
pub const INDIA: &str = include_str!("../files/india.toml");
/// Yearly purchases of foreign currency, with an exception.
pub const CHINA: &str = include_str!("../files/china.toml");
