//! JWTs of an identity provider. A thread reads its keys again from time to time, and when a token names an unknown one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{DecodingKey, Header, Validation};
use ringfort_request::{Code, Refusal};
use serde_json::Value;
use tokio::sync::watch;

use crate::claims::{self, Subject};
use crate::credentials::unauthenticated;
use crate::jwk::Key;
use crate::jwks::{JwksSource, KeySet};
use crate::token::{CLOCK_LEEWAY_SECONDS, refused};

/// The keys are read at most once in this time. A file is always read that often.
const PAUSE: Duration = Duration::from_secs(1);
/// A URL that has failed is read again after at most this time.
const RETRY: Duration = Duration::from_secs(10);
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
    /// The accepted values of `typ`.
    pub types: Vec<String>,
}

/// What the operator should know about an identity provider.
#[derive(Clone, Debug, Default)]
pub struct ProviderStatus {
    /// The latest attempt to read its keys failed.
    pub is_unreadable: bool,
    /// The keys that can verify tokens.
    pub usable_keys: usize,
    /// The keys for signatures that are malformed, weak or unsupported.
    pub unusable_keys: usize,
    /// Sentences about all that.
    pub warnings: Vec<String>,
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
    /// `None`: they were never read.
    set: Option<KeySet>,
    /// When the latest attempt to read them began.
    read_at: Option<Instant>,
    status: ProviderStatus,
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

    pub(crate) fn status(&self) -> ProviderStatus {
        self.keys.borrow().status.clone()
    }

    pub(crate) async fn verify(&self, header: &Header, token: &str) -> Result<Subject, Refusal> {
        if !self.options.algorithms.iter().any(|name| name.parse().ok() == Some(header.alg)) {
            return Err(unauthenticated(
                "the algorithm of the token is not in security.jwt_algorithms",
            ));
        }
        if header.crit.is_some() {
            return Err(unauthenticated(
                "the token needs extensions (crit) that are not supported",
            ));
        }
        claims::check_type(header.typ.as_deref(), &self.options.types)?;
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        // Issuer and audience are compared below, where a refusal can name both values.
        validation.validate_aud = false;
        (validation.validate_nbf, validation.leeway) = (true, CLOCK_LEEWAY_SECONDS);
        // The leeway is for `nbf` only: a token is often used at once, but never needs to be used late.
        validation.reject_tokens_expiring_in_less_than = CLOCK_LEEWAY_SECONDS;
        let known = self.keys.borrow().fitting(header);
        let mut claims = decode(token, &known, &validation)?;
        // Without an id, a new key shows only as a wrong signature.
        if claims.is_none() && (known.is_empty() || header.kid.is_none()) {
            claims = decode(token, &self.read_again_for(header).await?, &validation)?;
        }
        let claims = claims.ok_or_else(|| self.keys.borrow().unsigned(header))?;
        let ProviderOptions { issuer, audience, roles_claim, .. } = &self.options;
        claims::check_parties(&claims, issuer, audience)?;
        claims::subject(&claims, roles_claim)
    }

    async fn read_again_for(&self, header: &Header) -> Result<Vec<DecodingKey>, Refusal> {
        let (asked, mut keys) = (Some(Instant::now()), self.keys.clone());
        // A full channel has the same request.
        let _ = self.read_again.try_send(());
        match keys.wait_for(|keys| keys.read_at >= asked).await {
            Ok(keys) if !keys.status.is_unreadable => Ok(keys.fitting(header)),
            _ => {
                let detail =
                    "the keys of the identity provider cannot be read; the server's log says why";
                Err(Refusal::new(Code::Unavailable, detail))
            }
        }
    }
}

impl Keys {
    /// The keys that a token may mean.
    fn named(&self, header: &Header) -> impl Iterator<Item = &Key> {
        let all = self.set.iter().flat_map(|set| &set.0);
        all.filter(|key| header.kid.is_none() || key.id == header.kid)
    }

    fn fitting(&self, header: &Header) -> Vec<DecodingKey> {
        self.named(header).filter_map(|key| key.verifier(header.alg)).take(TRIES_MAX).collect()
    }

    /// The refusal of a token that no key has verified.
    fn unsigned(&self, header: &Header) -> Refusal {
        let problem = self.named(header).find_map(Key::problem);
        match problem.filter(|_| self.fitting(header).is_empty()) {
            Some(problem) => unauthenticated(format!("the token cannot be verified: {problem}")),
            None => unauthenticated("no key of the identity provider has signed the token"),
        }
    }

    /// Takes the result of a reading, and logs what is new. Returns whether the keys have changed.
    fn update(&mut self, read: Result<KeySet, String>, options: &ProviderOptions) -> bool {
        let (setting, algorithms) = (options.source.setting(), &options.algorithms);
        let mut status = ProviderStatus { is_unreadable: read.is_err(), ..Default::default() };
        let mut is_changed = false;
        match read {
            Ok(set) => is_changed = self.set.replace(set) != self.set,
            Err(why) => status.warnings.push(format!(
                "{setting}: the keys of the identity provider cannot be read, so tokens of unknown keys get 503: {why}"
            )),
        }
        if let Some(set) = &self.set {
            (status.usable_keys, status.unusable_keys) =
                (set.usable(algorithms), set.defective().count());
            status.warnings.extend(set.warnings(setting, algorithms));
        }
        if is_changed {
            tracing::info!(keys = status.usable_keys, "the identity provider has new keys");
        } else if self.status.is_unreadable && !status.is_unreadable {
            tracing::info!("the keys of the identity provider can be read again");
        }
        for warning in status.warnings.iter().filter(|new| !self.status.warnings.contains(new)) {
            tracing::warn!("{warning}");
        }
        self.status = status;
        is_changed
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
        let interval = if read.is_ok() { interval } else { interval.min(RETRY) };
        publish.send_modify(|known| {
            if known.update(read, options) {
                generation.fetch_add(1, Ordering::SeqCst);
            }
            known.read_at = Some(began);
        });
        std::thread::sleep(PAUSE);
        if wanted.recv_timeout(interval.saturating_sub(PAUSE))
            == Err(RecvTimeoutError::Disconnected)
        {
            return;
        }
    }
}
