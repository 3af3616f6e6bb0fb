//! The accounts as the first version with them has stored them.

use ringfort_auth::{Accounts, Authenticator, Connection, Grant, Trust, Verb};
use ringfort_cluster::control::CatalogCopy;
use ringfort_types::Monotonic;

use super::support::{TIMEOUT, basic_with};

#[tokio::test]
async fn stored_users_log_in_with_their_rights() {
    let catalog = CatalogCopy::decode(include_bytes!(
        "../../../../../crates/node/fixtures/catalog-v2-level3.bin"
    ))
    .unwrap();
    let (_, record) = catalog.accounts().unwrap();
    let accounts = Accounts::from_bytes(&record.content).unwrap();
    assert_eq!(accounts.to_bytes(), record.content);
    assert!(record.is_enabled && accounts.was_enabled && accounts.keys[&3].signs);
    assert_eq!(accounts.revoked, ["jwt:gone"]);
    let (authenticator, now) = (Authenticator::new(Trust::ALWAYS, None), Monotonic(1));
    authenticator.set_accounts(accounts);
    let (connection, header) = (Connection::default(), basic_with("app", "fixture"));
    let caller =
        authenticator.authenticate(|| now, now + TIMEOUT, &connection, Some(header.as_bytes()));
    let grants = [
        Grant::new(Some("app/".into()), [Verb::Read]),
        Grant::new(None, [Verb::Backup, Verb::Metrics]),
    ];
    assert_eq!(caller.await.unwrap().rights.grants(), grants);
}
