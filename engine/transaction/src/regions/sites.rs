//! The part of the map of regions that says where the regions are, and which decision clusters each one
//! uses.

use toml::de::DeValue;

use crate::regions::fault::{Fault, KEYS_OF_SITE, MapError};
use crate::regions::read::{Draft, Source, Value, WithOffsets};
use crate::regions::{Region, Regions};

/// The maximum size in bytes of the name of a site, a country or a continent.
const NAME_BYTES_MAX: usize = 256;
/// The valid values of a region's `sites` and `deciders`.
pub(super) const SITES: &str = "[\"Frankfurt\"], each the name of a [[site]] and given once";
pub(super) const DECIDERS: &str =
    "[\"north\"], each the name of a region with `decides = true` and given once";

/// A data centre.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Site {
    /// The name that its nodes have as their `location`.
    pub name: String,
    /// The site's country, or an empty text.
    pub country: String,
    /// The site's continent, or an empty text.
    pub continent: String,
    /// The latitude and the longitude in degrees, which are never NaN.
    pub coordinates: Option<(f64, f64)>,
}

impl Eq for Site {}

/// A region's sites, and the decision clusters that it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Placement {
    /// The names of the sites at which the region's nodes are, or may be.
    pub sites: Vec<String>,
    /// The names of the decision clusters that the region uses, in its order of preference. With `None`, the region
    /// uses all decision clusters, the nearest first.
    pub deciders: Option<Vec<String>>,
}

impl Placement {
    pub(super) fn to_toml(&self) -> String {
        let list =
            |names: &[String]| Vec::from_iter(names.iter().map(|one| string(one))).join(", ");
        let sites = (!self.sites.is_empty()).then(|| format!("sites = [{}]\n", list(&self.sites)));
        let deciders =
            (self.deciders.as_deref()).map(|all| format!("deciders = [{}]\n", list(all)));
        sites.into_iter().chain(deciders).collect()
    }
}

