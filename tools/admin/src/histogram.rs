//! Arithmetic on the coarse histograms of reports.

use engine::monitor::{BUCKET_BOUNDS_NS, Buckets, STAGES};

/// One histogram for each stage.
pub(crate) type Stages = [Buckets; STAGES.len()];

/// Joins all numbers pair by pair.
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

/// Interpolated within its bucket, as Prometheus does; `None` if nothing was recorded.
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
