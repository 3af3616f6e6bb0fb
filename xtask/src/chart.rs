//! `cargo xtask chart`: lints the chart, checks what it renders, and writes the plain manifests. It needs Helm, but no cluster.

use std::path::Path;

use anyhow::{Context, bail, ensure};

use crate::shell::Shell;
use crate::workspace::version;

const MANIFESTS: &str = "deploy/kubernetes/ringfort.yaml";
const FUNCTIONS: &str = r#"render() { helm template "${RELEASE:-ringfort}" "${CHART:-deploy/chart}" --namespace ringfort --kube-version 1.30.0 "$@"; }"#;
const ALL_PARTS: &str = "--set serviceMonitor.enabled=true,networkPolicy.enabled=true,gateway.http.enabled=true,gateway.grpc.enabled=true \
                         --set alerts.enabled=true,dashboard.enabled=true,serviceAccount.create=true,redis.enabled=true --set 'gateway.parentRefs[0].name=edge'";

/// Flags of Helm, and a text in the result.
const RENDERED: [(&str, &str); 30] = [
    (
        "--set 'auth.enabled=false,gateway.parentRefs[0].name=g,gateway.http.enabled=true,gateway.http.hostnames={db.example,*.example}'",
        "allowed_origins = [\"https://db.example\"]\n",
    ),
    ("--set nodes.config.cluster.shards=256", "shards = 256\n"),
    (
        "--set-json 'nodes.config.limits={\"inflight_bytes\": 300000000}'",
        "inflight_bytes = 300000000\n",
    ),
    ("--set nodes.replicas=1", "bootstrap_expect: \"1\""),
    ("--set nodes.replicas=0", "bootstrap_expect: \"3\""),
    ("--set nodes.replicas=7", "bootstrap_expect: \"7\""),
    ("--show-only templates/nodes.yaml", "path: /readyz?caught_up=true\n"),
    ("--set image.tag=7", "image: ringfort:7\n"),
    ("--set-json image.tag=20261230", "image: ringfort:20261230\n"),
    ("--set nodes.config.tracing.sample=0.25", "sample = 0.25\n"),
    ("--set-json router.config.tracing.sample=0.5", "sample = 0.5\n"),
    ("--set-json nodes.config.node.zone=1000000", "zone = \"1000000\"\n"),
    ("--values <(echo 'nodes: {config: {tracing: {endpoint: off}}}')", "endpoint = \"off\"\n"),
    ("--set-json 'nodes.config.history={\"max_age\": null}' | grep -c max_age || true", "0"),
    ("--set backup.target=s3://b/p,nodes.config.backup.rate=7MiB", "rate = \"7MiB\"\n"),
    ("--show-only templates/nodes.yaml", "- name: TMPDIR\n"),
    ("--set serviceAccount.name=own", "serviceAccountName: own\n"),
    ("--set serviceAccount.annotations.role=r", "kind: ServiceAccount\n"),
    ("--set-json 'nodes.extraEnv=[{\"name\": \"A\", \"value\": 5000000}]'", "value: \"5000000\"\n"),
    (
        "--set 'router.extraVolumes[0].name=a,router.extraVolumes[0].secret.secretName=b'",
        "secretName: b\n",
    ),
    (
        "--set 'nodes.extraEnv[0].name=POD_NAME,nodes.extraEnv[0].value=a' --show-only templates/nodes.yaml | grep -B3 'name: ZONE'",
        "name: POD_NAME\n",
    ),
    ("--set nodes.spread=required", "whenUnsatisfiable: DoNotSchedule"),
    ("--values deploy/chart/values-three-sites.yaml", "trafficDistribution: PreferClose\n"),
    ("--set backup.keySecret=k", "key_file = \"/backup-key/key\""),
    ("--set backup.credentialsSecret=bucket | grep -A1 secretRef", "name: bucket"),
    ("--set auth.rootPasswordSecret=own", "secretName: own\n"),
    ("--set mirror.secret=east", "password_file = \"/mirror/password\""),
    ("--set tls.crlSecret=lists", "peer_crl = \"/crl/ca.crl\""),
    ("--set tls.mode=certManager,tls.issuerRef.name=ca", "- router:ringfort\n"),
    ("--set 'tls.extraHosts={db.example.org}'", "- --host=db.example.org\n"),
];

/// Flags of Helm, and a text in the error.
const REFUSED: [(&str, &str); 15] = [
    ("--set redis.service.port=0", "port"),
    ("--set redis.advertise=example.org:6379", "POD_NAME"),
    ("--set nodes.config.listen.advertise_redis=example.org:6379", "advertise_redis"),
    ("--set nodes.replicas=2", "less available than one"),
    ("--set nodes.replica=5", "replica"),
    ("--set nodes.config.cluster.replace=ringfort-0", "replace"),
    ("--set nodes.config.tracing.endpont=x", "endpont"),
    ("--set nodes.config.cluster.shards=many", "shards"),
    ("--set router.config.storage.engine=lsm", "storage"),
    ("--set patches.statefulset.spec.replicas=1", "statefulset"),
    ("--set 'nodes.extraVolumes[0].name=tls'", "another name than tls"),
    (
        "--set 'router.extraVolumeMounts[0].name=a,router.extraVolumeMounts[0].mountPath=/temporary'",
        "another path than /temporary",
    ),
    ("--set tls.mode=none", "authentication needs TLS"),
    ("--set tls.mode=secrets", "needs tls."),
    ("--set gateway.http.enabled=true", "needs gateway.parentRefs"),
];

