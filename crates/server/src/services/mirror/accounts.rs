//! Users, roles and quotas are changed on the primary. They are in the catalog, which a switchover does not fence.
//!
//! A mirror that is cut off from its primary would keep a removed user. So the receipt of the primary names such a mirror, and an operator
//! can remove the user there too.

use std::time::Duration;

use ringfort_auth::{Accounts, Caller, Change, Receipt, unix_seconds};
use ringfort_listener::clock;
use ringfort_mirror::Status;
use ringfort_request::{Code, Context, Refusal};
use ringfort_types::{Monotonic, Outcome};

use super::calls::Calls;
use super::state::refusal_of;
use crate::services::accounts;
use crate::services::handles::MirrorHandles;
use crate::ticks::every;

/// How long the first shard may take while no mirror is known. A revocation must not fail with that shard.
const GLANCE: Duration = Duration::from_millis(500);
/// How long a revocation waits for the other cluster at most, and how often it asks a mirror.
const OTHER_TIME: Duration = Duration::from_secs(3);
const MIRROR_EVERY: Duration = Duration::from_millis(100);

/// Changes the accounts, as far as the cluster's role allows it. On a primary, success means that a later switchover keeps the change.
pub(crate) async fn change(
    shell: &impl MirrorHandles,
    context: &Context,
    caller: &Caller,
    change: &Change,
) -> Result<Receipt, Refusal> {
    let store = async |change: &Change| {
        accounts::changes::change(shell, context.deadline, Some(caller), change).await
    };
    let is_copied = matches!(
        change,
        Change::Enable(_)
            | Change::Disable
            | Change::PutUser { .. }
            | Change::KeepOld { .. }
            | Change::DeleteUser(_)
            | Change::PutRole { .. }
            | Change::DeleteRole(_)
            | Change::Restore { .. }
    );
    if !is_copied {
        return store(change).await;
    }
    let before = ask(shell, context).await.or_else(|| shell.mirror().status());
    if let Some(refusal) = before.as_ref().and_then(refusal_of) {
        return match (change, before.filter(Status::is_cut_off)) {
            (Change::Enable(_), _) => store(change).await,
            (Change::DeleteUser(name), Some(status)) => {
                shut_out(shell, context, caller, name, status.peer).await
            }
            _ => Err(refusal.with_outcome(Outcome::NotApplied)),
        };
    }
    let revokes = change.may_revoke(&shell.accounts().authenticator.accounts());
    let mut receipt = store(change).await?;
    let after = ask(shell, context).await;
    doubt(before.as_ref(), after.as_ref()).map_or(Ok(()), Err)?;
    if let Some(Status { peer, .. }) = after.filter(|status| revokes && !status.peer.is_empty())
        && !mirror_confirms(shell, context, &peer).await
    {
        receipt.mirror_lacking = peer;
    }
    Ok(receipt)
}

/// Stores something that mirrors copy with the users. Success means that a later switchover keeps the change.
pub(crate) async fn on_primary<T>(
    shell: &impl MirrorHandles,
    context: &Context,
    store: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let before = ask(shell, context).await.or_else(|| shell.mirror().status());
    if let Some(refusal) = before.as_ref().and_then(refusal_of) {
        return Err(refusal.with_outcome(Outcome::NotApplied));
    }
    let stored = store.await?;
    doubt(before.as_ref(), ask(shell, context).await.as_ref()).map_or(Ok(stored), Err)
}

/// Removes a user on a mirror. A client with endpoints of both clusters may have meant the primary, so the receipt names that.
async fn shut_out(
    shell: &impl MirrorHandles,
    context: &Context,
    caller: &Caller,
    name: &str,
    primary: Vec<String>,
) -> Result<Receipt, Refusal> {
    let change = Change::ShutOut(name.to_owned());
    let mut receipt =
        accounts::changes::change(shell, context.deadline, Some(caller), &change).await?;
    let theirs = other_accounts(shell, other_deadline(context), &primary).await;
    if theirs.is_none_or(|theirs| theirs.admits(name)) {
        receipt.primary_lacking = primary;
    }
    Ok(receipt)
}

/// Waits a moment for the mirror to have all revocations of this cluster. A mirror that does not answer confirms nothing.
async fn mirror_confirms(shell: &impl MirrorHandles, context: &Context, urls: &[String]) -> bool {
    let (deadline, mut asks) = (other_deadline(context), every(MIRROR_EVERY));
    while clock::now() + MIRROR_EVERY < deadline {
        asks.tick().await;
        let theirs = other_accounts(shell, deadline, urls).await;
        let own = shell.accounts().authenticator.accounts();
        if theirs.is_some_and(|theirs| theirs.has_revocations_of(&own, unix_seconds())) {
            return true;
        }
    }
    false
}

/// Leaves half of a request's remaining time for its answer.
fn other_deadline(context: &Context) -> Monotonic {
    let now = clock::now();
    now + (context.deadline.since(now) / 2).min(OTHER_TIME)
}

/// The accounts of the other cluster, if it answers.
async fn other_accounts(
    shell: &impl MirrorHandles,
    deadline: Monotonic,
    urls: &[String],
) -> Option<Accounts> {
    let calls = Calls { shell, deadline: Some(deadline) };
    Accounts::from_bytes(&ringfort_mirror::accounts_at(&calls, urls).await.ok()?)
}

async fn ask(shell: &impl MirrorHandles, context: &Context) -> Option<Status> {
    let now = clock::now();
    let half = context.deadline.since(now) / 2;
    let time = if shell.mirror().status().is_some() { half } else { half.min(GLANCE) };
    ringfort_mirror::status(&Calls { shell, deadline: Some(now + time) }).await.ok()
}

/// A switchover that has begun meanwhile may have copied the users before the change.
fn doubt(before: Option<&Status>, after: Option<&Status>) -> Option<Refusal> {
    let Some(after) = after else {
        let detail = "the change is stored here, but shard 0 does not say whether this cluster is still the primary: repeat it";
        return before
            .filter(|before| !before.peer.is_empty())
            .map(|_| Refusal::unknown(Code::Unavailable, detail));
    };
    refusal_of(after).map(|refusal| Refusal { outcome: Some(Outcome::Unknown), ..refusal })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_in_doubt_unless_the_cluster_has_stayed_the_primary() {
        let alone = Status { state: "serving".into(), ..Status::default() };
        let paired = Status { peer: vec!["http://west".into()], ..alone.clone() };
        let fenced = Status { state: "handing_over".into(), ..paired.clone() };
        let outcome =
            |before, after| doubt(Some(before), after).and_then(|refusal| refusal.outcome);
        assert_eq!([outcome(&paired, Some(&paired)), outcome(&alone, None)], [None; 2]);
        assert_eq!(
            [outcome(&alone, Some(&fenced)), outcome(&paired, None)],
            [Some(Outcome::Unknown); 2]
        );
    }
}
