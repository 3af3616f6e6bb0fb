//! Changes of the cluster: its settings, and the requests that change its nodes.

use http::{HeaderValue, Method};
use ringfort_request::status::{ChangeDocument, ClusterSettingsView};
use ringfort_retry::RetrySafety;
use ringfort_types::NodeId;
use ringfort_types::request::{ChangeOptions, ChangeOutcome, ClusterChange, SettingsUpdate};

use crate::client::{Client, is_success};
use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::error::Error;

impl Client {
    /// Returns the settings of the cluster that can be changed while it runs.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn settings(&self) -> Result<ClusterSettingsView, Error> {
        let call = Call::new(Method::GET, "/v1/cluster/settings".into(), RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }

    /// Changes the cluster. Returns when the change is recorded; [`Client::cluster`] shows its progress. A dry run changes nothing and
    /// returns what the change would do. `options` is a [`ChangeOptions`], or a `bool` that asks for a dry run.
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that the state of the cluster forbids the change.
    pub async fn change_cluster(
        &self,
        change: &ClusterChange,
        options: impl Into<ChangeOptions>,
    ) -> Result<ChangeOutcome, Error> {
        let call = call_of(change, options.into());
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    /// Changes settings, also those that [`ClusterChange::Set`] lacks. Otherwise as [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that the state of the cluster forbids the change.
    pub async fn change_settings(
        &self,
        update: &SettingsUpdate,
        options: impl Into<ChangeOptions>,
    ) -> Result<ChangeOutcome, Error> {
        Ok(self.update_settings(update, options).await?.0)
    }

    /// Changes settings like [`Client::change_settings`], and also returns all settings after the change. A dry run returns no settings.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_settings(
        &self,
        update: &SettingsUpdate,
        options: impl Into<ChangeOptions>,
    ) -> Result<(ChangeOutcome, Option<ClusterSettingsView>), Error> {
        let options = options.into();
        let call = call_of_settings(update, options);
        let answer = self.execute(&call, is_success).await?;
        let settings = serde_json::from_slice(&answer.body).ok().filter(|_| !options.dry_run);
        Ok((self.change_outcome(&call, &answer)?, settings))
    }

    /// Changes the zone or the capacity of a node. `None`: the value stays as it is. Otherwise as [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn change_node(
        &self,
        node: &NodeId,
        zone: Option<&str>,
        capacity: Option<f64>,
        options: impl Into<ChangeOptions>,
    ) -> Result<ChangeOutcome, Error> {
        let body = serde_json::json!({ "zone": zone, "capacity": capacity }).to_string();
        let call = call(Method::PATCH, path(node), Some(body), options.into());
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    /// Cordons a node, so that it hands over its leaderships, or ends its cordon. Otherwise as [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_cordon(
        &self,
        node: &NodeId,
        is_cordoned: bool,
        dry_run: bool,
    ) -> Result<ChangeOutcome, Error> {
        let method = if is_cordoned { Method::POST } else { Method::DELETE };
        let call =
            call(method, path(node) + "/cordon", is_cordoned.then(|| "{}".into()), dry_run.into());
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    /// Raises the feature level although nodes hold the upgrade. Afterwards no node can return to an earlier version. Otherwise as
    /// [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that a node runs an earlier version, or does not run.
    pub async fn finish_upgrade(&self, dry_run: bool) -> Result<ChangeOutcome, Error> {
        let call = call(
            Method::POST,
            "/v1/cluster/upgrade/finish".into(),
            Some("{}".into()),
            dry_run.into(),
        );
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    pub(crate) fn change_outcome(
        &self,
        call: &Call,
        answer: &Answer,
    ) -> Result<ChangeOutcome, Error> {
        self.decode(call, answer, |answer| {
            wire::json::<ChangeDocument>(&answer.body).map(Into::into)
        })
    }
}

pub(crate) fn call_of(change: &ClusterChange, options: ChangeOptions) -> Call {
    let (method, target, body) = match change {
        ClusterChange::Drain { node } => (Method::POST, path(node) + "/drain", Some("{}".into())),
        ClusterChange::CancelDrain { node } => (Method::DELETE, path(node) + "/drain", None),
        ClusterChange::Remove { node } => (Method::DELETE, path(node), None),
        ClusterChange::Set(settings) => return call_of_settings(&settings.clone().into(), options),
    };
    call(method, target, body, options)
}

fn path(node: &NodeId) -> String {
    format!("/v1/cluster/nodes/{}", wire::encode_segment(node.as_str().as_bytes()))
}

pub(crate) fn call_of_settings(update: &SettingsUpdate, options: ChangeOptions) -> Call {
    call(Method::PATCH, "/v1/cluster/settings".into(), Some(body_of(update)), options)
}

/// Repeating a change has no further effect, so it is safe to retry.
fn call(method: Method, mut target: String, body: Option<String>, options: ChangeOptions) -> Call {
    target += match (options.dry_run, options.accept_zone_risk) {
        (false, false) => "",
        (false, true) => "?accept_zone_risk=true",
        (true, false) => "?dry_run=true",
        (true, true) => "?dry_run=true&accept_zone_risk=true",
    };
    let safety = if options.dry_run { RetrySafety::Read } else { RetrySafety::Idempotent };
    let mut call = Call::new(method, target, safety);
    // The server repeats the change until the leader of the catalog has answered, so it must know the deadline.
    call.bounded = true;
    if let Some(body) = body {
        call = call.header(http::header::CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        call.body = body.into();
    }
    call
}

fn body_of(update: &SettingsUpdate) -> String {
    let settings = &update.placement;
    let balancer = settings.balancer_paused.map(|paused| if paused { "paused" } else { "on" });
    let members = [
        ("replication_factor", settings.replication_factor.map(serde_json::Value::from)),
        ("balancer", balancer.map(serde_json::Value::from)),
        ("move_bytes_per_second", settings.move_bytes_per_second.map(serde_json::Value::from)),
        ("moves_max", settings.moves_max.map(serde_json::Value::from)),
        ("repair_after_ms", update.repair_after_ms.map(serde_json::Value::from)),
        ("leader_zones", update.leader_zones.clone().map(serde_json::Value::from)),
        ("heartbeat_ms", update.heartbeat_ms.map(serde_json::Value::from)),
        ("election_timeout_ms", update.election_timeout_ms.map(serde_json::Value::from)),
        ("reads", update.reads.map(|reads| reads.as_str().into())),
    ];
    let given = members.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    serde_json::Value::Object(given.collect()).to_string()
}
