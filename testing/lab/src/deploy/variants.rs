//! The parts of `chart-test` for other installations than the default one.

use xtask::shell::Shell;

use super::kubernetes::await_healthy;
use super::{WaitFor, redis, step};

/// The plain manifests, with a CA and a password of the operator.
pub(super) fn manifests(shell: &Shell) -> anyhow::Result<()> {
    step("apply the plain manifests");
    shell.run(
        r#"sed "s/namespace: ringfort$/namespace: $NAMESPACE/; s/\.ringfort\.svc/.$NAMESPACE.svc/g" deploy/kubernetes/ringfort.yaml > "$FILES/all.yaml"
           cd "$FILES"
           openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj '/CN=Ringfort CA' \
             -addext keyUsage=keyCertSign,cRLSign -keyout ca.key -out ca.pem
           kubectl create secret tls ringfort-authority --cert ca.pem --key ca.key
           kubectl create secret generic ringfort-root --from-literal "password=$(head -c 24 /dev/urandom | base64)"
           kubectl apply -f all.yaml"#,
    )?;
    await_healthy(shell, 3)?;
    shell.wait_for("ringfort kv put k v --endpoint https://ringfort:7500", "")
}

/// The Redis protocol through its Service, as the user that the manual adds.
pub(super) fn redis(shell: &Shell) -> anyhow::Result<()> {
    const ADD_USER: &str = r#"
head -c 24 /dev/urandom | base64 > "$FILES/password"
ringfort auth role add jobs --read-write '{redis0}/' >&2
kubectl exec -i ringfort-0 -- /ringfort auth user add jobs --role jobs --new-password-file /dev/stdin < "$FILES/password" >&2
cat "$FILES/password"
"#;
    const ADDRESS: &str = r#"
address=$(kubectl get nodes -o 'jsonpath={.items[0].status.addresses[?(@.type=="InternalIP")].address}')
echo "${address%% *}:$(kubectl get service ringfort-redis -o 'jsonpath={.spec.ports[0].nodePort}')"
"#;
    const CA: &str = r#"kubectl get configmap ringfort-ca -o 'jsonpath={.data.ca\.crt}' > "$FILES/ca.pem"; echo "$FILES/ca.pem""#;
    step("install, and turn on the Redis protocol");
    shell.run(
        "helm install ringfort $CHART --wait --timeout 10m --set router.enabled=false
         upgrade --set redis.enabled=true,redis.service.type=NodePort",
    )?;
    await_healthy(shell, 3)?;
    let client = redis::Client {
        addresses: vec![shell.run(ADDRESS)?],
        host: "ringfort-redis".to_owned(),
        ca: shell.run(CA)?.into(),
        user: "jobs",
        password: shell.run(ADD_USER)?,
    };
    client.check_scripts()?;
    step("upgrade to another engine while a Redis client counts");
    client.count_during(|| {
        shell.run("upgrade --set nodes.config.storage.engine=lsm")?;
        await_healthy(shell, 3)
    })
}

/// Certificates as cert-manager would issue them, and their renewal without a restart. A patch spares the volume.
pub(super) fn given_certificates(shell: &Shell) -> anyhow::Result<()> {
    const ISSUE: &str = r#"
cd "$FILES"
[ -e ca.key ] || openssl req -x509 -newkey rsa:2048 -nodes -days 400 -subj /CN=company -keyout ca.key -out ca.crt
issue() {
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout tls.key |
    openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -days 365 -out tls.crt -extfile <(echo "subjectAltName=$2")
  kubectl create secret generic $1 --from-file tls.crt --from-file tls.key --from-file ca.crt --dry-run=client -o yaml | kubectl apply -f -
}
issue nodes "DNS:ringfort-0,DNS:*.ringfort-nodes.$NAMESPACE.svc.cluster.local"
issue routers "URI:router:ringfort,DNS:ringfort.$NAMESPACE.svc.cluster.local"
"#;
    step("install with given certificates, and renew them");
    shell.run(ISSUE)?;
    shell.run(
        "helm install ringfort $CHART --wait --timeout 10m --set nodes.replicas=1,router.replicas=1,router.autoscaler.enabled=false \
           --set tls.mode=secrets,tls.nodeSecret=nodes,tls.routerSecret=routers,networkPolicy.enabled=true \
           --set-json 'patches.statefulSet.spec={\"volumeClaimTemplates\": [], \"template\": {\"spec\": {\"volumes\": [{\"name\": \"data\", \"emptyDir\": {}}]}}}'
         helm test ringfort",
    )?;
    shell.run(ISSUE)?;
    // A change of the pod makes the kubelet update its volumes at once.
    shell.run("kubectl annotate pod ringfort-0 renewed=true")?;
    shell.wait_for("kubectl logs ringfort-0", "the certificates were read again")?;
    shell.run("helm test ringfort").map(drop)
}

/// One node without TLS and routers, which grows to three.
pub(super) fn single_node(shell: &Shell) -> anyhow::Result<()> {
    step("install one node without TLS and routers, and grow to three");
    // Where Kubernetes does not copy the label from the machine, the patch stands in for it.
    shell.run(
        r#"helm install ringfort $CHART --wait --timeout 10m --set nodes.replicas=1,tls.mode=none,auth.enabled=false,router.enabled=false \
             --set 'patches.statefulSet.spec.template.metadata.labels.topology\.kubernetes\.io/zone=zone-7'
           helm test ringfort
           ringfort kv put first value"#,
    )?;
    let zone = shell.run(r"kubectl get pod ringfort-0 -o 'jsonpath={.metadata.labels.topology\.kubernetes\.io/zone}'")?;
    shell.expect("ringfort cluster nodes -o json", &format!("\"{zone}\""))?;
    shell.run("upgrade --set nodes.replicas=3")?;
    await_healthy(shell, 3)?;
    shell.expect("ON=2 ringfort kv get first", "value")
}
