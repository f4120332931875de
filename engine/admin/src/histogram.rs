//! Arithmetic on the coarse latency histograms in the cores' reports.

use node::monitor::{BUCKET_BOUNDS_NS, Buckets, STAGES};

/// One histogram for each stage.
pub(crate) type Stages = [Buckets; STAGES.len()];

/// Combines each sum and bucket count of `into` with the corresponding one of `other`, using
/// `join`.
pub(crate) fn combine(into: &mut Stages, other: &[Buckets], join: fn(u64, u64) -> u64) {
    for (into, other) in into.iter_mut().zip(other) {
        into.sum_ns = join(into.sum_ns, other.sum_ns);
        for (into, other) in into.counts.iter_mut().zip(other.counts) {
            *into = join(*into, other);
        }
    }
}

pub(crate) fn total(buckets: &Buckets) -> u64 {
    buckets.counts.into_iter().fold(0, u64::saturating_add)
}

pub(crate) fn mean(buckets: &Buckets) -> Option<u64> {
    buckets.sum_ns.checked_div(total(buckets))
}

/// Returns a quantile, interpolated linearly within its bucket as Prometheus does, or `None` if the
/// histogram is empty.
pub(crate) fn quantile(buckets: &Buckets, share: f64) -> Option<u64> {
    let (mut rank, mut lower) = (total(buckets) as f64 * share, 0);
    for (count, upper) in buckets.counts.into_iter().zip(BUCKET_BOUNDS_NS) {
        if count > 0 && rank <= count as f64 {
            return Some(lower + ((upper - lower) as f64 * rank / count as f64) as u64);
        }
        (rank, lower) = (rank - count as f64, upper);
    }
    (rank > 0.0).then_some(lower)
}

#[test]
fn quantiles_lie_within_their_buckets() {
    let mut buckets = Buckets::default();
    assert_eq!(quantile(&buckets, 0.5), None);
    (buckets.counts[6], buckets.counts[19]) = (80, 20);
    assert_eq!(quantile(&buckets, 0.4), Some(750_000));
    assert_eq!(quantile(&buckets, 0.99), Some(10 * crate::SECOND));
}
