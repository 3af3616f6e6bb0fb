//! Transfers at a fixed rate, through one client that knows all nodes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringfort_client::Store;
use ringfort_testkit::Random;
use ringfort_types::Outcome;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::interval;

const EVERY: Duration = Duration::from_millis(5);
const RUNNING_MAX: usize = 2000;
const ACCOUNTS: u64 = 1000;

/// What has become of the transfers, by their numbers.
#[derive(Default)]
pub(crate) struct Book {
    pub(crate) acknowledged: Vec<(u64, Instant)>,
    pub(crate) refused: Vec<u64>,
    pub(crate) unknown: u64,
    is_closed: bool,
}

pub(crate) struct Bank {
    book: Arc<Mutex<Book>>,
    task: JoinHandle<()>,
}

fn lock(book: &Mutex<Book>) -> MutexGuard<'_, Book> {
    book.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Bank {
    /// Each transfer also writes its number below a prefix.
    pub(crate) fn open(store: Store, prefix: &'static str) -> Self {
        let book = Arc::<Mutex<Book>>::default();
        let shared = Arc::clone(&book);
        let task = tokio::spawn(async move {
            let (mut ticks, mut running) = (interval(EVERY), JoinSet::new());
            for number in (0..).take_while(|_| !lock(&shared).is_closed) {
                ticks.tick().await;
                while running.try_join_next().is_some() {}
                if running.len() < RUNNING_MAX {
                    running.spawn(transfer(store.clone(), prefix, number, Arc::clone(&shared)));
                }
            }
            running.join_all().await;
        });
        Self { book, task }
    }

    pub(crate) fn acknowledged(&self) -> usize {
        lock(&self.book).acknowledged.len()
    }

    pub(crate) async fn close(self) -> Result<Book> {
        lock(&self.book).is_closed = true;
        self.task.await?;
        Ok(std::mem::take(&mut lock(&self.book)))
    }
}

async fn transfer(store: Store, prefix: &str, number: u64, book: Arc<Mutex<Book>>) {
    let mut random = Random::new(number);
    let from = random.below(ACCOUNTS);
    let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
    let [from, to] = [from, to].map(|account| format!("account/{account}"));
    let txn = store.txn().increment(from, -1).increment(to, 1);
    let result = txn.increment(format!("{prefix}{number}"), 1).await;
    match result.map_err(|error| error.outcome) {
        Ok(_) => lock(&book).acknowledged.push((number, Instant::now())),
        Err(Some(Outcome::NotApplied)) => lock(&book).refused.push(number),
        Err(_) => lock(&book).unknown += 1,
    }
}

impl Book {
    /// Checks the sum of all accounts, and that no transfer was applied twice or although it was refused. Returns when the lost ones were acknowledged.
    pub(crate) async fn audit(&self, store: &Store, prefix: &str) -> Result<Vec<Instant>> {
        let mut sum = 0;
        for account in store.scan("account/").all().await? {
            sum += account.text()?.parse::<i64>()?;
        }
        ensure!(sum == 0, "the accounts add up to {sum}");
        let marks = store.scan(prefix).all().await?;
        ensure!(marks.iter().all(|mark| mark.value == "1"), "a transfer was applied twice");
        let has = |number: u64| {
            let key = format!("{prefix}{number}");
            marks.binary_search_by(|mark| mark.key[..].cmp(key.as_bytes())).is_ok()
        };
        ensure!(!self.refused.iter().copied().any(has), "a refused transfer was applied");
        Ok(self
            .acknowledged
            .iter()
            .filter(|(number, _)| !has(*number))
            .map(|(_, at)| *at)
            .collect())
    }

    pub(crate) fn longest_pause(&self) -> Duration {
        let pauses = self.acknowledged.windows(2).map(|pair| pair[1].1 - pair[0].1);
        pauses.max().unwrap_or_default()
    }
}
