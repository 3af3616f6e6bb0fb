//! A router in front of real nodes. `auth` has the tests with users.

mod addresses;
mod failures;
mod in_process;
mod same;
