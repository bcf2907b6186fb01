//! The StatefulSet of the members.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapEnvSource, Container, ContainerPort, EnvFromSource, EnvVar, EnvVarSource, KeyToPath,
    LocalObjectReference, ObjectFieldSelector, PersistentVolumeClaim, PersistentVolumeClaimSpec, PodSecurityContext,
    PodSpec, PodTemplateSpec, ResourceRequirements, SELinuxOptions, SeccompProfile, SecretKeySelector,
    SecretVolumeSource, SecurityContext, Volume, VolumeMount, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{Cluster, affinity, flags, job_resources, jobs, leader_priorities, names, pod_template, probes};
use crate::crd::{Bootstrap, ClientMode, TlsMode};

/// The user and group of the members.
const USER: i64 = 65532;

/// The parts of a StatefulSet that don't follow from the specification alone.
#[derive(Clone, Debug)]
pub struct LiveFields {
    pub replicas: u32,
    /// Never changes after the first start.
    pub founders: u32,
    pub peak_replicas: u32,
    pub image: String,
    /// See [`names::FALLBACK_IMAGE`].
    pub fallback_image: String,
    /// Those of the StatefulSet that exists, because they can't change. `None` for a new one.
    pub claims: Option<Vec<PersistentVolumeClaim>>,
    /// That of the StatefulSet that exists. Its data may not fit a default that it lacks.
    pub container: Option<Container>,
    pub generation: i64,
}

pub fn statefulset(cluster: &Cluster<'_>, live: LiveFields) -> Result<StatefulSet, pod_template::Error> {
    let LiveFields {
        replicas,
        founders,
        peak_replicas,
        image,
        fallback_image,
        claims,
        container: before,
        generation,
    } = live;
    let mut metadata = cluster.meta(cluster.name.clone());
    let annotations = [
        (names::FOUNDERS, founders.to_string()),
        (names::CLIENT_SECRET, secret(cluster, "client")),
        (names::PEAK_REPLICAS, peak_replicas.to_string()),
        (names::GENERATION, generation.to_string()),
        (names::FALLBACK_IMAGE, fallback_image),
    ];
    let bootstrap = (cluster.spec.bootstrap == Bootstrap::Restore).then(|| (names::BOOTSTRAP, "Restore".to_owned()));
    let common = &cluster.spec.common_labels;
    let for_others = (!common.is_empty()).then(|| (names::COMMON_LABELS, serde_json::json!(common).to_string()));
    let annotations = annotations.into_iter().chain(bootstrap).chain(for_others);
    metadata.annotations = Some(annotations.map(|(key, value)| (key.to_owned(), value)).collect());
    let options = &cluster.spec.pod;
    let labels = names::with_labels(common, options.labels.clone());
    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(names::with_labels(&labels, names::selector(&cluster.name))),
            annotations: Some(options.annotations.clone()).filter(|annotations| !annotations.is_empty()),
            ..ObjectMeta::default()
        }),
        spec: Some(pod(cluster, image, before.as_ref())),
    };
    let template = pod_template::apply(template, cluster.spec.pod_template.as_ref())?;
    Ok(StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: i32::try_from(replicas).ok(),
            service_name: Some(cluster.name.clone()),
            // Members need each other to start.
            pod_management_policy: Some("Parallel".to_owned()),
            // The controller restarts the pods, in an order that keeps the quorum.
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            selector: names::label_selector(&cluster.name),
            template,
            volume_claim_templates: Some(claims.unwrap_or_else(|| vec![claim(cluster)])),
            ..StatefulSetSpec::default()
        }),
        status: None,
    })
}

/// The name of the Secret for one role.
pub fn secret(cluster: &Cluster<'_>, role: &str) -> String {
    match (cluster.spec.tls.mode, &cluster.spec.tls.secrets) {
        (TlsMode::Secrets, Some(secrets)) => match role {
            "server" => secrets.server.clone(),
            "peer" => secrets.peer.clone(),
            _ => secrets.client.clone(),
        },
        _ => format!("{}-{role}", cluster.name),
    }
}

