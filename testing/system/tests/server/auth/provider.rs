//! What nodes and routers refuse and report about an identity provider.

use anyhow::{Result, ensure};
use ringfort_testkit::{Server, wait_until};
use serde_json::json;

use super::routed::Routed;
use super::support::{Issuer, TIMEOUT, await_log, client, whoami};

fn await_metric(server: &Server, line: &str) -> Result<()> {
    let is_shown = || Ok(server.client().get("/metrics")?.text().find(&format!("\n{line}\n")));
    wait_until(line, TIMEOUT, is_shown).map(drop)
}

#[test]
fn a_refusal_names_its_cause() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let router = routed.router()?;
    let issuer = &routed.setup.issuer;
    let mut header = issuer.header.clone();
    header.typ = Some("logout+jwt".to_owned());
    let of_logouts = Issuer { header, key: issuer.key.clone(), jwk: issuer.jwk.clone() };
    for server in [&routed.node, &*router] {
        for (token, logged) in [
            (of_logouts.sign(&json!({}))?, "is not in security.jwt_types"),
            (issuer.sign(&json!({"events": {"urn:logout": {}}}))?, "is no credential"),
            (issuer.sign(&json!({"iss": "issuer/"}))?, r#"\"issuer/\" instead of \"issuer\""#),
            (issuer.sign(&json!({"aud": ["web"]}))?, r#"[\"web\"] instead of \"ringfort\""#),
        ] {
            ensure!(whoami(&mut client(server, &token))? == 401, "{logged}");
            await_log(server, logged)?;
        }
        let denied = client(server, &issuer.sign(&json!({}))?).put("a", b"1")?;
        ensure!(denied.status == 403 && denied.text().contains("security.jwt_roles_claim"));
    }
    Ok(())
}

#[test]
fn unusable_keys_and_an_unreadable_provider_are_visible_until_they_are_mended() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let router = routed.router()?;
    let (valid, mut broken) = (&routed.setup.issuer.jwk, Issuer::new("broken")?);
    broken.jwk["crv"] = json!("secp256k1");
    let publish =
        |keys| std::fs::write(routed.setup.file("jwks"), json!({"keys": keys}).to_string());
    let status =
        || anyhow::Ok(routed.node.client().get("/v1/cluster")?.json()["warnings"].to_string());
    for (keys, metric, warning) in [
        (json!("none"), "ringfort_jwks_unreadable 1", "identity provider cannot be read"),
        (json!([]), "ringfort_jwks_usable_keys 0", "all its tokens are refused"),
        (json!([valid, broken.jwk]), "ringfort_jwks_unusable_keys 1", "unsupported curve"),
    ] {
        publish(keys)?;
        for server in [&routed.node, &*router] {
            await_metric(server, metric)?;
            await_log(server, warning)?;
        }
        wait_until(warning, TIMEOUT, || Ok(status()?.find(warning)))?;
    }
    let refused = client(&router, &broken.sign(&json!({}))?).get("/v1/auth/whoami")?;
    ensure!(refused.status == 401 && refused.text().contains("unsupported curve"));
    publish(json!([valid]))?;
    wait_until("no warning", TIMEOUT, || Ok((!status()?.contains("jwks")).then_some(())))
}
