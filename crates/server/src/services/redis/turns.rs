//! Lets the questions of `CLIENT` to another node take turns, because each question takes a connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringfort_request::{Code, Refusal};
use ringfort_types::NodeNumber;
use tokio::time::{Instant, timeout};

/// The time for all answers of one node.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// When a node last failed to answer, and why.
type Failure = Option<(Instant, Refusal)>;

#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<NodeNumber, Arc<tokio::sync::Mutex<Failure>>>>);

impl Turns {
    /// A failure also ends the questions that wait for their turn, so that their waits do not add up.
    pub(super) async fn take<T>(
        &self,
        node: NodeNumber,
        talk: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let began = Instant::now();
        // The map is valid after each single change.
        let turn = Arc::clone(
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(node).or_default(),
        );
        let mut failure = turn.lock().await;
        if let Some((_, why)) = failure.as_ref().filter(|(failed, _)| *failed > began) {
            return Err(why.clone());
        }
        let late = |_| Err(Refusal::new(Code::Unavailable, "no answer within 3 seconds"));
        let result = timeout(ANSWER_TIME, talk).await.unwrap_or_else(late);
        *failure = result.as_ref().err().map(|why| (Instant::now(), why.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_delays_many_questions_only_once_and_a_busy_node_answers_all() {
        for (answer_ms, expected) in [(1_000_000, (0, 3)), (100, (100, 10))] {
            let (turns, began) = (Turns::default(), Instant::now());
            let talk = async || {
                tokio::time::sleep(Duration::from_millis(answer_ms)).await;
                Ok(())
            };
            let results = join_all((0..100).map(|_| turns.take(NodeNumber(2), talk()))).await;
            assert_eq!(
                (results.into_iter().flatten().count(), began.elapsed().as_secs()),
                expected
            );
        }
    }
}
