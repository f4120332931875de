//! The names and coordinates of data centres, and a model of the round-trip times between them.
//!
//! - Latitude and longitude are in degrees with two decimals, which is accurate to about a kilometre.
//! - The model gives 1 ms plus 0.0206 ms for each kilometre of great-circle distance. That is the speed of light in
//!   fibre (204.2 km/ms), there and back, with a route factor of 2.1. For half of 9,900 pairs of sites, the measured
//!   round trip is between 0.84 and 1.34 times the model.

const EARTH_RADIUS_KM: f64 = 6_371.0;
/// The constant part of a modelled round trip. The next constant is the part per kilometre.
const MODEL_BASE_MS: f64 = 1.0;
const MODEL_MS_PER_KM: f64 = 0.0206;

/// Returns the modelled round-trip time between two locations, given as latitude and longitude, or
/// `None` if they are the same site.
#[must_use]
pub fn modelled_ns(one: (f64, f64), other: (f64, f64)) -> Option<u64> {
    let kilometres = great_circle_km(one, other);
    // Rounding to microseconds keeps runs reproducible, because the last bits of a sine depend on
    // the maths library.
    let micros = ((MODEL_BASE_MS + MODEL_MS_PER_KM * kilometres) * 1e3).round() as u64;
    (kilometres >= 1.0).then_some(micros * 1_000)
}

/// Returns the distance in kilometres between two locations, each given by latitude and longitude.
#[must_use]
pub fn great_circle_km(one: (f64, f64), other: (f64, f64)) -> f64 {
    let [lat, lon, other_lat, other_lon] = [one.0, one.1, other.0, other.1].map(f64::to_radians);
    let half = |angle: f64| (angle / 2.0).sin().powi(2);
    let chord = half(other_lat - lat) + lat.cos() * other_lat.cos() * half(other_lon - lon);
    2.0 * EARTH_RADIUS_KM * chord.sqrt().asin()
}

