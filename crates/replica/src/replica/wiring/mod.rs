//! The inputs and outputs of a [`Replica`](super::Replica), by subject. Each method passes an input to the parts that it concerns, and
//! lends each part the other parts that it needs. The rules are in the parts.

mod background;
mod commands;
mod peers;
mod reads;
mod storage;
mod time;
mod turn;
