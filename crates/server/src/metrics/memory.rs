//! Metrics of the memory limit.

use prometheus_client::encoding::DescriptorEncoder;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge, known_gauge};

use crate::shell::storage::memory::MemoryFigures;

pub(super) fn encode(memory: &MemoryFigures, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let help = "Bytes of memory that may be in use, by the setting, container or machine that leaves the least; 0 if unknown";
    gauge(encoder, "ringfort_memory_limit_bytes", help, memory.limit)?;
    let help = "Bytes of memory that count towards the limit";
    known_gauge(encoder, "ringfort_memory_used_bytes", help, memory.used)?;
    let help = "Bytes below the memory limit that puts leave free";
    gauge(encoder, "ringfort_memory_reserve_bytes", help, memory.reserve)?;
    let help = "1 while puts are refused because the memory is full, otherwise 0";
    gauge(encoder, "ringfort_memory_full", help, memory.is_full.into())?;
    let help = "Puts refused because the memory of a node was full";
    counter(encoder, "ringfort_memory_puts_refused", help, memory.refused)
}
