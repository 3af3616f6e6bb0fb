//! Probes for the features that copy a cluster: backups and mirrors.

use std::path::Path;

use ringfort_testkit::command_line::executable;
use ringfort_testkit::{Cluster, ServerOptions};
use serde_json::{Value, json};

use super::probes::read;
use crate::command_line::backup::support::{Shell, cluster, until};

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

/// The last good backup is continuous. A drill, the next restore point of the schedule and a new full backup all have the present keys of
/// the probes.
pub(super) fn check_backups(shell: &Shell<'_>) {
    shell.next_point("scheduled");
    until("a good backup", || {
        shell.ok("backup schedule -o json").json()["last_good"]["continuous"] == true
    });
    shell.ok("backup create full.rfb");
    let (nodes, expected) = (run_drill(shell), shell.values("p."));
    let restored = Shell::new(shell.home, nodes.ports());
    for source in ["scheduled", "full.rfb"] {
        restored.ok(&format!("backup restore {source} --prefix p. --replace --yes"));
        assert_eq!(restored.values("p."), expected, "{source}");
    }
}

/// Promotes the mirror of a drill, which has to leave the primary as it is. Returns the promoted cluster.
pub(super) fn run_drill(primary: &Shell<'_>) -> Cluster {
    let Mirror(nodes) = Mirror::start_with(primary, "--drill");
    let drill = Shell::new(primary.home, nodes.ports());
    drill.ok("mirror promote --accept-loss");
    assert_eq!(drill.values("p."), primary.values("p."));
    assert_eq!(drill.of_quotas("state"), json!(["paused", "active"]));
    assert_eq!(read(primary, "mirror")["state"], "serving");
    nodes
}

/// A mirror of the cluster under test.
pub(super) struct Mirror(Cluster);

impl Mirror {
    pub(super) fn start(primary: &Shell<'_>) -> Self {
        Self::start_with(primary, "")
    }

    fn start_with(primary: &Shell<'_>, flags: &str) -> Self {
        // A mirror has to accept the largest value of its primary.
        let nodes = cluster(1, |_, options| options.with_production_sizes());
        let mirror = Shell::new(primary.home, nodes.ports());
        mirror
            .ok(format!("mirror start --from http://127.0.0.1:{} {flags}", primary.ports[0])
                .trim_end());
        mirror.becomes("following");
        Self(nodes)
    }

    /// The mirror gets the present keys of the probes, with their versions, and counts the same usage of the quotas.
    pub(super) fn check(&self, primary: &Shell<'_>) {
        let mirror = Shell::new(primary.home, self.0.ports());
        mirror.catches_up();
        let items = |mut page: Value| page["items"].take();
        assert_eq!(
            items(read(&mirror, "kv?prefix=p.&consistency=stale")),
            items(read(primary, "kv?prefix=p."))
        );
        until("equal usage", || mirror.of_quotas("used_bytes") == primary.of_quotas("used_bytes"));
    }
}
