//! Rare cases of the interface for applications. The conformance suite has the usual ones.

use std::error::Error;
use std::time::Duration;

use ringfort_client::testing::TestServer;
use ringfort_testkit::command_line::executable;
use ringfort_types::{Code, Outcome};

const HOUR: Duration = Duration::from_secs(60 * 60);

#[tokio::test]
async fn a_prefix_applies_once_and_hides_the_key_that_equals_it() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start_binary(executable())?;
    let all = server.store()?;
    let shop = all.with_prefix("shop/");
    all.put_many([("shop/", "outside"), ("shoq", "outside")], None).await?;
    let lock = shop.lock("lock").await?;
    shop.txn().check_lock(&lock).put("a", "1").await?;
    lock.release().await?;
    assert!(shop.put("", "x").await.is_err());
    assert_eq!(shop.scan("").count().await?, 1);
    assert_eq!(shop.scan("").start("").end("b").all().await?[0].key, "a");
    assert_eq!(shop.local_copy("").await?.items().len(), 1);
    let refused = shop.put("a", "2").if_unchanged(None).await.unwrap_err();
    assert_eq!(refused.code(), Some(Code::PreconditionFailed));
    assert!(refused.to_string().contains("(key \"a\")"), "{refused}");
    Ok(())
}

#[tokio::test]
async fn many_large_values_are_split_and_a_partial_write_is_not_denied()
-> Result<(), Box<dyn Error>> {
    let server = TestServer::start_binary(executable())?;
    let store = ringfort_client::Store::from_url(&format!("{}?timeout=60s", server.url()))?;
    let (keys, value) = (["a", "b", "c", "d", "e"], vec![b'x'; 2 << 20]);
    store.put_many(keys.map(|key| (key, &value)), None).await?;
    let entries = store.get_many(keys).await?;
    assert!(entries.iter().all(|entry| entry.as_ref().is_some_and(|entry| entry.value == value)));
    let page = store.scan_page("", 4, None).await?;
    assert_eq!((page.items.len(), page.next_cursor.is_some()), (4, true));
    let last = store.scan_page("", 4, page.next_cursor.as_deref()).await?;
    assert!(last.items.len() == 1 && last.items[0].key == "e" && last.next_cursor.is_none());
    let too_large = [("small", vec![]), ("large", vec![b'x'; 9 << 20])];
    assert_eq!(store.put_many(too_large, None).await.unwrap_err().outcome, Some(Outcome::Unknown));
    Ok(())
}

#[tokio::test]
async fn a_put_keeps_the_deadline_of_an_earlier_write_in_its_transaction()
-> Result<(), Box<dyn Error>> {
    let server = TestServer::start_binary(executable())?;
    let store = server.store()?;
    store.put_many([("kept", ""), ("deleted", "")], Some(HOUR)).await?;
    let keys = ["kept", "deleted", "new"];
    store
        .transact(|txn| async move {
            txn.delete("deleted")?;
            txn.put_with_ttl("new", "", HOUR)?;
            keys.into_iter().try_for_each(|key| txn.put_keeping_ttl(key, "v"))
        })
        .await?;
    let expires = store.get_many(keys).await?.into_iter().map(|entry| entry.unwrap().ttl.is_some());
    assert_eq!(Vec::from_iter(expires), [true, false, true]);
    Ok(())
}

#[tokio::test]
async fn a_kept_key_leaves_the_value_of_its_successor_alone() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start_binary(executable())?;
    let store = server.store()?;
    let old = store.keep_alive("web/1", "old", HOUR).await?;
    let new = store.keep_alive("web/1", "new", HOUR).await?;
    old.close().await?;
    assert_eq!(store.get("web/1").await?.ok_or("the key is gone")?.value, "new");
    new.close().await?;
    new.close().await?;
    assert_eq!(store.get("web/1").await?, None);
    Ok(())
}
