//! Checks of the parsers that must hold for any input, shared by property tests and the fuzz
//! target.

use crate::access::Access;
use crate::settings_file;

/// Parses the bytes as an HTTP request and as a settings file, and panics if an invariant fails.
pub fn check(bytes: &[u8]) {
    // The token is the hash of the input, so the input cannot contain the token.
    let access = Access::new(Some(&blake3::hash(bytes).to_hex()), Vec::new());
    if let Ok(Some(request)) = access.admit(bytes) {
        assert!(
            matches!(request.path, "/live" | "/ready"),
            "{request:?} without the token"
        );
    }
    if let Ok(Some(_)) = Access::default().admit(bytes) {
        let line = bytes.trim_ascii_start();
        assert!(line.starts_with(b"GET ") || line.starts_with(b"HEAD "));
    }
    let text = String::from_utf8_lossy(bytes);
    let lines = 1..=text.split('\n').count();
    match settings_file::parse(&text) {
        Ok(entries) => assert!(entries.iter().all(|entry| lines.contains(&entry.line))),
        Err((line, _)) => assert!(lines.contains(&line)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::RngSeed;

    const SAMPLES: &[&str] = &[
        "GET /ready?from=1 HTTP/1.1\r\nHost: [::1]:80\r\nAuthorization: Basic bWU6c2VjcmV0\r\n\r\n",
        "location = \"Zürich\"\ncpus = [0x1, 2]\nnodes = { 1 = 'a:1' }\n[log]\nmax = 1_000.5\nlevel = true\n",
    ];

    proptest! {
        #![proptest_config(ProptestConfig { cases: 3_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn changed_requests_and_files_are_read_or_refused(
            sample in select(SAMPLES),
            changes in prop::collection::vec(any::<(Index, u8)>(), 0..4),
        ) {
            let mut bytes = sample.as_bytes().to_vec();
            for (at, byte) in changes {
                *at.get_mut(&mut bytes) = byte;
            }
            super::check(&bytes);
        }
    }
}
