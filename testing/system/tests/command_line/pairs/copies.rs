//! Probes for the features that copy a cluster: backups and mirrors.

use std::path::Path;

use ringfort_testkit::command_line::executable;
use ringfort_testkit::{Cluster, ServerOptions};
use serde_json::Value;

use super::probes::read;
use crate::command_line::backup::support::{Shell, cluster, single};

/// The options of a node that makes scheduled backups.
pub(super) fn with_target(home: &Path, options: ServerOptions) -> ServerOptions {
    let options = options.binary(executable()).set("backup.point_every", "200ms");
    options.set("backup.target", home.join("scheduled/").to_str().unwrap())
}

/// Makes the schedule continuous, and waits for its first restore point.
pub(super) fn start_backups(shell: &Shell<'_>) {
    shell.ok("backup schedule --continuous --timeout 60s");
    shell.next_point("scheduled");
}

/// The next restore point of the schedule and a new full backup both have the present keys of the probes.
pub(super) fn check_backups(shell: &Shell<'_>) {
    shell.next_point("scheduled");
    shell.ok("backup create full.rfb");
    let (nodes, expected) = (single(), shell.values("p."));
    let restored = Shell::new(shell.home, nodes.ports());
    for source in ["scheduled", "full.rfb"] {
        restored.ok(&format!("backup restore {source} --prefix p. --replace --yes"));
        assert_eq!(restored.values("p."), expected, "{source}");
    }
}

/// A mirror of the cluster under test.
pub(super) struct Mirror(Cluster);

impl Mirror {
    pub(super) fn start(primary: &Shell<'_>) -> Self {
        // A mirror has to accept the largest value of its primary.
        let nodes = cluster(1, |_, options| options.with_production_sizes());
        let mirror = Shell::new(primary.home, nodes.ports());
        mirror.ok(&format!("mirror start --from http://127.0.0.1:{}", primary.ports[0]));
        mirror.becomes("following");
        Self(nodes)
    }

    /// The mirror gets the present keys of the probes, with their versions.
    pub(super) fn check(&self, primary: &Shell<'_>) {
        let mirror = Shell::new(primary.home, self.0.ports());
        mirror.catches_up();
        let items = |mut page: Value| page["items"].take();
        assert_eq!(
            items(read(&mirror, "kv?prefix=p.&consistency=stale")),
            items(read(primary, "kv?prefix=p."))
        );
    }
}
