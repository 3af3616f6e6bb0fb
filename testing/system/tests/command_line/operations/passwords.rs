//! `ringfort auth user set --keep-old` on three nodes with a mirror.

use ringfort_testkit::ServerOptions;

use crate::command_line::backup::support::{Shell, cluster, until};

#[test]
fn both_passwords_work_on_all_nodes_and_on_a_mirror_and_the_use_is_shown() {
    let home = tempfile::tempdir().unwrap();
    let file = |name: &str| home.path().join(name).to_str().unwrap().to_owned();
    for name in ["root", "old", "new"] {
        std::fs::write(file(name), format!("the password {name}")).unwrap();
    }
    let change = |_, options: ServerOptions| {
        let options = options.set("cluster.shards", "2");
        options.set("mirror.user", "root").set("mirror.password_file", &file("root"))
    };
    let (mut east, west) = (cluster(3, change), cluster(1, change));
    let (ports, mirror) = (east.ports(), west.ports()[0]);
    let shell = |port, user: &str, password| Shell {
        environment: vec![
            ("RINGFORT_USER", user.into()),
            ("RINGFORT_PASSWORD_FILE", file(password)),
        ],
        ..Shell::new(home.path(), vec![port])
    };
    for port in [ports[0], mirror] {
        Shell::new(home.path(), vec![port]).ok("auth enable --password-file root");
    }
    let root = shell(ports[0], "root", "root");
    let works = |port, password| shell(port, "app", password).run("auth whoami").code == 0;
    root.ok("auth user add app --new-password-file old");
    let start = format!("mirror start --from http://127.0.0.1:{}", ports[0]);
    until("the pairing", || shell(mirror, "root", "root").run(&start).code == 0);

    // The second run, like the retry of a lost answer, must not end the old password.
    let set = "auth user set app --new-password-file new --keep-old 1h";
    for _ in 0..2 {
        let ran = root.run(set);
        assert!(ran.text().contains("has no recorded use"), "{ran:?}");
    }
    until("the copy", || works(mirror, "new"));
    assert!(works(mirror, "old") && works(ports[1], "new") && works(ports[2], "old"));
    let old = || root.ok("auth user show app -o json").json()["old_password"].clone();
    until("the use on another node", || old()["idle_seconds"].is_u64());
    root.run("auth user set app --new-password-file root --keep-old 1h").exits(3).says("0s");

    east.kill(2).unwrap();
    until("an unknown use", || root.run("auth user show app").text().contains("unknown on n2"));
    shell(mirror, "root", "root").ok("mirror stop");
    root.run("auth user set app --keep-old 0s --timeout 30s").exits(4).says("the mirror at");
    assert!(!works(ports[0], "old") && works(ports[0], "new"));
    shell(mirror, "root", "root").ok("mirror start");
    until("the end on the mirror", || !works(mirror, "old") && works(mirror, "new"));
}
