//! Users that are removed while a mirror does not follow.

use super::support::{Pair, url};
use crate::command_line::backup::support::{Shell, cluster, single, until};

#[test]
fn a_receipt_names_a_mirror_that_lacks_it_and_the_user_can_be_shut_out_there() {
    let home = tempfile::tempdir().unwrap();
    let password = home.path().join("password").to_str().unwrap().to_owned();
    std::fs::write(&password, "the password of all users").unwrap();
    let sites = [(); 2].map(|()| {
        let change = |_, options: ringfort_testkit::ServerOptions| {
            options.set("mirror.user", "root").set("mirror.password_file", &password)
        };
        cluster(1, change)
    });
    let shell = |site: usize, user: &str| Shell {
        environment: vec![
            ("RINGFORT_USER", user.into()),
            ("RINGFORT_PASSWORD_FILE", password.clone()),
        ],
        ..Shell::new(home.path(), sites[site].ports())
    };
    for site in &sites {
        Shell::new(home.path(), site.ports()).ok("auth enable --password-file password");
    }
    let (east, west) = (shell(0, "root"), shell(1, "root"));
    let reads = |user| shell(1, user).run("kv get salary --stale").code == 0;
    let add =
        |user| east.ok(&format!("auth user add {user} --role r --new-password-file password"));
    east.ok("auth role add r --read s");
    east.ok("kv put salary secret");
    for user in ["ada", "bob", "eve"] {
        add(user);
    }
    west.ok(&format!("mirror start --from {}", url(east.ports[0])));
    until("the copy", || reads("ada"));
    until("a receipt that the mirror has confirmed", || {
        east.run("auth user remove eve --yes -o json").json()["mirror_lacking"].is_null()
    });
    assert!(!reads("eve"));

    west.ok("mirror stop");
    let mirror = url(west.ports[0]);
    let receipt = east.run("auth user remove ada --yes -o json").exits(4).json();
    assert_eq!(receipt["mirror_lacking"][0], mirror);
    east.run("auth user remove ada --yes").exits(4).says(&format!("the mirror at {mirror}"));
    for user in ["ada", "bob"] {
        assert!(reads(user));
        let receipt = west.ok(&format!("auth user remove {user} --yes -o json")).json();
        assert_eq!(receipt["primary_lacking"][0] == url(east.ports[0]), user == "bob");
        assert!(!reads(user));
    }
    west.run("auth role remove r --yes").exits(3).says("not_primary");

    // The primary still has bob, and no longer has ada.
    add("eve");
    west.ok("mirror start");
    until("the next copy of the users", || reads("eve"));
    assert!(!reads("ada") && !reads("bob"));
    add("ada");
    until("the new user of that name", || reads("ada"));
    assert!(!reads("bob"));
}

#[test]
fn turning_authentication_on_and_restoring_users_name_a_mirror_that_lacks_the_change() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let primary = Shell::new(home.path(), east.ports());
    // The restore will take a part of the role's rights away.
    for line in [
        "kv put k v",
        "auth role add r --read s/a",
        "backup create b/",
        "auth role remove r --yes",
        "auth role add r --read s",
    ] {
        primary.ok(line);
    }
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.ok("mirror stop");
    let warning = format!("the mirror at {}", pair.to_west.url());
    pair.east.run("backup restore b --into copy/ --with-users --yes").exits(4).says(&warning);
    std::fs::write(home.path().join("password"), "the password of root").unwrap();
    pair.east.run("auth enable --password-file password").exits(4).says(&warning);
}
