//! A client of several nodes: if a request fails at one, it goes to the next.

use anyhow::Result;
use ringfort_check::{Event, Operation, Outcome};

use super::client::{Client, Recorded};
use super::micros;

/// How often a write with an idempotency key is repeated while its outcome is unknown.
const ATTEMPTS_MAX: u32 = 20;

/// Access to several nodes. `None` means that nothing was sent and nothing has to be recorded.
pub(super) trait Access {
    /// Executes one operation. Reads are linearizable.
    fn execute(
        &mut self,
        key: &str,
        operation: &Operation,
        identity: Option<&str>,
    ) -> Result<Option<Outcome>>;

    /// Executes a stale read. Returns the result and its greatest possible age in microseconds, or `None` if it was not
    /// served.
    fn read_stale(&mut self, key: &str) -> Result<Option<(Outcome, u64)>>;

    /// Executes a batch. Returns an outcome for each operation.
    fn execute_batch(
        &mut self,
        operations: &[(String, Operation)],
        atomic: bool,
        identity: Option<&str>,
    ) -> Result<Option<Vec<Outcome>>>;
}

impl Client {
    /// Sends requests to several nodes until the load ends.
    pub(super) fn run_anywhere(mut self, mut access: Box<dyn Access + Send>) -> Result<Recorded> {
        while !self.is_over() {
            self.anywhere(&mut *access)?;
        }
        Ok(self.recorded)
    }

    /// Executes one operation or batch.
    fn anywhere(&mut self, access: &mut dyn Access) -> Result<()> {
        match self.setup.random.below(100) {
            0..78 => {
                let (key, operation) = self.choose();
                let keyed = operation != Operation::Get && self.setup.random.percent(50);
                self.single_anywhere(access, &key, &operation, keyed)
            }
            78..86 => {
                let (key, _) = self.choose();
                self.stale_anywhere(access, key)
            }
            86..94 => {
                let operations = self.choose_batch();
                self.batch_anywhere(access, &operations, false)
            }
            _ => {
                let operations = self.choose_pair();
                self.batch_anywhere(access, &operations, true)
            }
        }
    }

    fn single_anywhere(
        &mut self,
        access: &mut dyn Access,
        key: &str,
        operation: &Operation,
        keyed: bool,
    ) -> Result<()> {
        let write = self.next_number();
        let identity = keyed.then(|| format!("{}{write}", self.setup.options.prefix));
        let mut in_doubt = false;
        for _ in 0..ATTEMPTS_MAX {
            let invoked_us = micros(self.setup.start);
            let attempt = access.execute(key, operation, identity.as_deref())?;
            if let Some(outcome) = &attempt {
                self.note(key, outcome);
                self.push(Event {
                    client: self.setup.number,
                    key: key.to_owned(),
                    operation: operation.clone(),
                    invoked_us,
                    returned_us: micros(self.setup.start),
                    outcome: outcome.clone(),
                    batch: None,
                    staleness_us: None,
                    write: keyed.then_some(write),
                });
            }
            in_doubt |= attempt == Some(Outcome::Unknown);
            let is_answered =
                !matches!(attempt, None | Some(Outcome::Unknown | Outcome::NotApplied));
            if is_answered || !(keyed && in_doubt) {
                break;
            }
        }
        Ok(())
    }

    fn stale_anywhere(&mut self, access: &mut dyn Access, key: String) -> Result<()> {
        let invoked_us = micros(self.setup.start);
        let Some((outcome, staleness_us)) = access.read_stale(&key)? else { return Ok(()) };
        self.push(Event {
            client: self.setup.number,
            key,
            operation: Operation::Get,
            invoked_us,
            returned_us: micros(self.setup.start),
            outcome,
            batch: None,
            staleness_us: Some(staleness_us),
            write: None,
        });
        Ok(())
    }

    fn batch_anywhere(
        &mut self,
        access: &mut dyn Access,
        operations: &[(String, Operation)],
        atomic: bool,
    ) -> Result<()> {
        // A repeated batch would read again, and see its own first writes.
        let writes = operations.iter().all(|(_, operation)| *operation != Operation::Get);
        let keyed = writes && self.setup.random.percent(50);
        let identity = keyed
            .then(|| self.next_number())
            .map(|write| format!("{}{write}", self.setup.options.prefix));
        let invoked_us = micros(self.setup.start);
        if let Some(outcomes) = access.execute_batch(operations, atomic, identity.as_deref())? {
            self.record_batch(operations, invoked_us, outcomes, atomic);
        }
        Ok(())
    }
}
