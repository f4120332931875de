//! The check that the fuzz target and the property tests share.

use engine::changes::Position;

use crate::paging::Page;
use crate::routes::{Form, ROUTES};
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
            && let Ok(records) = decode::list(record, 4, bytes)
        {
            let mut json = Vec::new();
            encode::list(&mut json, record, &records);
            assert_eq!(decode::list(record, 4, &json).ok(), Some(records));
        }
    }
    if let Some(trace) = engine::monitor::front_ends::trace_id(&text) {
        assert_eq!(format!("{trace:032x}"), text[3..35]);
    }
    if let Ok(position) = text.parse::<Position>() {
        assert_eq!(position.to_string().parse(), Ok(position));
    }
}
