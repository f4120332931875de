//! Finds the groups that have any object in the store.

use super::JobError;
use crate::store_port::StorePort;

impl StorePort {
    /// Returns the groups that have any object in the store, in ascending order. Once it has found a group, the listing
    /// skips that group's remaining objects.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn groups(&self) -> Result<Vec<u64>, JobError> {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let (listed, _) = self.list("v1/", &after).await?;
            let mut groups = listed.iter().filter_map(|object| group_of(&object.name));
            let Some(group) = groups.find(|group| found.last() < Some(group)) else {
                return Ok(found);
            };
            // The character `0` sorts after the slash, so this name sorts after all object names of the group.
            after = format!("v1/{group:016x}0");
            found.push(group);
        }
    }
}

fn group_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("v1/")?.get(..16)?;
    u64::from_str_radix(digits, 16).ok()
}
