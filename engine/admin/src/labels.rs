//! Places the labels on a geographic map so that none covers another label or a marked point.

use std::f64::consts::TAU;

/// A position or a size, in pixels.
pub type Point = (f64, f64);

/// The distance between two rings of candidate positions, and the number of positions on a ring.
const STEP: f64 = 4.0;
const DIRECTIONS: u32 = 24;
/// The free space around a label or a point.
const GAP: f64 = 3.0;

/// Returns the centre of each label. Each input is the point that the label names, and the label's size.
///
/// A label gets the free position within `frame` that is nearest to its point, or `None` if the frame is full.
#[must_use]
pub fn place(labels: &[(Point, Point)], frame: Point) -> Vec<Option<Point>> {
    let mut taken = Vec::from_iter(labels.iter().map(|(point, _)| (*point, (GAP, GAP))));
    let rings = (frame.0.hypot(frame.1) / STEP) as u32;
    let one = |&(point, size): &(Point, Point)| {
        let steps =
            (0..rings).flat_map(|ring| (0..DIRECTIONS).map(move |direction| (ring, direction)));
        let mut candidates = steps.map(|(ring, direction)| {
            let (sin, cos) = (TAU * f64::from(direction) / f64::from(DIRECTIONS)).sin_cos();
            let away = |half: f64| half + f64::from(ring) * STEP;
            (
                (point.0 + sin * away(size.0 / 2.0)).round(),
                (point.1 - cos * away(size.1 / 2.0)).round(),
            )
        });
        let is_inside =
            |at: f64, size: f64, frame: f64| at >= size / 2.0 && at <= frame - size / 2.0;
        let centre = candidates.find(|centre| {
            is_inside(centre.0, size.0, frame.0)
                && is_inside(centre.1, size.1, frame.1)
                && !taken
                    .iter()
                    .any(|other| overlap(*centre, size, other.0, other.1))
        })?;
        taken.push((centre, size));
        Some(centre)
    };
    labels.iter().map(one).collect()
}

/// Returns whether two boxes, each given by its centre and its size, are less than a gap apart.
fn overlap(one: Point, size: Point, other: Point, other_size: Point) -> bool {
    (one.0 - other.0).abs() < size.0.midpoint(other_size.0) + GAP
        && (one.1 - other.1).abs() < size.1.midpoint(other_size.1) + GAP
}

#[test]
fn labels_of_one_point_lie_apart_inside_the_frame_until_it_is_full() {
    let size = (60.0, 16.0);
    let positions = place(&[((2.0, 50.0), size); 30], (200.0, 100.0));
    let centres = Vec::from_iter(positions.iter().flatten());
    assert!((8..30).contains(&centres.len()), "{}", centres.len());
    for (at, one) in centres.iter().enumerate() {
        assert!((30.0..=170.0).contains(&one.0) && (8.0..=92.0).contains(&one.1));
        for other in &centres[..at] {
            assert!((one.0 - other.0).abs() >= size.0 || (one.1 - other.1).abs() >= size.1);
        }
    }
}
