//! The listener of the Redis protocol. It gives sockets, a clock and users to the connections of `ringfort-redis`.
//!
//! | module | content |
//! | --- | --- |
//! | `listener` | accepts connections, and does a worker's periodic work |
//! | `session` | the loop of one connection |
//! | `socket` | its bytes, and their share of the memory budget |
//! | `login` | its credentials and permissions |
//! | `leader` | its requests to the leader of a database |
//! | `clients` | the open connections of a worker |
//! | `commands` | the commands that a node answers by itself |

pub(crate) mod clients;
mod commands;
mod leader;
pub(crate) mod listener;
mod login;
mod session;
mod socket;
