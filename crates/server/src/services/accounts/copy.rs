//! Passes the accounts of the catalog to the authenticator, and decides how long it may trust them.
//!
//! A node is *guarded* if authentication may be on: its copy says so, or did before the start, or its settings ask for it. A guarded
//! node accepts requests only while the catalog's leader has recently confirmed its copy. Other nodes serve without the catalog.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_auth::{Accounts, Authenticator, Change, Password, PasswordHash, SigningKey, Trust};
use ringfort_node::{Member, MemberInput};
use ringfort_request::ReadyCheck;
use ringfort_types::{Monotonic, Version, text_file};

use super::files;
use crate::options::{AuthOptions, ServerOptions};
use crate::shell::directory::data_dir::AUTH_MARKER;
use crate::shell::start::start_error::{StartError, system};

const UNCONFIRMED: &str =
    "the leader of the catalog has not yet confirmed this node's users and roles";
const UNCONFIRMED_WITHOUT_PASSWORD: &str = "this node waits for the users and roles of its cluster. It cannot form a new cluster, because \
    security.root_password_file does not exist: to form one, create that file and restart this node";
const OUTDATED: &str = "this node has not reached the leader of the catalog within security.auth_staleness, so its users and \
    roles may be outdated: use another node, or start a majority of the nodes";
const NOT_ENABLED: &str = "authentication is being turned on for security.root_password_file; the log says what it waits for";
const NO_PASSWORD: &str = "security.root_password_file does not exist, and the cluster has never had authentication on: create that \
    file and restart this node, or turn authentication on through another node";
const EXPOSED: &str = "authentication is off, and other machines can reach this node: turn it on through another node, or set \
    security.insecure = true";
const MALFORMED: &str = "the users and roles in the catalog are malformed";

/// A node's copy of the accounts. All threads share it.
pub(crate) struct AccountsCopy {
    pub(crate) authenticator: Authenticator,
    pub(crate) options: AuthOptions,
    /// From `security.root_password_file`.
    pub(crate) first_password: Option<PasswordHash>,
    /// That file is missing, so the node relies on its cluster to have authentication on.
    lacks_first_password: bool,
    /// From `ringfort auth reset-root`.
    pub(crate) reset: Option<PasswordHash>,
    /// That password is not in the catalog yet.
    pub(crate) is_resetting: AtomicBool,
    /// Held during a change, so that those of this node do not conflict with each other.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) signing_key: tokio::sync::Mutex<Option<SigningKey>>,
    data_dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    version: Version,
    confirmed: Option<Monotonic>,
    is_malformed: bool,
    guarded_since: Option<Monotonic>,
    has_marker: bool,
    has_ended: bool,
}

impl AccountsCopy {
    /// Reads the files that the settings name, and those of the data directory.
    pub(crate) fn open(options: &ServerOptions) -> Result<Self, StartError> {
        let cluster = &options.cluster;
        let (data_dir, options) = (options.node.data_dir.clone(), options.auth.clone());
        let file = options.root_password_file.as_deref();
        let unspent = file.filter(|file| !files::is_password_file_spent(file, &data_dir, cluster));
        let lacks_first_password = file != unspent && !files::has_had_authentication(&data_dir);
        let first_password = unspent.map(read_password).transpose();
        let first_password = first_password.map_err(setting("security.root_password_file"))?;
        let reset = files::read_reset(&data_dir).map_err(setting("node.data_dir"))?;
        let has_marker =
            data_dir.join(AUTH_MARKER).try_exists().map_err(system("the data directory"))?;
        let is_guarded = has_marker || file.is_some() || options.is_required;
        let why = if lacks_first_password { UNCONFIRMED_WITHOUT_PASSWORD } else { UNCONFIRMED };
        let trust = if is_guarded { Trust::never(why) } else { Trust::ALWAYS };
        let guarded_since = is_guarded.then(Monotonic::default);
        Ok(Self {
            authenticator: Authenticator::new(
                trust,
                options.provider().map_err(system("a thread"))?,
            ),
            options,
            first_password,
            lacks_first_password,
            is_resetting: reset.is_some().into(),
            reset,
            changing: Default::default(),
            signing_key: Default::default(),
            data_dir,
            state: Mutex::new(State { guarded_since, has_marker, ..State::default() }),
        })
    }

    /// The authenticator for the time without a cluster, if that has a user: `root` may form the cluster.
    pub(crate) fn before_formation(&self) -> Option<Authenticator> {
        let password = self.first_password.clone().filter(|_| !self.state().has_marker)?;
        let authenticator = Authenticator::new(Trust::ALWAYS, None);
        authenticator.set_accounts(Accounts::default().changed(&Change::Enable(password), 0).ok()?);
        Some(authenticator)
    }

