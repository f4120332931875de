//! The check that the fuzz target and the property tests share.

use engine::changes::Position;

use crate::paging::Page;
use crate::routes::{Form, ROUTES};
use crate::tokens::file::{self, TokenFile};
use crate::{decode, encode};

/// Gives the bytes to every parser of requests.
///
/// # Panics
/// Panics if an accepted input parses to a different value after it has been encoded again.
pub fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for route in ROUTES {
        if let (Ok(mut parsed), Form::Query(filter, _)) =
            (decode::parameters(route, "1", &text), &route.form)
        {
            drop(Page::begin(
                filter,
                &mut parsed.record,
                parsed.after.as_deref(),
                2,
            ));
        }
        drop(
            route
                .matches(&text)
                .map(|value| decode::parameters(route, value, "")),
        );
        if let Form::Write(record, _) | Form::Lookup(record, _) = route.form
            && let Ok(mut parsed) = decode::list(record, 4, bytes)
        {
            drop(crate::extras::details(record, &mut parsed));
            let records = parsed.records;
            let mut json = Vec::new();
            encode::list(&mut json, record, &records);
            assert_eq!(
                decode::list(record, 4, &json)
                    .ok()
                    .map(|again| again.records),
                Some(records)
            );
        }
    }
    check_tokens(&text);
    drop(crate::transactions::parse(bytes));
    drop(tables::attachment::Attachment::decode(bytes).encode());
    if let Ok(cursor) = text.parse::<crate::books::StatementCursor>() {
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
    }
    if let Some(trace) = engine::monitor::front_ends::trace_id(&text) {
        assert_eq!(format!("{trace:032x}"), text[3..35]);
    }
    if let Ok(position) = text.parse::<Position>() {
        assert_eq!(position.to_string().parse(), Ok(position));
    }
}

#[test]
fn a_key_that_is_not_for_signatures_is_not_used() {
    let file = TokenFile::parse("provider = { issuer = 'a', audience = 'b', keys = 'c' }");
    let provider = file
        .ok()
        .and_then(|file| file.provider)
        .expect("it is valid");
    let is_used = |purpose: &str| {
        let key =
            r#""kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo""#;
        let set = format!(r#"{{"keys": [{{{key}, {purpose}}}]}}"#);
        provider.parse_keys(set.as_bytes()).is_ok()
    };
    assert!(is_used(r#""key_ops": ["verify"]"#));
    assert!(!is_used(r#""key_ops": ["encrypt", "wrapKey"]"#) && !is_used(r#""use": "enc""#));
}

/// Reads the text as a file of tokens, as a provider's keys, and as a token, which must not be accepted.
pub(crate) fn check_tokens(text: &str) {
    const KEYS: &str = r#"{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
    drop((
        TokenFile::parse(text),
        file::revoke(&mut text.to_owned(), "client/shop"),
    ));
    let file = TokenFile::parse("provider = { issuer = 'a', audience = 'b', keys = 'c' }");
    let provider = file
        .ok()
        .and_then(|file| file.provider)
        .expect("it is valid");
    for keys in [text, KEYS]
        .iter()
        .flat_map(|keys| provider.parse_keys(keys.as_bytes()))
    {
        assert!(!matches!(keys.verify(text), Ok(Some(_))));
    }
}
