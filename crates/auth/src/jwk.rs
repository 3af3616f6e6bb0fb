//! One public key of an identity provider (RFC 7517; RFC 7518, section 6).
//!
//! Providers deviate from the prescribed form of numbers: they add a zero byte for the sign, drop leading zeros of a coordinate, pad
//! the Base64, or use its standard alphabet. The value is unambiguous in all these cases. A key that is not usable keeps the reason:
//! jsonwebtoken would report it as a wrong signature of each token.

use aws_lc_rs::signature::{self, ParsedPublicKey, RsaPublicKeyComponents, VerificationAlgorithm};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD_INDIFFERENT;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;

use crate::claims::shown;

/// The sizes of a modulus that the library verifies.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// A key, usable or not.
#[derive(PartialEq)]
pub(crate) struct Key {
    pub(crate) id: Option<String>,
    content: Result<(Numbers, Vec<Algorithm>), Unusable>,
}

/// Why a key verifies nothing.
#[derive(PartialEq)]
pub(crate) enum Unusable {
    /// Its `use`, `key_ops` or `alg` says so.
    OtherPurpose,
    /// The rest of a sentence about it.
    Defective(String),
}

#[derive(PartialEq)]
enum Numbers {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Ec(Vec<u8>),
    Ed(Vec<u8>),
}

impl Key {
    pub(crate) fn parse(jwk: &Value) -> Self {
        let content = match is_for_signatures(jwk) {
            true => content(jwk).map_err(Unusable::Defective),
            false => Err(Unusable::OtherPurpose),
        };
        Self { id: jwk["kid"].as_str().map(String::from), content }
    }

    /// The key for signatures of an algorithm. `None`: it verifies none.
    pub(crate) fn verifier(&self, algorithm: Algorithm) -> Option<DecodingKey> {
        let (numbers, algorithms) = self.content.as_ref().ok()?;
        algorithms.contains(&algorithm).then(|| match numbers {
            Numbers::Rsa { n, e } => DecodingKey::from_rsa_raw_components(n, e),
            Numbers::Ec(point) => DecodingKey::from_ec_der(point),
            Numbers::Ed(point) => DecodingKey::from_ed_der(point),
        })
    }

    pub(crate) fn unusable(&self) -> Option<&Unusable> {
        self.content.as_ref().err()
    }

    /// A sentence that names the key and says why it is not usable.
    pub(crate) fn problem(&self) -> Option<String> {
        let why = match self.unusable()? {
            Unusable::OtherPurpose => "is not for signatures, by its use, key_ops or alg",
            Unusable::Defective(why) => why,
        };
        let id =
            self.id.as_deref().map_or_else(|| "without an id".to_owned(), |id| shown(&id.into()));
        Some(format!("the identity provider's key {id} {why}"))
    }
}

/// Some providers publish `sign`, the operation of the private key. That is a key for signatures too.
fn is_for_signatures(jwk: &Value) -> bool {
    let signs = |operation: &Value| operation == "verify" || operation == "sign";
    let encrypts = |name: &str| name.starts_with("RSA") || name.starts_with("ECDH");
    jwk["use"].as_str().is_none_or(|usage| usage == "sig")
        && jwk["key_ops"].as_array().is_none_or(|all| all.is_empty() || all.iter().any(signs))
        && !jwk["alg"].as_str().is_some_and(encrypts)
}

fn content(jwk: &Value) -> Result<(Numbers, Vec<Algorithm>), String> {
    let (numbers, algorithms): (_, &[_]) = match (jwk["kty"].as_str(), jwk["crv"].as_str()) {
        (Some("RSA"), _) => (rsa(jwk)?, AlgorithmFamily::Rsa.algorithms()),
        (Some("EC"), Some("P-256")) => {
            (ec(jwk, 32, &signature::ECDSA_P256_SHA256_FIXED)?, &[Algorithm::ES256])
        }
        (Some("EC"), Some("P-384")) => {
            (ec(jwk, 48, &signature::ECDSA_P384_SHA384_FIXED)?, &[Algorithm::ES384])
        }
        (Some("OKP"), Some("Ed25519")) => match bytes(jwk, "x")? {
            point if point.len() == 32 => (Numbers::Ed(point), &[Algorithm::EdDSA]),
            _ => return Err("has a member x that is not 32 bytes long".to_owned()),
        },
        (Some("EC" | "OKP"), _) => {
            return Err(format!("has the unsupported curve {}", shown(&jwk["crv"])));
        }
        _ => return Err(format!("has the unsupported type {}", shown(&jwk["kty"]))),
    };
    let own = match jwk["alg"].as_str() {
        None => return Ok((numbers, algorithms.to_vec())),
        Some("Ed25519") => Some(Algorithm::EdDSA),
        Some(name) => name.parse().ok(),
    };
    match own.filter(|own| algorithms.contains(own)) {
        Some(own) => Ok((numbers, vec![own])),
        None => Err(format!("has the algorithm {}, which does not fit it", shown(&jwk["alg"]))),
    }
}

