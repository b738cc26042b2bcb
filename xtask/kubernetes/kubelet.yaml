apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# Only the test's network namespace reaches the port.
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [10.200.0.1]
clusterDomain: cluster.local
resolvConf: ""
oomScoreAdj: 0
failSwapOn: false
volumePluginDir: /var/lib/kubelet/volume-plugins
# The free space of the machine must neither evict pods nor delete images, which no registry could provide again.
evictionHard: { memory.available: 1Mi }
imageGCHighThresholdPercent: 100
