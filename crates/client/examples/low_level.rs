//! The example of `Client` in `docs/develop/clients.md`.

use ringfort_client::{Client, ListQuery, PutOptions};
use ringfort_types::Key;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let urls = std::env::var("RINGFORT_ENDPOINT").unwrap_or("http://127.0.0.1:7400".into());
    let endpoints = urls.split(',').map(str::parse).collect::<Result<Vec<_>, _>>()?;
    let client = Client::builder(&endpoints).build()?;
    client.put(&Key::new("app/greeting")?, "hello".into(), &PutOptions::default()).await?;

    let mut scan = client.scan(ListQuery { prefix: "app/".into(), ..ListQuery::default() });
    while let Some(item) = scan.next().await {
        let item = item?;
        println!("{} = {}", str::from_utf8(item.key.as_bytes())?, str::from_utf8(&item.value)?);
    }
    Ok(())
}
