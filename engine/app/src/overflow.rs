//! Finds out whether an application's arithmetic wraps on overflow, as it does by default in a release build.
//!
//! Stable Rust has no `cfg` for that. But `Add::add` follows the setting of the crate into which it is compiled, and a
//! function that is generic over the application is compiled into the application's crate.

use std::hint::black_box;
use std::marker::PhantomData;
use std::ops::Add;
use std::sync::{Arc, Mutex, PoisonError};
use std::{panic, thread};

pub(crate) const REFUSAL: &str = "the program was built without overflow checks, so an amount could wrap unnoticed; \
    add `overflow-checks = true` under `[profile.release]` in its Cargo.toml";

/// Returns true if an overflow would go unnoticed. In a program that aborts on a panic this returns false, because the
/// test overflow would end the program.
pub(crate) fn wraps<A>() -> bool {
    cfg!(panic = "unwind") && !thread::panicking() && !panics_quietly(overflow::<A>)
}

fn overflow<A>() {
    black_box((PhantomData::<A>, Add::add(black_box(u8::MAX), 1)));
}

/// Returns whether the code panics. The program's panic hook does not see that panic, because the hook might end the
/// process.
fn panics_quietly(code: fn()) -> bool {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let (own, hook) = (thread::current().id(), Arc::new(panic::take_hook()));
    let for_others = Arc::clone(&hook);
    panic::set_hook(Box::new(move |info| {
        if thread::current().id() != own {
            for_others(info);
        }
    }));
    let has_panicked = panic::catch_unwind(code).is_err();
    drop(panic::take_hook());
    if let Some(hook) = Arc::into_inner(hook) {
        panic::set_hook(hook);
    }
    has_panicked
}

#[test]
fn checked_arithmetic_is_told_from_wrapping_arithmetic() {
    assert!(!wraps::<()>());
    assert!(!panics_quietly(|| _ = black_box(u8::MAX).wrapping_add(1)));
}
