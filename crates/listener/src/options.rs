//! The settings of `[security]` that concern clients.

use std::path::PathBuf;
use std::time::Duration;

use ringfort_auth::{JwksSource, Provider, ProviderOptions};
use ringfort_tls::ListenerFiles;

/// TLS for clients.
#[derive(Clone, Debug)]
pub struct ClientTlsOptions {
    /// Certificate, key, CAs and revocation lists.
    pub files: ListenerFiles,
    /// Whether the health listener uses TLS too. It never asks for a certificate.
    pub covers_health: bool,
}

/// How the credentials of clients are checked.
#[derive(Clone, Debug)]
pub struct AuthOptions {
    /// Whether the node may serve only with authentication: `listen.client` is not loopback, and `security.insecure` is off.
    pub is_required: bool,
    /// A file whose only line is the password of `root`. It turns authentication on when the cluster is formed.
    pub root_password_file: Option<PathBuf>,
    /// How long a token of the cluster is valid. Shorter: a stolen one is worth less; longer: fewer logins.
    pub token_ttl: Duration,
    /// How long a node that cannot reach the catalog's leader trusts its copy of users and roles.
    pub auth_staleness: Duration,
    /// The public keys of an identity provider, as a file. Not together with `jwks_url`.
    pub jwks_file: Option<PathBuf>,
    /// The same as a URL: `https`, or `http` on loopback.
    pub jwks_url: Option<String>,
    /// The time between two readings of those keys.
    pub jwks_refresh: Duration,
    /// The required claim `iss`. Set exactly if there are keys.
    pub jwt_issuer: Option<String>,
    /// The required claim `aud`. Set exactly if there are keys.
    pub jwt_audience: Option<String>,
    /// The claim that lists roles.
    pub jwt_roles_claim: String,
    /// The accepted algorithms, spelled as in a JWT's header. Not empty.
    pub jwt_algorithms: Vec<String>,
    /// The accepted values of `typ` in a JWT's header. A JWT without one is accepted too.
    pub jwt_types: Vec<String>,
    /// The origins that browsers may call from, spelled as in the header `Origin`. Empty: no CORS.
    pub allowed_origins: Vec<String>,
}

impl Default for AuthOptions {
    fn default() -> Self {
        Self {
            is_required: false,
            root_password_file: None,
            token_ttl: Duration::from_secs(15 * 60),
            auth_staleness: Duration::from_secs(10),
            jwks_file: None,
            jwks_url: None,
            jwks_refresh: Duration::from_secs(5 * 60),
            jwt_issuer: None,
            jwt_audience: None,
            jwt_roles_claim: "ringfort_roles".into(),
            jwt_algorithms: ["RS256", "ES256", "EdDSA"].map(String::from).into(),
            jwt_types: ["JWT", "at+jwt", "JOSE", "JWS", "Bearer"].map(String::from).into(),
            allowed_origins: Vec::new(),
        }
    }
}

impl AuthOptions {
    /// Starts to follow the keys of the identity provider, if there is one.
    ///
    /// # Errors
    /// The system refused a thread.
    pub fn provider(&self) -> std::io::Result<Option<Provider>> {
        let options = self.clone();
        let source =
            options.jwks_file.map(JwksSource::File).or(options.jwks_url.map(JwksSource::Url));
        let (Some(source), Some(issuer), Some(audience)) =
            (source, options.jwt_issuer, options.jwt_audience)
        else {
            return Ok(None);
        };
        let provider = Provider::start(ProviderOptions {
            source,
            refresh: options.jwks_refresh,
            issuer,
            audience,
            roles_claim: options.jwt_roles_claim,
            algorithms: options.jwt_algorithms,
            types: options.jwt_types,
        });
        provider.map(Some)
    }
}
