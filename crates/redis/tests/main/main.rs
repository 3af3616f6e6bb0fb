//! Tests of the Redis protocol and its commands, on a database in memory.

mod general;
mod manual;
