//! Points on a sphere, and their scores in a sorted set. The constants and the rounding are those of Redis.
//!
//! A grid of *level* `n` divides the map into 2^n columns and 2^n rows. A score interleaves the bits of a point's column and row at
//! level 26, so each cell of a coarser grid is one range of scores. The eastern and northern edges are a column and a row of their own.

use std::f64::consts::PI;
use std::ops::Range;

use crate::error::Result;
use crate::number::float;

const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
/// Half the width of the Mercator projection.
const HALF_MAP_METERS: f64 = 20_037_726.37;
const LEVEL_MAX: u32 = 26;
const LONGITUDES: Axis = Axis(180.0);
const LATITUDES: Axis = Axis(85.051_128_78);
/// The offsets of a cell and its neighbours. A search without `ASC` or `DESC` returns the cells in this order, as Redis does.
const NEIGHBOURS: [(i64, i64); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// In degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// An area around a center, in meters.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { half_width: f64, half_height: f64 },
}

/// The degrees from the negative of this number to the number.
#[derive(Clone, Copy)]
struct Axis(f64);

impl Point {
    pub(super) fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Self> {
        let (longitude, latitude) = (float(longitude)?, float(latitude)?);
        if longitude.abs() > LONGITUDES.0 || latitude.abs() > LATITUDES.0 {
            return Err(format!(
                "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
            )
            .into());
        }
        Ok(Self { longitude, latitude })
    }

    /// The middle of a score's cell. Any score gives a valid point.
    pub(super) fn of_score(score: f64) -> Self {
        let every_other = |bits: i64| (0..32).fold(0, |all, at| all | (bits >> (2 * at) & 1) << at);
        Self {
            longitude: LONGITUDES.middle(every_other(whole(score) >> 1)),
            latitude: LATITUDES.middle(every_other(whole(score))),
        }
    }

    pub(super) fn score(self) -> f64 {
        self.bits(LATITUDES) as f64
    }

    /// The standard geohash, whose latitudes reach the poles. A score has too few bits for the eleventh character.
    pub(super) fn geohash(self) -> Vec<u8> {
        const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = self.bits(Axis(90.0)).cast_unsigned() >> 2 << 5;
        (0..11).rev().map(|place| DIGITS[(bits >> (5 * place) & 31) as usize]).collect()
    }

    /// The distance in meters, by the haversine formula.
    pub(super) fn distance(self, other: Self) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let across = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if across == 0.0 {
            return EARTH_RADIUS_METERS * (to - from).abs();
        }
        let haversine = ((to - from) / 2.0).sin().powi(2) + from.cos() * to.cos() * across * across;
        2.0 * EARTH_RADIUS_METERS * haversine.min(1.0).sqrt().asin()
    }

    fn bits(self, latitudes: Axis) -> i64 {
        interleave(
            LONGITUDES.cell(self.longitude, LEVEL_MAX),
            latitudes.cell(self.latitude, LEVEL_MAX),
        )
    }
}

impl Shape {
    /// The distance of a point from the center. `None`: the point is outside the shape.
    pub(super) fn distance_within(self, center: Point, point: Point) -> Option<f64> {
        match self {
            Self::Circle { radius } => Some(center.distance(point)).filter(|it| *it <= radius),
            Self::Box { half_width, half_height } => {
                let corner = Point { latitude: point.latitude, ..center };
                (corner.distance(center) <= half_height && point.distance(corner) <= half_width)
                    .then(|| center.distance(point))
            }
        }
    }

    /// A few ranges of scores that do not overlap, and that contain all points of the shape.
    pub(super) fn cover(self, center: Point) -> Vec<Range<f64>> {
        let (across, along) = self.reach(center);
        let spans = |level| {
            let rows = LATITUDES.span(center.latitude, along, level);
            [
                LONGITUDES.span(center.longitude, across, level),
                rows.map(|it| it.clamp(0, (1 << level) - 1)),
            ]
        };
        let fits = |[first, own, last]: [i64; 3]| own - first <= 1 && last - own <= 1;
        let mut levels = (2..=self.finest_level(center)).rev();
        let level = levels.find(|level| spans(*level).into_iter().all(fits)).unwrap_or(1);
        let ([[west, column, east], [south, row, north]], side) = (spans(level), 1 << level);
        let with_edge = |index: i64| index..=index + i64::from(index == side - 1);
        let mut cells = Vec::new();
        for (column, row) in NEIGHBOURS.map(|(right, up)| (column + right, row + up)) {
            let is_reached = (west..=east).contains(&column) && (south..=north).contains(&row);
            let column = column.rem_euclid(side);
            if is_reached && !cells.contains(&interleave(column, row)) {
                for column in with_edge(column) {
                    cells.extend(with_edge(row).map(|row| interleave(column, row)));
                }
            }
        }
        let first_score = |cell: i64| (cell << (2 * (LEVEL_MAX - level))) as f64;
        cells.into_iter().map(|cell| first_score(cell)..first_score(cell + 1)).collect()
    }

