//! JWTs of an identity provider. A thread reads its keys again from time to time, and when a token names an unknown one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use ringfort_types::{Code, Refusal};
use serde_json::Value;
use tokio::sync::watch;

use crate::accounts::EXTERNAL;
use crate::change::is_name;
use crate::credentials::unauthenticated;
use crate::jwks::JwksSource;
use crate::token::{CLOCK_LEEWAY_SECONDS, refused};

/// The keys are read at most once in this time. A file is always read that often.
const PAUSE: Duration = Duration::from_secs(1);
/// The most keys that are tried for one token.
const TRIES_MAX: usize = 8;

/// The settings for an identity provider.
#[derive(Clone, Debug)]
pub struct ProviderOptions {
    /// Where its keys are.
    pub source: JwksSource,
    /// How often a URL is read.
    pub refresh: Duration,
    /// The required `iss`.
    pub issuer: String,
    /// The required `aud`.
    pub audience: String,
    /// The claim with the roles: its name, or a path with dots.
    pub roles_claim: String,
    /// The accepted values of `alg`.
    pub algorithms: Vec<String>,
}

/// An identity provider.
pub struct Provider {
    options: ProviderOptions,
    keys: watch::Receiver<Keys>,
    /// Counts the changes of the keys.
    generation: Arc<AtomicU64>,
    read_again: SyncSender<()>,
}

#[derive(Default)]
struct Keys {
    keys: Vec<Jwk>,
    /// When the latest attempt to read them began.
    read_at: Option<Instant>,
    /// Why it failed.
    error: Option<String>,
}

/// What a valid JWT says.
pub(crate) struct Subject {
    /// `jwt:SUBJECT`.
    pub(crate) name: String,
    /// `None`: it has no such claim.
    pub(crate) roles: Option<Vec<String>>,
    /// In Unix seconds.
    pub(crate) expires: u64,
}

