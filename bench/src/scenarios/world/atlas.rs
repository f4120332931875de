//! The atlas, which holds sites and the measured round-trip times between them.
//!
//! It is read from two files: `PREFIX_sites.csv` with the columns `name,iso2,..` (optionally also
//! `lat`, `lon` and `continent`), and `PREFIX_rtt.csv` with the columns `from,to,p50_ms,..`. Without
//! these files, the atlas uses built-in cities and modelled times.

use crate::basics::error::BenchError;
use csv::StringRecord;
use net::sites::{BANK20X5, BANK20X5_CONTINENTS, BANK20X5_COUNTRIES, modelled_ns};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The size limit of each of the two files.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The prefix that selects the built-in sites and round-trip times if there are no files of that
/// name.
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
    /// The continent of each site, or an empty text.
    continents: Vec<String>,
    /// False if the round trips come from the model.
    is_measured: bool,
    round_trips: BTreeMap<(usize, usize), f64>,
}

impl Atlas {
    /// Returns twenty countries with five cities each, and the modelled times between them.
    pub(crate) fn built_in() -> Self {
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
            continents: BANK20X5_CONTINENTS
                .iter()
                .flat_map(|one| [one; 5])
                .map(ToString::to_string)
                .collect(),
            is_measured: false,
            round_trips: round_trips.collect(),
        }
    }

    /// Returns the same sites, with no delay between them.
    pub(crate) fn without_distances(mut self) -> Self {
        self.round_trips.clear();
        self
    }

    /// Returns true if [`Self::read`] gives the built-in sites and times for this prefix.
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
        let listed = Table::read(prefix, "sites")?;
        let mut atlas = Self {
            sites: Vec::new(),
            positions: BTreeMap::new(),
            continents: Vec::new(),
            is_measured: true,
            round_trips: BTreeMap::new(),
        };
        let mut indexes = BTreeMap::new();
        let [name, country] = listed.columns(["name", "iso2"]);
        for row in listed
            .rows
            .iter()
            .filter(|row| row.len() > name.max(country))
        {
            let degrees = |column, most: f64| {
                number(listed.field(row, column)?).filter(|it| it.abs() <= most)
            };
            let position = degrees("lat", 90.0).zip(degrees("lon", 180.0));
            indexes.entry(&row[name]).or_insert(atlas.sites.len());
            atlas
                .positions
                .extend(position.map(|both| (row[name].to_owned(), both.into())));
            atlas.continents.push(
                listed
                    .field(row, "continent")
                    .unwrap_or_default()
                    .to_owned(),
            );
            atlas
                .sites
                .push((row[name].to_owned(), row[country].to_lowercase()));
        }
        atlas.round_trips = read_round_trips(prefix, &indexes)?;
        Ok(atlas)
    }

    /// Returns the number of sites.
    pub fn site_count(&self) -> usize {
        self.sites.len()
    }

    /// Returns the code of a site's country, and its continent or an empty text.
    pub fn country_and_continent(&self, site: usize) -> [&str; 2] {
        [&self.sites[site].1, &self.continents[site]]
    }

    /// Lists the round trips that were measured rather than modelled, each as two sites and the
    /// milliseconds between them.
    pub fn measurements(&self) -> impl Iterator<Item = (usize, usize, f64)> {
        let all = self.round_trips.iter().filter(|_| self.is_measured);
        all.map(|((from, to), millis)| (*from, *to, *millis))
    }

    /// Returns the latitude and longitude of a site, if they are known.
    pub fn position(&self, site: usize) -> Option<[f64; 2]> {
        self.positions.get(self.name(site)).copied()
    }

    pub(crate) fn countries(&self) -> usize {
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

    /// Returns the round-trip time between two sites in milliseconds. If that direction is missing,
    /// returns the time for the opposite direction, or else 0.
    pub(crate) fn round_trip_ms(&self, from: usize, to: usize) -> f64 {
        let known = |ends| self.round_trips.get(&ends).copied();
        known((from, to)).or(known((to, from))).unwrap_or(0.0)
    }

    /// Chooses `count` sites of a country, such that the first site is as close as possible to the
    /// other chosen sites. Returns `None` if the country has too few sites.
    pub(crate) fn of_country(&self, country: &str, count: usize) -> Option<Vec<usize>> {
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

    /// Chooses `count` sites in different countries for a decision cluster. The first site minimises
    /// the longest round trip to any of `ends`. The other sites are those nearest to the first.
    pub(crate) fn between(&self, ends: &[usize], count: usize) -> Vec<usize> {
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

    /// Returns `count` sites: first `site`, and then the sites of `among` that are nearest to it.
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

/// Reads the round trips between the sites with these names, and warns of rows that it cannot use.
fn read_round_trips(
    prefix: &Path,
    indexes: &BTreeMap<&str, usize>,
) -> Result<BTreeMap<(usize, usize), f64>, BenchError> {
    let table = Table::read(prefix, "rtt")?;
    let [from, to, median] = table.columns(["from", "to", "p50_ms"]);
    let (mut round_trips, mut left_out) = (BTreeMap::new(), Vec::new());
    for row in table
        .rows
        .iter()
        .filter(|row| !row.as_slice().trim().is_empty())
    {
        let index = |column| indexes.get(row.get(column)?).copied();
        let millis = row.get(median).and_then(number);
        let millis = millis.filter(|millis| (0.0..1e6).contains(millis));
        match index(from).zip(index(to)).zip(millis) {
            Some(found) => round_trips.extend([found]),
            None => left_out.push(row),
        }
    }
    if let Some(first) = left_out.first() {
        log::warn!(
            "{} rows of {} are left out, of which the first is {:?}; a row needs two names from {} and a plain number of milliseconds",
            left_out.len(),
            path_of(prefix, "rtt").display(),
            Vec::from_iter(*first),
            path_of(prefix, "sites").display(),
        );
    }
    Ok(round_trips)
}

/// A CSV file, whose fields are separated by commas, semicolons or tabs.
struct Table {
    header: StringRecord,
    rows: Vec<StringRecord>,
}

impl Table {
    fn read(prefix: &Path, kind: &str) -> Result<Self, BenchError> {
        let path = path_of(prefix, kind);
        let unreadable = |error: &dyn std::fmt::Display| BenchError::Option {
            option: "--world",
            given: format!("{} ({}: {error})", prefix.display(), path.display()),
            wanted: "the PREFIX of the files PREFIX_sites.csv and PREFIX_rtt.csv, in the folder QUORATE_RTT or the current one; give no PREFIX for the built-in cities",
        };
        let text = engine::config::text::read(&path, FILE_BYTES_MAX)
            .map_err(|error| unreadable(&error))?;
        let delimiter = text
            .bytes()
            .find(|byte| b",;\t".contains(byte))
            .unwrap_or(b',');
        let mut builder = csv::ReaderBuilder::new();
        let builder = builder
            .delimiter(delimiter)
            .flexible(true)
            .trim(csv::Trim::All);
        let mut reader = builder.from_reader(text.as_bytes());
        Ok(Self {
            header: reader
                .headers()
                .map_err(|error| unreadable(&error))?
                .clone(),
            rows: reader
                .records()
                .collect::<Result<_, _>>()
                .map_err(|error| unreadable(&error))?,
        })
    }

    fn column(&self, name: &str) -> Option<usize> {
        self.header
            .iter()
            .position(|it| it.eq_ignore_ascii_case(name))
    }

    /// Returns the positions of the columns with these names. If the header lacks any of the names,
    /// it returns the first `N` positions instead.
    fn columns<const N: usize>(&self, names: [&str; N]) -> [usize; N] {
        let found = names.map(|name| self.column(name));
        let is_named = found.iter().all(Option::is_some);
        std::array::from_fn(|at| found[at].filter(|_| is_named).unwrap_or(at))
    }

    fn field<'a>(&self, row: &'a StringRecord, column: &str) -> Option<&'a str> {
        row.get(self.column(column)?)
    }
}

/// Parses a number with a decimal point or a decimal comma.
fn number(text: &str) -> Option<f64> {
    text.replace(',', ".").parse().ok()
}

#[test]
fn columns_are_found_by_name_or_else_by_position() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let prefix = folder.path().join("our");
    for (sites, round_trips) in [
        (
            "site,country\nBern,CH\nRome,IT\n",
            "a,b,ms\nBern,Rome,21.5\n",
        ),
        (
            "ISO2;Name\r\nCH;Bern\r\nIT;Rome\r\n",
            "p50_ms;to;from\r\n21,5;Rome;Bern\r\n;;\r\n",
        ),
    ] {
        std::fs::write(path_of(&prefix, "sites"), sites).expect("writable");
        std::fs::write(path_of(&prefix, "rtt"), round_trips).expect("writable");
        let atlas = Atlas::read(&prefix).expect("both files are there");
        assert_eq!(
            (atlas.name(1), atlas.country_and_continent(1)),
            ("Rome", ["it", ""])
        );
        assert_eq!(Vec::from_iter(atlas.measurements()), [(0, 1, 21.5)]);
    }
}
