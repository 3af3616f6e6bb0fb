//! `cargo xtask chart-test`: installs the chart in the cluster of `KUBECONFIG`, and changes it as the manual says while a client writes.
//!
//! The cluster needs the image `ringfort:VERSION`, fifteen volumes, and a node whose ports this machine reaches. The test keeps to namespaces
//! of its own, and deletes them.

use std::path::Path;

use anyhow::ensure;
use clap::Args;
use xtask::shell::Shell;
use xtask::workspace::version;

use super::writer::{Failures, Writer};
use super::{WaitFor, step, variants};
use crate::directory::LabDirectory;

const FUNCTIONS: &str = r#"
kubectl() { command kubectl --namespace $NAMESPACE "$@"; }
helm() { command helm --namespace $NAMESPACE "$@"; }
ringfort() { kubectl exec ringfort-${ON:-0} -- /ringfort "$@"; }
upgrade() { helm upgrade ringfort "$CHART" --reset-then-reuse-values --wait --timeout 10m "$@"; }
nodes() { kubectl get pods --selector app.kubernetes.io/component=node "$@"; }
secret() { kubectl get secret $1 -o "go-template={{index .data \"$2\" | base64decode}}"; }
client() { curl --silent --config "$FILES/curl" "$@"; }
URL=https://ringfort.$NAMESPACE.svc:7500
"#;
/// Lets curl reach the routers. A forwarded port would lead to one pod only.
const CONNECT: &str = r#"
kubectl expose service ringfort --name outside --type NodePort --port 7500 --target-port client
kubectl get configmap ringfort-ca -o 'jsonpath={.data.ca\.crt}' > "$FILES/ca.pem"
address=$(kubectl get nodes -o 'jsonpath={.items[0].status.addresses[?(@.type=="InternalIP")].address}')
cat > "$FILES/curl" <<END
connect-to = "::${address%% *}:$(kubectl get service outside -o 'jsonpath={.spec.ports[0].nodePort}')"
noproxy = "*"
cacert = "$FILES/ca.pem"
user = "root:$(secret ringfort-root password)"
END
"#;
const SECRETS: &str = "secret ringfort-root password; secret ringfort-authority tls.key";
const PODS: &str = "nodes -o 'jsonpath={.items[*].metadata.uid}'";

type Part = (&'static str, fn(&Shell) -> anyhow::Result<()>);

const PARTS: [Part; 5] = [
    ("defaults", defaults),
    ("manifests", variants::manifests),
    ("redis", variants::redis),
    ("secrets", variants::given_certificates),
    ("single", variants::single_node),
];

#[derive(Args, Debug, Default)]
pub(crate) struct Options {
    /// The installations to test [default: all]
    #[arg(long, value_delimiter = ',', value_parser = PARTS.map(|(name, _)| name))]
    parts: Vec<String>,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let is_chosen =
        |name: &str| options.parts.is_empty() || options.parts.iter().any(|part| part == name);
    // The default of kubectl may be a cluster in production.
    ensure!(std::env::var_os("KUBECONFIG").is_some(), "set KUBECONFIG to a cluster for tests");
    let directory = LabDirectory::new(root)?;
    let shell = Shell::new(root).with("VERSION", version(root)?).with("CHART", "deploy/chart");
    shell.require("kubectl helm curl openssl")?;
    for (name, part) in PARTS.into_iter().filter(|(name, _)| is_chosen(name)) {
        let shell = shell.with("NAMESPACE", format!("ringfort-test-{name}")).defining(FUNCTIONS);
        let shell = shell.with("FILES", directory.fresh(name)?);
        shell.run(
            "kubectl create namespace $NAMESPACE
             kubectl label namespace $NAMESPACE pod-security.kubernetes.io/enforce=restricted",
        )?;
        let checked = part(&shell);
        if checked.is_err() {
            let state = "kubectl get pods,pvc; kubectl logs --selector app.kubernetes.io/name --prefix --tail 25";
            eprintln!("{}", shell.run(state).unwrap_or_else(|error| format!("{error:#}")));
        }
        shell.run("kubectl delete namespace $NAMESPACE")?;
        checked?;
    }
    println!("chart-test: everything holds");
    Ok(())
}

/// Waits until so many nodes are members, and their pods are ready.
pub(super) fn await_healthy(shell: &Shell, nodes: u32) -> anyhow::Result<()> {
    let healthy = format!("healthy: {nodes} of {nodes} nodes");
    shell.wait_for("ringfort cluster status", &healthy)?;
    let ready =
        "nodes -o 'jsonpath={.items[*].status.containerStatuses[0].ready}' | sed 's/.*/(&)/'";
    shell.wait_for(ready, &format!("({})", vec!["true"; nodes as usize].join(" ")))
}

fn defaults(shell: &Shell) -> anyhow::Result<()> {
    step("install with the default values");
    shell.run("helm install ringfort $CHART --wait --timeout 10m; helm test ringfort")?;
    await_healthy(shell, 3)?;
    shell.run(CONNECT)?;
    shell.wait_for("client -X PUT -d v -w '%{http_code}' $URL/v1/kv/k", "200")?;
    shell.expect("client --user root:wrong -w '%{http_code}' $URL/v1/kv/k", "401")?;
    ensure!(!shell.run("kubectl logs ringfort-0")?.contains("mode 0700"));
    let identity =
        format!(r#"{SECRETS}; client $URL/v1/cluster/map | grep -o '"cluster_id":"[^"]*'"#);
    let before = shell.run(&identity)?;

    let writer = &mut Writer::new(shell.clone());
    upgrade(shell, writer)?;
    roll_back(shell, writer)?;
    lose_pods(shell, writer)?;
    scale(shell, writer)?;
    writer.during("uninstall, and install again", Failures::Allowed, || {
        // With `--wait`, Helm 4.2 can fail long before its timeout, because the StatefulSet is still terminating.
        shell.run("helm uninstall ringfort")?;
        shell.run("kubectl wait --for=delete pods --all --timeout 5m")?;
        shell.run("helm install ringfort $CHART --wait --timeout 10m")?;
        await_healthy(shell, 3)
    })?;
    ensure!(shell.run(&identity)? == before, "the password, the CA or the cluster has changed");
    step("clients keep their copy of the CA when the operator names it");
    shell.run(
        "upgrade --set tls.authoritySecret=ringfort-authority; kubectl get configmap ringfort-ca",
    )?;
    Ok(())
}

fn upgrade(shell: &Shell, writer: &mut Writer) -> anyhow::Result<()> {
    let pods = shell.run(PODS)?;
    writer.during("upgrade to another version of the chart and another engine", Failures::None, || {
        shell.run(
            r#"helm package $CHART --version 99.0.0 --app-version 99.0.0 --destination "$FILES"
               CHART=$FILES/ringfort-99.0.0.tgz upgrade --set image.tag=$VERSION \
                 --set nodes.config.storage.engine=lsm --set router.config.limits.connections=5000"#,
        )?;
        await_healthy(shell, 3)
    })?;
    let now = shell.run(PODS)?;
    ensure!(pods.split(' ').all(|pod| !now.contains(pod)), "not all pods were replaced");
    Ok(())
}

fn roll_back(shell: &Shell, writer: &mut Writer) -> anyhow::Result<()> {
    // A timeout of 20 s is valid, and one of 10 s is not: the upgrade passes the last pod, and stalls at the second.
    const STALL: &str = r#"
helm upgrade ringfort $CHART --reset-then-reuse-values --set-json 'patches.statefulSet.spec.template.spec.containers=[{"name": "ringfort", "env": [
  {"name": "INDEX", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['\''apps.kubernetes.io/pod-index'\'']"}}},
  {"name": "RINGFORT_LIMITS__IDLE_TIMEOUT", "value": "$(INDEX)0s"}]}]'
"#;
    const GO_BACK: &str = r#"
partition() { kubectl patch statefulset ringfort --patch "{\"spec\": {\"updateStrategy\": {\"rollingUpdate\": {\"partition\": $1}}}}"; }
partition 64
kubectl delete pod ringfort-1
kubectl wait --for=create pod/ringfort-1
kubectl wait --for=condition=Ready pod/ringfort-1 --timeout 5m
helm rollback ringfort
partition 0
kubectl rollout status statefulset ringfort --timeout 5m
"#;
    writer.during("go back from an upgrade that stalls half way", Failures::None, || {
        shell.run(STALL)?;
        shell.wait_for("kubectl logs ringfort-1", "limits.idle_timeout")?;
        shell.run(GO_BACK)?;
        await_healthy(shell, 3)
    })?;
    ensure!(!shell.run("nodes -o yaml")?.contains("IDLE_TIMEOUT"), "a pod has not gone back");
    Ok(())
}