/// A site: name, latitude, longitude.
pub type Site = (&'static str, f64, f64);

/// A hundred data centres around the world, between which round trips were measured. Nearby sites are adjacent in the
/// list.
pub const BANK100: [Site; 100] = [
    ("New York", 40.73, -73.65),
    ("Washington", 38.97, -77.39),
    ("Boston", 42.36, -71.06),
    ("Atlanta", 33.75, -84.39),
    ("Charlotte", 35.23, -80.84),
    ("Miami", 25.77, -80.20),
    ("Chicago", 41.85, -87.65),
    ("Dallas", 32.78, -96.80),
    ("Houston", 29.76, -95.36),
    ("Denver", 39.74, -104.98),
    ("Phoenix", 33.41, -112.07),
    ("Salt Lake City", 40.75, -111.88),
    ("Los Angeles", 34.05, -118.24),
    ("San Jose", 37.35, -121.95),
    ("San Francisco", 37.77, -122.42),
    ("Seattle", 47.61, -122.33),
    ("Toronto", 43.65, -79.40),
    ("Montreal", 45.51, -73.56),
    ("Vancouver", 49.25, -123.11),
    ("Calgary", 51.05, -114.09),
    ("Mexico", 19.43, -99.13),
    ("Sao Paulo", -23.55, -46.63),
    ("Brasilia", -15.79, -47.88),
    ("Joao Pessoa", -7.08, -34.83),
    ("Buenos Aires", -34.60, -58.38),
    ("Santiago", -33.03, -71.54),
    ("Bogota", 4.60, -74.08),
    ("Medellin", 6.25, -75.58),
    ("Lima", -12.04, -77.03),
    ("Montevideo", -34.72, -55.95),
    ("Quito", -0.18, -78.47),
    ("London", 51.52, -0.11),
    ("Manchester", 53.48, -2.24),
    ("Edinburgh", 55.95, -3.19),
    ("Bristol", 51.45, -2.59),
    ("Dublin", 53.35, -6.26),
    ("Paris", 48.87, 2.35),
    ("Lyon", 45.76, 4.77),
    ("Marseille", 43.30, 5.38),
    ("Frankfurt", 50.12, 8.68),
    ("Munich", 48.13, 11.57),
    ("Dusseldorf", 51.23, 6.78),
    ("Hamburg", 53.57, 10.00),
    ("Amsterdam", 52.30, 4.70),
    ("Rotterdam", 51.92, 4.50),
    ("Brussels", 50.85, 4.35),
    ("Luxembourg", 49.68, 6.12),
    ("Zurich", 47.37, 8.54),
    ("Geneva", 46.20, 6.10),
    ("Bern", 46.95, 7.45),
    ("Milan", 45.46, 9.19),
    ("Rome", 41.90, 12.50),
    ("Madrid", 40.40, -3.68),
    ("Barcelona", 41.39, 2.17),
    ("Valencia", 39.48, -0.37),
    ("Lisbon", 38.70, -9.18),
    ("Stockholm", 59.32, 18.09),
    ("Oslo", 59.95, 10.75),
    ("Copenhagen", 55.67, 12.57),
    ("Helsinki", 60.21, 24.66),
    ("Warsaw", 52.23, 21.01),
    ("Prague", 50.08, 14.42),
    ("Vienna", 48.21, 16.37),
    ("Budapest", 47.50, 19.05),
    ("Bucharest", 44.42, 26.10),
    ("Athens", 37.97, 23.72),
    ("Istanbul", 41.01, 28.97),
    ("Ankara", 39.93, 32.87),
    ("Dubai", 24.95, 55.33),
    ("Riyadh", 24.63, 46.72),
    ("Tel Aviv", 32.08, 34.88),
    ("New Delhi", 28.59, 77.20),
    ("Bangalore", 12.97, 77.59),
    ("Chennai", 13.08, 80.27),
    ("Hyderabad", 17.37, 78.47),
    ("Pune", 18.52, 73.85),
    ("Singapore", 1.37, 103.75),
    ("Jakarta", -6.13, 106.75),
    ("Malaysia", 3.13, 101.68),
    ("Bangkok", 13.75, 100.48),
    ("Manila", 14.58, 120.97),
    ("Hong Kong", 22.30, 114.17),
    ("Shanghai", 31.20, 121.50),
    ("Shenzhen", 22.54, 114.06),
    ("Taipei", 25.03, 121.53),
    ("Seoul", 37.57, 126.98),
    ("Tokyo", 35.68, 139.77),
    ("Osaka", 34.69, 135.50),
    ("Sapporo", 43.07, 141.35),
    ("Johannesburg", -26.20, 28.05),
    ("Cape Town", -33.98, 18.42),
    ("Cairo", 30.06, 31.23),
    ("Lagos", 6.52, 3.38),
    ("Nairobi", -1.28, 36.82),
    ("Tunis", 36.82, 10.17),
    ("Sydney", -33.87, 151.21),
    ("Melbourne", -37.78, 144.97),
    ("Brisbane", -27.47, 153.03),
    ("Perth", -31.95, 115.86),
    ("Auckland", -36.84, 174.74),
];

/// The ISO 3166 codes of the countries of [`BANK20X5`], in its order.
pub const BANK20X5_COUNTRIES: [&str; 20] = [
    "us", "ca", "mx", "br", "co", "gb", "de", "fr", "ch", "es", "tr", "sa", "ae", "in", "cn", "jp",
    "sg", "au", "za", "ng",
];

/// The continent of each country in `BANK20X5_COUNTRIES`.
#[rustfmt::skip]
pub const BANK20X5_CONTINENTS: [&str; 20] = [
    "North America", "North America", "North America", "South America", "South America",
    "Europe", "Europe", "Europe", "Europe", "Europe",
    "Asia", "Asia", "Asia", "Asia", "Asia", "Asia", "Asia", "Oceania", "Africa", "Africa",
];

/// Twenty countries with five data centres each.
pub const BANK20X5: [Site; 100] = [
    ("New York", 40.73, -73.65),
    ("Washington", 38.97, -77.39),
    ("Chicago", 41.85, -87.65),
    ("Dallas", 32.78, -96.80),
    ("San Jose", 37.35, -121.95),
    ("Toronto", 43.65, -79.40),
    ("Montreal", 45.51, -73.56),
    ("Ottawa", 45.42, -75.70),
    ("Calgary", 51.05, -114.09),
    ("Vancouver", 49.25, -123.11),
    ("Mexico", 19.43, -99.13),
    ("Mexico-b", 19.43, -99.13),
    ("Guadalajara", 20.67, -103.35),
    ("Guadalajara-b", 20.67, -103.35),
    ("Monterrey", 25.67, -100.31),
    ("Sao Paulo", -23.55, -46.63),
    ("Sao Paulo-b", -23.55, -46.63),
    ("Rio de Janeiro", -22.91, -43.17),
    ("Brasilia", -15.79, -47.88),
    ("Joao Pessoa", -7.08, -34.83),
    ("Bogota", 4.60, -74.08),
    ("Bogota-b", 4.60, -74.08),
    ("Medellin", 6.25, -75.58),
    ("Medellin-b", 6.25, -75.58),
    ("Cali", 3.45, -76.53),
    ("London", 51.52, -0.11),
    ("Bristol", 51.45, -2.59),
    ("Manchester", 53.48, -2.24),
    ("Edinburgh", 55.95, -3.19),
    ("Coventry", 52.41, -1.51),
    ("Frankfurt", 50.12, 8.68),
    ("Munich", 48.13, 11.57),
    ("Dusseldorf", 51.23, 6.78),
    ("Hamburg", 53.57, 10.00),
    ("Nuremberg", 49.45, 11.08),
    ("Roubaix", 50.69, 3.18),
    ("Paris", 48.86, 2.35),
    ("Lyon", 45.76, 4.77),
    ("Marseille", 43.30, 5.38),
    ("Strasbourg", 48.57, 7.75),
    ("Zurich", 47.37, 8.54),
    ("Geneva", 46.20, 6.10),
    ("Basel", 47.56, 7.59),
    ("Bern", 46.95, 7.45),
    ("Lugano", 46.00, 8.95),
    ("Madrid", 40.40, -3.68),
    ("Madrid-b", 40.40, -3.68),
    ("Barcelona", 41.39, 2.17),
    ("Barcelona-b", 41.39, 2.17),
    ("Valencia", 39.48, -0.37),
    ("Istanbul", 41.01, 28.97),
    ("Istanbul-b", 41.01, 28.97),
    ("Ankara", 39.93, 32.87),
    ("Izmir", 38.42, 27.14),
    ("Bursa", 40.18, 29.05),
    ("Riyadh", 24.63, 46.72),
    ("Riyadh-b", 24.63, 46.72),
    ("Riyadh-c", 24.63, 46.72),
    ("Jeddah", 21.49, 39.19),
    ("Dammam", 26.43, 50.10),
    ("Dubai", 24.95, 55.33),
    ("Dubai-b", 24.95, 55.33),
    ("Dubai-c", 24.95, 55.33),
    ("Abu Dhabi", 24.45, 54.38),
    ("Abu Dhabi-b", 24.45, 54.38),
    ("New Delhi", 28.59, 77.20),
    ("Bangalore", 12.97, 77.59),
    ("Chennai", 13.08, 80.27),
    ("Hyderabad", 17.37, 78.47),
    ("Pune", 18.52, 73.85),
    ("Shanghai", 31.20, 121.50),
    ("Shanghai-b", 31.20, 121.50),
    ("Hangzhou", 30.25, 120.17),
    ("Shenzhen", 22.54, 114.06),
    ("Zhangjiakou", 40.77, 114.89),
    ("Tokyo", 35.68, 139.77),
    ("Koto", 35.67, 139.82),
    ("Osaka", 34.69, 135.50),
    ("Osaka-b", 34.69, 135.50),
    ("Sapporo", 43.07, 141.35),
    ("Singapore", 1.37, 103.75),
    ("Singapore-b", 1.37, 103.75),
    ("Singapore-c", 1.37, 103.75),
    ("Singapore-d", 1.37, 103.75),
    ("Singapore-e", 1.37, 103.75),
    ("Sydney", -33.87, 151.21),
    ("Canberra", -35.31, 149.12),
    ("Melbourne", -37.78, 144.97),
    ("Brisbane", -27.47, 153.03),
    ("Perth", -31.95, 115.86),
    ("Johannesburg", -26.20, 28.05),
    ("Johannesburg-b", -26.20, 28.05),
    ("Cape Town", -33.98, 18.42),
    ("Cape Town-b", -33.98, 18.42),
    ("Durban", -29.86, 31.02),
    ("Lagos", 6.52, 3.38),
    ("Lagos-b", 6.52, 3.38),
    ("Lagos-c", 6.52, 3.38),
    ("Abuja", 9.07, 7.48),
    ("Port Harcourt", 4.82, 7.05),
];
