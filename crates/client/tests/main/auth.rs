//! Tests of credentials and of the routes of `/v1/auth`.

use std::panic::{RefUnwindSafe, UnwindSafe};

use ringfort_client::{Client, Credentials, Endpoint, Grant, Security, UserChange};
use ringfort_types::Outcome;

use crate::fake::{Act, Fake};

const RECEIPT: Act = Act::Answer(200, "", r#"{"changed":true,"epoch":9,"unreachable":["c"]}"#);

#[tokio::test]
async fn credentials_are_replaced_on_an_open_connection_and_never_shown() {
    let fake =
        Fake::start(vec![Act::Answer(200, "", r#"{"token":"s3cret","expires_in":9}"#); 3]).await;
    let client = fake.client();
    client.set_credentials(Some(Credentials::password("a", "b:c").unwrap()));
    let token = client.token().await.unwrap();
    let bearer = Credentials::token(&token.token).unwrap();
    for credentials in [Some(bearer.clone()), None] {
        client.set_credentials(credentials);
        client.metrics().await.unwrap();
    }
    let seen = fake.seen();
    let sent: Vec<_> =
        seen.iter().map(|seen| (seen.connection, seen.header("authorization"))).collect();
    assert_eq!(sent, [(0, Some("Basic YTpiOmM=")), (0, Some("Bearer s3cret")), (0, None)]);
    let all = (
        token,
        Security::default().with_credentials(bearer),
        UserChange::default().with_password("s3cret"),
        Credentials::token("s3cret\r\nx: y").unwrap_err(),
        Credentials::password("a:s3cret", "s3cret").unwrap_err(),
        ["https://a:s3cret@b", "a:s3cret#@b", "b?token=s3cret"]
            .map(|url| url.parse::<Endpoint>().unwrap_err()),
    );
    assert!(!format!("{all:?}").contains("s3cret"), "{all:?}");
}

#[tokio::test]
async fn changes_are_sent_as_the_api_defines_them() {
    let fake = Fake::start(vec![RECEIPT; 9]).await;
    let client = fake.client();
    assert_eq!(client.enable_auth("p").await.unwrap().unreachable, ["c"]);
    client.put_user("jwt:a/%", &UserChange::default().with_roles(["r"])).await.unwrap();
    client.put_user("..", &UserChange::default().without_password()).await.unwrap();
    client
        .put_role("r", &[Grant::on_prefix(vec![255], ["read"]), Grant::global(["auth"])])
        .await
        .unwrap();
    client.delete_user("a").await.unwrap();
    client.delete_role("r").await.unwrap();
    client.rotate_signing_keys().await.unwrap();
    client.delete_signing_key(7).await.unwrap();
    client.disable_auth().await.unwrap();
    let sent = fake
        .seen()
        .into_iter()
        .map(|seen| seen.line().replace("HTTP/1.1", str::from_utf8(&seen.body).unwrap()));
    let expected = [
        r#"POST /v1/auth/enable {"password":"p"}"#,
        r#"PUT /v1/auth/users/jwt%3Aa%2F%25 {"roles":["r"]}"#,
        r#"PUT /v1/auth/users/%2E%2E {"password":null}"#,
        r#"PUT /v1/auth/roles/r {"grants":[{"allow":["read"],"prefix_b64":"/w=="},{"allow":["auth"]}]}"#,
        "DELETE /v1/auth/users/a ",
        "DELETE /v1/auth/roles/r ",
        "POST /v1/auth/keys ",
        "DELETE /v1/auth/keys/7 ",
        "POST /v1/auth/disable ",
    ];
    assert_eq!(Vec::from_iter(sent), expected);
}

#[tokio::test]
async fn only_repeatable_changes_are_repeated_and_a_refused_login_is_not() {
    let refused = Act::Answer(401, "", "");
    let client = Fake::start(vec![Act::Close, Act::Close, RECEIPT, refused]).await.client();
    assert_eq!(client.rotate_signing_keys().await.unwrap_err().outcome, Some(Outcome::Unknown));
    assert!(client.delete_user("a").await.unwrap().may_be_repeated);
    assert_eq!(client.whoami().await.unwrap_err().attempts, 1);
}

#[test]
fn a_client_can_cross_threads_and_panics() {
    fn check<T: Send + Sync + UnwindSafe + RefUnwindSafe>() {}
    check::<Client>();
}
