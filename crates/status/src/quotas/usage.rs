//! The usage of quotas in words. The command line and the dashboard only lay these words out.

use std::fmt;

use ringfort_request::quota::{QuotaStatus, RECORD_BYTES};
use ringfort_request::status::QuotaView;
use serde::Serialize;

use crate::ClusterReport;
use crate::text::{grouped, human_size};

/// A quota that refuses writes is nearly full from this share of its limit, as in the alert.
pub(super) const NEARLY_FULL_PERCENT: u64 = 90;

/// One quota in a table. A figure says so if it is not exact.
#[derive(Clone, Debug, Serialize)]
pub struct QuotaRow {
    pub keys: String,
    pub used: String,
    pub limit: String,
    pub when_full: String,
    /// Such as `active`, `evicting`, `510% full` or `paused, 95% full`.
    pub state: String,
    /// The quota refuses writes, or soon will.
    #[serde(rename = "troubled")]
    pub is_troubled: bool,
    /// The used share of the limit. `None`: there is no limit, or the usage is unknown.
    pub percent: Option<u64>,
}

impl QuotaRow {
    /// Judges a quota.
    #[must_use]
    pub fn of(quota: &QuotaView) -> Self {
        let is_unknown = quota.estimated && quota.used_bytes == 0;
        let marked = |figure: String| match quota.estimated {
            true if is_unknown => "unknown".into(),
            true => format!("about {figure}"),
            false => figure,
        };
        let limit = quota.limit_bytes.filter(|_| !is_unknown);
        let percent = limit.map(|limit| percent(quota.used_bytes, limit));
        let is_paused = quota.state == "paused";
        let refuses = is_paused || quota.when_full == "refuse" && quota.state != "removing";
        let full = percent.filter(|percent| refuses && *percent >= NEARLY_FULL_PERCENT);
        let blocked =
            quota.blocked_by.as_ref().map(|it| format!("full of {}", it.replace('_', " ")));
        let trouble = blocked.or(full.map(|percent| format!("{}% full", grouped(percent))));
        let is_troubled = is_paused || trouble.is_some();
        let state = match trouble.or(quota.evicting.then(|| "evicting".into())) {
            Some(news) if quota.state == "active" => news,
            Some(news) => format!("{}, {news}", quota.state),
            None => quota.state.clone(),
        };
        Self {
            keys: marked(grouped(quota.keys)),
            used: marked(human_size(quota.used_bytes)),
            limit: quota.limit_bytes.map_or("-".into(), human_size),
            when_full: quota.limit_bytes.map_or("-".into(), |_| quota.when_full.clone()),
            state,
            is_troubled,
            percent,
        }
    }
}

/// The keys and values of one copy that no quota covers, without any overhead.
#[derive(Clone, Copy, Debug)]
pub struct Outside {
    /// `None`: the size of a shard or the usage of a quota is unknown.
    pub bytes: Option<u64>,
    /// Quotas have streams. Their usage includes an overhead for each message, and the number of messages is not known.
    is_lower_bound: bool,
}

impl Outside {
    /// Subtracts the usage of the quotas from the sizes of the shards.
    #[must_use]
    pub fn of(quotas: &[QuotaStatus], cluster: &ClusterReport) -> Self {
        let quotas = || quotas.iter().filter(|it| !it.quota.is_removing);
        let stored = |it: &QuotaStatus| {
            it.is_exact()
                .then(|| it.used_bytes.saturating_sub(it.keys.saturating_mul(RECORD_BYTES)))
        };
        let inside: Option<u64> = quotas().map(stored).sum();
        let all: Option<u64> = cluster.shards.iter().map(|shard| shard.bytes).sum();
        Self {
            bytes: all.zip(inside).map(|(all, inside)| all.saturating_sub(inside)),
            is_lower_bound: quotas().any(|it| it.stream_bytes > 0),
        }
    }
}

impl fmt::Display for Outside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = if self.is_lower_bound { "at least" } else { "about" };
        let size = self.bytes.map(|bytes| format!("{bound} {}", human_size(bytes)));
        write!(f, "data outside all quotas: {}", size.as_deref().unwrap_or("unknown"))
    }
}

pub(super) fn percent(used_bytes: u64, limit_bytes: u64) -> u64 {
    used_bytes.saturating_mul(100) / limit_bytes.max(1)
}

#[cfg(test)]
mod tests {
    use ringfort_request::quota::{Quota, Unevictable};
    use serde_json::json;

    use super::*;

    fn counted(used_bytes: u64) -> QuotaStatus {
        let quota = Quota { limit_bytes: Some(1000), ..Quota::default() };
        QuotaStatus { quota, used_bytes, keys: 2, is_counted: true, ..QuotaStatus::default() }
    }

    #[test]
    fn the_state_says_how_full_a_quota_is_and_whether_a_cache_evicts() {
        let shown = |used, change: fn(&mut QuotaStatus)| {
            let mut status = counted(used);
            change(&mut status);
            let row = QuotaRow::of(&QuotaView::from(&status));
            format!("{}: {}{}", row.used, row.state, if row.is_troubled { "!" } else { "" })
        };
        assert_eq!(shown(899, |_| {}), "899 B: active");
        assert_eq!(shown(900, |_| {}), "900 B: 90% full!");
        assert_eq!(shown(5100, |_| {}), "4.9 KiB: 510% full!");
        assert_eq!(shown(950, |it| it.is_counted = false), "about 950 B: counting, 95% full!");
        assert_eq!(shown(0, |it| it.is_stale = true), "unknown: active");
        assert_eq!(shown(950, |it| it.quota.is_removing = true), "950 B: removing");
        assert_eq!(shown(930, |it| it.quota.is_cache = true), "930 B: active");
        assert_eq!(
            shown(930, |it| (it.quota.is_cache, it.is_evicting) = (true, true)),
            "930 B: evicting"
        );
        assert_eq!(
            shown(930, |it| (it.quota.is_cache, it.quota.is_paused) = (true, true)),
            "930 B: paused, 93% full!"
        );
        assert_eq!(
            shown(990, |it| it.blocked_by = Some(Unevictable::HeldKeys)),
            "990 B: full of held keys!"
        );
    }

    #[test]
    fn the_data_outside_the_quotas_is_an_estimate_a_bound_or_unknown() {
        let shown = |status: QuotaStatus, second_shard: Option<u64>| {
            let shards = json!({"shards": [{"bytes": 500}, {"bytes": second_shard}]});
            let text = Outside::of(&[status], &serde_json::from_value(shards).unwrap()).to_string();
            text.replace("data outside all quotas: ", "")
        };
        assert_eq!(shown(counted(356), Some(300)), "about 700 B");
        assert_eq!(
            shown(QuotaStatus { stream_bytes: 1, ..counted(356) }, Some(0)),
            "at least 400 B"
        );
        assert_eq!(shown(counted(356), None), "unknown");
        assert_eq!(shown(QuotaStatus { is_stale: true, ..counted(356) }, Some(0)), "unknown");
    }
}
