//! Example files of rules for four jurisdictions. They are not legal advice.

/// An example with reports of cash deposits and structured deposits, rolling limits, the travel rule and blocked funds.
pub const UNITED_STATES: &str = include_str!("../files/united-states.toml");
/// An example with required payer data, a sanctions list, payments held for review, and limits on which fields may
/// leave the region.
pub const EUROPEAN_UNION: &str = include_str!("../files/european-union.toml");
/// An example with data residency, a yearly limit on remittances, frozen accounts, and copies at three sites.
pub const INDIA: &str = include_str!("../files/india.toml");
/// An example with a yearly limit on purchases of foreign currency, and an exception to that limit.
pub const CHINA: &str = include_str!("../files/china.toml");