fn pod(cluster: &Cluster<'_>, image: String, before: Option<&Container>) -> PodSpec {
    let spec = cluster.spec;
    let placement = &spec.placement;
    let pull_secrets = spec.image_pull_secrets.iter().map(|secret| LocalObjectReference {
        name: secret.name.clone(),
    });
    let id = (!spec.pod.platform_ids).then_some(USER);
    let mut volumes: Vec<_> = ["server", "peer", "client"]
        .map(|role| secret_volume(role, secret(cluster, role), None))
        .into();
    let password = spec.clients.root_password.as_ref();
    volumes
        .extend(password.map(|password| secret_volume("root-password", password.secret.clone(), Some(&password.key))));
    volumes.extend(spec.pod.volumes.iter().cloned());
    PodSpec {
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(flags::STOP_WAIT_SECS + 20),
        security_context: Some(PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: id,
            run_as_group: id,
            fs_group: id,
            se_linux_options: spec
                .pod
                .se_linux_options
                .clone()
                .or_else(|| id.map(|_| se_linux_level(cluster))),
            fs_group_change_policy: Some("OnRootMismatch".to_owned()),
            seccomp_profile: Some(SeccompProfile {
                type_: "RuntimeDefault".to_owned(),
                localhost_profile: None,
            }),
            ..PodSecurityContext::default()
        }),
        image_pull_secrets: some(pull_secrets.collect()),
        priority_class_name: placement.priority_class_name.clone(),
        node_selector: (!placement.node_selector.is_empty()).then(|| placement.node_selector.clone()),
        tolerations: some(placement.tolerations.clone()),
        affinity: affinity::affinity(cluster),
        topology_spread_constraints: affinity::constraints(cluster),
        containers: vec![container(cluster, image, before)],
        volumes: Some(volumes),
        ..PodSpec::default()
    }
}

/// The container runtime gives a pod without a level a random one, and relabels its volumes. The Job of a restore would
/// thus lock a member out of its files. The level follows from the namespace, because clusters may share a backup's claim.
fn se_linux_level(cluster: &Cluster<'_>) -> SELinuxOptions {
    let hash = quorate_runtime::tls::files::digest(cluster.namespace.as_bytes());
    let number = u32::from_str_radix(&hash[..6], 16).unwrap_or_default();
    SELinuxOptions {
        level: Some(format!("s0:c{},c{}", number % 512, 512 + number / 512 % 512)),
        ..SELinuxOptions::default()
    }
}

fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

/// `password_key`: the only entry to mount.
fn secret_volume(name: &str, secret: String, password_key: Option<&str>) -> Volume {
    let item = |key: &str| KeyToPath {
        key: key.to_owned(),
        path: "password".to_owned(),
        mode: None,
    };
    Volume {
        name: name.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            items: password_key.map(|key| vec![item(key)]),
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

fn container(cluster: &Cluster<'_>, image: String, before: Option<&Container>) -> Container {
    let has_quota = |before: &Container| {
        before
            .args
            .iter()
            .flatten()
            .any(|flag| flag.starts_with("--quota-backend-bytes"))
    };
    let has_limit = |before: &Container| {
        let limits = before
            .resources
            .as_ref()
            .and_then(|resources| resources.limits.as_ref());
        limits.is_some_and(|limits| limits.contains_key("memory"))
    };
    let may_limit = cluster.spec.resources.is_none() || before.is_none_or(has_limit);
    let port = |name: &str, container_port| ContainerPort {
        name: Some(name.to_owned()),
        container_port,
        ..ContainerPort::default()
    };
    let mount = |name: &str, path: &str| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: (name != "data").then_some(true),
        ..VolumeMount::default()
    };
    let mut mounts = vec![mount("data", "/var/lib/quorate")];
    mounts.extend(["server", "peer", "client"].map(|role| mount(role, &format!("/etc/quorate/{role}"))));
    let password = cluster.spec.clients.root_password.as_ref();
    mounts.extend(password.map(|_| mount("root-password", "/etc/quorate/root")));
    mounts.extend(cluster.spec.pod.volume_mounts.iter().cloned());
    Container {
        name: names::APP.to_owned(),
        image: Some(image),
        image_pull_policy: Some(cluster.spec.image_pull_policy.name().to_owned()),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                add: None,
            }),
            ..SecurityContext::default()
        }),
        env: Some(environment(cluster)),
        // They tell a member which cluster it belongs to. The second one counts more.
        env_from: Some(vec![
            variables(names::founders_map(&cluster.name), None),
            variables(names::binding_map(&cluster.name), Some(true)),
        ]),
        args: Some(flags::arguments(cluster, before.is_none_or(has_quota))),
        ports: Some(vec![
            port(cluster.client_port_name(), 2379),
            port("etcd-server-ssl", 2380),
            port("metrics", 2381),
        ]),
        liveness_probe: Some(probes::liveness()),
        readiness_probe: Some(probes::readiness()),
        resources: Some(with_defaults(
            cluster.spec.resources.clone().unwrap_or_default(),
            may_limit,
        )),
        volume_mounts: Some(mounts),
        ..Container::default()
    }
}

