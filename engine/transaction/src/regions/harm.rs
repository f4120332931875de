//! The changes to the map of regions that a running node refuses, because they would strand money or
//! accounts.

use crate::mutants::{Mutant, is_planted};
use crate::regions::{Region, Regions};

/// The reason why a new map cannot replace the one in force.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Harm {
    /// The new map lacks the node's own cluster, or gives it another name or role.
    #[error("it no longer has this node's cluster {0} under the same name and role")]
    OwnCluster(u64),
    /// A region that stays in the map loses one of its ledgers, or a ledger is assigned to a different
    /// region.
    #[error("it takes ledger {0} away from region {1}, but accounts cannot move")]
    LedgerMoves(u32, String),
    /// A region has a new cluster number, and its `succeeds` does not list the old one.
    #[error(
        "it gives region {0} another cluster than {1}, and neither `succeeds` nor `lost` names that number"
    )]
    ClusterChanges(String, u64),
    /// The new map changes a cluster's number of groups.
    #[error(
        "it changes the groups of region {0} from {1}, which would send payments to the wrong group"
    )]
    GroupsChange(String, u64),
    /// The new map lacks a decision cluster for which open payments wait.
    #[error("it drops the decision cluster {0} while payments wait for it")]
    DeciderDropped(String),
}

impl Harm {
    /// Returns advice on how to correct the new map.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::OwnCluster(_) => "give the node the map of its own bank",
            Self::LedgerMoves(..) => {
                "leave the ledger where it is, and give the other region new ledgers"
            }
            Self::ClusterChanges(..) => {
                "correct the number, or add the old one to `succeeds` after a restore"
            }
            Self::GroupsChange(..) => {
                "give `groups` the number with which the cluster was formatted"
            }
            Self::DeciderDropped(_) => {
                "first take it out of every region's `deciders`, or add it to `lost` if it is gone permanently"
            }
        }
    }
}

impl Regions {
    /// Checks whether a node of the cluster `own` may replace this map by a new one. `is_awaited` says
    /// whether open payments wait for the decision of a cluster.
    ///
    /// # Errors
    /// Returns the first change that would do harm.
    pub fn check_change(
        &self,
        new: &Self,
        own: u64,
        is_awaited: impl Fn(u32) -> bool,
    ) -> Result<(), Harm> {
        let role = |map: &Self| {
            let region = map.all.iter().find(|region| region.cluster == own)?;
            Some((region.name.clone(), region.decides))
        };
        if role(self) != role(new) {
            return Err(Harm::OwnCluster(own));
        }
        for old in &self.all {
            let (name, cluster) = (|| old.name.clone(), old.cluster as u32);
            let (heir, is_lost) = (new.answering_for(cluster), new.has_lost(cluster));
            let is_renumbered = match heir {
                Some(heir) => heir.cluster as u32 == cluster && heir.cluster != old.cluster,
                None => !is_lost && new.named(&old.name).is_some(),
            };
            if is_renumbered {
                return Err(Harm::ClusterChanges(name(), old.cluster));
            }
            if heir.is_some_and(|heir| heir.groups != old.groups) {
                return Err(Harm::GroupsChange(name(), old.groups));
            }
            if let Some(ledger) = new.first_moved(old, heir).filter(|_| !is_lost)
                && !is_planted(Mutant::LedgerMayMove)
            {
                return Err(Harm::LedgerMoves(ledger, name()));
            }
            let is_dropped = old.decides && !is_lost && !heir.is_some_and(|heir| heir.decides);
            if is_dropped && is_awaited(cluster) {
                return Err(Harm::DeciderDropped(name()));
            }
        }
        Ok(())
    }

    /// Returns the first ledger that this map has moved away from `old`, a region of the previous map.
    ///
    /// A ledger has moved unless this map assigns it to the same cluster or to that cluster's successor. If this map
    /// has neither cluster, every ledger of `old` that it assigns to any region counts as moved.
    fn first_moved(&self, old: &Region, heir: Option<&Region>) -> Option<u32> {
        let owner = |ledger| self.keeper_of(ledger).map(|index| self.all[index].cluster);
        // A ledger's region changes only where a range begins or ends.
        let edges = (self.kept.iter()).flat_map(|&(from, to, _)| [from, to.saturating_add(1)]);
        old.ledgers.iter().find_map(|&(first, last)| {
            let inner = edges.clone().filter(|edge| (first..=last).contains(edge));
            let mut ledgers = std::iter::once(first).chain(inner);
            ledgers.find(|ledger| owner(*ledger) != heir.map(|heir| heir.cluster))
        })
    }
}

#[test]
fn only_changes_that_strand_money_or_accounts_are_refused() {
    const DE: &str =
        "[[region]]\nname = 'de'\ncluster = 49\nledgers = ['10..19']\npeering = ['de:1']\n";
    const US: &str =
        "[[region]]\nname = 'us'\ncluster = 1\nledgers = ['20..29']\npeering = ['us:1']\n";
    const JP: &str =
        "[[region]]\nname = 'jp'\ncluster = 81\nledgers = ['30..39']\npeering = ['jp:1']\n";
    const NORTH: &str =
        "[[region]]\nname = 'north'\ncluster = 9\ndecides = true\npeering = ['n:1']\n";
    let map = |text: &str| Regions::parse(text.as_bytes()).expect("a map");
    let all = [DE, US, NORTH].concat();
    let check = |new: String| map(&all).check_change(&map(&new), 49, |cluster| cluster == 9);
    let moves = |ledger| Err(Harm::LedgerMoves(ledger, "us".to_owned()));
    for harmless in [
        [DE, US, NORTH, JP].concat(),
        [NORTH, DE].concat(),
        ["lost = [9]\n", DE, US].concat(),
        all.replace("us:1", "us:2"),
        all.replace("'20..29'", "'20..24', '25..40'"),
        all.replace("cluster = 1\n", "cluster = 2\nsucceeds = 1\n"),
    ] {
        assert_eq!(check(harmless.clone()), Ok(()), "{harmless}");
    }
    assert_eq!(check(all.replace("20..29", "20..27")), moves(28));
    assert_eq!(check(all.replace("'20..29'", "20, '22..29'")), moves(21));
    assert_eq!(
        check([DE, NORTH, &JP.replace("30..", "25..")].concat()),
        moves(25)
    );
    assert_eq!(check([US, NORTH].concat()), Err(Harm::OwnCluster(49)));
    for number in ["2", "4294967297"] {
        let renumbered = all.replace("cluster = 1\n", &format!("cluster = {number}\n"));
        assert_eq!(
            check(renumbered),
            Err(Harm::ClusterChanges("us".to_owned(), 1))
        );
    }
    let regrouped = all.replace("cluster = 1\n", "cluster = 1\ngroups = 2\n");
    assert_eq!(
        check(regrouped),
        Err(Harm::GroupsChange("us".to_owned(), 1))
    );
    assert_eq!(
        check([DE, US].concat()),
        Err(Harm::DeciderDropped("north".to_owned()))
    );
    assert_eq!(
        map(&all).check_change(&map(&[DE, US].concat()), 49, |_| false),
        Ok(())
    );
}
