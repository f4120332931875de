//! Turns the subjects of identity providers, such as `auth0|17` or a mail address, into the names of holders.
//!
//! A holder is the user or service that a token or certificate identifies. Its name is short and uses a small alphabet,
//! because each log entry and each certificate carries the name. A subject that is already a valid name stays as it is.
//! Any other subject gets a *derived name*: its beginning, two hyphens, and 96 bits of its hash.
//!
//! - Two subjects never get the same name. So a subject that looks like a derived name gets a derived name too.

use engine::Holder;

const START_CHARACTERS: usize = 14;
const SEPARATOR: &str = "--";
const HASH_DIGITS: usize = 24;

/// Returns the holder with this role for a token's subject, or `None` if the subject is empty or the role unknown.
#[must_use]
pub fn holder(role: &str, subject: &str) -> Option<Holder> {
    let named = |name: &str| {
        let holder = format!("{role}/{name}").parse::<Holder>().ok();
        holder.filter(|holder| !holder.listens())
    };
    match named(subject) {
        Some(holder) if !looks_derived(subject) => Some(holder),
        _ if subject.trim().is_empty() => None,
        _ => named(&derived(subject)),
    }
}

/// Returns the holder for a name in a file, which may be a holder's name or a token's subject. Any character other than
/// visible ASCII counts as a mistake.
#[must_use]
pub fn written(role: &str, name: &str) -> Option<Holder> {
    match format!("{role}/{name}").parse::<Holder>() {
        Ok(holder) => Some(holder).filter(|holder| !holder.listens()),
        Err(_) if !name.bytes().all(|byte| byte.is_ascii_graphic()) => None,
        Err(_) => holder(role, name),
    }
}

fn derived(subject: &str) -> String {
    let harmless = |one: char| match one {
        '.' | '-' => one,
        _ if one.is_ascii_alphanumeric() => one,
        _ => '_',
    };
    let start = String::from_iter(subject.chars().take(START_CHARACTERS).map(harmless));
    let hash = blake3::hash(subject.as_bytes()).to_hex();
    format!("{start}{SEPARATOR}{}", &hash.as_str()[..HASH_DIGITS])
}

fn looks_derived(subject: &str) -> bool {
    subject.rsplit_once(SEPARATOR).is_some_and(|(_, hash)| {
        hash.len() == HASH_DIGITS && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

#[cfg(test)]
proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn every_subject_has_a_holder_that_no_other_subject_has(subject in "[!-~]{1,60}|[a-z-]{1,60}|é.{0,300}") {
        let own = holder("client", &subject).expect("it is not empty");
        let text = own.to_string();
        let name = text.strip_prefix("client/").expect("it has the role");
        assert_eq!(written("client", name), Some(own));
        assert_eq!(holder("client", name) == Some(own), name == subject);
        assert_ne!(holder("client", &format!("{subject}@")), Some(own));
        assert_eq!(holder("node", &subject), None);
    }
}
