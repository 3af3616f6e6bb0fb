//! The arguments of the commands that search an area. The errors have the texts and the precedence of Redis.

use bytes::Bytes;

use super::geometry::{Point, Shape};
use super::points::locate;
use crate::commands::arguments::lowered;
use crate::commands::positions::End;
use crate::commands::sorted_sets::SortedSet;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::pause_if_due;
use crate::number::{integer, parse_float};

/// How a command names its area.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Radius,
    RadiusByMember,
    Search,
}

pub(super) struct Query<'a> {
    pub(super) center: Point,
    pub(super) shape: Shape,
    /// The unit of distances, in meters.
    pub(super) unit: f64,
    pub(super) options: Options<'a>,
}

#[derive(Default)]
pub(super) struct Options<'a> {
    /// The nearest member is at the front.
    pub(super) order: Option<End>,
    pub(super) count: Option<u64>,
    /// Whether the search ends as soon as it has `count` members.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_coordinates: bool,
    pub(super) destination: Option<&'a Bytes>,
    pub(super) stores_distance: bool,
}

/// The words that have not been parsed.
struct Words<'a>(&'a [Bytes]);

impl<'a> Query<'a> {
    /// Also opens the sorted set, because a member can be the center.
    pub(super) fn parse(
        db: &mut Db<'_>,
        arguments: &'a [Bytes],
        syntax: Syntax,
        may_store: bool,
    ) -> Result<(Self, SortedSet)> {
        let (mut words, mut options) = (Words(arguments), Options::default());
        let is_search = syntax == Syntax::Search;
        options.destination = (is_search && may_store).then(|| words.next()).transpose()?;
        let mut set = SortedSet::open(db, words.next()?)?;
        let (mut point, mut member, mut circle, mut rectangle) = (None, None, None, None);
        match syntax {
            Syntax::Search => {}
            Syntax::Radius => (point, circle) = (Some(words.point()?), Some(words.circle()?)),
            Syntax::RadiusByMember => {
                member = Some(words.member(db, &mut set)?);
                circle = Some(match words.circle() {
                    // Redis ignores the radius if the key is absent.
                    Err(_) if set.len() == 0 => (Shape::Circle { radius: 0.0 }, 1.0),
                    parsed => parsed?,
                });
            }
        }
        while let Ok(word) = words.next() {
            pause_if_due();
            match (&lowered(word)[..], is_search) {
                (b"fromlonlat", true) if member.is_none() => point = Some(words.point()?),
                (b"frommember", true) if point.is_none() => {
                    member = Some(words.member(db, &mut set)?);
                }
                (b"byradius", true) if rectangle.is_none() => circle = Some(words.circle()?),
                (b"bybox", true) if circle.is_none() => rectangle = Some(words.rectangle()?),
                (b"storedist", true) if may_store => options.stores_distance = true,
                (name @ (b"store" | b"storedist"), false) if may_store => {
                    options.destination = Some(words.next()?);
                    options.stores_distance = name == b"storedist";
                }
                (name, _) => options.set(name, &mut words)?,
            }
        }
        let command = if may_store { "GEOSEARCHSTORE" } else { "GEOSEARCH" };
        if options.destination.is_some() && options.has_details() {
            let what = if is_search { command } else { "STORE option in GEORADIUS" };
            let details = "WITHDIST, WITHHASH and WITHCOORD options";
            return Err(format!("ERR {what} is not compatible with {details}").into());
        }
        let lacks = |names| format!("ERR exactly one of {names} can be specified for {command}");
        let center = point.or(member).ok_or_else(|| lacks("FROMMEMBER or FROMLONLAT"))?;
        let (shape, unit) = circle.or(rectangle).ok_or_else(|| lacks("BYRADIUS and BYBOX"))?;
        match (options.count, options.takes_any) {
            (None, true) => return Err(Error::of("ERR the ANY argument requires COUNT argument")),
            (Some(_), false) => options.order = options.order.or(Some(End::Front)),
            _ => {}
        }
        Ok((Self { center, shape, unit, options }, set))
    }
}

impl Options<'_> {
    /// Whether the reply has an array for each member.
    pub(super) fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_coordinates
    }

    /// Parses an option that all searches have.
    fn set(&mut self, name: &[u8], words: &mut Words<'_>) -> Result<()> {
        match name {
            b"asc" => self.order = Some(End::Front),
            b"desc" => self.order = Some(End::Back),
            b"any" => self.takes_any = true,
            b"withdist" => self.with_distance = true,
            b"withhash" => self.with_hash = true,
            b"withcoord" => self.with_coordinates = true,
            b"count" => match integer(words.next()?)? {
                ..=0 => return Err(Error::of("ERR COUNT must be > 0")),
                count => self.count = Some(count.unsigned_abs()),
            },
            _ => return Err(Error::SYNTAX),
        }
        Ok(())
    }
}

impl<'a> Words<'a> {
    fn next(&mut self) -> Result<&'a Bytes> {
        self.0.split_off_first().ok_or(Error::SYNTAX)
    }

    fn point(&mut self) -> Result<Point> {
        Point::parse(self.next()?, self.next()?)
    }

    /// If the key is absent, any center gives the same empty result.
    fn member(&mut self, db: &mut Db<'_>, set: &mut SortedSet) -> Result<Point> {
        let point = locate(db, set, self.next()?)?.or((set.len() == 0).then(Point::default));
        point.ok_or(Error::of("ERR could not decode requested zset member"))
    }

    fn circle(&mut self) -> Result<(Shape, f64)> {
        let (radius, unit) = (self.next()?, self.next()?);
        let radius = length(radius, "radius")?;
        if radius < 0.0 {
            return Err(Error::of("ERR radius cannot be negative"));
        }
        parse_unit(unit).map(|unit| (Shape::Circle { radius: radius * unit }, unit))
    }

    fn rectangle(&mut self) -> Result<(Shape, f64)> {
        let (width, height, unit) = (self.next()?, self.next()?, self.next()?);
        let (width, height) = (length(width, "width")?, length(height, "height")?);
        if width.min(height) < 0.0 {
            return Err(Error::of("ERR height or width cannot be negative"));
        }
        let unit = parse_unit(unit)?;
        Ok((Shape::Box { half_width: width * unit / 2.0, half_height: height * unit / 2.0 }, unit))
    }
}

/// The length of a unit in meters.
pub(super) fn parse_unit(word: &[u8]) -> Result<f64> {
    match &lowered(word)[..] {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err(Error::of("ERR unsupported unit provided. please use M, KM, FT, MI")),
    }
}

fn length(word: &[u8], name: &str) -> Result<f64> {
    parse_float(word).ok_or_else(|| format!("ERR need numeric {name}").into())
}
