//! Tests that the obvious call neither loses data nor leaks credentials.

use ringfort_client::prelude::*;
use ringfort_client::{Client, Config, Credentials, Endpoint, Error, Op, Options, Security, Txn};
use ringfort_types::Key;

use crate::fake::{Act, Fake};

fn password() -> Credentials {
    Credentials::password("ada", "secret").unwrap()
}

#[test]
fn credentials_of_any_kind_choose_tls_for_another_machine() {
    // No runtime exists and no call is made, so nothing connects.
    let is_tls = |client: &Client| client.endpoints().all(Endpoint::is_tls);
    for (url, has_tokens, expected) in [
        ("db.invalid", false, false),
        ("ada:secret@db.invalid", false, true),
        ("db.invalid", true, true),
        ("ada:secret@localhost", false, false),
        ("http://ada:secret@db.invalid", false, false),
        ("http://db.invalid", true, false),
    ] {
        let mut config = Config::from_url(url).unwrap();
        if has_tokens {
            config = config.tokens(async || Ok::<_, Error>("token".to_owned()));
        }
        assert_eq!(is_tls(config.build().unwrap().client()), expected, "{url}");
    }
    let security = Security::default().with_credentials(password());
    let builder = Client::builder(&["db.invalid".parse().unwrap()]);
    assert!(is_tls(&builder.security(security).build().unwrap()));
}

#[tokio::test]
async fn credentials_that_arrive_later_need_a_scheme() {
    let fake = Fake::start(vec![Act::Answer(200, "", "{}")]).await;
    // The resolver reads this host as 127.0.0.1, but the rule takes it for the name of another machine.
    let endpoint = Endpoint::new("127.1", fake.endpoint.port());
    let client = Client::new(std::slice::from_ref(&endpoint), Options::default()).unwrap();
    client.set_credentials(Some(password()));
    let watch = client.watch(WatchOptions::prefix("a")).await.err().unwrap();
    for error in [client.json("/v1/cluster").await.unwrap_err(), watch] {
        assert_eq!(error.code_name(), "tls");
        assert!(
            error.to_string().contains("http:// to send the credentials unencrypted"),
            "{error}"
        );
    }
    assert!(fake.seen().is_empty());

    let client = Client::new(&[endpoint.with_tls(false)], Options::default()).unwrap();
    client.set_credentials(Some(password()));
    client.json("/v1/cluster").await.unwrap();
}

#[tokio::test]
async fn a_condition_is_never_dropped() {
    let fake = Fake::start(Vec::new()).await;
    let (client, key) = (fake.client(), || Key::new("k").unwrap());
    for operation in [
        Op::append(key(), "v", None).if_exists(),
        Op::delete(key()).if_version(Version(3)).if_exists(),
    ] {
        let batch = client.run_batch(std::slice::from_ref(&operation), false, None).await;
        let txn = client.txn(&Txn::new().op(operation)).await;
        for error in [batch.unwrap_err().into(), txn.unwrap_err()] {
            assert_eq!(error.code_name(), "invalid_argument");
        }
    }
    let unfinished = Store::from(client).txn().check("k").put("k", "v").await;
    assert_eq!(unfinished.unwrap_err().code_name(), "invalid_argument");
    assert!(fake.seen().is_empty());
}

#[tokio::test]
async fn a_transaction_is_not_repeated_if_a_key_has_no_deadline_to_keep() {
    let absent =
        r#"{"code":"key_not_found","outcome":"not_applied","current_version":0,"failed_op":0}"#;
    let found = Act::Answer(200, "etag: \"1\"\r\n", "v");
    let fake = Fake::start(vec![found, Act::Answer(404, "", absent)]).await;
    let store = Store::from(fake.client());
    let ended = store.transact(|txn| async move {
        txn.get("other").await?;
        txn.put_keeping_ttl("session", "v")
    });
    assert_eq!(ended.await.unwrap_err().code(), Some(Code::KeyNotFound));
    assert_eq!(fake.seen().len(), 2);
}

#[tokio::test]
async fn a_position_beyond_the_end_is_lost_even_if_the_node_accepts_it() {
    let page = Act::Answer(200, "", r#"{"items":[],"first_id":1,"last_id":1,"generation":7}"#);
    let server = Fake::start(vec![page]).await;
    let client = Client::new(std::slice::from_ref(&server.endpoint), Options::default()).unwrap();
    let stream = client.stream(&Key::new("s").unwrap());
    assert!(stream.read(5, 1, std::time::Duration::ZERO).await.unwrap_err().is_history_gone());
}

#[tokio::test]
async fn an_error_has_the_code_and_the_cause_that_the_server_names_whatever_its_text() {
    use ringfort_client::Cause;

    let mirror = r#"{"code":"not_primary","cause":"not_primary","primary":"a:1","detail":"words"}"#;
    let gone = r#"{"code":"history_gone","cause":"source_replaced","detail":"words"}"#;
    let quoted = format!(r#"{{"code":"conflict","detail":"{}"}}"#, Cause::not_primary("")).leak();
    for (status, problem, code, cause) in [
        (409, mirror, Code::NotPrimary, Some(Cause::not_primary("a:1"))),
        (410, gone, Code::HistoryGone, Some(Cause::SourceReplaced)),
        (409, &*quoted, Code::Conflict, None),
    ] {
        let fake = Fake::start(vec![Act::Answer(status, "", problem); 2]).await;
        let error = crate::nodes::put(&fake.client()).await.unwrap_err();
        assert_eq!((error.code(), error.refusal_cause()), (Some(code), cause));
        assert_eq!(error.code_name(), code.as_str());
        assert!(problem.contains(&*error.refusal().unwrap().detail), "{error}");
    }
}
