//! Reports a panic in the same format as every other error.

use std::any::Any;
use std::panic::{self, Location};

use crate::catalogue::internal;
use crate::failure::Failure;

/// Installs a hook that reports the panics of all threads on standard error. `main` calls it once.
pub(crate) fn install() {
    panic::set_hook(Box::new(|info| {
        admin::events::say_last(&describe(info.payload(), info.location()).to_string());
    }));
}

fn describe(payload: &dyn Any, location: Option<&Location<'_>>) -> Failure {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    let position = location.map_or("at an unknown place".to_owned(), ToString::to_string);
    let version = env!("CARGO_PKG_VERSION");
    Failure::new(
        &internal::INVARIANT_BROKEN,
        text.unwrap_or("without a message"),
        format!("{position}, version {version}"),
    )
}

#[test]
fn a_panic_is_told_with_its_message_and_its_place() {
    let text = describe(&"the log is behind itself", Some(Location::caller())).to_string();
    assert!(text.starts_with("error[E5002]"), "{text}");
    assert!(
        text.contains("cause     the log is behind itself") && text.contains("panics.rs:"),
        "{text}"
    );
    assert!(
        describe(&"x".to_owned(), None)
            .to_string()
            .contains("cause     x")
    );
    assert!(describe(&7, None).to_string().contains("without a message"));
}
