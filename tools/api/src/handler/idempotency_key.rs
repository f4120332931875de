//! Honours the header `Idempotency-Key` as the id of a transaction, and refuses it on every other write.
//!
//! A sender that sets the header relies on it to prevent a second booking, so ignoring it could cost money.

use hyper::http::request::Parts;
use tables::{notation, numbers};

use crate::decode::Parameters;
use crate::problem::{MALFORMED, Problem};
use crate::resources::Resource;
use crate::routes::{Form, Route};

/// Stores the value of `Idempotency-Key` in the id parameter, which other routes fill from their path.
pub(super) fn take(request: &Parts, route: &Route, into: &mut Parameters) -> Result<(), Problem> {
    let mut keys = (request.headers.iter()).filter(|(name, _)| name.as_str() == "idempotency-key");
    let Some((_, key)) = keys.next().filter(|_| route.writes()) else {
        return Ok(());
    };
    if !matches!(route.form, Form::Resource(Resource::CreateTransaction)) {
        return Err(MALFORMED.because(
            "only  POST /v1/transactions  takes the header Idempotency-Key; remove it, because the ids in this \
             request already make it safe to repeat",
        ));
    }
    // The draft standard requires quotes around the key, but most senders omit them.
    let key = str::from_utf8(key.as_bytes()).unwrap_or_default().trim();
    let unquoted = key
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let key = unquoted.unwrap_or(key);
    let text = numbers::plain(key).map_or_else(|| format!("@{key}"), |_| key.to_owned());
    let id = numbers::plain(&text).filter(|id| ![0, u128::MAX].contains(id));
    let id = id.filter(|_| keys.next().is_none()).ok_or_else(|| {
        MALFORMED.because("give the header Idempotency-Key once, with an id or a text in UTF-8")
    })?;
    into.options.id.set(id);
    into.name = notation::name_in(&text).map(str::to_owned);
    Ok(())
}
