//! The sites that a plan may use, the round trips between them, and which of them fail together.

use std::collections::BTreeMap;

use net::sites::{great_circle_km, modelled_ns};
use serde::{Deserialize, Serialize};

/// The distance within which two sites fail together, because one power cut or flood hits both.
pub(crate) const TOGETHER_KM: f64 = 50.0;

/// A data centre.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Site {
    /// The site's name.
    pub name: String,
    /// The site's country. All sites without one count as one country.
    pub country: String,
    /// The site's continent. All sites without one count as one continent.
    pub continent: String,
    /// The latitude and the longitude, in degrees.
    pub coordinates: Option<(f64, f64)>,
}

/// The largest failure that a cluster must survive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Loss {
    /// The cluster need not survive any failure.
    Nothing,
    /// One site fails, with all sites that can be reached from it in hops shorter than `TOGETHER_KM`.
    #[default]
    Site,
    /// All sites of one country fail.
    Country,
    /// All sites of one continent fail.
    Continent,
}

impl Loss {
    /// Returns the name of this kind of failure.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Site => "site",
            Self::Country => "country",
            Self::Continent => "continent",
        }
    }
}

/// The sites, which are identified by their indexes, and the measured round trips between them.
#[derive(Clone, Debug, Default)]
pub struct World {
    pub(crate) sites: Vec<Site>,
    measured_us: BTreeMap<(usize, usize), u64>,
}

impl World {
    /// Returns the index of the site with this name, ignoring case, and adds the site if it is new. Attributes that are
    /// given, such as the country, replace the site's earlier ones.
    pub fn add(
        &mut self,
        name: &str,
        [country, continent]: [&str; 2],
        coordinates: Option<(f64, f64)>,
    ) -> usize {
        let at = self.find(name).unwrap_or_else(|| {
            let name = name.to_owned();
            self.sites.push(Site {
                name,
                ..Site::default()
            });
            self.sites.len() - 1
        });
        let site = &mut self.sites[at];
        for (known, given) in [
            (&mut site.country, country),
            (&mut site.continent, continent),
        ] {
            if !given.is_empty() {
                *known = given.to_lowercase();
            }
        }
        site.coordinates = coordinates.or(site.coordinates);
        at
    }

    /// Returns the index of the site with this name, ignoring case.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<usize> {
        self.sites
            .iter()
            .position(|site| site.name.eq_ignore_ascii_case(name))
    }

    /// Returns all sites.
    #[must_use]
    pub fn sites(&self) -> &[Site] {
        &self.sites
    }

    /// Records a measured round trip, in place of any earlier one.
    pub fn measure(&mut self, from: usize, to: usize, micros: u64) {
        self.measured_us.insert((from, to), micros);
    }

    /// Returns the measured round trip. If only the opposite direction was measured, it returns that measurement.
    pub(crate) fn measured_us(&self, from: usize, to: usize) -> Option<u64> {
        let known = |ends| self.measured_us.get(&ends).copied();
        known((from, to))
            .or_else(|| known((to, from)))
            .or((from == to).then_some(0))
    }

    /// Returns the measured round trip, or else an estimate from the distance.
    pub(crate) fn round_trip_us(&self, from: usize, to: usize) -> Option<u64> {
        self.measured_us(from, to).or_else(|| {
            let modelled = modelled_ns(self.sites[from].coordinates?, self.sites[to].coordinates?);
            Some(modelled.unwrap_or(0) / 1_000)
        })
    }

    /// Returns the number of each site's failure domain. Sites that fail together get the same number.
    pub(crate) fn failure_domains(&self, loss: Loss) -> Vec<usize> {
        let are_together = |one: &Site, other: &Site| {
            let coordinates = one.coordinates.zip(other.coordinates);
            loss != Loss::Nothing
                && coordinates.is_some_and(|(one, other)| great_circle_km(one, other) < TOGETHER_KM)
                || loss == Loss::Country && one.country == other.country
                || loss == Loss::Continent && one.continent == other.continent
        };
        let mut domains = Vec::from_iter(0..self.sites.len());
        for (at, site) in self.sites.iter().enumerate() {
            for earlier in (0..at).filter(|earlier| are_together(site, &self.sites[*earlier])) {
                let (from, to) = (domains[at], domains[earlier]);
                if from != to {
                    domains
                        .iter_mut()
                        .filter(|one| **one == from)
                        .for_each(|one| *one = to);
                }
            }
        }
        domains
    }
}
