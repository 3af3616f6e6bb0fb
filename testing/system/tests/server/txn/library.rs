//! The Rust client's transactions.

use std::cell::Cell;

use anyhow::{Result, bail};
use ringfort_testkit::ServerOptions;
use ringfort_testkit::client::{Client, Effect, Error, Increment, Op, Txn, TxnFault};
use ringfort_types::{Code, Version};

use super::{block_on, key, library};

async fn set(client: &Client, name: &str, value: &'static str) -> Result<(), Error> {
    client.txn(&Txn::new().op(Op::put(key(name), value, None))).await.map(drop)
}

#[test]
fn a_transaction_is_built_in_any_order_and_names_its_fault() -> Result<()> {
    let server = ServerOptions::new().start()?;
    block_on(async {
        let (client, a, b) = (library(&[server.port()])?, key("a"), key("b"));
        let take = Op::increment(b.clone(), Increment::by(-1).min(0));
        let txn = Txn::new().op(Op::get(a.clone())).op(take).check_value(a.clone(), "1");
        set(&client, "b", "1").await?;
        assert_eq!(txn.fault(&client.txn(&txn).await.unwrap_err()), Some(TxnFault::Check(0, &a)));
        set(&client, "a", "1").await?;
        set(&client, "b", "0").await?;
        assert_eq!(txn.fault(&client.txn(&txn).await.unwrap_err()), Some(TxnFault::Op(1, &b)));
        set(&client, "b", "1").await?;
        let txn = txn.check_exists(b).idempotency_key("once");
        let (first, again) = (client.txn(&txn).await?, client.txn(&txn).await?);
        assert!(matches!(first.effects[..], [Effect::Got(Some(_)), Effect::Incremented(0, _)]));
        assert_eq!((first.effects, first.replayed, again.replayed), (again.effects, false, true));
        Ok(())
    })
}

#[test]
fn a_function_runs_again_only_if_its_reads_are_outdated() -> Result<()> {
    let server = ServerOptions::new().start()?;
    block_on(async {
        let (client, runs, a, b) =
            (&library(&[server.port()])?, &Cell::new(0), &key("a"), &key("b"));
        // Its error of the first run is due to reads from two moments.
        let same = client.transact(|txn| async move {
            let first = txn.get(a).await?;
            if runs.replace(runs.get() + 1) == 0 {
                set(client, "a", "1").await?;
                set(client, "b", "1").await?;
            }
            if txn.get(b).await? != first {
                bail!("they differ");
            }
            txn.delete(a);
            Ok(txn.get_many(&[a.clone(), b.clone(), b.clone()]).await?)
        });
        assert_eq!((same.await?, runs.take()), (vec![None, Some("1".into()), Some("1".into())], 2));
        let refused = client.transact(|txn| async move {
            runs.set(runs.get() + 1);
            txn.put(a, txn.get(b).await?.unwrap_or_default(), None);
            txn.require_version(&key("lock"), Version(1));
            Ok::<_, Error>(())
        });
        assert_eq!(
            (refused.await.unwrap_err().code(), runs.get()),
            (Some(Code::PreconditionFailed), 1)
        );
        let failed = client.transact(|txn| async move {
            txn.put(a, "never", None);
            Err::<(), _>(anyhow::anyhow!("its own"))
        });
        assert_eq!(failed.await.unwrap_err().to_string(), "its own");
        assert_eq!(client.begin().get(a).await?, None);
        Ok(())
    })
}
