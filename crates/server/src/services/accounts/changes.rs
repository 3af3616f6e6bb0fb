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

use bytes::Bytes;
use ringfort_auth::audit::{Actor, Attempt};
use ringfort_auth::{Accounts, Caller, Change, ROOT, Receipt, SigningKey, Token, unix_seconds};
use ringfort_cluster::control::{AccountsRecord, Command, CommandRequest};
use ringfort_listener::clock;
use ringfort_node::{Wait, Waited};
use ringfort_request::{Cause, Code, Refusal};
use ringfort_types::{Epoch, FeatureLevel, Monotonic, NodeId, Outcome, Version, join_names};

use crate::services::accounts::{self, RESET_FILE};
use crate::services::cluster::changes::before;
use crate::services::handles::{Catalog, HasAccounts};

/// Time for one attempt of a change that the start of the node asks for.
const ATTEMPT_TIME: Duration = Duration::from_secs(5);

/// Changes the accounts, and waits until every reachable node enforces them. Without a caller, the node itself asks.
///
/// # Errors
/// The change is not possible, or the catalog's leader did not answer.
pub(crate) async fn change(
    shell: &(impl Catalog + HasAccounts),
    deadline: Monotonic,
    caller: Option<&Caller>,
    change: &Change,
) -> Result<Receipt, Refusal> {
    let copy = shell.accounts();
    if matches!(change, Change::Disable) && copy.options.is_required {
        let detail = "other machines can reach this node, so it needs authentication; security.insecure = true allows to turn it off";
        return Err(Refusal::not_applied(Code::Conflict, detail));
    }
    let deadline = before(deadline);
    let enables = match change {
        Change::Mirror(source) => source.is_enabled && !copy.authenticator.accounts().is_enabled,
        _ => matches!(change, Change::Enable(_)),
    };
    if enables && !copy.authenticator.accounts().is_enabled {
        shell.wait(Wait::AllNodes, deadline).await?;
    }
    let turn = take_turn(&copy.changing, deadline).await?;
    let (changed, version) = store(shell, deadline, caller, change).await?;
    drop(turn);
    let epoch = Epoch(version.0);
    let Waited::Enforced { enforced, unreachable } =
        shell.wait(Wait::Enforced(epoch), deadline).await?
    else {
        return Err(Refusal::unknown(Code::Internal, "the result belongs to another kind of wait"));
    };
    // These nodes have no reason to distrust their copy, so there is no bound to promise.
    if enables && !unreachable.is_empty() {
        let nodes: Vec<_> = unreachable.iter().map(NodeId::as_str).collect();
        let detail = format!(
            "authentication is on, but not on {} until the other nodes are reached",
            join_names(&nodes, "and")
        );
        return Err(Refusal::unknown(Code::Unavailable, detail));
    }
    let unreachable_within = copy.options.auth_staleness;
    Ok(Receipt { changed, epoch, enforced, unreachable, unreachable_within, ..Receipt::default() })
}

/// Signs a token. If this process has no key that may sign, it first makes a new one known to all nodes.
///
/// # Errors
/// A new key could not be stored.
pub(crate) async fn issue_token(
    shell: &(impl Catalog + HasAccounts),
    deadline: Monotonic,
    caller: &Caller,
) -> Result<Token, Refusal> {
    let copy = shell.accounts();
    let mut key = take_turn(&copy.signing_key, deadline).await?;
    loop {
        if let Some(key) = &*key
            && let Some(token) = key.sign(&copy.authenticator.accounts(), caller)?
        {
            return Ok(token);
        }
        let new = SigningKey::generate(shell.info().node_id.as_str(), copy.options.token_ttl)?;
        let add = Change::AddKey(new.public().clone());
        let added = Attempt::begin(Actor::default(), add.to_string())
            .end(change(shell, deadline, None, &add).await);
        added.map_err(|refusal| refusal.with_outcome(Outcome::NotApplied))?;
        *key = Some(new);
    }
}

/// Stores the passwords of `root` that the start has found. Runs on the first worker's thread, until that is done.
pub(crate) async fn store_root_passwords(shell: Rc<impl Catalog + HasAccounts>) {
    let copy = shell.accounts();
    if let Some(password) = copy.first_password.clone() {
        insist(&*shell, &Change::EnableOnce(password), "security.root_password_file").await;
    }
    if let Some(password) = copy.reset.clone() {
        let (password, roles) = (Some(Some(password)), Some(vec![ROOT.to_owned()]));
        let reset = Change::PutUser { name: ROOT.to_owned(), password, roles };
        insist(&*shell, &reset, "ringfort auth reset-root").await;
        if let Err(error) = accounts::remove(&shell.info().data_dir, RESET_FILE) {
            tracing::error!(
                "remove {RESET_FILE}, or each start resets the password again: {error}"
            );
        }
        copy.is_resetting.store(false, Ordering::SeqCst);
    }
}

