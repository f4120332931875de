//! Tells the shard at which sites the rules allow the group's data. Both the version in force and
//! the one that awaits activation must permit a site, so that no version comes into force with data
//! at a site that it forbids.

use std::net::IpAddr;

use raft::residency::Residency;

use crate::ledger::Ledger;
use crate::tables::active_rules::Edition;

impl Residency for Ledger {
    fn permits_node(&self, site: &str, address: Option<IpAddr>, has_keys: bool) -> bool {
        // Rules that name another cluster are ignored. Otherwise a region that was restored at
        // other sites could never commit the version that permits those sites.
        let all = self.books.rules.editions().map(Edition::policy);
        let mut own = all.filter(|policy| self.cluster.is_none_or(|own| own == policy.cluster));
        own.all(|one| {
            one.residency.permits_node(site, address) && (has_keys || !one.residency.is_encrypted)
        })
    }

    fn permits_store(&self, address: &str) -> bool {
        let mut all = self.books.rules.editions();
        all.all(|edition| edition.policy().residency.permits_store(address))
    }

    fn demands_keys(&self) -> bool {
        let mut all = self.books.rules.editions();
        all.any(|edition| edition.policy().residency.is_encrypted)
    }

    fn sites_max(&self) -> u8 {
        self.books.rules.sites_max()
    }
}
