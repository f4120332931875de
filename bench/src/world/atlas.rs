//! The atlas, which holds sites and the measured round-trip times between them.
//!
//! It is read from two files: `PREFIX_sites.csv` with the columns `name,iso2,..`, and
//! `PREFIX_rtt.csv` with the columns `from,to,p50_ms,..`. Without files, it has built-in cities and
//! modelled times.

use crate::error::BenchError;
use net::sites::{BANK20X5, BANK20X5_COUNTRIES, modelled_ns};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The size limit of each of the two files.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The prefix that selects the built-in atlas if there are no files of that name.
pub const BUILT_IN: &str = "bank20x5";
/// The sentence that tells a user that the round trips are not measured.
pub const BUILT_IN_NOTICE: &str =
    "The cities are built in, and their round trips come from the simulator's model of distance.";

fn path_of(prefix: &Path, kind: &str) -> PathBuf {
    format!("{}_{kind}.csv", prefix.display()).into()
}

/// Sites, and the round trips between them.
#[derive(Clone, Debug)]
pub struct Atlas {
    /// The name and the country code of each site.
    sites: Vec<(String, String)>,
    /// The latitude and longitude by site name, if the file has the columns `lat` and `lon`.
    positions: BTreeMap<String, [f64; 2]>,
    /// The round-trip time in milliseconds, by the indexes of both sites.
    round_trips: BTreeMap<(usize, usize), f64>,
}

impl Atlas {
    /// Returns twenty countries with five cities each, and the modelled times between them.
    pub fn built_in() -> Self {
        let countries = BANK20X5_COUNTRIES.iter().flat_map(|country| [country; 5]);
        let all = || {
            BANK20X5
                .iter()
                .map(|(_, north, east)| (*north, *east))
                .enumerate()
        };
        let round_trips = all().flat_map(|(from, one)| {
            all().filter_map(move |(to, other)| {
                Some(((from, to), modelled_ns(one, other)? as f64 / 1e6))
            })
        });
        let names = BANK20X5.iter().map(|site| site.0.to_owned());
        Self {
            sites: names
                .clone()
                .zip(countries.map(ToString::to_string))
                .collect(),
            positions: names
                .zip(all().map(|(_, position)| position.into()))
                .collect(),
            round_trips: round_trips.collect(),
        }
    }

    /// Returns the same sites, with no delay between them.
    pub(crate) fn without_distances(mut self) -> Self {
        self.round_trips.clear();
        self
    }

    /// Returns true if [`Self::read`] gives the built-in atlas for this prefix.
    pub fn is_built_in(prefix: &Path) -> bool {
        prefix.ends_with(BUILT_IN)
            && !["sites", "rtt"]
                .iter()
                .any(|kind| path_of(prefix, kind).exists())
    }

    /// Reads the files `PREFIX_sites.csv` and `PREFIX_rtt.csv`, or returns the [built-in](BUILT_IN)
    /// atlas.
    pub fn read(prefix: &Path) -> Result<Self, BenchError> {
        if Self::is_built_in(prefix) {
            return Ok(Self::built_in());
        }
        let read = |kind: &str| {
            let path = path_of(prefix, kind);
            let text = engine::config::text::read(&path, FILE_BYTES_MAX);
            text.map_err(|error| BenchError::Option {
                option: "--world",
                given: format!("{} ({}: {error})", prefix.display(), path.display()),
                wanted: "the PREFIX of the files PREFIX_sites.csv and PREFIX_rtt.csv, in the folder QUORATE_RTT or the current one; give no PREFIX for the built-in cities",
            })
        };
        let listed = read("sites")?;
        let sites: Vec<(String, String)> = rows(&listed)
            .filter_map(|row| Some((row.first()?.to_string(), row.get(1)?.to_lowercase())))
            .collect();
        let place = |name: &str| sites.iter().position(|(known, _)| known == name);
        let text = read("rtt")?;
        let round_trips = rows(&text).filter_map(|row| {
            let ends = (place(row.first()?)?, place(row.get(1)?)?);
            Some((ends, row.get(2)?.parse().ok()?))
        });
        Ok(Self {
            round_trips: round_trips.collect(),
            positions: positions(&listed),
            sites,
        })
    }