    /// Follows the catalog. Runs in each turn of the first worker, before its frames leave: an epoch that this node announces is
    /// enforced on all of its threads. Returns how the copy is to be confirmed.
    pub(crate) fn follow(&self, now: Monotonic, member: &Member) -> Option<MemberInput> {
        let mut state = self.state();
        if state.has_ended {
            return None;
        }
        let mut confirm_until = None;
        let record = member.catalog().accounts().filter(|(version, _)| *version != state.version);
        let is_changed = record.is_some() || state.confirmed != member.confirmed();
        state.confirmed = member.confirmed();
        if let Some((version, record)) = record {
            let accounts = Accounts::from_bytes(&record.content);
            (state.version, state.is_malformed) = (version, accounts.is_none());
            if record.is_enabled && state.guarded_since.is_none() {
                state.guarded_since = Some(now);
                confirm_until = Some(now + self.options.auth_staleness);
            }
            if let Some(accounts) = accounts {
                // Before other threads see accounts that allow everything.
                if !accounts.is_enabled && self.options.is_required {
                    self.authenticator.set_trust(Trust::never(EXPOSED));
                }
                self.authenticator.set_accounts(accounts);
            }
        }
        if is_changed {
            self.decide(now, &mut state);
        }
        Some(MemberInput::Freshness { stays_fresh: state.guarded_since.is_some(), confirm_until })
    }

    /// Refuses all requests from now on, for this reason.
    pub(crate) fn end_trust(&self, reason: &'static str) {
        self.state().has_ended = true;
        self.authenticator.set_trust(Trust::ended(reason));
    }

    fn decide(&self, now: Monotonic, state: &mut State) {
        let accounts = self.authenticator.accounts();
        let confirmed = state.confirmed.filter(|_| state.confirmed >= state.guarded_since);
        let trust = match confirmed.map(|confirmed| confirmed + self.options.auth_staleness) {
            _ if state.is_malformed => Trust::never(MALFORMED),
            _ if state.guarded_since.is_none() => Trust::ALWAYS,
            None => Trust::never(UNCONFIRMED),
            Some(until) if accounts.is_enabled || until <= now => {
                Trust { until, otherwise: OUTDATED }
            }
            Some(_) if self.first_password.is_some() && !accounts.was_enabled => {
                Trust::never(NOT_ENABLED)
            }
            Some(_) if self.lacks_first_password && !accounts.was_enabled => {
                Trust::never(NO_PASSWORD)
            }
            Some(_) if self.options.is_required => Trust::never(EXPOSED),
            Some(_) => Trust::ALWAYS,
        };
        self.authenticator.set_trust(trust);
        if trust == Trust::ALWAYS {
            state.guarded_since = None;
        }
        // This blocks the worker, but only when authentication is turned on or off.
        let changed = match state.has_marker {
            false if accounts.is_enabled => files::write(&self.data_dir, AUTH_MARKER, ""),
            true if trust == Trust::ALWAYS => files::remove(&self.data_dir, AUTH_MARKER),
            _ => return,
        };
        match changed {
            Ok(()) => state.has_marker = !state.has_marker,
            Err(error) => {
                tracing::error!("{AUTH_MARKER} in the data directory cannot be changed: {error}");
            }
        }
    }

    /// For `/readyz`. `None`: authentication is off.
    pub(crate) fn check(&self, now: Monotonic) -> Option<ReadyCheck> {
        self.state().guarded_since?;
        let resetting = self
            .is_resetting
            .load(Ordering::SeqCst)
            .then_some("the password of root is being reset");
        let problem = self.authenticator.distrust(now).or(resetting);
        let detail = problem.unwrap_or("users and roles are up to date").to_owned();
        Some(ReadyCheck { name: "auth", ok: problem.is_none(), detail })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read_password(path: &Path) -> Result<PasswordHash, String> {
    let file = path.display();
    let bytes = std::fs::read(path).map_err(|error| format!("{file} cannot be read: {error}"))?;
    let line = text_file::only_line(&bytes).map_err(|why| format!("{file} {why}"))?;
    let hash = Password::new(line).and_then(|password| password.hash());
    hash.map_err(|refusal| format!("{file}: {}", refusal.detail))
}

fn setting(setting: &'static str) -> impl Fn(String) -> StartError {
    move |reason| StartError::Setting { setting, reason }
}
