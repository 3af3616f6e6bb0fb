//! The header `Authorization` of clients and routers, and the keys and tokens of an identity provider.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ringfort_auth::{
    Accounts, Authenticator, Connection, JwksSource, Peer, PeerCertificate, Provider,
    ProviderOptions, ROOT, Trust, User,
};
use ringfort_types::Monotonic;
use tempfile::NamedTempFile;

use crate::block_on;

const ALGORITHMS: [&str; 3] = ["EdDSA", "ES256", "RS256"];

/// A node with the user `root`, and a provider whose private key is known.
struct Node {
    authenticator: Authenticator,
    provider_key: Ed25519KeyPair,
    _key_file: NamedTempFile,
}

static NODE: LazyLock<Node> = LazyLock::new(Node::new);

/// The first byte chooses what the rest is. Passwords are left to the target `tokens`, because a hash takes too long.
pub(crate) fn authenticate(input: &[u8]) -> bool {
    let [kind, bytes @ ..] = input else { return false };
    let (head, tail) = bytes.split_at(memchr::memchr(b'\n', bytes).unwrap_or(bytes.len()));
    let encoded =
        format!("{}.{}", BASE64.encode(head), BASE64.encode(tail.get(1..).unwrap_or(&[])));
    match kind % 5 {
        0 => {
            assert!(!NODE.accepts(None, &[b"Bearer ", bytes].concat()), "a forged token");
            false
        }
        // Two lines: the header and the claims of a token that the provider signs.
        1 => NODE.accepts_signed(&encoded),
        2 => NODE.accepts(Some(Router), bytes),
        // Two lines: the name and the proof of a forwarded caller.
        3 => {
            let header = format!("Ringfort-Router {encoded}");
            assert!(!NODE.accepts(None, header.as_bytes()), "only a router forwards a caller");
            NODE.accepts(Some(Router), header.as_bytes())
        }
        _ => {
            let file = file_with(bytes);
            JwksSource::File(file.path().into()).check(&ALGORITHMS.map(String::from)).is_ok()
        }
    }
}

impl Node {
    fn new() -> Self {
        let provider_key = Ed25519KeyPair::generate().expect("a key");
        let x = BASE64.encode(provider_key.public_key());
        let keys =
            serde_json::json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x}]});
        let key_file = file_with(keys.to_string().as_bytes());
        let provider = Provider::start(ProviderOptions {
            source: JwksSource::File(key_file.path().into()),
            refresh: Duration::from_secs(3600),
            issuer: "issuer".into(),
            audience: "audience".into(),
            roles_claim: "realm.roles".into(),
            algorithms: ALGORITHMS.map(String::from).into(),
            types: vec!["JWT".into()],
        });
        let authenticator = Authenticator::new(Trust::ALWAYS, Some(provider.expect("a thread")));
        let mut accounts = Accounts::default();
        accounts.is_enabled = true;
        accounts.users.insert(ROOT.into(), User::default());
        authenticator.set_accounts(accounts);
        while authenticator.provider_status().usable_keys == 0 {
            let warnings = authenticator.provider_status().warnings;
            assert!(warnings.is_empty(), "{warnings:?}");
            std::thread::yield_now();
        }
        let node = Self { authenticator, provider_key, _key_file: key_file };
        let claims = r#"{"iss":"issuer","aud":"audience","sub":"ada","exp":99999999999}"#;
        let token = format!("{}.{}", BASE64.encode(r#"{"alg":"EdDSA"}"#), BASE64.encode(claims));
        assert!(node.accepts_signed(&token), "a valid token is refused");
        node
    }

    fn accepts_signed(&self, token: &str) -> bool {
        let signature = BASE64.encode(self.provider_key.sign(token.as_bytes()));
        self.accepts(None, format!("Bearer {token}.{signature}").as_bytes())
    }

    fn accepts(&self, router: Option<Router>, header: &[u8]) -> bool {
        let certificate = router.map(|router| Box::new(router) as Box<dyn PeerCertificate>);
        let connection = Connection::new(Peer { address: None, certificate });
        let (clock, deadline) = (|| Monotonic(0), Monotonic(0) + Duration::from_secs(1));
        block_on(self.authenticator.authenticate(clock, deadline, &connection, Some(header)))
            .is_ok()
    }
}

fn file_with(bytes: &[u8]) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, bytes).expect("space");
    file
}

/// The certificate of a trusted router.
#[derive(Debug)]
struct Router;

impl PeerCertificate for Router {
    fn user(&self) -> Result<Arc<str>, String> {
        Err("it names a router".into())
    }

    fn router(&self) -> Option<Arc<str>> {
        Some("r1".into())
    }

    fn path(&self) -> Vec<u64> {
        Vec::new()
    }

    fn is_user_revoked(&self, id: u64) -> bool {
        id == 1
    }
}
