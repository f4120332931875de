//! The origin of a restored cluster, which is part of its identity.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

const LINE: &str = "# restored ";

/// The backup and the time from which a cluster was restored. Nodes with different origins refuse
/// each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The number of the cluster that made the backup.
    pub cluster: u64,
    /// The restored time, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// A hash of the digests of all restored groups.
    pub digest: u128,
}

impl Origin {
    /// Finds the origin in a folder's description, or in the founding layout that a node reports.
    #[must_use]
    pub fn noted_in(text: &str) -> Option<Self> {
        let line = text.lines().find_map(|line| line.strip_prefix(LINE))?;
        let (cluster, rest) = line.split_once(' ')?;
        let (time, digest) = rest.split_once(' ')?;
        Some(Self {
            cluster: cluster.parse().ok()?,
            time: time.parse().ok()?,
            digest: u128::from_str_radix(digest, 16).ok()?,
        })
    }

    /// Returns the origin as a TOML comment, so that versions without support for restores ignore it.
    pub(crate) fn line(self) -> String {
        format!(
            "{LINE}{} {} {:032x}\n",
            self.cluster, self.time, self.digest
        )
    }

    /// Adds the origin to the digest of a layout.
    pub(crate) fn mix(self, layout_digest: u64) -> u64 {
        xxh3_64_with_seed(self.line().as_bytes(), layout_digest)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cluster, time) = (self.cluster, backup::catalog::utc(self.time));
        write!(
            f,
            "cluster {cluster} at {time} (state {:032x})",
            self.digest
        )
    }
}

#[test]
fn every_part_of_an_origin_is_read_back_and_changes_the_digest() {
    let of = |cluster, time, digest| Origin {
        cluster,
        time,
        digest,
    };
    let origin = of(7, u64::MAX, 9);
    let text = format!("# node 1\n{}cluster = 8\n", origin.line());
    assert_eq!(Origin::noted_in(&text), Some(origin));
    for other in [of(6, u64::MAX, 9), of(7, 5, 9), of(7, u64::MAX, 1 << 100)] {
        assert_ne!(other.mix(1), origin.mix(1));
    }
    for wrong in ["", "# restored ", "# restored 7 8", "# restored 7 8 x"] {
        assert_eq!(Origin::noted_in(wrong), None, "{wrong}");
    }
}
