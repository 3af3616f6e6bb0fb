//! What a node answers while it starts: it is alive and not ready, and it refuses everything but the formation of a cluster.

use std::sync::Arc;

use ringfort_auth::Authenticator;
use ringfort_cluster::control::formation::InitError;
use ringfort_listener::clock;
use ringfort_request::{Code, Context, Limits, ReadyCheck, Refusal};
use ringfort_types::{ClusterId, Outcome};
use tokio::sync::{mpsc, oneshot, watch};

use crate::phase::Phase;
use crate::services::accounts::AccountsCopy;
use crate::shell::cluster::formation::Init;
use crate::shell::cluster::formation_status::FormationStatus;

/// The largest body of `POST /v1/cluster/init`: an empty object.
const INIT_BYTES_MAX: usize = 1024;

/// What is known of a node before its workers run.
pub(crate) struct Starting {
    pub(crate) limits: Limits,
    pub(crate) shards: u32,
    pub(crate) phases: watch::Receiver<Phase>,
    /// Where `POST /v1/cluster/init` goes until the cluster is formed.
    pub(crate) formation: mpsc::Sender<Init>,
    pub(crate) status: watch::Receiver<FormationStatus>,
    pub(crate) accounts: Arc<AccountsCopy>,
    /// Knows the user that may form the cluster.
    pub(crate) founder: Option<Authenticator>,
}

impl Starting {
    fn is_forming(&self) -> bool {
        *self.phases.borrow() == Phase::Forming
    }

    /// The refusal of a read.
    pub(super) fn not_yet(&self) -> Refusal {
        let detail = match *self.phases.borrow() {
            Phase::Forming => "it has joined no cluster yet".into(),
            Phase::Converting { done, all } => converting(done, all),
            _ => "its log is being replayed".to_owned(),
        };
        Refusal::new(Code::Unavailable, format!("the node is starting: {detail}"))
    }

    /// The refusal of a change.
    pub(super) fn not_applied(&self) -> Refusal {
        self.not_yet().with_outcome(Outcome::NotApplied)
    }

    pub(super) async fn init_cluster(&self, context: &Context) -> Result<ClusterId, Refusal> {
        let (init, formed) = oneshot::channel();
        if self.formation.try_send(init).is_err() {
            return Err(self.not_applied());
        }
        let left = context.deadline.since(clock::now());
        match tokio::time::timeout(left, formed).await {
            Ok(Ok(Ok(cluster))) => Ok(cluster),
            Ok(Ok(Err(refused))) => {
                let code = match refused {
                    InitError::Formed(_) | InitError::OtherCluster(_) => Code::Conflict,
                    // The other node's formation may still fail.
                    InitError::Granted { .. } => Code::Unavailable,
                };
                Err(Refusal::not_applied(code, refused.to_string()))
            }
            Ok(Err(_)) => Err(self.not_applied()),
            // The formation goes on, and ends when every seed has answered.
            Err(_) => Err(Refusal::unknown(
                Code::Timeout,
                format!("the cluster is not formed yet. {}", self.status.borrow().waiting_for),
            )),
        }
    }

    pub(super) fn authenticator(&self) -> &Authenticator {
        self.founder.as_ref().filter(|_| self.is_forming()).unwrap_or(&self.accounts.authenticator)
    }

    pub(super) fn readiness(&self) -> Vec<ReadyCheck> {
        let waits = "waits for the replay";
        let progress;
        let (replayed, joined) = match *self.phases.borrow() {
            Phase::Forming => {
                let mut sentences = vec!["this node has not joined a cluster yet".to_owned()];
                let status = self.status.borrow();
                let problem = status.seed_problems.first();
                sentences.extend(problem.map(|text| text.trim_end_matches('.').to_owned()));
                sentences.extend(Some(status.waiting_for.clone()).filter(|text| !text.is_empty()));
                progress = sentences.join(". ");
                ("waits for the cluster", progress.as_str())
            }
            Phase::Opening => ("the log and the stores are being read", waits),
            Phase::Converting { done, all } => {
                progress = converting(done, all);
                (progress.as_str(), waits)
            }
            _ => ("the log is being replayed", waits),
        };
        let checks = [("replayed", replayed), ("joined", joined), ("routes", waits)];
        let check =
            |(name, detail): (_, &str)| ReadyCheck { name, ok: false, detail: detail.into() };
        checks.map(check).into()
    }

    /// Admits nothing but the body of `POST /v1/cluster/init` while there is no cluster.
    pub(super) fn admit(&self, bytes: usize) -> Result<(), Refusal> {
        match self.is_forming() && bytes <= INIT_BYTES_MAX {
            true => Ok(()),
            false => Err(self.not_applied()),
        }
    }
}

/// How far the conversion for another engine is.
fn converting(done: usize, all: usize) -> String {
    format!("its data is being converted for storage.engine, {done} of {all} shards are done")
}
