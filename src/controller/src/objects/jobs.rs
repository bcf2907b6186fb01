//! The pods that run `quoratectl job` for a backup or a restore. They take image, ids and placement from the members'
//! StatefulSet, so they fit wherever the members do.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use super::flags::escaped;
use super::job_resources::Constraints;
use super::names;
use crate::crd::{ClientMode, Password, Store};
use crate::layout::Layout;

pub const CONTAINER: &str = "job";
pub const STATUS_PORT: u16 = 2382;
/// On the pods: the name of their workload, and the uid of the object that it belongs to.
pub const WORKLOAD_LABEL: &str = "quorate.io/workload";
pub const OWNER_LABEL: &str = "quorate.io/owner";

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub struct JobPod {
    layout: Layout,
    template: Value,
    /// Of `quoratectl job` itself.
    pub job_flags: Vec<String>,
    pub command: Vec<String>,
    /// `kubectl drain` and the cluster autoscaler refuse to evict a pod that has one.
    pub has_temporary_directory: bool,
}

impl JobPod {
    pub fn new(set: &StatefulSet, workload: &str, owner_uid: &str, constraints: &Constraints) -> Self {
        let layout = Layout::of(set);
        let members = json!(set.spec.as_ref().map(|spec| &spec.template));
        let mut containers = members["spec"]["containers"].as_array().into_iter().flatten();
        let member = containers.find(|container| container["name"] == names::APP);
        let member = member.unwrap_or(&Value::Null);
        let mut template = json!({
            "metadata": members["metadata"],
            "spec": {
                "restartPolicy": "Never",
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "containers": [{
                    "name": CONTAINER,
                    "image": member["image"],
                    "imagePullPolicy": member["imagePullPolicy"],
                    "securityContext": member["securityContext"],
                    "command": ["/usr/local/bin/quoratectl"],
                    "resources": constraints.resources(&member["resources"]),
                    "terminationMessagePolicy": "FallbackToLogsOnError",
                }],
            },
        });
        for field in [
            "securityContext",
            "imagePullSecrets",
            "nodeSelector",
            "tolerations",
            "priorityClassName",
            "serviceAccountName",
            "serviceAccount",
            "runtimeClassName",
            "schedulerName",
            "hostUsers",
            "hostAliases",
            "dnsPolicy",
            "dnsConfig",
        ] {
            template["spec"][field] = members["spec"][field].clone();
        }
        template["spec"]["affinity"]["nodeAffinity"] = members["spec"]["affinity"]["nodeAffinity"].clone();
        let labels = &mut template["metadata"]["labels"];
        // Not the members' name, or the Services would send clients here.
        labels[names::NAME_LABEL] = names::JOB_APP.into();
        labels[WORKLOAD_LABEL] = workload.into();
        labels[OWNER_LABEL] = owner_uid.into();
        Self {
            layout,
            template,
            job_flags: vec!["--result=/dev/termination-log".to_owned()],
            command: Vec::new(),
            has_temporary_directory: true,
        }
    }

    fn add(&mut self, field: &str, item: Value) {
        push(&mut self.template["spec"]["containers"][0][field], item);
    }

    fn mount(&mut self, name: &str, path: &str, mut volume: Value) {
        volume["name"] = name.into();
        push(&mut self.template["spec"]["volumes"], volume);
        self.add("volumeMounts", json!({ "name": name, "mountPath": path }));
    }

    pub fn mount_claim(&mut self, name: &str, path: &str, claim: &str) {
        self.mount(name, path, json!({ "persistentVolumeClaim": { "claimName": claim } }));
    }

    /// Returns the directory.
    pub fn mount_secret(&mut self, name: &str, secret: &str) -> String {
        let path = format!("/etc/quorate/{name}");
        self.mount(
            name,
            &path,
            json!({ "secret": { "secretName": secret, "defaultMode": 0o440 } }),
        );
        path
    }

    pub fn set(&mut self, variable: &str, value: &str) {
        self.add("env", json!({ "name": variable, "value": value }));
    }

    pub fn set_password(&mut self, variable: &str, password: &Password) {
        let source = json!({ "secretKeyRef": { "name": password.secret, "key": password.key } });
        self.add("env", json!({ "name": variable, "valueFrom": source }));
    }

    /// Lets the command connect to the cluster as root.
    pub fn connect(&mut self) {
        let layout = self.layout.clone();
        self.set("QUORATECTL_DEFAULT_ENDPOINTS", &layout.service_url());
        let directory = self.mount_secret("client", &layout.client_secret);
        for (variable, file) in client_files(layout.client_mode) {
            self.set(variable, &format!("{directory}/{file}"));
        }
        if let Some(password) = &layout.root_password {
            self.set("QUORATECTL_DEFAULT_USER", "root");
            self.set_password("QUORATECTL_DEFAULT_PASSWORD", password);
        }
    }