async fn insist(shell: &(impl Catalog + HasAccounts), wanted: &Change, origin: &str) {
    let (mut attempts, mut reported) = (tokio::time::interval(ATTEMPT_TIME / 5), None);
    attempts.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        attempts.tick().await;
        match change(shell, clock::now() + ATTEMPT_TIME, None, wanted).await {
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

/// Stores a change in the catalog. Returns whether it changed anything, and a version of the record that has it.
async fn store(
    shell: &impl Catalog,
    deadline: Monotonic,
    caller: Option<&Caller>,
    change: &Change,
) -> Result<(bool, Version), Refusal> {
    let mut conflict = None;
    loop {
        let (replaces, present) = confirmed_accounts(shell, deadline).await?;
        if let Some((_, refusal)) = conflict.take().filter(|(version, _)| *version == replaces) {
            return Err(refusal);
        }
        caller.into_iter().try_for_each(|caller| present.confirm(caller))?;
        let level = shell.map().settings().feature_level;
        if matches!(change, Change::KeepOld { .. }) && level < FeatureLevel::OLD_PASSWORDS {
            let detail = format!(
                "an old password can be kept from feature level {} on, and the cluster has level {level}: finish the upgrade first",
                FeatureLevel::OLD_PASSWORDS
            );
            return Err(
                Refusal::not_applied(Code::Conflict, detail).with_cause(Cause::NeedsUpgrade)
            );
        }
        let mut next = present.changed(change, unix_seconds())?;
        if next == present {
            return Ok((false, replaces));
        }
        next.stamp(change, ringfort_backup::now_ms());
        let record = AccountsRecord { is_enabled: next.is_enabled, content: next.to_bytes() };
        let request = CommandRequest::from(Command::Accounts { replaces, record });
        match shell.submit(request, deadline).await {
            Ok(_) => return Ok((true, version_after(shell, deadline, replaces).await?)),
            Err(refusal) if refusal.code == Code::Conflict => conflict = Some((replaces, refusal)),
            Err(refusal) => return Err(refusal),
        }
    }
}

/// The accounts with every change that was made before this call.
pub(crate) async fn confirmed_accounts(
    shell: &impl Catalog,
    deadline: Monotonic,
) -> Result<(Version, Accounts), Refusal> {
    shell.wait(Wait::Confirmed, deadline).await?;
    local_accounts(shell).await
}

/// The accounts in this node's copy of the catalog, which may lack the latest changes.
pub(crate) async fn local_accounts(shell: &impl Catalog) -> Result<(Version, Accounts), Refusal> {
    let (version, content) = record(shell).await?;
    let malformed =
        || Refusal::not_applied(Code::Internal, "the record of the accounts is malformed");
    Ok((version, Accounts::from_bytes(&content).ok_or_else(malformed)?))
}

/// Waits until this node enforces a newer record, and returns its version.
async fn version_after(
    shell: &impl Catalog,
    deadline: Monotonic,
    replaced: Version,
) -> Result<Version, Refusal> {
    shell.wait(Wait::AccountsAfter(replaced), deadline).await?;
    Ok(record(shell).await?.0)
}

/// The record of the accounts in this node's copy of the catalog, with its version. It is empty if there is none.
async fn record(shell: &impl Catalog) -> Result<(Version, Bytes), Refusal> {
    let record = shell.on_member(|member| {
        member.catalog().accounts().map(|(version, record)| (version, record.content.clone()))
    });
    Ok(record.await?.flatten().unwrap_or_default())
}

async fn take_turn<T>(
    lock: &tokio::sync::Mutex<T>,
    deadline: Monotonic,
) -> Result<tokio::sync::MutexGuard<'_, T>, Refusal> {
    let turn = tokio::time::timeout(deadline.since(clock::now()), lock.lock()).await;
    let detail = "earlier changes of users, roles or keys have not ended: try again later";
    turn.map_err(|_| Refusal::not_applied(Code::Unavailable, detail))
}