impl Provider {
    /// Starts to read the keys. The thread ends with the provider.
    ///
    /// # Errors
    /// The system refused a thread.
    pub fn start(options: ProviderOptions) -> std::io::Result<Self> {
        let (read_again, wanted) = sync_channel(1);
        let (publish, keys) = watch::channel(Keys::default());
        let generation = Arc::<AtomicU64>::default();
        let (own, changes) = (options.clone(), Arc::clone(&generation));
        let read = move || keep_reading(&own, &wanted, &publish, &changes);
        std::thread::Builder::new().name("jwks".into()).spawn(read)?;
        Ok(Self { options, keys, generation, read_again })
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    pub(crate) async fn verify(&self, header: &Header, token: &str) -> Result<Subject, Refusal> {
        if !self.options.algorithms.iter().any(|name| is_algorithm(name, header.alg)) {
            return Err(unauthenticated(
                "the algorithm of the token is not in security.jwt_algorithms",
            ));
        }
        if header.crit.is_some() {
            return Err(unauthenticated(
                "the token needs extensions (crit) that are not supported",
            ));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        validation.set_issuer(&[&self.options.issuer]);
        validation.set_audience(&[&self.options.audience]);
        (validation.validate_nbf, validation.leeway) = (true, CLOCK_LEEWAY_SECONDS);
        // The leeway is for `nbf` only: a token is often used at once, but never needs to be used late.
        validation.reject_tokens_expiring_in_less_than = CLOCK_LEEWAY_SECONDS;
        let known = self.keys.borrow().fitting(header);
        let mut claims = decode(token, &known, &validation)?;
        // Without an id, a new key shows only as a wrong signature.
        if claims.is_none() && (known.is_empty() || header.kid.is_none()) {
            claims = decode(token, &self.read_again_for(header).await?, &validation)?;
        }
        let unsigned = || unauthenticated("no key of the identity provider has signed the token");
        self.subject(&claims.ok_or_else(unsigned)?)
    }

    async fn read_again_for(&self, header: &Header) -> Result<Vec<DecodingKey>, Refusal> {
        let (asked, mut keys) = (Some(Instant::now()), self.keys.clone());
        // A full channel has the same request.
        let _ = self.read_again.try_send(());
        match keys.wait_for(|keys| keys.read_at >= asked).await {
            Ok(keys) if keys.error.is_none() => Ok(keys.fitting(header)),
            _ => {
                let detail = "the keys of the identity provider cannot be read; the log of the node says why";
                Err(Refusal::new(Code::Unavailable, detail))
            }
        }
    }

    fn subject(&self, claims: &Value) -> Result<Subject, Refusal> {
        let invalid =
            |claim: &str| unauthenticated(format!("the token has no valid claim {claim}"));
        claims["iss"].as_str().ok_or_else(|| invalid("iss"))?;
        let subject = claims["sub"].as_str().filter(|subject| !subject.is_empty());
        // Every accepted subject can be revoked by its name.
        let name =
            subject.map(|subject| format!("{EXTERNAL}{subject}")).filter(|name| is_name(name));
        let name = name.ok_or_else(|| invalid("sub"))?;
        let expires =
            claims["exp"].as_f64().and_then(|time| Duration::try_from_secs_f64(time).ok());
        let expires = expires.ok_or_else(|| invalid("exp"))?.as_secs();
        let claim = &self.options.roles_claim;
        let nested = || claim.split('.').try_fold(claims, |outer, name| outer.get(name));
        let roles = match claims.get(claim).or_else(nested) {
            None => None,
            Some(Value::String(role)) => Some(vec![role.clone()]),
            Some(roles) => Some(serde_json::from_value(roles.clone()).map_err(|_| invalid(claim))?),
        };
        Ok(Subject { name, roles, expires })
    }
}

impl Keys {
    fn fitting(&self, header: &Header) -> Vec<DecodingKey> {
        let fits = |key: &&Jwk| {
            (header.kid.is_none() || key.common.key_id == header.kid)
                && key
                    .common
                    .key_algorithm
                    .is_none_or(|own| is_algorithm(&own.to_string(), header.alg))
        };
        let keys = self.keys.iter().filter(fits).filter_map(|key| DecodingKey::from_jwk(key).ok());
        keys.filter(|key| key.family().algorithms().contains(&header.alg)).take(TRIES_MAX).collect()
    }
}

/// The claims of a token. `None`: none of the keys has signed it.
fn decode(
    token: &str,
    keys: &[DecodingKey],
    validation: &Validation,
) -> Result<Option<Value>, Refusal> {
    for key in keys {
        match jsonwebtoken::decode(token, key, validation) {
            Ok(verified) => return Ok(Some(verified.claims)),
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
            Err(error) => return Err(refused(&error)),
        }
    }
    Ok(None)
}

fn is_algorithm(name: &str, algorithm: Algorithm) -> bool {
    name.parse().ok() == Some(algorithm)
}

fn keep_reading(
    options: &ProviderOptions,
    wanted: &Receiver<()>,
    publish: &watch::Sender<Keys>,
    generation: &AtomicU64,
) {
    let interval = match options.source {
        JwksSource::File(_) => PAUSE,
        JwksSource::Url(_) => options.refresh,
    };
    loop {
        let (began, read) = (Instant::now(), options.source.read());
        publish.send_modify(|known| {
            let error = read.as_ref().err().cloned();
            match read {
                Ok(keys) if keys != known.keys => {
                    tracing::info!(keys = keys.len(), "the identity provider has new keys");
                    known.keys = keys;
                    generation.fetch_add(1, Ordering::SeqCst);
                }
                Err(why) if error != known.error => {
                    tracing::warn!("the keys of the identity provider stay as they are: {why}");
                }
                _ => {}
            }
            (known.read_at, known.error) = (Some(began), error);
        });
        std::thread::sleep(PAUSE);
        if wanted.recv_timeout(interval.saturating_sub(PAUSE))
            == Err(RecvTimeoutError::Disconnected)
        {
            return;
        }
    }
}
