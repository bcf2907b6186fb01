//! Invented workloads with what production pods have: sidecars, settings, probes, mounts, and the kubelet's status.

use quorate_load::data::Random;
use serde_json::{Value, json};

pub const NAMESPACE: &str = "production";

const WORDS: &str = "account audit backend billing broker cache cart catalog checkout cluster config consumer customer \
    database delivery event export feature fraud gateway graph image index ingest inventory invoice journal ledger \
    limit login mail market media metric notify order partner payment policy pool price profile queue ranking region \
    report retry review route schema search session shard shipping stock stream tenant token trace upload vendor worker";

pub struct Workload {
    random: Random,
    pub app: String,
    pub pod_name: String,
    template_hash: String,
    node: String,
}

impl Workload {
    pub fn new(number: u64) -> Self {
        let mut workload = Self {
            random: Random::new(number),
            app: String::new(),
            pod_name: String::new(),
            template_hash: String::new(),
            node: String::new(),
        };
        workload.app = format!("{}-{number}", workload.words(2, "-"));
        workload.template_hash = workload.hex(10);
        let suffix = workload.hex(5);
        workload.pod_name = format!("{}-{}-{suffix}", workload.app, workload.template_hash);
        workload.node = format!("ip-{}.eu-west-1.compute.internal", workload.address().replace('.', "-"));
        workload
    }

    pub fn pod(&mut self) -> Value {
        let volumes = self.several(2, 6, Self::volume);
        let containers = self.several(1, 3, |workload, at| workload.container(at, &volumes));
        let mut labels = json!({
            "app.kubernetes.io/name": self.app, "app.kubernetes.io/managed-by": "Helm",
            "app.kubernetes.io/component": self.words(1, ""), "app.kubernetes.io/version": self.version(),
            "pod-template-hash": self.template_hash,
        });
        for _ in 0..self.random.below(6) {
            let name = format!("example.com/{}", self.words(2, "-"));
            labels[name] = self.words(1, "").into();
        }
        json!({
            "metadata": {
                "name": self.pod_name, "generateName": format!("{}-{}-", self.app, self.template_hash), "labels": labels,
                "annotations": {
                    "checksum/config": self.hex(64), "checksum/secret": self.hex(64),
                    "kubectl.kubernetes.io/restartedAt": self.time(),
                    "prometheus.io/scrape": "true", "prometheus.io/port": "9090",
                },
                "ownerReferences": [{
                    "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{}-{}", self.app, self.template_hash),
                    "uid": self.uid(), "controller": true, "blockOwnerDeletion": true,
                }],
            },
            "spec": {
                "containers": containers, "volumes": volumes, "nodeName": self.node, "serviceAccountName": self.app,
                "securityContext": {"fsGroup": 2000, "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
                "nodeSelector": {"kubernetes.io/os": "linux", "example.com/pool": self.words(1, "")},
                "topologySpreadConstraints": [{
                    "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "ScheduleAnyway",
                    "labelSelector": {"matchLabels": {"app.kubernetes.io/name": self.app}},
                }],
            },
        })
    }

    fn volume(&mut self, at: u64) -> Value {
        let name = format!("{}-{at}", self.words(1, ""));
        let source = format!("{}-{}", self.words(2, "-"), self.hex(10));
        match self.random.below(3) {
            0 => json!({"name": name, "configMap": {"name": source}}),
            1 => json!({"name": name, "secret": {"secretName": source}}),
            _ => json!({"name": name, "emptyDir": {"sizeLimit": "512Mi"}}),
        }
    }

    fn container(&mut self, at: u64, volumes: &[Value]) -> Value {
        let port = 8000 + self.random.below(1000);
        let probe = |path: &str| json!({"httpGet": {"path": path, "port": port}, "initialDelaySeconds": 5});
        let mount = |volume: &Value| {
            let path = format!("/var/run/{}", volume["name"].as_str().unwrap_or_default());
            json!({"name": volume["name"], "mountPath": path, "readOnly": true})
        };
        let flag = |workload: &mut Self, _| format!("--{}={}", workload.words(2, "-"), workload.setting()).into();
        json!({
            "name": format!("{}-{at}", self.words(1, "")),
            "image": format!("registry.example.com/{}:{}", self.words(2, "/"), self.version()),
            "args": self.several(0, 6, flag),
            "env": self.several(6, 30, Self::variable),
            "ports": [{"name": format!("http-{at}"), "containerPort": port}],
            "resources": {
                "requests": {"cpu": format!("{}m", 50 + self.random.below(900)), "memory": "256Mi"},
                "limits": {"memory": format!("{}Mi", 256 + self.random.below(4000))},
            },
            "livenessProbe": probe("/healthz"), "readinessProbe": probe("/ready"),
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            "volumeMounts": Vec::from_iter(volumes.iter().map(mount)),
        })
    }

