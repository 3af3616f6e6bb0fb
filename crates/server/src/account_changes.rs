//! Changes of users, roles and signing keys, through any node.
//!
//! ```text
//!   confirm the copy ─▶ change it ─▶ compare and set in the catalog ─▶ wait until the nodes announce the epoch ─▶ receipt
//!          ▲                                   │ another change came first
//!          └───────────────────────────────────┘
//! ```

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringfort_auth::audit::{Actor, Attempt};
use ringfort_auth::{Accounts, Caller, Change, ROOT, Receipt, SigningKey, Token, unix_seconds};
use ringfort_node::Member;
use ringfort_node::control::{AccountsRecord, Command, CommandRequest};
use ringfort_request::{Code, Refusal};
use ringfort_serving::clock;
use ringfort_types::{Epoch, FeatureLevel, Monotonic, NodeId, NodeNumber, Version, join_names};

use crate::accounts::{self, RESET_FILE};
use crate::catalog_waits::{confirm_catalog, no_leader, watch};
use crate::cluster_changes;
use crate::host::Host;

/// A node that has not gossiped for this long cannot be reached. Nodes gossip every second.
const SILENT_AFTER: Duration = Duration::from_millis(2500);
/// Time for one attempt of a change that the start of the node asks for.
const ATTEMPT_TIME: Duration = Duration::from_secs(5);

/// Changes the accounts, and waits until every reachable node enforces them. Without a caller, the node itself asks.
///
/// # Errors
/// The change is not possible, or the catalog's leader did not answer.
pub(crate) async fn change(
    host: &Host,
    deadline: Monotonic,
    caller: Option<&Caller>,
    change: &Change,
) -> Result<Receipt, Refusal> {
    let copy = &host.shared.accounts;
    if matches!(change, Change::Disable) && copy.options.is_required {
        let detail = "other machines can reach this node, so it needs authentication; security.insecure = true allows to turn it off";
        return Err(Refusal::not_applied(Code::Conflict, detail));
    }
    let deadline = cluster_changes::before(deadline);
    await_level(host, deadline).await?;
    let enables = matches!(change, Change::Enable(_));
    if enables && !copy.authenticator.accounts().is_enabled {
        await_all_nodes(host, deadline).await?;
    }
    let turn = take_turn(&copy.changing, deadline).await?;
    let (changed, version) = store(host, deadline, caller, change).await?;
    drop(turn);
    let (me, started) = (host.shared.info.number, host.shared.started);
    let receipt =
        watch(host, deadline, move |member| receipt(member, me, started, Epoch(version.0)));
    let (Ok(receipt) | Err(receipt)) = receipt.await?;
    // These nodes have no reason to distrust their copy, so there is no bound to promise.
    if enables && !receipt.unreachable.is_empty() {
        let nodes: Vec<_> = receipt.unreachable.iter().map(NodeId::as_str).collect();
        let detail = format!(
            "authentication is on, but not on {} until the other nodes are reached",
            join_names(&nodes, "and")
        );
        return Err(Refusal::unknown(Code::Unavailable, detail));
    }
    Ok(Receipt { changed, unreachable_within: copy.options.auth_staleness, ..receipt })
}

/// Signs a token. If this process has no key that may sign, it first makes a new one known to all nodes.
///
/// # Errors
/// A new key could not be stored.
pub(crate) async fn issue_token(
    host: &Host,
    deadline: Monotonic,
    caller: &Caller,
) -> Result<Token, Refusal> {
    let copy = &host.shared.accounts;
    let mut key = take_turn(&copy.signing_key, deadline).await?;
    loop {
        if let Some(key) = &*key
            && let Some(token) = key.sign(&copy.authenticator.accounts(), caller)?
        {
            return Ok(token);
        }
        let new = SigningKey::generate(host.shared.info.node_id.as_str(), copy.options.token_ttl)?;
        let add = Change::AddKey(new.public().clone());
        let added = Attempt::begin(Actor::default(), add.to_string())
            .end(change(host, deadline, None, &add).await);
        added.map_err(|refusal| Refusal::not_applied(refusal.code, refusal.detail))?;
        *key = Some(new);
    }
}

/// Stores the passwords of `root` that the start has found. Runs on the first worker's thread, until that is done.
pub(crate) async fn store_root_passwords(host: Rc<Host>) {
    let copy = &host.shared.accounts;
    if let Some(password) = copy.first_password.clone() {
        insist(&host, &Change::EnableOnce(password), "security.root_password_file").await;
    }
    if let Some(password) = copy.reset.clone() {
        let (password, roles) = (Some(Some(password)), Some(vec![ROOT.to_owned()]));
        let reset = Change::PutUser { name: ROOT.to_owned(), password, roles };
        insist(&host, &reset, "ringfort auth reset-root").await;
        if let Err(error) = accounts::remove(&host.shared.info.data_dir, RESET_FILE) {
            tracing::error!(
                "remove {RESET_FILE}, or each start resets the password again: {error}"
            );
        }
        copy.is_resetting.store(false, Ordering::SeqCst);
    }
}

async fn insist(host: &Host, wanted: &Change, origin: &str) {
    let (mut attempts, mut reported) = (tokio::time::interval(ATTEMPT_TIME / 5), None);
    attempts.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        attempts.tick().await;
        match change(host, clock::now() + ATTEMPT_TIME, None, wanted).await {
            Ok(receipt) if receipt.changed => {
                return drop(
                    Attempt::begin(Actor::default(), format!("{wanted} ({origin})")).end(Ok(())),
                );
            }
            Ok(_) => return,
            Err(refusal) if reported.as_ref() == Some(&refusal) => {}
            Err(refusal) => tracing::warn!("{origin} waits: {}", reported.insert(refusal).detail),
        }
    }
}