    /// Bounds for the degrees of longitude and of latitude between the center and a point of the shape.
    fn reach(self, center: Point) -> (f64, f64) {
        let meters = match self {
            Self::Circle { radius } => [radius; 2],
            Self::Box { half_width, half_height } => [half_width, half_height],
        };
        let [across, along] = meters.map(|it| (it / EARTH_RADIUS_METERS).min(PI));
        // Degrees of longitude are shortest at the latitude that is nearest to a pole.
        let polar = (center.latitude.abs() + along.to_degrees()).min(LATITUDES.0).to_radians();
        let across = 2.0 * ((across / 2.0).sin() / polar.cos()).min(1.0).asin();
        (across.to_degrees(), along.to_degrees())
    }

    /// The level whose cells are a little larger than the shape. Cells are narrower near the poles.
    fn finest_level(self, center: Point) -> u32 {
        let radius = match self {
            Self::Circle { radius } => radius,
            Self::Box { half_width, half_height } => half_width.hypot(half_height),
        };
        let narrowing = [66.0, 80.0].map(|it| u32::from(center.latitude.abs() > it));
        let level = whole(HALF_MAP_METERS / radius.abs()).max(1).ilog2();
        // The scores of the eastern edge lose their lowest bit in a double, so a cell needs several scores.
        level.saturating_sub(narrowing.iter().sum()).min(LEVEL_MAX - 1)
    }
}

impl Axis {
    fn cell(self, degrees: f64, level: u32) -> i64 {
        whole(((degrees + self.0) / (2.0 * self.0) * f64::from(1 << level)).floor())
    }

    /// The cells at the start, the center and the end of an interval. They may lie beyond the map.
    fn span(self, center: f64, reach: f64, level: u32) -> [i64; 3] {
        // The margin covers rounding, and lets an interval that ends at an edge of the map reach the cell on each side.
        let reach = reach + 1e-9;
        [center - reach, center, center + reach].map(|degrees| self.cell(degrees, level))
    }

    fn middle(self, cell: i64) -> f64 {
        let start = |cell: i64| cell as f64 / f64::from(1 << LEVEL_MAX) * (2.0 * self.0) - self.0;
        start(cell).midpoint(start(cell + 1)).min(self.0)
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the fraction is dropped on purpose")]
pub(super) fn whole(number: f64) -> i64 {
    number as i64
}

fn interleave(column: i64, row: i64) -> i64 {
    let spread = |bits: i64| (0..=LEVEL_MAX).fold(0, |all, at| all | (bits >> at & 1) << (2 * at));
    spread(column) << 1 | spread(row)
}

#[cfg(test)]
mod tests {
    use ringfort_types::random::Random;

    use super::*;

    #[test]
    fn each_point_of_a_shape_is_in_exactly_one_range() {
        let (mut random, mut inside) = (Random::new(1), 0);
        let mut up_to = |limit: f64| limit * (random.below(2_000_001) as f64 / 1e6 - 1.0);
        // Many points are on the edges of the map.
        let point = |longitude: f64, latitude: f64| Point {
            longitude: longitude.clamp(-180.0, 180.0),
            latitude: latitude.clamp(-LATITUDES.0, LATITUDES.0),
        };
        for _ in 0..3000 {
            let (center, radius) = (point(up_to(220.0), up_to(99.0)), (8.0 + up_to(10.0)).exp());
            let half_height = up_to(radius).abs();
            for shape in [Shape::Circle { radius }, Shape::Box { half_width: radius, half_height }]
            {
                let ranges = shape.cover(center);
                for sign in [1.0, 1.0, 1.0, -1.0] {
                    let longitude = sign * center.longitude + up_to((radius / 3e4).min(360.0));
                    let score = point(longitude, center.latitude + up_to(radius / 1e5)).score();
                    if shape.distance_within(center, Point::of_score(score)).is_some() {
                        let count = ranges.iter().filter(|it| it.contains(&score)).count();
                        assert_eq!(count, 1, "{score} in {shape:?} around {center:?}");
                        inside += 1;
                    }
                }
            }
        }
        assert!(inside > 5000, "{inside}");
    }
}
