//! The objects that do not belong to one member: Services, configuration and others. [`all`]
//! returns all that must exist. The operator deletes the others.
//!
//! The reconciler applies the result of [`all`], and then prunes the kinds in [`PRUNED`]. So a
//! feature that the spec turns off only has to omit its object. A *member* is a Pod with its
//! volumes. Its Services are here, too; its Pod and its claims are not.

use std::collections::BTreeSet;

use carillon_crds::cluster::ServiceType;
use carillon_operator_plan::MemberName;
use serde_json::{Value, json};

use super::config::{BOOTSTRAP_FILE, JOIN_FILE, NodeFiles};
use super::kinds::{
    BACKEND_TLS_POLICY, CONFIG_MAP, DISRUPTION_BUDGET, GRPC_ROUTE, HTTP_ROUTE, INGRESS, Kind,
    NETWORK_POLICY, Object, POD_MONITOR, SERVICE, SERVICE_ACCOUNT,
};
use super::{
    ADMIN_PORT, CLIENT_PORT, CONSOLE_PORT, Context, HTTP_PORT, MEMBER_LABEL, PEER_PORT, WEB_PORT,
    names, policies, routes,
};

/// The name that ExternalDNS gives to the address of a Service.
const EXTERNAL_DNS_ANNOTATION: &str = "external-dns.alpha.kubernetes.io/hostname";

/// Kinds of which the operator deletes every object that is not in [`all`].
pub const PRUNED: [Kind; 9] = [
    SERVICE,
    CONFIG_MAP,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    POD_MONITOR,
    INGRESS,
    HTTP_ROUTE,
    GRPC_ROUTE,
    BACKEND_TLS_POLICY,
];

/// Input of [`all`] besides the spec.
pub struct ObjectInputs<'a> {
    /// Current members, and those that are about to be created.
    pub members: &'a [MemberName],
    pub files: &'a NodeFiles,
    /// Hashes of the configurations that existing Pods use.
    pub files_in_use: &'a [String],
    /// The optional kinds that the API server does not have.
    pub missing_kinds: &'a BTreeSet<Kind>,
    /// The CA certificates that clients must trust (PEM), once there are any.
    pub ca: Option<&'a str>,
    /// The only members that may be evicted; `None` for any single one.
    pub evictable: Option<BTreeSet<MemberName>>,
}

pub fn all(context: &Context<'_>, inputs: &ObjectInputs<'_>) -> Vec<Object> {
    let mut all = Vec::from_iter(service_account(context));
    all.extend([
        client_service(context),
        admin_service(context),
        config(context, inputs.files),
    ]);
    all.extend(
        inputs
            .members
            .iter()
            .map(|member| member_service(context, member)),
    );
    let members = inputs.members.iter();
    all.extend(members.filter_map(|member| public_service(context, member)));
    all.extend(console_service(context));
    all.extend(policies::disruption_budget(
        context,
        inputs.members.len(),
        inputs.evictable.as_ref(),
    ));
    all.extend(policies::network_policy(context));
    all.extend(routes::all(context, inputs.ca));
    // Monitoring is skipped without its API. Routes are not, so that their missing API is reported.
    if !inputs.missing_kinds.contains(&POD_MONITOR) {
        all.extend(policies::pod_monitor(context));
    }
    all
}

/// Whether to keep an object of the pruned kinds that is not applied: a configuration that Pods of
/// older revisions use.
pub fn stays(context: &Context<'_>, inputs: &ObjectInputs<'_>, kind: Kind, name: &str) -> bool {
    let in_use = inputs.files_in_use.iter();
    kind == CONFIG_MAP
        && in_use
            .map(|hash| names::config(context.name, hash))
            .any(|used| used == name)
}

/// The Pods' own ServiceAccount, unless the spec names one. That may even have the same name. An
/// earlier one is not pruned: Pods of older revisions need it.
fn service_account(context: &Context<'_>) -> Option<Object> {
    let given = &context.cluster.spec.pod_template.service_account_name;
    given.is_none().then(|| {
        Object::new(
            SERVICE_ACCOUNT,
            context.name.to_owned(),
            context.metadata(context.name),
            json!({"automountServiceAccountToken": false}),
        )
    })
}

fn client_service(context: &Context<'_>) -> Object {
    let service = &context.cluster.spec.service;
    let name = names::client_service(context.name);
    let mut metadata = context.metadata(&name);
    if !service.annotations.is_empty() {
        metadata["annotations"] = json!(service.annotations);
    }
    let spec = client_service_spec(context);
    Object::new(SERVICE, name, metadata, json!({"spec": spec}))
}

