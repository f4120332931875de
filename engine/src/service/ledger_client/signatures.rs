//! A compile-time check that `LedgerClient` has every method named in the ledger's table of
//! operations, with the right types.

use ledger::operations::records::*;

use crate::service::ledger_client::{LedgerClient, LedgerClientError, Pending};

type Call<T, R> = fn(&LedgerClient, &T) -> Result<Pending<R>, LedgerClientError>;

macro_rules! check {
    ($body:tt $reply:tt {}) => {};
    ([U128; $max:ident] ($result:ident) {$call:ident, $c:ident}) => {
        const _: Call<[u128], $result> = LedgerClient::$call;
    };
    ([$event:ident; $max:ident] ($result:ident) {$call:ident, $c:ident}) => {
        const _: Call<[$event], $result> = LedgerClient::$call;
    };
    (($filter:ident) ($result:ident) {$call:ident, $c:ident}) => {
        const _: Call<$filter, $result> = LedgerClient::$call;
    };
}

macro_rules! check_all {
    ($($access:ident {$(
        $(#[$doc:meta])* $number:literal $NAME:ident $Variant:ident $body:tt => $reply:tt $calls:tt;
    )*})*) => {
        $($(check!($body $reply $calls);)*)*
    };
}

ledger::operations!(check_all);
