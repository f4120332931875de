//! The scales (numbers of decimal places) of a region's ledgers. The region reports them to the other regions.
//!
//! A payer gives an amount for another region as a decimal number. It must be converted to units with the scale that
//! the ledger has in that other region. If the payer's region has defined the same ledger, that scale must not be used.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::service::client::{Client, ClientError};
use ledger::detail_lookup::{DetailKey, DetailLookup};
use ledger::details::{LedgerDefinition, RemoteScales};
use ledger::instruction::operation::LOOKUP_DETAILS;
use ledger::pieces::Subject;
use machine::ids::GroupId;
use net::request::Status;
use serde::{Deserialize, Serialize};
use zerocopy::{FromBytes, IntoBytes};

use crate::service::region::Region;

/// The maximum number of ranges of ledgers in a report. The limit leaves room in the report for the nodes' own
/// sections.
const RUNS_MAX: usize = 2_000;

/// The number of ledger definitions that one request asks for.
const PAGE: usize = 64;

/// What a node knows about the scale that a ledger has in another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteScale {
    /// No other region has defined the ledger, so the local definition holds.
    None,
    /// The region that keeps the ledger has given it this scale.
    Defined(u8),
    /// Another region keeps the ledger, and has not reported whether it is defined there.
    Unknown,
}

/// The part of a region's report that lists its scales. The default value says nothing about any ledger.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Scales {
    /// The runs of consecutive ledgers with the same scale, in ascending order. Each has its first ledger, its last
    /// ledger and the scale.
    runs: Vec<(u32, u32, u8)>,
    /// The runs include every defined ledger below this number.
    complete_below: u64,
}

impl Scales {
    /// The value for a region whose release is too old to report scales.
    pub(super) const UNREPORTED: Self = Self {
        runs: Vec::new(),
        complete_below: u64::MAX,
    };

    fn of(ascending: impl Iterator<Item = (u32, u8)>) -> Self {
        let mut scales = Self::UNREPORTED;
        for (ledger, scale) in ascending {
            let is_full = scales.runs.len() == RUNS_MAX;
            match scales.runs.last_mut() {
                Some((_, last, known)) if (*last + 1, *known) == (ledger, scale) => *last = ledger,
                _ if is_full => {
                    scales.complete_below = ledger.into();
                    break;
                }
                _ => scales.runs.push((ledger, ledger, scale)),
            }
        }
        scales
    }

    /// Returns true if the reporting node has not read its ledger definitions yet.
    pub(super) const fn is_unread(&self) -> bool {
        self.complete_below == 0
    }

    fn find(&self, ledger: u32) -> RemoteScale {
        let next = self.runs.partition_point(|(_, last, _)| *last < ledger);
        match self.runs.get(next) {
            Some(&(first, _, scale)) if first <= ledger && scale <= LedgerDefinition::SCALE_MAX => {
                RemoteScale::Defined(scale)
            }
            _ if u64::from(ledger) < self.complete_below => RemoteScale::None,
            _ => RemoteScale::Unknown,
        }
    }
}

impl Region {
    /// Returns the scale that a ledger has in the region that keeps it, if that is a region other than the cluster
    /// `own`.
    #[must_use]
    pub fn remote_scale(&self, own: u64, ledger: u32) -> RemoteScale {
        let findings = self.findings();
        let keeper = findings.map.keeper_of(ledger);
        match keeper.map(|index| findings.map.all[index].cluster) {
            Some(cluster) if cluster != own => match findings.remote_scales.get(&cluster) {
                Some(scales) => scales.find(ledger),
                None => RemoteScale::Unknown,
            },
            _ => RemoteScale::None,
        }
    }

    /// Returns the source from which the ledgers of the cluster `own` learn the scales of other regions.
    pub(crate) fn remote_scales(&self, own: u64) -> RemoteScales {
        let region = self.clone();
        Arc::new(move |ledger| match region.remote_scale(own, ledger) {
            RemoteScale::Defined(scale) => Some(scale),
            RemoteScale::None | RemoteScale::Unknown => None,
        })
    }
}

/// Reads the local cluster's ledger definitions. Each node of a region has one such reader.
pub(crate) struct ScaleReader {
    region: Region,
    client: Client,
    /// The scale of each ledger that was read. Definitions keep their order, and none is ever deleted.
    defined: BTreeMap<u32, u8>,
}

impl ScaleReader {
    pub(crate) fn new(region: &Region, client: Client) -> Self {
        Self {
            region: region.clone(),
            client,
            defined: BTreeMap::new(),
        }
    }

    /// Reads the new definitions, and puts the scales of the region's own ledgers into its report. If the cluster does
    /// not answer, the report stays as it is.
    pub(crate) fn round(&mut self) -> Option<()> {
        // After a change of the map, read all definitions again. If another region used to keep a ledger, the earlier
        // read returned that region's scale.
        if self.region.refresh() {
            self.defined.clear();
        }
        while self.read_page()? {}
        let (map, own) = (self.region.map(), self.client.layout().cluster);
        let is_own = |ledger| (map.keeper_of(ledger)).is_some_and(|at| map.all[at].cluster == own);
        let defined = self.defined.iter().map(|(ledger, scale)| (*ledger, *scale));
        let scales = Scales::of(defined.filter(|(ledger, _)| is_own(*ledger)));
        self.region.findings().own_scales = scales;
        Some(())
    }

    /// Reads further definitions, and returns whether more may follow.
    fn read_page(&mut self) -> Option<bool> {
        let known = self.defined.len();
        let key = |position| DetailKey::new(Subject::NthLedger, position as u128, 0);
        let mut lookup = DetailLookup::new((known..known + PAGE).map(key));
        while let Some(keys) = lookup.next_request() {
            let body = keys.as_bytes().to_vec();
            match self.client.request(GroupId(0), LOOKUP_DETAILS, body) {
                // Below format level 6 there are no definitions.
                Err(ClientError::Refused(Status::UnknownOperation)) => break,
                reply => lookup.answered(FromBytes::ref_from_bytes(&reply.ok()?).ok()?),
            }
        }
        for found in lookup.finish().into_iter().flatten() {
            let definition = LedgerDefinition::take(&mut &found.attachment[..])?;
            self.defined.insert(definition.ledger, definition.scale);
        }
        Some(self.defined.len() == known + PAGE)
    }
}

#[test]
fn a_ledger_that_a_report_has_no_room_for_is_unknown_and_not_undefined() {
    use RemoteScale::{Defined, None, Unknown};

    let scales = Scales::of([(5, 2), (6, 2), (7, 0), (u32::MAX, 3)].into_iter());
    assert_eq!(scales.runs.len(), 3);
    assert_eq!(
        [4, 5, 6, 7, 8, u32::MAX].map(|ledger| scales.find(ledger)),
        [None, Defined(2), Defined(2), Defined(0), None, Defined(3)]
    );
    let scattered = Scales::of((1..3_000).map(|nth| (2 * nth, 2)));
    assert_eq!(
        [4_000, 4_001, 4_002].map(|ledger| scattered.find(ledger)),
        [Defined(2), None, Unknown]
    );
    assert_eq!(Scales::default().find(5), Unknown);
}
