//! The two services of a cluster.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Cluster, names};
use crate::crd::ServiceType;

/// For the members. It also has the SRV records that etcd's clients and members look for.
pub fn headless(cluster: &Cluster<'_>) -> Service {
    Service {
        metadata: cluster.meta(cluster.name.clone()),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            // Members must find each other before they are ready.
            publish_not_ready_addresses: Some(true),
            selector: Some(names::selector(&cluster.name)),
            ports: Some(vec![
                port(cluster.client_port_name(), 2379),
                port("etcd-server-ssl", 2380),
            ]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

/// For clients that know one address only.
pub fn for_clients(cluster: &Cluster<'_>) -> Service {
    let options = &cluster.spec.service;
    let mut metadata = cluster.meta(format!("{}-client", cluster.name));
    metadata.annotations = Some(options.annotations.clone()).filter(|annotations| !annotations.is_empty());
    let kind = match options.kind {
        ServiceType::ClusterIp => "ClusterIP",
        ServiceType::NodePort => "NodePort",
        ServiceType::LoadBalancer => "LoadBalancer",
    };
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(kind.to_owned()),
            selector: Some(names::selector(&cluster.name)),
            ports: Some(vec![port(cluster.client_port_name(), 2379)]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

fn port(name: &str, port: i32) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port,
        target_port: Some(IntOrString::Int(port)),
        ..ServicePort::default()
    }
}
