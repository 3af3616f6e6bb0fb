//! Tokens that a function renews: when they are a minute old, and when a server refuses them.
//!
//! The function runs in a task of its own. So a call that ends does not cancel it, and calls go on with a usable token meanwhile.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfort_retry::RetrySafety;
use ringfort_types::{Code, Outcome, Refusal};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::encoding::answer::Answer;
use crate::error::{Error, Failure, Rejection};
use crate::options::Bounds;
use crate::security::Credentials;
use crate::transport::shared::Shared;

const AGE_MAX: Duration = Duration::from_secs(60);
/// A function that hangs is called anew after this time.
const FETCH_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) type Fetched = Result<String, Box<dyn std::error::Error + Send + Sync>>;
pub(crate) type Fetch =
    Box<dyn Fn() -> Pin<Box<dyn Future<Output = Fetched> + Send>> + Send + Sync>;

/// Hides the types of a caller's function.
pub(crate) fn boxed<E, F>(fetch: impl Fn() -> F + Send + Sync + 'static) -> Fetch
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
    F: Future<Output = Result<String, E>> + Send + 'static,
{
    Box::new(move || {
        let token = fetch();
        Box::pin(async move { token.await.map_err(Into::into) })
    })
}

/// The result of a call of the function, once it has one.
type Renewal = watch::Receiver<Option<Result<String, String>>>;

pub(crate) struct Tokens {
    fetch: AssertUnwindSafe<Fetch>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    token: Option<String>,
    /// The latest call of the function, and when it began.
    renewal: Option<(Renewal, Instant)>,
}

impl Tokens {
    pub(crate) fn new(fetch: Fetch) -> Self {
        Self { fetch: AssertUnwindSafe(fetch), state: Arc::default() }
    }

    /// Executes a call with the present token, and once more if that is refused and the function has another one.
    pub(crate) async fn execute<F: Future<Output = Result<Answer, Error>>>(
        &self,
        shared: &Arc<Shared>,
        bounds: Bounds,
        safety: RetrySafety,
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
            Ok(answer) => Ok(Answer {
                may_be_repeated: answer.may_be_repeated || is_in_doubt,
                attempts: answer.attempts + refused.attempts,
                ..answer
            }),
            Err(error) if is_in_doubt => Err(Error { outcome: refused.outcome, ..error }),
            Err(error) => Err(error),
        }
    }

    async fn token(
        &self,
        shared: &Arc<Shared>,
        bounds: Bounds,
        refused: Option<&str>,
    ) -> Result<String, Failure> {
        let mut renewal = {
            let mut state = locked(&self.state);
            let usable = state.token.clone().filter(|token| Some(token.as_str()) != refused);
            let serves = |(renewal, began): &(Renewal, Instant)| {
                let is_running = renewal.has_changed().is_ok() && renewal.borrow().is_none();
                is_running || usable.is_some() && began.elapsed() < AGE_MAX
            };
            let latest = state.renewal.take().filter(serves);
            let latest = latest.unwrap_or_else(|| (self.renew(shared), Instant::now()));
            let (renewal, _) = state.renewal.insert(latest);
            // A failure of the function is reported when a server refuses this token.
            if let Some(token) = usable {
                return Ok(token);
            }
            renewal.clone()
        };
        let Ok(ended) = timeout_at(bounds.deadline, renewal.wait_for(Option::is_some)).await else {
            return Err(Failure::NotSent("the token function has not returned in time".into()));
        };
        let fetched = ended.ok().and_then(|fetched| fetched.clone());
        fetched.unwrap_or_else(|| Err("the function was stopped".into())).map_err(|why| {
            Failure::Refused(Box::new(Rejection {
                status: Code::Unauthenticated.status(),
                refusal: Refusal::new(Code::Unauthenticated, format!("there is no token: {why}")),
                request_id: None,
                retry_after: None,
            }))
        })
    }

    fn renew(&self, shared: &Arc<Shared>) -> Renewal {
        let (sender, renewal) = watch::channel(None);
        let (fetched, shared, state) = ((self.fetch.0)(), shared.clone(), self.state.clone());
        let renew = async move {
            let fetched = timeout(FETCH_TIME_MAX, fetched).await;
            let fetched = fetched.map_err(|_| "the function has not returned within 30 s")?;
            let token = fetched.map_err(|error| error.to_string())?.trim().to_owned();
            let credentials = Credentials::token(&token).map_err(|error| error.to_string())?;
            shared.set_credentials(Some(credentials));
            locked(&state).token = Some(token.clone());
            Ok(token)
        };
        tokio::spawn(async move { sender.send_replace(Some(renew.await)) });
        renewal
    }
}

/// After a panic, the function is called once more.
fn locked(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