    /// Makes the store reachable, and returns its location.
    pub fn open_store(&mut self, store: &Store) -> String {
        if let Some(secret) = &store.credentials_secret {
            self.add("envFrom", json!({ "secretRef": { "name": secret } }));
        }
        if let Some(secret) = &store.ca_secret {
            let directory = self.mount_secret("store-ca", secret);
            self.set("SSL_CERT_FILE", &format!("{directory}/ca.crt"));
        }
        if let Some(account) = &store.service_account_name {
            self.template["spec"]["serviceAccountName"] = json!(account);
            self.template["spec"]["serviceAccount"] = json!(account);
        }
        if store.service_account_name.is_some() && store.url.as_ref().is_some_and(|url| url.starts_with("az://")) {
            self.template["metadata"]["labels"]["azure.workload.identity/use"] = "true".into();
        }
        let Some(claim) = &store.claim else {
            return store.url.clone().unwrap_or_default();
        };
        self.prefer_nodes_of_members();
        self.mount_claim("backup", "/backup", claim);
        format!("/backup/{}", store.path.as_deref().unwrap_or(self.layout.name()))
    }

    /// Begins the command `backup restore`.
    pub fn restore_from(&mut self, store: &Store) {
        self.command = vec!["backup".to_owned(), "restore".to_owned(), self.open_store(store)];
        if let Some(secret) = &store.identity_secret {
            let directory = self.mount_secret("identity", secret);
            self.command.push(format!("--identity={directory}/identity"));
        }
    }

    /// Runs the pod on the Node of another one, because most volumes can be mounted on only one Node at a time.
    pub fn run_beside(&mut self, label: &str, value: &str) {
        let term =
            json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": { "matchLabels": { label: value } } });
        self.template["spec"]["affinity"]["podAffinity"] = json!({ REQUIRED: [term] });
    }

    /// The first pod that uses a local volume decides its Node, and a restore can read it only beside a member.
    fn prefer_nodes_of_members(&mut self) {
        let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": names::label_selector(self.layout.name()) });
        let preferred = &mut self.template["spec"]["affinity"]["podAffinity"][PREFERRED];
        push(preferred, json!({ "weight": 100, "podAffinityTerm": term }));
    }

    pub fn avoid_node(&mut self, node: &str) {
        let other = json!({ "matchFields": [{ "key": "metadata.name", "operator": "NotIn", "values": [node] }] });
        let preferred = &mut self.template["spec"]["affinity"]["nodeAffinity"][PREFERRED];
        push(preferred, json!({ "weight": 100, "preference": other }));
    }

    pub fn annotate(&mut self, key: &str, value: &str) {
        self.template["metadata"]["annotations"][key] = value.into();
    }

    pub fn template(mut self) -> Value {
        if self.has_temporary_directory {
            self.mount("tmp", "/tmp", json!({ "emptyDir": {} }));
        }
        let words = [
            &["job".to_owned()],
            &self.job_flags[..],
            &["--".to_owned()],
            &self.command,
        ]
        .concat();
        self.template["spec"]["containers"][0]["args"] = words.iter().map(|word| escaped(word)).collect();
        remove_nulls(&mut self.template);
        self.template
    }

    /// The specification of a Job. The pod's own errors are mostly permanent, so it gets few attempts.
    pub fn job(self) -> Value {
        json!({ "backoffLimit": 1, "template": self.template() })
    }

    pub fn cron_job(self, schedule: &str) -> Value {
        json!({
            "schedule": schedule,
            "concurrencyPolicy": "Forbid",
            "successfulJobsHistoryLimit": 1,
            "failedJobsHistoryLimit": 1,
            "jobTemplate": { "spec": self.job() },
        })
    }

    pub fn deployment(mut self) -> Value {
        // The members' annotations may say otherwise.
        self.annotate("cluster-autoscaler.kubernetes.io/safe-to-evict", "true");
        let mut template = self.template();
        template["spec"]["restartPolicy"] = "Always".into();
        for key in ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"] {
            // Instead of Kubernetes' five minutes. Of several tolerations, the first one counts.
            let brief = json!({ "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5 });
            let inherited = template["spec"]["tolerations"].as_array().cloned().unwrap_or_default();
            template["spec"]["tolerations"] = std::iter::once(brief).chain(inherited).collect();
        }
        let workload = &template["metadata"]["labels"][WORKLOAD_LABEL];
        json!({
            "replicas": 1,
            // `Recreate` would wait for a pod on a lost Node for ever. A new writer itself waits until the old one has ended.
            "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 0, "maxUnavailable": 1 } },
            "revisionHistoryLimit": 1,
            "selector": { "matchLabels": { WORKLOAD_LABEL: workload } },
            "template": template,
        })
    }
}

/// The variables of `quoratectl` that name files of the client Secret.
pub(super) fn client_files(mode: ClientMode) -> &'static [(&'static str, &'static str)] {
    const ALL: [(&str, &str); 3] = [
        ("QUORATECTL_DEFAULT_CACERT", "ca.crt"),
        ("QUORATECTL_DEFAULT_CERT", "tls.crt"),
        ("QUORATECTL_DEFAULT_KEY", "tls.key"),
    ];
    match mode {
        ClientMode::MutualTls => &ALL,
        ClientMode::Password => &ALL[..1],
        ClientMode::Plaintext => &[],
    }
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = json!([item]),
    }
}

pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}
