//! A lock that is renewed in the background.
//!
//! A lock is a key with a time to live, whose value is the random id of its holder. It needs only gets, and puts and deletes with
//! conditions. Contenders wait by a watch, or poll a server that has none.
//!
//! # Invariants
//!
//! - **The holder gives up first.** Its deadline counts from before the latest confirmed put was sent, and ends a tenth of the time to live
//!   early. A put whose answer was lost never moves it.
//! - **Lost is lost.** No renewal revives a lock whose deadline has passed.
//! - **One id, one tenure.** Each acquiring put has a new id and is applied at most once. A key with that id has therefore had no other
//!   holder since that put.
//! - **Only the own key changes.** Every renewal and release requires a version at which the key had the holder's id.

mod acquire;
mod error;
mod eviction;
mod holder;
mod options;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{Key, Version};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::error::LockError;
pub(crate) use self::holder::candidate_of;
use self::holder::{Holder, Tenure};
pub use self::options::LockOptions;
use crate::client::Client;
use crate::clock;

const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

impl Client {
    /// Acquires a lock, and renews it in a task of the current runtime. This needs `read` and `write` on the key.
    ///
    /// ```no_run
    /// # async fn work(_: ringfort_types::Version) {}
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::sync::Arc;
    ///
    /// use ringfort_client::{Client, LockOptions};
    /// use ringfort_types::Key;
    ///
    /// let client = Arc::new(Client::builder(&["http://127.0.0.1:7400".parse()?]).build()?);
    /// let lock = client.lock(&Key::new("locks/report")?, LockOptions::default()).await?;
    /// tokio::select! {
    ///     biased;
    ///     cause = lock.lost() => return Err(cause.into()),
    ///     () = work(lock.fencing_number()) => {}
    /// }
    /// lock.release().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The lock is still held when the wait ends, a node evicts keys, or a call fails. Once the lock was found held, an outage of the cluster
    /// does not end the wait. After an error, or if the future is dropped, a task deletes the key if this call has taken it. If no server
    /// answers that task, the key may be taken for one time to live.
    pub async fn lock(
        self: &Arc<Self>,
        key: &Key,
        options: LockOptions,
    ) -> Result<Lock, LockError> {
        self.lock_as(key, None, options).await
    }

    /// `candidate`: the value of an election.
    pub(crate) async fn lock_as(
        self: &Arc<Self>,
        key: &Key,
        candidate: Option<Bytes>,
        options: LockOptions,
    ) -> Result<Lock, LockError> {
        if !(TTL_MIN..=TTL_MAX).contains(&options.ttl) {
            return Err(LockError::invalid("the time to live of a lock must be 1s to 1d"));
        }
        let acquired = acquire::acquire(self, key, candidate, options).await?;
        let holder = Arc::new(acquired.holder);
        let tenure = watch::Sender::new(acquired.tenure);
        let renewal = tokio::spawn(Arc::clone(&holder).renew(tenure.clone()));
        Ok(Lock {
            holder,
            fencing_number: acquired.fencing_number,
            tenure,
            renewal,
            released: OnceLock::new(),
        })
    }
}

/// An acquired lock. Dropping it ends the renewal, and leaves the key to expire; [`Lock::release`] frees it at once.
#[must_use = "a lock that is dropped is no longer renewed"]
pub struct Lock {
    holder: Arc<Holder>,
    fencing_number: Version,
    tenure: watch::Sender<Tenure>,
    renewal: JoinHandle<()>,
    /// The tenure when the first release began, or why the lock was lost before.
    released: OnceLock<Result<Tenure, LockError>>,
}

impl Lock {
    /// The random id of this holder. It is the value of the key; in an election, a space and the candidate's value follow.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.holder.id
    }

    /// The key, and the value that it has while the lock is held.
    pub(crate) fn proof(&self) -> (&Key, &[u8]) {
        (&self.holder.key, &self.holder.value)
    }

    /// The version of the acquiring put. Each later holder of this key has a higher one.
    #[must_use]
    pub fn fencing_number(&self) -> Version {
        self.fencing_number
    }

    /// For how long the lock does not expire, even if no further renewal succeeds. Zero: it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.tenure.borrow().remaining()
    }

    /// Waits until the lock is lost, and returns the cause. A lock that cannot be renewed counts as lost shortly before it expires.
    pub async fn lost(&self) -> LockError {
        self.expiring(Duration::ZERO).await
    }

    /// As [`Lock::lost`], but also ends when only `notice` remains, for work that takes time to stop. While renewals succeed, about half
    /// of the time to live remains, or more.
    pub async fn expiring(&self, notice: Duration) -> LockError {
        let mut changes = self.tenure.subscribe();
        loop {
            let spare = {
                let tenure = changes.borrow_and_update();
                match tenure.remaining().saturating_sub(notice) {
                    Duration::ZERO => return tenure.cause(),
                    spare => spare,
                }
            };
            tokio::select! {
                // `self` has a sender, so the channel is open.
                _ = changes.changed() => {}
                () = clock::sleep(spare) => {}
            }
        }
    }

    /// Ends the renewal, and deletes the key if it still belongs to this holder.
    ///
    /// # Errors
    /// [`LockError::Call`]: the key may stay until it expires. Any other error says why the lock was lost before this call.
    pub async fn release(self) -> Result<(), LockError> {
        self.unlock().await
    }

    /// As [`Lock::release`], but you keep the lock's handle, so you can repeat a call that has failed or whose future was dropped. The lock
    /// counts as lost from the first call on.
    ///
    /// # Errors
    /// As [`Lock::release`].
    pub async fn unlock(&self) -> Result<(), LockError> {
        self.renewal.abort();
        let mut is_repeated = true;
        let tenure = self.released.get_or_init(|| {
            is_repeated = false;
            let tenure = self.tenure.borrow().clone();
            if tenure.remaining().is_zero() {
                return Err(tenure.cause());
            }
            self.tenure.send_modify(Tenure::give_up);
            Ok(tenure)
        });
        self.holder.release(&tenure.clone()?, is_repeated).await
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("key", &self.holder.key)
            .field("fencing_number", &self.fencing_number)
            .finish_non_exhaustive()
    }
}
