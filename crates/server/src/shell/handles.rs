//! Lends parts of [`Host`] to the services. `Workers`, `Watches`, `Catalog` and `Members` are implemented next to the state that they use.

use std::sync::Arc;

use ringfort_api::Budget;
use ringfort_auth::Authenticator;
use ringfort_cluster::control::{ClusterMap, RecoveryId};
use ringfort_node::KeyRequest;
use ringfort_request::{Context, ReadyCheck, Refusal, RequestResult, Stages};
use ringfort_status::ClusterReport;
use ringfort_types::ShardId;

use crate::node_info::NodeInfo;
use crate::services::accounts::AccountsCopy;
use crate::services::handles::{
    BackupHandles, CommandHandles, HasAccounts, HasMirror, HasRedis, Health, MirrorHandles,
    NodeView, QuotaHandles, Shards,
};
use crate::services::mirror::state::Mirror;
use crate::services::redis::clients::Clients;
use crate::services::redis::state::RedisState;
use crate::shell::cluster::view;
use crate::shell::worker::host::Host;
use crate::shell::worker::{readiness, unavailable};

impl NodeView for Host {
    fn info(&self) -> &NodeInfo {
        &self.shared.info
    }

    fn map(&self) -> Arc<ClusterMap> {
        self.shared.map()
    }

    fn recovery(&self) -> RecoveryId {
        self.peers.recovery()
    }

    fn memory_limit(&self) -> u64 {
        self.shared.memory.figures().limit
    }

    fn has_lost_files(&self) -> bool {
        self.shared.files.warning().is_some()
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }
}

impl Shards for Host {
    async fn send(&self, context: &Context, request: KeyRequest) -> (RequestResult, Stages) {
        let worker = self.shared.layout().worker_for(&request).unwrap_or(self.number);
        self.send_to(worker, context, request).await
    }

    fn explained(&self, shard: Option<ShardId>, refusal: Refusal) -> Refusal {
        match shard {
            Some(shard) => unavailable::explained(self, shard, refusal),
            None => unavailable::explained_listing(self, refusal),
        }
    }
}

impl Health for Host {
    async fn readiness(&self) -> Vec<ReadyCheck> {
        readiness::all(self).await
    }

    async fn report(&self) -> Result<ClusterReport, Refusal> {
        view::cluster(self).await
    }
}

impl HasAccounts for Host {
    fn accounts(&self) -> &AccountsCopy {
        &self.shared.accounts
    }
}

impl HasMirror for Host {
    fn mirror(&self) -> &Mirror {
        &self.shared.mirror
    }
}

impl HasRedis for Host {
    fn redis(&self) -> &RedisState {
        &self.shared.redis
    }

    fn clients(&self) -> &Clients {
        &self.redis
    }

    fn budget(&self) -> &Budget {
        &self.inflight
    }

    fn authenticator(&self) -> &Authenticator {
        &self.shared.accounts.authenticator
    }
}

impl QuotaHandles for Host {
    fn quota_turn(&self) -> &tokio::sync::Mutex<()> {
        &self.shared.quota_turn
    }
}

impl BackupHandles for Host {}
impl CommandHandles for Host {}
impl MirrorHandles for Host {}
