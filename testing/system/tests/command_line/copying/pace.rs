//! An import shares a worker with other clients.

use ringfort_testkit::command_line::{Target, finish};

use super::{import, table};

#[test]
fn other_clients_write_during_an_import_with_default_options() {
    let target = Target::with(|options| {
        options.set("server.workers", "1").set("limits.inflight_requests", "1100")
    });
    let (command, mut other) = (target.command(&["kv", "import"]), target.server.client());
    let importing = std::thread::spawn(move || finish(command, table(20_000).as_bytes()));
    while !importing.is_finished() {
        let answer = other.put("other", b"x").unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    importing.join().unwrap().exits(0).says("imported 20,000 keys");
}

#[test]
fn an_import_adapts_to_a_lower_limit() {
    let target = Target::with(|options| {
        options.set("server.workers", "1").set("limits.inflight_requests", "100")
    });
    import(&target, &[], &table(3000)).exits(0).says("imported 3,000 keys");
}
