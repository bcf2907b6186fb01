apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
patches: {directory: "@PATCHES@"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: "@VERSION@"
# There is no load balancer, so the first node has to stay.
controlPlaneEndpoint: "@ADDRESS@:6443"
etcd:
  local:
    imageRepository: "@REPOSITORY@"
    imageTag: "@TAG@"
apiServer:
  # The test compacts by itself, because only hashes with the same compaction can be compared.
  extraArgs: [{name: etcd-compaction-interval, value: 0s}]
dns: {disabled: true}
proxy: {disabled: true}
---
# kubelet.yaml gives the reasons.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: 20000
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi, nodefs.available: 0%, nodefs.inodesFree: 0%, imagefs.available: 0%, imagefs.inodesFree: 0%}