fn lose_pods(shell: &Shell, writer: &mut Writer) -> anyhow::Result<()> {
    writer.during("delete a pod", Failures::None, || {
        shell.run("kubectl delete pod ringfort-1")?;
        await_healthy(shell, 3)
    })?;
    writer.during("delete all pods", Failures::Allowed, || {
        shell.run("kubectl delete pods --all --grace-period 1")?;
        await_healthy(shell, 3)?;
        shell.run("kubectl rollout status deployment ringfort-router").map(drop)
    })?;
    writer.during("lose the volume of the first pod", Failures::None, || {
        shell.run(
            "kubectl delete pvc data-ringfort-0 --wait=false; kubectl delete pod ringfort-0",
        )?;
        // It neither founds a cluster nor takes its old place by itself.
        shell.wait_for("ringfort health || true", "`ringfort cluster remove ringfort-0`")?;
        shell.run("ON=1 ringfort cluster remove ringfort-0 --yes")?;
        await_healthy(shell, 3)
    })
}

fn scale(shell: &Shell, writer: &mut Writer) -> anyhow::Result<()> {
    let pods = shell.run(PODS)?;
    writer.during("scale from 3 to 5", Failures::None, || {
        shell.run("upgrade --set nodes.replicas=5")?;
        await_healthy(shell, 5)
    })?;
    writer.during("scale down without a drain, and up again", Failures::Allowed, || {
        shell.expect("! upgrade --set nodes.replicas=3 2>&1", "leaves out ringfort-4")?;
        shell.run("helm upgrade ringfort $CHART --reset-then-reuse-values --set nodes.replicas=3,nodes.drained=true")?;
        shell.wait_for("nodes --no-headers | wc -l", "3")?;
        shell.run("upgrade --set nodes.replicas=5,nodes.drained=false")?;
        await_healthy(shell, 5)
    })?;
    writer.during("drain, and scale from 5 to 3", Failures::None, || {
        shell.run(
            "ringfort cluster drain ringfort-4 --yes --wait; ringfort cluster drain ringfort-3 --yes --wait
             upgrade --set nodes.replicas=3,nodes.drained=true",
        )?;
        shell.run("ringfort cluster retire ringfort-4 --yes")?;
        shell.run("ringfort cluster retire ringfort-3 --yes")?;
        shell.run("kubectl delete pvc data-ringfort-3 data-ringfort-4")?;
        await_healthy(shell, 3)
    })?;
    ensure!(shell.run(PODS)? == pods, "scaling has restarted the first pods");
    Ok(())
}
