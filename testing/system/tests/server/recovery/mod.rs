//! `ringfort cluster recover`: clusters that have lost their majority, and nodes that return afterwards.

mod damaged;
mod interrupted;
mod returning;
mod strangers;
mod support;
mod survivors;