/// The load balancer of one member, at its public name.
/// With another type of Service there is none, and the user must route the public names.
fn public_service(context: &Context<'_>, member: &MemberName) -> Option<Object> {
    let service = &context.cluster.spec.service;
    let per_member = service.per_member.as_ref()?;
    if service.r#type != ServiceType::LoadBalancer {
        return None;
    }
    let name = names::public_service(member);
    let mut metadata = context.metadata(&name);
    metadata["labels"][MEMBER_LABEL] = json!(member.as_str());
    metadata["annotations"] = json!(per_member.annotations);
    metadata["annotations"][EXTERNAL_DNS_ANNOTATION] = json!(context.public_host(member));
    let mut spec = client_service_spec(context);
    spec["selector"][MEMBER_LABEL] = json!(member.as_str());
    Some(Object::new(SERVICE, name, metadata, json!({"spec": spec})))
}

fn client_service_spec(context: &Context<'_>) -> Value {
    let service = &context.cluster.spec.service;
    let mut ports = vec![port("client", CLIENT_PORT)];
    let web = context.cluster.spec.web.as_ref();
    ports.extend(web.map(|_| {
        let mut port = port("web", WEB_PORT);
        port["appProtocol"] = json!("https");
        port
    }));
    let mut spec = json!({
        "type": service.r#type,
        "selector": context.selector(),
        "ports": ports,
    });
    if let Some(class) = &service.load_balancer_class {
        spec["loadBalancerClass"] = json!(class);
    }
    if !service.load_balancer_source_ranges.is_empty() {
        spec["loadBalancerSourceRanges"] = json!(service.load_balancer_source_ranges);
    }
    if let Some(policy) = service.external_traffic_policy {
        spec["externalTrafficPolicy"] = json!(policy);
    }
    if let Some(policy) = service.ip_family_policy {
        spec["ipFamilyPolicy"] = json!(policy);
    }
    spec
}

/// The Service of all ready members, for joining nodes and for admin clients.
/// It is headless, so its name resolves to the address of each of them.
fn admin_service(context: &Context<'_>) -> Object {
    let name = names::admin_service(context.name);
    let spec = json!({
        "type": "ClusterIP",
        "clusterIP": "None",
        "selector": context.selector(),
        "ports": [port("admin", ADMIN_PORT), port("peer", PEER_PORT)],
    });
    let metadata = context.metadata(&name);
    Object::new(SERVICE, name, metadata, json!({"spec": spec}))
}

/// The console has its own Service, so that the load balancer for clients does not publish it.
fn console_service(context: &Context<'_>) -> Option<Object> {
    context.cluster.spec.console.as_ref()?;
    let name = names::console_service(context.name);
    let mut port = port("console", CONSOLE_PORT);
    port["appProtocol"] = json!("https");
    let spec = json!({"type": "ClusterIP", "selector": context.selector(), "ports": [port]});
    let metadata = context.metadata(&name);
    Some(Object::new(SERVICE, name, metadata, json!({"spec": spec})))
}

/// The Service of one member. It also works before the member is ready, because the other members
/// must reach it first.
/// It is headless, and gives the member a DNS name that outlives its Pods.
fn member_service(context: &Context<'_>, member: &MemberName) -> Object {
    let mut selector = context.selector();
    selector[MEMBER_LABEL] = json!(member.as_str());
    let mut metadata = context.metadata(member.as_str());
    metadata["labels"][MEMBER_LABEL] = json!(member.as_str());
    let spec = json!({
        "type": "ClusterIP",
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": selector,
        "ports": [
            port("client", CLIENT_PORT),
            port("peer", PEER_PORT),
            port("http", HTTP_PORT),
            port("admin", ADMIN_PORT),
        ],
    });
    Object::new(SERVICE, member.to_string(), metadata, json!({"spec": spec}))
}

fn port(name: &str, number: u16) -> Value {
    json!({"name": name, "port": number, "targetPort": name, "protocol": "TCP"})
}

/// The ConfigMap with the nodes' configuration.
/// It is immutable and named by its hash, so a container that restarts gets no new settings.
/// It has two files: one for a Pod that creates the cluster, and one for Pods that join it.
pub fn config(context: &Context<'_>, files: &NodeFiles) -> Object {
    let name = names::config(context.name, &files.hash());
    let metadata = context.metadata(&name);
    let rest = json!({
        "immutable": true,
        "data": {BOOTSTRAP_FILE: files.bootstrap, JOIN_FILE: files.join},
    });
    Object::new(CONFIG_MAP, name, metadata, rest)
}
