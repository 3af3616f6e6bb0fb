//! Tokens that a function renews: when they are a minute old, and when a server refuses them.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::time::Duration;

use ringfort_retry::RetrySafety;
use ringfort_types::{Code, Outcome};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::call::{Answer, Bounds};
use crate::error::{Error, Failure};
use crate::pool::Shared;
use crate::security::Credentials;

const AGE_MAX: Duration = Duration::from_secs(60);

pub(crate) type Fetched = Result<String, Box<dyn std::error::Error + Send + Sync>>;
pub(crate) type Fetch =
    Box<dyn Fn() -> Pin<Box<dyn Future<Output = Fetched> + Send>> + Send + Sync>;

pub(crate) struct Tokens {
    fetch: AssertUnwindSafe<Fetch>,
    /// Held by the call that fetches a token.
    latest: AssertUnwindSafe<Mutex<Option<Token>>>,
}

struct Token {
    text: String,
    asked: Instant,
}

impl Tokens {
    pub(crate) fn new(fetch: Fetch) -> Self {
        Self { fetch: AssertUnwindSafe(fetch), latest: AssertUnwindSafe(Mutex::new(None)) }
    }

    /// Executes a call with the present token, and once more if that is refused and the function has another one.
    pub(crate) async fn execute<F: Future<Output = Result<Answer, Error>>>(
        &self,
        shared: &Shared,
        (bounds, safety): (Bounds, RetrySafety),
        execute: impl Fn() -> F,
    ) -> Result<Answer, Error> {
        let outcome = safety.is_write().then_some(Outcome::NotApplied);
        let failed = |failure| Error { endpoint: None, failure, outcome, attempts: 0 };
        let used = self.token(shared, bounds, None).await.map_err(failed)?;
        let refused = match execute().await {
            Err(error) if error.code() == Some(Code::Unauthenticated) => error,
            result => return result,
        };
        let is_in_doubt = refused.outcome == Some(Outcome::Unknown);
        match self.token(shared, bounds, Some(&used)).await {
            Ok(token)
                if token != used && !(is_in_doubt && safety == RetrySafety::NotIdempotent) => {}
            Ok(_) => return Err(refused),
            Err(failure) => return Err(Error { failure, ..refused }),
        }
        match execute().await {
            Ok(answer) => {
                Ok(Answer { may_be_repeated: answer.may_be_repeated || is_in_doubt, ..answer })
            }
            Err(error) if is_in_doubt => Err(Error { outcome: refused.outcome, ..error }),
            Err(error) => Err(error),
        }
    }

    async fn token(
        &self,
        shared: &Shared,
        bounds: Bounds,
        refused: Option<&str>,
    ) -> Result<String, Failure> {
        let late = || Failure::NotSent("the token function has not returned in time".into());
        let mut latest = tokio::time::timeout_at(bounds.deadline, self.latest.lock())
            .await
            .map_err(|_| late())?;
        let usable = latest.as_mut().filter(|token| Some(token.text.as_str()) != refused);
        if let Some(token) = usable.as_ref().filter(|token| token.asked.elapsed() < AGE_MAX) {
            return Ok(token.text.clone());
        }
        let now = Instant::now();
        // The other half of the time is for the call.
        let fetched =
            tokio::time::timeout_at(now + (bounds.deadline - now) / 2, (self.fetch.0)()).await;
        let fetched = fetched.map_err(|_| late()).and_then(|fetched| {
            let text = fetched
                .map_err(|error| Failure::NotSent(format!("there is no token: {error}").into()))?;
            Ok((Credentials::token(&text).map_err(|error| error.failure)?, text))
        });
        match (fetched, usable) {
            (Ok((credentials, text)), _) => {
                shared.set_credentials(Some(credentials));
                Ok(latest.insert(Token { text, asked: now }).text.clone())
            }
            // The failure is reported when a server refuses the earlier token.
            (Err(_), Some(earlier)) => {
                earlier.asked = now;
                Ok(earlier.text.clone())
            }
            (Err(failure), None) => Err(failure),
        }
    }
}
