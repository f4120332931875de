//! Checks the regions against each other: names, clusters, ports and ledgers must be unique.

use crate::regions::fault::{Fault, MapError};
use crate::regions::read::{Draft, SETTLEMENT, SUCCEEDS, Source};
use crate::regions::{Recovery, Region, Regions};

impl Source<'_> {
    pub(super) fn finish(&self, timeout_ns: u64, drafts: &[Draft]) -> Result<Regions, MapError> {
        let mut all: Vec<Region> = Vec::with_capacity(drafts.len());
        for (index, draft) in drafts.iter().enumerate() {
            let region = self.complete(index, draft)?;
            self.compare(draft, &region, &all)?;
            all.push(region);
        }
        for draft in drafts {
            for (name, (_, at)) in &draft.accounts_of {
                if !all.iter().any(|region| region.name == *name) {
                    let name = name.clone();
                    return Err(self.fail(*at, Fault::UnknownRegion { name }));
                }
            }
        }
        let lines = drafts.iter().map(|draft| self.line(draft.at..draft.at));
        Ok(Regions::new(timeout_ns, all, lines.collect()))
    }

    /// Checks the regions' recovery settings against the complete map, and adds them to it.
    pub(super) fn add_recovery(
        &self,
        map: &mut Regions,
        drafts: Vec<Draft>,
    ) -> Result<(), MapError> {
        let wrong = |at, key, value, expected| {
            self.fail(
                at,
                Fault::WrongValue {
                    key,
                    value,
                    expected,
                },
            )
        };
        for (index, draft) in drafts.into_iter().enumerate() {
            let mut recovery = Recovery {
                suspense: draft.suspense,
                ..Recovery::default()
            };
            for (old, at) in draft.succeeds {
                let is_twice = recovery
                    .succeeds
                    .iter()
                    .any(|one| *one as u32 == old as u32);
                if is_twice || map.answering_for(old as u32).is_some() || map.has_lost(old as u32) {
                    return Err(wrong(at, "succeeds", old.to_string(), SUCCEEDS));
                }
                recovery.succeeds.push(old);
            }
            for (name, (accounts, at)) in draft.settlement {
                if map.named(&name).is_none() || name == map.all[index].name {
                    let value = format!("given for region {}", name.escape_debug());
                    return Err(wrong(at, "settlement", value, SETTLEMENT));
                }
                recovery.settlement.insert(name, accounts);
            }
            if recovery != Recovery::default() {
                map.recovery.insert(map.all[index].cluster, recovery);
            }
        }
        Ok(())
    }

    fn complete(&self, index: usize, draft: &Draft) -> Result<Region, MapError> {
        let called = draft.name.as_ref().map(|(name, _)| name.clone());
        let called = called.unwrap_or_else(|| (index + 1).to_string());
        let missing = |key| {
            let region = called.clone();
            self.fail(draft.at, Fault::Missing { region, key })
        };
        let (name, _) = draft.name.clone().ok_or_else(|| missing("name"))?;
        let (cluster, _) = draft.cluster.ok_or_else(|| missing("cluster"))?;
        if draft.peering.is_empty() {
            return Err(missing("peering"));
        }
        if draft.ledgers.is_empty() && !draft.decides {
            return Err(missing("ledgers"));
        }
        let keeps = [
            ("ledgers", !draft.ledgers.is_empty()),
            ("accounts_of", !draft.accounts_of.is_empty()),
            ("settlement", !draft.settlement.is_empty()),
            ("suspense", !draft.suspense.is_empty()),
        ];
        if let Some((key, _)) = keeps.into_iter().find(|(_, keeps)| *keeps && draft.decides) {
            let region = name;
            return Err(self.fail(draft.at, Fault::DecidesAndKeeps { region, key }));
        }
        let accounts_of = draft.accounts_of.iter();
        Ok(Region {
            name,
            cluster,
            groups: draft.groups.unwrap_or(1),
            ledgers: draft.ledgers.iter().map(|(ledgers, _)| *ledgers).collect(),
            peering: draft
                .peering
                .iter()
                .map(|(address, _)| address.clone())
                .collect(),
            accounts_of: accounts_of
                .map(|(name, (accounts, _))| (name.clone(), accounts.clone()))
                .collect(),
            decides: draft.decides,
        })
    }

    /// Checks that no earlier region has the same name, cluster, port or ledger.
    fn compare(&self, draft: &Draft, region: &Region, before: &[Region]) -> Result<(), MapError> {
        let twice = |key, value: String, other: &Region, at| {
            let other = other.name.clone();
            self.fail(at, Fault::Twice { key, value, other })
        };
        let at = |known: Option<usize>| known.unwrap_or(draft.at);
        let name_at = at(draft.name.as_ref().map(|(_, at)| *at));
        let cluster_at = at(draft.cluster.map(|(_, at)| at));
        for other in before {
            if other.name == region.name {
                return Err(twice("name", region.name.clone(), other, name_at));
            }
            if other.cluster as u32 == region.cluster as u32 {
                return Err(twice(
                    "cluster",
                    region.cluster.to_string(),
                    other,
                    cluster_at,
                ));
            }
        }
        for (index, (address, at)) in draft.peering.iter().enumerate() {
            let own = region.peering[..index].contains(address).then_some(region);
            let other = before.iter().find(|other| other.peering.contains(address));
            if let Some(other) = own.or(other) {
                return Err(twice("peering", address.to_string(), other, *at));
            }
        }
        for (index, &((from, to), at)) in draft.ledgers.iter().enumerate() {
            let overlaps = |&(first, last): &(u32, u32)| first <= to && from <= last;
            let own = region.ledgers[..index]
                .iter()
                .any(overlaps)
                .then_some(region);
            let other = before
                .iter()
                .find(|other| other.ledgers.iter().any(overlaps));
            if let Some(other) = own.or(other) {
                let (ledgers, other) = (format!("{from}..{to}"), other.name.clone());
                return Err(self.fail(at, Fault::Overlap { ledgers, other }));
            }
        }
        Ok(())
    }
}
