//! The program that `docs/develop/sdks.md` shows in four languages.

use ringfort_client::prelude::*;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = Store::from_env()?;
    store.put("tickets", "3").await?;
    // Both operations take effect, or neither does.
    let results = store.txn().increment("tickets", -1).min(0).put("order/1", "ada").await?;
    let order = store.get("order/1").await?.ok_or("the order is missing")?;
    if let Effect::Incremented(left, _) = results[0] {
        println!("{} has a ticket, and {left} are left", order.text()?);
    }
    Ok(())
}
