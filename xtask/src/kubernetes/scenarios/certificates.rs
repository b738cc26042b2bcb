//! Goal: the probes, the file of tokens and both kinds of automatic backups work with peer certificates and HTTPS,
//! without and with client certificates.

use anyhow::Result;

use crate::kubernetes::operator::Operator;

/// Creates the objects and the values. `$service` is the host name of the service.
const OBJECTS: &str = r#"
codeq tls init --nodes service=$service --clients ann --out https
kubectl create secret tls https --cert https/service.https.crt --key https/service.https.key
kubectl create secret generic clients --from-file https/ca.crt
openssl rand -hex 16 | tr -d '\n' > token
kubectl create secret generic tokens --from-literal "tokens=operator ann $(sha256sum token | head -c 64)"
kubectl create secret generic codeq-backup \
    --from-file token,rclone.conf,https/ca.crt,tls.crt=https/ann.crt,tls.key=https/ann.key
kubectl create -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
END
cat >> values.yaml <<END
tokensSecretName: tokens
tls:
  peers: {secretName: codeq-peers, perPod: true}
  http: {secretName: https}
backup:
  volume: {persistentVolumeClaim: {claimName: backups}}
  interval: 1m
  upload:
    schedule: "@yearly"
    image: registry.example/age-rclone:1
    destination: store:backups/certificates
    recipients: [$(cat backup.pub), $(age-keygen | age-keygen -y)]
    secretName: codeq-backup
END
"#;

const AUTOMATIC_BACKUP: &str = "
volume=$(kubectl get pvc backups -o jsonpath={.spec.volumeName})
folder=$(kubectl get pv $volume -o jsonpath={.spec.local.path})
until ls $folder/*.tar; do sleep 1; done
";

pub(super) fn run(operator: &Operator) -> Result<()> {
    let service = format!("queue-codeq.{}.svc", operator.namespace);
    operator.follow("certificates")?;
    operator.follow("key")?;
    operator.run(&format!("service={service}{OBJECTS}"))?;
    operator.follow("install")?;
    operator.has_voters(3)?;
    operator.follow("run-backup")?;
    let curl = format!(
        "curl -sS --fail --cacert https/ca.crt --connect-to ::{} https://{service}/cluster/nodes",
        operator.client()?.service
    );
    operator.is_refused(&curl, "401")?;
    let curl = format!("{curl} --oauth2-bearer $(cat token)");
    operator.run(&curl)?;
    println!("  with HTTPS, the probes, the file of tokens and the backup job work");

    operator.run(
        "helm upgrade queue deploy/helm/codeq --reuse-values --set tls.http.clientCaSecretName=clients --wait
         kubectl delete job first-backup",
    )?;
    operator.has_voters(3)?;
    operator.run(&format!("{curl} --cert https/ann.crt --key https/ann.key"))?;
    operator.is_refused(&curl, "curl: ")?;
    operator.follow("run-backup")?;
    operator.run(AUTOMATIC_BACKUP)?;
    println!("  with client certificates, they work too, other clients are refused, and the volume has a backup");
    Ok(())
}
