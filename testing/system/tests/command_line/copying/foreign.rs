//! The files of other programs arrive in a cluster.

use ringfort_testkit::command_line::Target;

use super::import;

#[test]
fn tables_maps_and_the_exports_of_other_stores_are_imported() {
    let target = Target::start();
    let etcd =
        r#"{"header":{"cluster_id":1},"kvs":[{"key":"aw==","mod_revision":2,"value":"/wA="}]}"#;
    for (prefix, flags, file, value) in [
        (
            "csv/",
            &["--key-column", "Code", "--value-column", "Name"][..],
            "Name,Code\nNorge,k\n",
            &b"Norge"[..],
        ),
        ("map/", &[], "{\n  \"k\": \"Euro\"\n}\n", b"Euro"),
        ("consul/", &[], r#"[{"key":"k","flags":0,"value":"NTQzMg=="}]"#, b"5432"),
        ("etcd/", &[], etcd, b"\xff\0"),
    ] {
        import(&target, &[flags, &["--prefix", prefix]].concat(), file)
            .exits(0)
            .says("imported 1 key");
        assert_eq!(target.run(&["kv", "get", &format!("{prefix}k")]).exits(0).stdout, value);
    }
    import(&target, &[], r#"{"a":"1","b":"2","a":"3"}"#)
        .exits(2)
        .says("the key \"a\" occurs twice");
    target.run(&["kv", "get", "b"]).exits(1);
}
