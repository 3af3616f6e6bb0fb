//! Tests of streaming scans.

use ringfort_client::ListQuery;
use ringfort_types::Code;

use crate::fake::{Act, Fake};
use crate::nodes::ok;

#[tokio::test]
async fn a_scan_fetches_pages_on_demand_and_can_be_resumed() {
    let fake = Fake::start(vec![
        ok(r#"{"items":[{"key":"a","version":1},{"key":"b","version":1}],"next_cursor":"1"}"#),
        Act::Close,
        ok(r#"{"items":[],"next_cursor":"2"}"#),
        Act::Answer(401, "", "{}"),
        ok(r#"{"items":[{"key":"c","version":1}],"next_cursor":null}"#),
    ])
    .await;
    let client = fake.client();
    let mut scan = client.scan(ListQuery::default());
    for key in [b"a", b"b"] {
        assert_eq!(scan.next().await.unwrap().unwrap().key.as_bytes(), key);
        assert_eq!(fake.seen().len(), 1);
    }
    assert_eq!(scan.next().await.unwrap().unwrap_err().code(), Some(Code::Unauthenticated));
    assert!(scan.next().await.is_none());
    scan.resume();
    assert_eq!(scan.next().await.unwrap().unwrap().key.as_bytes(), b"c");
    assert!(scan.next().await.is_none());
    assert_eq!(fake.seen()[4].line(), "GET /v1/kv?limit=1000&cursor=2 HTTP/1.1");
}