/// With the defaults of `quoratectl`, so that `kubectl exec` needs no flags.
fn environment(cluster: &Cluster<'_>) -> Vec<EnvVar> {
    let clients = &cluster.spec.clients;
    let text = |name: &str, value: String| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    };
    let endpoint = format!("{}://$(POD_NAME).{}:2379", clients.mode.scheme(), cluster.host_domain());
    let mut variables = vec![pod_name(), text("QUORATECTL_DEFAULT_ENDPOINTS", endpoint)];
    let files = jobs::client_files(clients.mode).iter();
    variables.extend(files.map(|(name, file)| text(name, format!("/etc/quorate/client/{file}"))));
    if let Some(password) = clients
        .root_password
        .as_ref()
        .filter(|_| clients.mode != ClientMode::MutualTls)
    {
        let secret_key_ref = Some(SecretKeySelector {
            name: password.secret.clone(),
            key: password.key.clone(),
            optional: None,
        });
        variables.push(text("QUORATECTL_DEFAULT_USER", "root".to_owned()));
        variables.push(EnvVar {
            name: "QUORATECTL_DEFAULT_PASSWORD".to_owned(),
            value: None,
            value_from: Some(EnvVarSource {
                secret_key_ref,
                ..EnvVarSource::default()
            }),
        });
        variables.push(text(
            "QUORATECTL_DEFAULT_PASSWORD_FILE",
            "/etc/quorate/root/password".to_owned(),
        ));
    }
    variables.extend(leader_priorities::variable(cluster));
    variables.extend(cluster.spec.pod.env.iter().cloned());
    variables
}

fn pod_name() -> EnvVar {
    EnvVar {
        name: "POD_NAME".to_owned(),
        value: None,
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: "metadata.name".to_owned(),
                api_version: None,
            }),
            ..EnvVarSource::default()
        }),
    }
}

fn variables(map: String, optional: Option<bool>) -> EnvFromSource {
    EnvFromSource {
        config_map_ref: Some(ConfigMapEnvSource { name: map, optional }),
        ..EnvFromSource::default()
    }
}

fn quantities<const N: usize>(amounts: [(&str, &str); N]) -> BTreeMap<String, Quantity> {
    amounts
        .map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned())))
        .into()
}

/// Adds each default that the user has left out, unless it would put a request above its limit.
fn with_defaults(mut own: ResourceRequirements, may_limit: bool) -> ResourceRequirements {
    // That asks for the class Guaranteed, in which Kubernetes takes the limits for the requests.
    let has_both = |limits: &BTreeMap<_, _>| limits.contains_key("cpu") && limits.contains_key("memory");
    if own.requests.is_none() && own.limits.as_ref().is_some_and(has_both) {
        return own;
    }
    let (requests, limits) = (own.requests.get_or_insert_default(), own.limits.get_or_insert_default());
    for (name, default) in quantities([("cpu", "100m"), ("memory", "256Mi")]) {
        if limits.get(&name).is_none_or(|limit| is_at_most(&default, limit)) {
            requests.entry(name).or_insert(default);
        }
    }
    for (name, default) in quantities([("memory", "1Gi")]) {
        if may_limit && requests.get(&name).is_none_or(|request| is_at_most(request, &default)) {
            limits.entry(name).or_insert(default);
        }
    }
    own
}

fn is_at_most(one: &Quantity, other: &Quantity) -> bool {
    job_resources::amount(&one.0) <= job_resources::amount(&other.0)
}

/// The template of the claims.
pub fn claim(cluster: &Cluster<'_>) -> PersistentVolumeClaim {
    let storage = &cluster.spec.storage;
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some("data".to_owned()),
            labels: Some(names::with_labels(&storage.labels, names::selector(&cluster.name))),
            annotations: Some(storage.annotations.clone()).filter(|annotations| !annotations.is_empty()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: storage.class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(quantities([("storage", &storage.size)])),
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}