/// Waits until all nodes are known to support accounts.
async fn await_level(host: &Host, deadline: Monotonic) -> Result<(), Refusal> {
    let me = host.shared.info.number;
    let look = move |member: &Member| {
        if member.map().settings().feature_level >= FeatureLevel::ACCOUNTS {
            return Ok(());
        }
        let supports = |number| {
            let status =
                member.peer_status(number).filter(|_| member.heard(number).is_some_and(is_recent));
            number == me || status.is_some_and(|status| status.level >= FeatureLevel::ACCOUNTS)
        };
        let others = member.map().members().filter(|node| !supports(node.number));
        let others: Vec<_> = others.map(|node| node.info.name.id.as_str()).collect();
        if others.is_empty() {
            return Err(no_leader());
        }
        let others = join_names(&others, "and");
        let detail =
            format!("all nodes must run a version with authentication: start or upgrade {others}");
        Err(Refusal::not_applied(Code::Conflict, detail))
    };
    watch(host, deadline, look).await?
}

/// Waits for a sign of life from every other node.
async fn await_all_nodes(host: &Host, deadline: Monotonic) -> Result<(), Refusal> {
    let (me, since) = (host.shared.info.number, clock::now());
    let look = move |member: &Member| {
        let is_heard = |number| number == me || member.heard(number) > Some(since);
        let silent = member.map().members().filter(|node| !is_heard(node.number));
        let silent: Vec<_> = silent.map(|node| node.info.name.id.as_str()).collect();
        if silent.is_empty() {
            return Ok(());
        }
        let silent = join_names(&silent, "and");
        let detail = format!(
            "all nodes must run when authentication is turned on: start or remove {silent}"
        );
        Err(Refusal::not_applied(Code::Conflict, detail))
    };
    watch(host, deadline.min(since + 2 * SILENT_AFTER), look).await?
}

/// Stores a change in the catalog. Returns whether it changed anything, and a version of the record that has it.
async fn store(
    host: &Host,
    deadline: Monotonic,
    caller: Option<&Caller>,
    change: &Change,
) -> Result<(bool, Version), Refusal> {
    let mut conflict = None;
    loop {
        let (replaces, present) = confirmed_accounts(host, deadline).await?;
        if let Some((_, refusal)) = conflict.take().filter(|(version, _)| *version == replaces) {
            return Err(refusal);
        }
        caller.into_iter().try_for_each(|caller| present.confirm(caller))?;
        let next = present.changed(change, unix_seconds())?;
        if next == present {
            return Ok((false, replaces));
        }
        let record = AccountsRecord { is_enabled: next.is_enabled, content: next.to_bytes() };
        let request =
            CommandRequest { command: Command::Accounts { replaces, record }, dry_run: false };
        match cluster_changes::execute(host, request, deadline).await {
            Ok(_) => return Ok((true, version_after(host, deadline, replaces).await?)),
            Err(refusal) if refusal.code == Code::Conflict => conflict = Some((replaces, refusal)),
            Err(refusal) => return Err(refusal),
        }
    }
}

/// The accounts with every change that was made before this call.
async fn confirmed_accounts(
    host: &Host,
    deadline: Monotonic,
) -> Result<(Version, Accounts), Refusal> {
    confirm_catalog(host, deadline).await?;
    let look = |member: &Member| {
        let record = member.catalog().accounts();
        Ok::<_, Refusal>(record.map(|(version, record)| (version, record.content.clone())))
    };
    let (version, content) = watch(host, deadline, look).await??.unwrap_or_default();
    let malformed =
        || Refusal::not_applied(Code::Internal, "the record of the accounts is malformed");
    Ok((version, Accounts::from_bytes(&content).ok_or_else(malformed)?))
}

/// Waits until this node enforces a newer record, and returns its version.
async fn version_after(
    host: &Host,
    deadline: Monotonic,
    replaced: Version,
) -> Result<Version, Refusal> {
    let look = move |member: &Member| {
        let detail = "the change is stored, but it is not known which nodes enforce it: repeat it";
        let version = member.catalog().accounts().map(|(version, _)| version);
        version
            .filter(|version| *version > replaced)
            .ok_or_else(|| Refusal::unknown(Code::Unavailable, detail))
    };
    watch(host, deadline, look).await?
}

/// Which nodes have announced an epoch. `Err`: another one will probably do so soon.
fn receipt(
    member: &Member,
    me: NodeNumber,
    started: Monotonic,
    epoch: Epoch,
) -> Result<Receipt, Receipt> {
    let (mut receipt, mut is_final) = (Receipt { epoch, ..Receipt::default() }, true);
    for node in member.map().members() {
        let (id, status) = (node.info.name.id.clone(), member.peer_status(node.number));
        if node.number == me || status.is_some_and(|status| status.epoch >= epoch) {
            receipt.enforced.push(id);
        } else {
            is_final &= !is_recent(member.heard(node.number).unwrap_or(started));
            receipt.unreachable.push(id);
        }
    }
    if is_final { Ok(receipt) } else { Err(receipt) }
}

async fn take_turn<T>(
    lock: &tokio::sync::Mutex<T>,
    deadline: Monotonic,
) -> Result<tokio::sync::MutexGuard<'_, T>, Refusal> {
    let turn = tokio::time::timeout(deadline.since(clock::now()), lock.lock()).await;
    let detail = "earlier changes of users, roles or keys have not ended: try again later";
    turn.map_err(|_| Refusal::not_applied(Code::Unavailable, detail))
}

/// Whether a node that was last heard from at this time can be reached.
pub(crate) fn is_recent(heard: Monotonic) -> bool {
    clock::now().since(heard) < SILENT_AFTER
}
