apiVersion: v1
kind: Config
clusters:
  - name: test
    cluster: { server: "https://10.200.0.1:6443", certificate-authority: /var/lib/kubernetes/apiserver.crt }
users:
  - name: admin
    user: { tokenFile: /var/lib/kubernetes/token }
contexts:
  - name: test
    context: { cluster: test, user: admin }
current-context: test