    fn variable(&mut self, _at: u64) -> Value {
        let name = self.words(3, "_").to_uppercase();
        match self.random.below(8) {
            0 => json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}),
            1 => {
                let secret = json!({"name": self.words(2, "-"), "key": self.words(1, "")});
                json!({"name": name, "valueFrom": {"secretKeyRef": secret}})
            }
            _ => json!({"name": name, "value": self.setting()}),
        }
    }

    fn setting(&mut self) -> String {
        match self.random.below(5) {
            0 => format!(
                "https://{}.svc.cluster.local:{}",
                self.words(2, "."),
                self.random.below(9999)
            ),
            1 => self.hex(32),
            2 => self.random.below(100_000).to_string(),
            3 => self.words(3, ","),
            _ => "true".to_owned(),
        }
    }

    pub fn status(&mut self, pod: &Value) -> Value {
        let kinds = [
            "PodReadyToStartContainers",
            "Initialized",
            "Ready",
            "ContainersReady",
            "PodScheduled",
        ];
        let conditions = kinds.map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": self.time()}));
        let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
        let statuses = Vec::from_iter(containers.map(|container| self.container_status(container)));
        let host = self.address();
        let own = self.address();
        json!({
            "phase": "Running", "conditions": conditions, "startTime": self.time(), "containerStatuses": statuses,
            "hostIP": host, "hostIPs": [{"ip": host}], "podIP": own, "podIPs": [{"ip": own}],
        })
    }

    fn container_status(&mut self, container: &Value) -> Value {
        let image = container["image"].as_str().unwrap_or_default();
        let repository = image.split(':').next().unwrap_or_default();
        json!({
            "name": container["name"], "image": image, "imageID": format!("{repository}@sha256:{}", self.hex(64)),
            "containerID": format!("containerd://{}", self.hex(64)), "state": {"running": {"startedAt": self.time()}},
            "ready": true, "started": true, "restartCount": 0,
            "resources": container["resources"], "allocatedResources": container["resources"]["requests"],
            "volumeMounts": container["volumeMounts"],
        })
    }

    pub fn event(&mut self) -> Value {
        let image = format!("registry.example.com/{}:{}", self.words(2, "/"), self.version());
        let (reason, message) = match self.random.below(3) {
            0 => (
                "Pulled",
                format!("Container image \"{image}\" already present on machine"),
            ),
            1 => ("Started", format!("Started container {}", self.words(1, ""))),
            _ => {
                let url = format!("http://{}:8080/ready", self.address());
                (
                    "Unhealthy",
                    format!("Readiness probe failed: Get \"{url}\": connection refused"),
                )
            }
        };
        let time = self.time();
        let suffix = self.hex(16);
        json!({
            "metadata": {"name": format!("{}.{suffix}", self.pod_name)},
            "involvedObject": {
                "apiVersion": "v1", "kind": "Pod", "namespace": NAMESPACE, "name": self.pod_name, "uid": self.uid(),
                "resourceVersion": self.random.below(1 << 30).to_string(), "fieldPath": "spec.containers{main}",
            },
            "reason": reason, "message": message, "type": "Normal", "count": 1,
            "firstTimestamp": time, "lastTimestamp": time, "source": {"component": "kubelet", "host": self.node},
            "reportingComponent": "kubelet", "reportingInstance": self.node,
        })
    }

    pub fn node_lease(&mut self) -> Value {
        let renewed = self.time().replace('Z', ".123456Z");
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": self.node, "uid": self.uid()});
        json!({
            "metadata": {"name": self.node, "ownerReferences": [owner]},
            "spec": {"holderIdentity": self.node, "leaseDurationSeconds": 40, "renewTime": renewed},
        })
    }

    fn several(&mut self, least: u64, most: u64, make: impl Fn(&mut Self, u64) -> Value) -> Vec<Value> {
        let count = least + self.random.below(most - least + 1);
        (0..count).map(|at| make(self, at)).collect()
    }

    fn words(&mut self, count: usize, separator: &str) -> String {
        let all = Vec::from_iter(WORDS.split_whitespace());
        let chosen = (0..count).map(|_| all[self.random.below(all.len() as u64) as usize]);
        Vec::from_iter(chosen).join(separator)
    }

    fn hex(&mut self, digits: usize) -> String {
        let digit = |_| char::from(b"0123456789abcdef"[self.random.below(16) as usize]);
        (0..digits).map(digit).collect()
    }

    fn uid(&mut self) -> String {
        [8, 4, 4, 4, 12].map(|digits| self.hex(digits)).join("-")
    }

    fn address(&mut self) -> String {
        let [a, b, c] = [(); 3].map(|()| 1 + self.random.below(250));
        format!("10.{a}.{b}.{c}")
    }

    fn version(&mut self) -> String {
        [9, 40, 20].map(|end| self.random.below(end).to_string()).join(".")
    }

    fn time(&mut self) -> String {
        let [day, hour, minute, second] = [28, 24, 60, 60].map(|end| self.random.below(end));
        format!("2026-11-{:02}T{hour:02}:{minute:02}:{second:02}Z", day + 1)
    }
}
