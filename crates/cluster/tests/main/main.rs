//! Tests of the formation, on a simulated network.

#![expect(clippy::unwrap_used, reason = "a test that fails says where")]
#![expect(clippy::cast_possible_truncation, reason = "small numbers of the tests' own")]
#![expect(clippy::disallowed_methods, reason = "tests take their size from the environment")]

mod formation;