/// Runs the command. With `only_compares`, the manifests are compared with the committed ones instead of written.
pub fn run(root: &Path, only_compares: bool) -> anyhow::Result<()> {
    let shell = Shell::new(root).defining(FUNCTIONS);
    shell.require("helm")?;
    shell.run("helm lint --strict --kube-version 1.30.0 deploy/chart")?;
    let version = version(root)?;
    for key in ["version", "appVersion"] {
        shell.expect("helm show chart deploy/chart; echo .", &format!("{key}: {version}\n"))?;
    }
    for (flags, text) in RENDERED {
        shell.expect(&format!("render {flags}"), text)?;
    }
    for (flags, text) in REFUSED {
        shell.expect(&format!("! render {flags} 2>&1"), text)?;
    }
    shell.expect("RELEASE=1db render", "serviceName: ringfort-1db-nodes\n")?;
    check_rules(&shell)?;
    check_redis(&shell)?;
    check_patches(root, &shell)?;
    let (manifests, path) = (manifests(&shell)?, root.join(MANIFESTS));
    if !only_compares {
        std::fs::write(&path, manifests)?;
    } else if std::fs::read_to_string(&path).context(MANIFESTS)? != manifests {
        bail!("{MANIFESTS} is not what the chart renders: run cargo xtask chart");
    }
    Ok(())
}

/// The plain manifests of the chart `$CHART`, or else of the one in this repository.
pub fn manifests(shell: &Shell) -> anyhow::Result<String> {
    let shell = shell.clone().defining(FUNCTIONS);
    let rendered = shell.run("render --skip-tests --values deploy/kubernetes/values.yaml")?;
    ensure!(!rendered.contains("kind: Secret"), "the plain manifests would publish a secret");
    // Versions of Helm differ in these lines.
    let lines = rendered.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let head = "# Generated from the Helm chart by `cargo xtask chart`. docs/reference/helm-chart.md says how to apply it.";
    Ok(std::iter::once(head).chain(lines).flat_map(|line| [line, "\n"]).collect())
}

/// What would break an upgrade or lose data.
fn check_rules(shell: &Shell) -> anyhow::Result<()> {
    let all = shell.run(&format!("render {ALL_PARTS} --skip-tests"))?;
    for text in
        ["helm.sh/hook", "kind: Job", "--replace", "replace =", "REPLACE", "drain", ": Delete"]
    {
        ensure!(!all.contains(text), "the chart renders {text:?}");
    }
    let claims =
        all.split_once("volumeClaimTemplates:").and_then(|(_, rest)| rest.split("---").next());
    ensure!(
        claims.is_some_and(|claims| !claims.contains("labels")),
        "claims cannot change their labels"
    );
    let pods = |replicas: u32| {
        let flags =
            format!("--values deploy/kubernetes/values.yaml --set nodes.replicas={replicas}");
        shell.run(&format!("render {flags} | grep -Ev '^  (replicas|bootstrap_expect):'"))
    };
    ensure!(pods(3)? == pods(64)?, "scaling would restart pods");
    Ok(())
}

/// One value turns on everything between a Redis client and a node.
fn check_redis(shell: &Shell) -> anyhow::Result<()> {
    let issued = "certificates.yaml --set tls.mode=certManager,tls.issuerRef.name=ca";
    for (template, text) in [
        ("nodes.yaml", "redis = \"0.0.0.0:6379\"\n"),
        ("nodes.yaml", "containerPort: 6379\n"),
        ("nodes.yaml", "- --host=ringfort-redis.ringfort.svc.cluster.local\n"),
        (
            "nodes.yaml --set 'redis.advertise=$(POD_NAME).example.org:16379' | grep -A1 ADVERTISE_REDIS",
            "value: $(POD_NAME).example.org:16379",
        ),
        (issued, "- ringfort-redis\n"),
        ("redis.yaml", "app.kubernetes.io/component: node\n"),
        ("network-policy.yaml --set networkPolicy.enabled=true", "port: 6379\n"),
    ] {
        let script = format!("render --set redis.enabled=true --show-only templates/{template}");
        shell.expect(&script, text)?;
    }
    Ok(())
}

fn check_patches(root: &Path, shell: &Shell) -> anyhow::Result<()> {
    let schema = std::fs::read(root.join("deploy/chart/values.schema.json"))?;
    let schema: serde_json::Value = serde_json::from_slice(&schema)?;
    let keys = schema["properties"]["patches"]["properties"].as_object().context("no patches")?;
    let marks: String = keys
        .keys()
        .map(|key| format!(" --set patches.{key}.metadata.labels.patched={key}"))
        .collect();
    let issued = "--set tls.mode=certManager,tls.issuerRef.name=ca,gateway.caConfigMap=ca";
    let all =
        shell.run(&format!("render {ALL_PARTS} {marks}; render {ALL_PARTS} {marks} {issued}"))?;
    ensure!(
        all.matches("\nkind: ").count() == all.matches("patched: ").count(),
        "a manifest has no patch"
    );
    for key in keys.keys() {
        ensure!(all.contains(&format!("patched: {key}\n")), "patches.{key} has no effect");
    }
    let patch = r#"{"spec": {"template": {"spec": {"containers": [{"name": "ringfort", "livenessProbe": {"$patch": "delete"},
        "env": [{"name": "ZONE", "$patch": "delete"}, {"name": "MORE", "value": "x"}]}, {"name": "sidecar"}]}}}}"#;
    let patched = shell.with("PATCH", patch).run(
        r#"render --show-only templates/nodes.yaml --set-json "patches.statefulSet=$PATCH""#,
    )?;
    for text in ["name: MORE", "name: RINGFORT_NODE__ID", "readinessProbe", "name: sidecar"] {
        ensure!(patched.contains(text), "the patched StatefulSet lacks {text:?}");
    }
    for text in ["name: ZONE", "livenessProbe", "$patch"] {
        ensure!(!patched.contains(text), "the patched StatefulSet has {text:?}");
    }
    Ok(())
}
