//! Who may see and change quotas.

use super::{APP, ROOT, Secured};
use crate::command_line::backup::support::until;

#[test]
fn a_cache_needs_write_and_a_tenant_sees_only_its_own_quotas() {
    let secured = Secured::with_authentication();
    secured.run(ROOT, "auth role add app --allow cluster").exits(0);
    secured.add_user("app", "--role app");
    let cache = "quota set pages --prefix pages/ --limit 1000000GiB --evict";
    secured.run(APP, cache).exits(3).says("write");
    secured.run(ROOT, cache).exits(0);
    secured.run(APP, "quota set pages --limit 1MiB").exits(3).says("write");
    secured.run(APP, "quota delete pages").exits(3).says("write");
    secured.run(APP, "quota set shop --prefix shop/").exits(0);
    until("the audit line", || secured.server.log_text().contains("set the cache"));

    let counts = || {
        let list = secured.run(APP, "quota list -o json").exits(0).json();
        ["quotas", "warnings"].map(|member| list[member].as_array().unwrap().len())
    };
    assert_eq!(counts(), [2, 1]);
    secured.run(ROOT, "auth role set app --replace --read shop/ --read pages/own/").exits(0);
    assert_eq!(counts(), [1, 0]);
}
