//! Routers in front of a cluster while processes fail and answers are lost.

mod campaign;
mod counter;

pub(crate) fn number_from_environment(name: &str, default: u64) -> anyhow::Result<u64> {
    Ok(std::env::var(name).map_or(Ok(default), |number| number.parse())?)
}