/// Writes a text without control characters as a TOML string.
fn string(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

impl Regions {
    /// Returns all sites, in the order of the file.
    #[must_use]
    pub fn sites(&self) -> &[Site] {
        &self.sites
    }

    /// Returns the sites that a region names.
    pub fn sites_of(&self, region: &Region) -> impl Iterator<Item = &Site> {
        let names = self.placement(region).sites.iter();
        names.filter_map(|name| self.sites.iter().find(|site| site.name == *name))
    }

    /// Returns a region's sites, and the decision clusters that it uses.
    #[must_use]
    pub fn placement(&self, region: &Region) -> &Placement {
        static NONE: Placement = Placement {
            sites: Vec::new(),
            deciders: None,
        };
        self.placements.get(&region.cluster).unwrap_or(&NONE)
    }

    /// Returns the decision clusters that a region may use, in the order of the region's own list, or
    /// in the order of the map if it has no list.
    #[must_use]
    pub fn deciders_of(&self, region: &Region) -> Vec<&Region> {
        match &self.placement(region).deciders {
            Some(names) => names.iter().filter_map(|name| self.named(name)).collect(),
            None => self.all.iter().filter(|other| other.decides).collect(),
        }
    }

    pub(super) fn placement_lines(&self, region: &Region) -> String {
        self.placement(region).to_toml()
    }

    pub(super) fn site_sections(&self) -> String {
        let section = |site: &Site| {
            let mut text = format!("\n[[site]]\nname = {}\n", string(&site.name));
            for (key, value) in [("country", &site.country), ("continent", &site.continent)] {
                if !value.is_empty() {
                    text += &format!("{key} = {}\n", string(value));
                }
            }
            if let Some((latitude, longitude)) = site.coordinates {
                text += &format!("coordinates = [{latitude:?}, {longitude:?}]\n");
            }
            text
        };
        self.sites.iter().map(section).collect()
    }
}

impl Source<'_> {
    fn label(
        &self,
        value: &Value<'_>,
        key: &'static str,
        expected: &'static str,
    ) -> Result<String, MapError> {
        let text = value.get_ref().as_str().map(str::trim).filter(|text| {
            (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
        });
        (text.map(str::to_owned)).ok_or_else(|| self.wrong(value, key, expected))
    }

    /// Parses a list of the names of sites or regions.
    pub(super) fn labels(
        &self,
        value: &Value<'_>,
        key: &'static str,
        expected: &'static str,
    ) -> Result<WithOffsets<String>, MapError> {
        let one = |item: &Value<'_>| Ok((self.label(item, key, expected)?, item.span().start));
        self.list(value, key, expected)?.iter().map(one).collect()
    }

    fn coordinates(&self, value: &Value<'_>) -> Result<(f64, f64), MapError> {
        const EXPECTED: &str = "[50.1, 8.7], the latitude and the longitude in degrees";
        let degrees = |item: &Value<'_>, most: f64| {
            let number: f64 = match item.get_ref() {
                DeValue::Float(number) => number.as_str().parse().ok()?,
                DeValue::Integer(number) if number.radix() == 10 => number.as_str().parse().ok()?,
                _ => return None,
            };
            (number.abs() <= most).then_some(number)
        };
        let both = match self.list(value, "coordinates", EXPECTED)? {
            [north, east] => degrees(north, 90.0).zip(degrees(east, 180.0)),
            _ => None,
        };
        both.ok_or_else(|| self.wrong(value, "coordinates", EXPECTED))
    }

    /// Parses one `[[site]]`, and appends it to the earlier ones.
    pub(super) fn add_site(&self, item: &Value<'_>, sites: &mut Vec<Site>) -> Result<(), MapError> {
        const NAME: &str = "\"Frankfurt\", a name that no other [[site]] has";
        const SITE: &str = "[[site]], in double brackets and with a name";
        let DeValue::Table(table) = item.get_ref() else {
            return Err(self.wrong(item, "site", SITE));
        };
        let mut site = Site::default();
        for (key, value) in table {
            match key.get_ref().as_ref() {
                "name" => {
                    site.name = self.label(value, "name", NAME)?;
                    if sites.iter().any(|other| other.name == site.name) {
                        return Err(self.wrong(value, "name", NAME));
                    }
                }
                "country" => site.country = self.label(value, "country", "\"DE\"")?,
                "continent" => site.continent = self.label(value, "continent", "\"Europe\"")?,
                "coordinates" => site.coordinates = Some(self.coordinates(value)?),
                _ => return Err(self.unknown(key.get_ref(), key.span(), KEYS_OF_SITE)),
            }
        }
        if site.name.is_empty() {
            return Err(self.wrong(item, "site", SITE));
        }
        sites.push(site);
        Ok(())
    }

    /// Checks the regions' sites and deciders against the complete map, and adds them to it.
    pub(super) fn add_placements(
        &self,
        map: &mut Regions,
        drafts: &[Draft],
    ) -> Result<(), MapError> {
        let checked =
            |names: &WithOffsets<String>, (key, expected), is_known: &dyn Fn(&str) -> bool| {
                let mut all: Vec<String> = Vec::new();
                for (name, at) in names {
                    if !is_known(name) || all.contains(name) {
                        let value = format!("given with {}", string(name));
                        return Err(self.fail(
                            *at,
                            Fault::WrongValue {
                                key,
                                value,
                                expected,
                            },
                        ));
                    }
                    all.push(name.clone());
                }
                Ok(all)
            };
        for (index, draft) in drafts.iter().enumerate() {
            let is_site = |name: &str| map.sites.iter().any(|site| site.name == name);
            let is_decider = |name: &str| map.named(name).is_some_and(|other| other.decides);
            let deciders = draft.deciders.as_ref();
            let deciders = deciders.map(|all| checked(all, ("deciders", DECIDERS), &is_decider));
            let placement = Placement {
                sites: checked(&draft.sites, ("sites", SITES), &is_site)?,
                deciders: deciders.transpose()?,
            };
            if placement != Placement::default() {
                map.placements.insert(map.all[index].cluster, placement);
            }
        }
        Ok(())
    }
}
