//! Which route a path names.

use super::*;

#[test]
fn paths_name_routes() {
    for (path, route) in [
        ("/v1/kv/a", Some(Route::Key("a"))),
        ("/v1/kv/", Some(Route::Key(""))),
        ("/v1/kv//a/../b/", Some(Route::Key("/a/../b/"))),
        ("/v1/kv", Some(Route::List)),
        ("/v1/cluster/nodes/a", Some(Route::Node("a"))),
        ("/v1/cluster/nodes/a/drain", Some(Route::Drain("a"))),
        ("/v1/cluster/settings", Some(Route::Settings)),
        ("/v1/cluster/init", Some(Route::Init)),
        ("/v1/cluster/nodes/", None),
        ("/v1/cluster/nodes//drain", None),
        ("/v1/cluster/nodes/a/drain/", None),
        ("/v1/cluster/", None),
        ("/V1/kv/a", None),
        ("/", Some(Route::Index)),
        ("*", None),
        ("", None),
    ] {
        assert_eq!(Route::find(path).ok(), route, "{path}");
    }
}

#[test]
fn reserved_paths_say_so() {
    for path in ["/v1/ns/a", "/v1/ns"] {
        let refusal = Route::find(path).unwrap_err();
        assert_eq!(refusal.code, Code::RouteNotFound);
        assert!(refusal.detail.contains("reserved"), "{refusal}");
    }
    assert!(!Route::find("/v1/watchers").unwrap_err().detail.contains("reserved"));
}
