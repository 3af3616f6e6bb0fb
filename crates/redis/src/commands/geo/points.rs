//! Reads the point of a member, and writes points and distances into replies.

use super::geometry::Point;
use crate::commands::sorted_sets::SortedSet;
use crate::db::Db;
use crate::error::Result;
use crate::reply::{Protocol, Reply};

/// The estimated time for converting a point from or to text, or for measuring its distance, in nanoseconds.
pub(super) const POINT_WORK: u64 = 300;
/// The memory of a reply with two coordinates.
pub(super) const COORDINATES_BYTES: usize = 3 * size_of::<Reply>() + 48;

pub(super) fn locate(db: &mut Db<'_>, set: &mut SortedSet, member: &[u8]) -> Result<Option<Point>> {
    db.spend(POINT_WORK)?;
    Ok(set.score(db, member)?.map(Point::of_score))
}

pub(super) fn distance(units: f64) -> Reply {
    Reply::bulk(format!("{units:.4}"))
}

/// Redis rounds a coordinate to 17 decimals.
pub(super) fn coordinates(point: Point, protocol: Protocol) -> Reply {
    let coordinate = |degrees: f64| {
        let text = format!("{degrees:.17}");
        match protocol {
            Protocol::Resp2 => {
                Reply::bulk(text.trim_end_matches('0').trim_end_matches('.').to_owned())
            }
            Protocol::Resp3 => Reply::Double(text.parse().unwrap_or(degrees)),
        }
    };
    Reply::Array([point.longitude, point.latitude].map(coordinate).into())
}
