//! The first example of the README.

use ringfort_client::prelude::*;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = Store::from_env()?;
    store.put("greeting", "hello").await?;
    if let Some(entry) = store.get("greeting").await? {
        println!("{}", entry.text()?);
    }
    Ok(())
}
