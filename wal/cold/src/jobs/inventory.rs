//! Lists all objects of a group in the store, whether or not the manifest references them.
//!
//! A listing may be slightly out of date. Callers should look up an absent object by name before
//! they report it as missing.

use super::JobError;
use crate::name;
use crate::store::Listed;
use crate::store_port::StorePort;

pub(crate) async fn inventory(store: StorePort, group: u64) -> Result<Vec<Listed>, JobError> {
    store.list_all(&name::all_of(group), "").await
}
