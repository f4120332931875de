//! A compile-time check that this crate exports every C function named in the ledger's table of
//! operations.

macro_rules! check {
    ({}) => {};
    ({$rust:ident, $call:ident}) => {
        const _: () = {
            _ = crate::$call;
        };
    };
}

macro_rules! check_all {
    ($($access:ident {$(
        $(#[$doc:meta])* $number:literal $NAME:ident $Variant:ident $body:tt => $reply:tt $calls:tt;
    )*})*) => {
        $($(check!($calls);)*)*
    };
}

ledger::operations!(check_all);