fn rsa(jwk: &Value) -> Result<Numbers, String> {
    let (n, e) = (number(jwk, "n")?, number(jwk, "e")?);
    let bits = n.len() * 8 - n.first().map_or(0, |first| first.leading_zeros() as usize);
    if !RSA_BITS.contains(&bits) {
        return Err(format!("has a modulus of {bits} bits, and needs 2048 to 8192"));
    }
    let parsed = RsaPublicKeyComponents { n: &n, e: &e }
        .to_parsed_public_key(&signature::RSA_PKCS1_2048_8192_SHA256);
    parsed.map_err(|_| "has an invalid modulus or exponent")?;
    Ok(Numbers::Rsa { n, e })
}

fn ec(
    jwk: &Value,
    coordinate_bytes: usize,
    algorithm: &'static dyn VerificationAlgorithm,
) -> Result<Numbers, String> {
    // The uncompressed form of SEC 1, section 2.3.3.
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = number(jwk, name)?;
        point.extend(std::iter::repeat_n(0, coordinate_bytes.saturating_sub(coordinate.len())));
        point.extend(coordinate);
    }
    ParsedPublicKey::new(algorithm, &point).map_err(|_| "is not a point of its curve")?;
    Ok(Numbers::Ec(point))
}

/// A big-endian number without leading zeros.
fn number(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(bytes(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn bytes(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = jwk[name].as_str().ok_or_else(|| format!("lacks the member {name}"))?;
    let text = text.replace('+', "-").replace('/', "_").replace(char::is_whitespace, "");
    let decoded = URL_SAFE_NO_PAD_INDIFFERENT.decode(text);
    decoded.map_err(|_| format!("has a member {name} that is not Base64"))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::rsa::KeySize;
    use aws_lc_rs::signature::{EcdsaKeyPair, KeyPair, RsaKeyPair};
    use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
    use serde_json::json;

    use super::*;

    fn verifies(jwk: &Value, algorithm: Algorithm, signature: &[u8]) -> bool {
        Key::parse(jwk).verifier(algorithm).is_some_and(|key| {
            let signature = URL_SAFE_NO_PAD.encode(signature);
            jsonwebtoken::crypto::verify(&signature, b"text", &key, algorithm).unwrap()
        })
    }

    #[test]
    fn a_modulus_may_have_a_leading_zero_and_any_base64() {
        let (pair, mut signed) = (RsaKeyPair::generate(KeySize::Rsa2048).unwrap(), [0; 256]);
        pair.sign(&signature::RSA_PKCS1_SHA256, &SystemRandom::new(), b"text", &mut signed)
            .unwrap();
        let n = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public_key()).n;
        let with_zero = [&[0], &n[..]].concat();
        for n in [URL_SAFE_NO_PAD.encode(&with_zero), URL_SAFE.encode(&n), STANDARD.encode(&n)] {
            let mut jwk = json!({"kty": "RSA", "n": n, "e": "AAEAAQ==", "key_ops": ["verify"]});
            assert!(verifies(&jwk, Algorithm::RS256, &signed), "{jwk}");
            jwk["alg"] = json!("PS256");
            assert!(!verifies(&jwk, Algorithm::RS256, &signed));
        }
    }

    #[test]
    fn a_coordinate_may_be_shorter_or_longer_than_its_field() {
        let generate = || EcdsaKeyPair::generate(&signature::ECDSA_P256_SHA256_FIXED_SIGNING).ok();
        let pair = std::iter::from_fn(generate).find(|pair| pair.public_key().as_ref()[1] == 0);
        let pair = pair.unwrap();
        let signed = pair.sign(&SystemRandom::new(), b"text").unwrap();
        let point = pair.public_key().as_ref();
        let (x, y) =
            (URL_SAFE.encode(&point[2..33]), URL_SAFE.encode([&[0], &point[33..]].concat()));
        let jwk = json!({"kty": "EC", "crv": "P-256", "x": x, "y": y});
        assert!(verifies(&jwk, Algorithm::ES256, signed.as_ref()));
    }

    #[test]
    fn an_unusable_key_says_why() {
        let x = URL_SAFE_NO_PAD.encode([9; 32]);
        for (jwk, why) in [
            (
                json!({"kty": "OKP", "crv": "Ed25519", "x": x, "key_ops": ["encrypt"]}),
                "not for signatures",
            ),
            (json!({"kty": "OKP", "crv": "Ed25519", "x": x, "use": "enc"}), "not for signatures"),
            (json!({"kty": "OKP", "crv": "Ed25519", "x": x, "alg": "RS256"}), "does not fit"),
            (
                json!({"kty": "RSA", "kid": "a", "n": x, "e": "AQAB"}),
                "key \"a\" has a modulus of 252 bits",
            ),
            (json!({"kty": "RSA", "n": "!", "e": "AQAB"}), "not Base64"),
            (json!({"kty": "RSA", "x5c": []}), "lacks the member n"),
            (json!({"kty": "EC", "crv": "P-256", "x": x, "y": x}), "not a point"),
            (json!({"kty": "EC", "crv": "P-521"}), "unsupported curve"),
            (json!({"kty": "oct", "k": "secret"}), "unsupported type"),
            (json!(7), "unsupported type"),
        ] {
            let problem = Key::parse(&jwk).problem().unwrap_or_default();
            assert!(problem.contains(why), "{jwk}: {problem}");
        }
    }
}
