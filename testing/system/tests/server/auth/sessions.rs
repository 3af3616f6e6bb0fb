//! Sessions and users.

use anyhow::{Result, ensure};
use ringfort_testkit::ServerOptions;

use super::support::{Setup, add_user, basic, client, token};
use crate::server::cluster::sessions::{open, put};

#[test]
fn a_session_belongs_to_its_user_with_any_credentials() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.apply(ServerOptions::new()).start()?;
    add_user(&server, "ann")?;
    let mut ann = client(&server, &basic("ann"));
    let ids = [open(&mut ann)?, open(&mut ann)?];
    let mut refused = 0;
    for id in ids {
        let place = format!("{id}, 1, 1");
        let first = put(&mut ann, "ann/a", &place)?.json();
        refused +=
            u32::from(put(&mut server.client(), "ann/a", &format!("{id}, 9, 9"))?.status == 409);
        let again = put(&mut client(&server, &token(&server, "ann")?), "ann/a", &place)?;
        assert_eq!((again.json(), again.header("ringfort-replayed")), (first, Some("true")));
    }
    ensure!(refused > 0, "only one of 65,536 ids is valid for another user too");
    Ok(())
}
