//! Changes the quotas at random, as an operator and the server's task for removals would.

use ringfort_cluster::control::Command;
use ringfort_request::QuotaChange;
use ringfort_request::quota::Quota;

use super::{DATABASE, LIMITED, Tenants, cache_prefix};
use crate::cluster::Run;
use crate::cluster::report::Count;

pub(super) fn quota(prefix: &str, limit_bytes: Option<u64>, is_cache: bool) -> Quota {
    let name = prefix.replace(|it: char| !it.is_ascii_alphanumeric(), "");
    Quota { name, prefix: prefix.to_owned().into(), limit_bytes, is_cache, ..Quota::default() }
}

impl Run {
    pub(super) fn change_quotas(&mut self, tenants: &mut Tenants) {
        let Some(mut quotas) = self.newest.map().map(|map| (**map.quotas()).clone()) else {
            return;
        };
        let cache = quotas.position_of_prefix(cache_prefix(tenants.generation).as_bytes());
        if tenants.is_cache_removing && cache.is_none() {
            tenants.generation += 1;
            self.totals.add(Count::CachesRemoved, 1);
        }
        tenants.is_cache_removing = cache.is_some_and(|it| quotas.list[it].is_removing);
        let random = &mut tenants.random;
        if self.operator.is_busy() || !random.one_in(16) {
            return;
        }
        let applied = self.quota_statuses().map(|status| status.applied).max().unwrap_or_default();
        let mut changes = Vec::new();
        let limited = [
            (cache_prefix(tenants.generation), true),
            (format!("{{redis{DATABASE}}}/cache:"), true),
            (LIMITED.into(), false),
        ];
        let limited = limited
            .map(|(prefix, is_cache)| quota(&prefix, Some(random.between(3000, 9000)), is_cache));
        let counting =
            ('a'..='z').map(String::from).chain(["{redis0}".into(), "{p".into()]).enumerate();
        let counting = counting
            .map(|(number, it)| Quota { name: number.to_string(), ..quota(&it, None, false) });
        for quota in limited.into_iter().chain(counting) {
            match random.below(12) {
                0 => changes.push(QuotaChange::Remove(quota.name)),
                1..4 => {}
                _ => changes.push(QuotaChange::Set(quota)),
            }
        }
        changes.extend(random.one_in(12).then_some(QuotaChange::Pause));
        if applied >= quotas.version && quotas.list.iter().any(|it| it.is_removing) {
            changes = vec![QuotaChange::DropRemoved(applied)];
        }
        for change in changes {
            // A quota that is being removed cannot be set.
            quotas = quotas.changed(&change).unwrap_or(quotas);
        }
        self.ask(Command::Quotas(quotas));
    }
}