    /// Returns the latitude and longitude of a site, if they are known.
    pub fn position(&self, site: usize) -> Option<[f64; 2]> {
        self.positions.get(self.name(site)).copied()
    }

    /// Returns the number of countries that have a site.
    pub fn countries(&self) -> usize {
        self.sites
            .iter()
            .map(|(_, country)| country)
            .collect::<BTreeSet<_>>()
            .len()
    }

    /// Returns the name of a site.
    pub fn name(&self, site: usize) -> &str {
        &self.sites[site].0
    }

    /// Returns the round-trip time between two sites in milliseconds. It falls back to the
    /// measurement in the other direction, and then to 0.
    pub fn round_trip_ms(&self, from: usize, to: usize) -> f64 {
        let known = |ends| self.round_trips.get(&ends).copied();
        known((from, to)).or(known((to, from))).unwrap_or(0.0)
    }

    /// Chooses `count` sites of a country, so that the others are as close as possible to the
    /// first. Returns `None` if the country has too few sites.
    pub fn of_country(&self, country: &str, count: usize) -> Option<Vec<usize>> {
        let all = (0..self.sites.len()).filter(|site| self.sites[*site].1 == country);
        let all: Vec<usize> = all.collect();
        let around = |&site: &usize| self.nearest(site, &all, count);
        let far = |sites: &[usize]| {
            let round_trips = sites.iter().map(|site| self.round_trip_ms(sites[0], *site));
            round_trips.sum::<f64>()
        };
        let choices = all.iter().map(around).filter(|sites| sites.len() == count);
        choices.min_by(|one, other| far(one).total_cmp(&far(other)))
    }

    /// Chooses `count` sites in different countries for a decision cluster. The first one minimises
    /// the longest round trip to any of `ends`, and the others are the nearest to it.
    pub fn between(&self, ends: &[usize], count: usize) -> Vec<usize> {
        let far = |site: usize| {
            let round_trips = ends.iter().map(|end| self.round_trip_ms(site, *end));
            round_trips.fold(0.0, f64::max)
        };
        let first = (0..self.sites.len()).min_by(|one, other| far(*one).total_cmp(&far(*other)));
        let first = first.expect("an atlas has sites");
        let mut countries = vec![&self.sites[first].1];
        let mut all: Vec<usize> = (0..self.sites.len()).collect();
        all.sort_by(|one, other| {
            let away = |site| self.round_trip_ms(first, site);
            away(*one).total_cmp(&away(*other))
        });
        let others = all.into_iter().filter(|site| {
            let country = &self.sites[*site].1;
            let is_new = !countries.contains(&country);
            countries.push(country);
            is_new
        });
        [first].into_iter().chain(others).take(count).collect()
    }

    /// Returns `site`, followed by the sites of `among` that are nearest to it, `count` in all.
    fn nearest(&self, site: usize, among: &[usize], count: usize) -> Vec<usize> {
        let mut others: Vec<usize> = among
            .iter()
            .copied()
            .filter(|other| *other != site)
            .collect();
        others.sort_by(|one, other| {
            let away = |other| self.round_trip_ms(site, other);
            away(*one).total_cmp(&away(*other))
        });
        [site].into_iter().chain(others).take(count).collect()
    }
}

fn positions(sites: &str) -> BTreeMap<String, [f64; 2]> {
    let header = sites.lines().next().unwrap_or_default();
    let degrees = |row: &[&str], column: &str, most: f64| {
        let column = header
            .split(',')
            .position(|name| name.trim().eq_ignore_ascii_case(column))?;
        row.get(column)?
            .parse::<f64>()
            .ok()
            .filter(|degrees| degrees.abs() <= most)
    };
    let placed = |row: Vec<&str>| {
        Some((
            row[0].to_owned(),
            [degrees(&row, "lat", 90.0)?, degrees(&row, "lon", 180.0)?],
        ))
    };
    rows(sites).filter_map(placed).collect()
}

/// Splits each line of a CSV file into its fields, and skips the header.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = text.lines().skip(1);
    lines.map(|line| line.split(',').map(str::trim).collect())
}
