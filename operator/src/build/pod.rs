//! Builds the Pod and the volume claims of a member, and the preflight Pod that checks a new spec.
//!
//! A *member* is one Carillon node: a Pod with a data volume, and optionally a second, *warm* one.
//! The operator creates Pods itself, without a StatefulSet, and replaces one if its [`revision`]
//! differs from the spec's. So each change of what `spec` returns here makes all Pods outdated.
//!
//! Rules for a single Pod must not enter the revision. The caller adds them to the result of
//! [`pod()`], with functions such as [`mount_set`] and [`relax_spread`]. A *set* is the volumes of
//! one restore in place, which replaces all data with a backup.

use carillon_crds::cluster::{ImClusterSpec, Spread};
use carillon_crds::{ImCluster, quantity};
use carillon_operator_plan::volume_sets::VolumeSet;
use carillon_operator_plan::{MemberName, Revision, Start, Volume};
use carillon_proto::capacity::{DEFAULT_STREAMS_MAX, disconnect_time_max, streams_in};
use serde_json::{Value, json};

use super::config::{
    AUTH_DIR, BOOTSTRAP_FILE, CLIENT_TLS_DIR, CONFIG_DIR, DATA_DIR, JOIN_FILE, NodeFiles, TLS_DIR,
    WARM_DIR, WEBHOOKS_DIR, ZONES_DIR, stop_s,
};
use super::kinds::{CLAIM, Object, POD};
use super::{
    ADMIN_PORT, CLIENT_PORT, CLUSTER_ID_ANNOTATION, CLUSTER_LABEL, CONSOLE_PORT, Context,
    FIELD_MANAGER, HTTP_PORT, IMAGE_ANNOTATION, LEAVING_LABEL, MANAGED_BY_LABEL, MEMBER_LABEL,
    NODE_CONTAINER, NODE_POOL_ANNOTATION, PEER_PORT, PLACEMENT_ANNOTATION, PREFLIGHT_LABEL,
    RELEASE_CONTAINER, RESTORE_ANNOTATION, REVISION_ANNOTATION, SECRET_MODE, SPEC_ANNOTATION,
    START_ANNOTATION, STORAGE_CLASS_ANNOTATION, VERSION_ANNOTATION, WEB_PORT, ZONE_KEY_ANNOTATION,
    auth, claim_metadata, console, names, push, secret_volume, stores,
};

/// The container of `kubectl logs` and `kubectl exec`.
const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
const PROGRAM: &str = "carillon-node";
const HOST_VARIABLE: &str = "CARILLON_NODE__PLACEMENT__HOST";
/// On a preflight Pod: its own configuration.
const CONFIG_ANNOTATION: &str = "carillon.dev/config";
/// User ID of the node's process, and group of its volume.
const USER: u32 = 10_001;
/// Failed startup probes, two seconds apart, until Kubernetes restarts the container. Replaying a
/// long log takes time.
const STARTUP_FAILURES_MAX: u32 = 900;
/// Seconds until Kubernetes evicts a Pod from an unreachable Kubernetes node. A shorter time
/// replaces the Pod sooner, but also evicts it during brief network failures.
const TOLERATION_S: u32 = 30;
/// The request for each resource that has neither a request nor a limit in the spec.
const DEFAULT_REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "256Mi")];

/// Hash of all settings whose change needs a restart. Two Pods of one revision differ only in their
/// member, and in how they start with an empty volume.
pub fn revision(context: &Context<'_>, files: &NodeFiles) -> Revision {
    // A fixed member and `Start::Join` give all Pods of one spec the same hash.
    let placeholder = MemberName::new(context.name, 0);
    // The bootstrap file does not count: its own settings matter only for the creation of the cluster.
    let files = NodeFiles {
        bootstrap: String::new(),
        join: files.join.clone(),
        unsupported_field: None,
    };
    let pod = json!({
        "spec": spec(context, &files, &placeholder, &Start::Join),
        "labels": context.cluster.spec.pod_template.labels,
        "annotations": context.cluster.spec.pod_template.annotations,
    });
    Revision(super::hash(pod.to_string().as_bytes()))
}

pub fn pod(context: &Context<'_>, files: &NodeFiles, member: &MemberName, start: &Start) -> Object {
    let template = &context.cluster.spec.pod_template;
    let mut metadata = context.metadata(member.as_str());
    for (key, value) in &template.labels {
        metadata["labels"][key] = json!(value);
    }
    metadata["labels"][MEMBER_LABEL] = json!(member.as_str());

    // Raft and the operator use their own TLS, and must not wait for a proxy. The proxy must outlive
    // the node's drain.
    let own_ports = format!("{PEER_PORT},{ADMIN_PORT}");
    metadata["annotations"] = json!({
        "config.linkerd.io/skip-inbound-ports": own_ports,
        "config.linkerd.io/skip-outbound-ports": own_ports,
        "config.beta.linkerd.io/proxy-enable-native-sidecar": "true",
    });
    for (key, value) in &template.annotations {
        metadata["annotations"][key] = json!(value);
    }

    // These come after the template's annotations, so that the template cannot replace them.
    metadata["annotations"][DEFAULT_CONTAINER_ANNOTATION] = json!(NODE_CONTAINER);
    metadata["annotations"][REVISION_ANNOTATION] = json!(revision(context, files).0);
    metadata["annotations"][VERSION_ANNOTATION] = json!(context.version);
    metadata["annotations"][IMAGE_ANNOTATION] = json!(context.image);
    metadata["annotations"][SPEC_ANNOTATION] = json!(effective_spec(context));
    metadata["annotations"][ZONE_KEY_ANNOTATION] = json!(context.cluster.spec.topology.zone_key);
    metadata["annotations"][START_ANNOTATION] = json!(match start {
        Start::Bootstrap { .. } => "bootstrap",
        Start::Join => "join",
    });

    let rest = json!({"spec": spec(context, files, member, start)});
    Object::new(POD, member.to_string(), metadata, rest)
}

/// The spec as JSON, with the release and the image that the Pod runs. They differ from the spec's
/// if an upgrade is blocked, or if `spec.image` has another release.
fn effective_spec(context: &Context<'_>) -> String {
    let mut spec = context.cluster.spec.clone();
    let has_other_image = spec.image.iter().any(|image| *image != context.image);
    if spec.version != context.version || has_other_image {
        (spec.version, spec.image) = (context.version.clone(), Some(context.image.clone()));
    }
    json!(spec).to_string()
}

/// Makes a Pod mount the claims of this set. That is no part of its revision.
pub fn mount_set(set: &VolumeSet, pod: &mut Object) {
    // The empty name stands for the first volumes of an ImCluster. Their claims have no suffix.
    if set.0.is_empty() {
        return;
    }
    pod.body["metadata"]["annotations"][RESTORE_ANNOTATION] = json!(set.0);
    let volumes = pod.body["spec"]["volumes"].as_array_mut();
    for volume in volumes.into_iter().flatten() {
        if matches!(volume["name"].as_str(), Some("data" | "warm"))
            && let Value::String(name) = &mut volume["persistentVolumeClaim"]["claimName"]
        {
            name.push_str(&names::set_suffix(set));
        }
    }
}

/// Gives a claim its name in this set.
pub fn move_to_set(set: &VolumeSet, claim: &mut Object) {
    claim.name.push_str(&names::set_suffix(set));
    claim.body["metadata"]["name"] = json!(claim.name);
}

/// Lets the Pod of a member with data start although the zones are uneven. Its volume may bind it
/// to one zone, and then it would never start.
/// The constraints of `spec.podTemplate` stay as the user wrote them.
pub fn relax_spread(context: &Context<'_>, pod: &mut Object) {
    let own = &context
        .cluster
        .spec
        .pod_template
        .topology_spread_constraints;
    let constraints = pod.body["spec"]["topologySpreadConstraints"].as_array_mut();
    for constraint in constraints.into_iter().flatten() {
        if !own.contains(constraint) {
            constraint["whenUnsatisfiable"] = json!("ScheduleAnyway");
        }
    }
}

/// Lets the Pod of a superseded member start at its volume, which the spec may no longer select.
/// A member is superseded if the spec asks for another storage class or node pool.
pub fn relax_selection(pod: &mut Object) {
    if let Value::Object(spec) = &mut pod.body["spec"] {
        spec.remove("nodeSelector");
        spec.remove("affinity");
    }
}

/// The name of a [`preflight`] Pod. No other check can stand in for that of a restore.
/// So its name also hashes the restore and the size of the volumes, which the revision lacks.
pub fn preflight_name(context: &Context<'_>, revision: &Revision, checks_backup: bool) -> String {
    let restore = super::restore_in_place(context.cluster).filter(|_| checks_backup);
    let size = &context.cluster.spec.storage.size;
    let all = restore.map(|(_, restore)| super::hash((restore.0 + size + &revision.0).as_bytes()));
    names::preflight(context.name, all.as_ref().unwrap_or(&revision.0))
}

/// A Pod that runs the node's own check with the image, the configuration and the Secrets of the
/// spec. It needs a Kubernetes node that the members may use, but none of their volumes or space.
/// With `checks_backup` it also reads the whole backup of `spec.restore`, and checks that it fits.
/// `new_stores` is a configuration with the stores to try.
pub fn preflight(
    context: &Context<'_>,
    files: &NodeFiles,
    member: &MemberName,
    checks_backup: bool,
    new_stores: Option<&NodeFiles>,
) -> Object {
    let name = preflight_name(context, &revision(context, files), checks_backup);
    let mut metadata = context.metadata(&name);
    // Without the labels that Services and the disruption budget select.
    metadata["labels"] = json!({
        CLUSTER_LABEL: context.name,
        MANAGED_BY_LABEL: FIELD_MANAGER,
        PREFLIGHT_LABEL: "true",
    });
    // The check does not depend on the zone, and does not wait for one.
    // The value is `HOST ZONE` with an empty zone. The Pod's name stands in for the host, here and
    // in `HOST_VARIABLE` below.
    metadata["annotations"] = json!({PLACEMENT_ANNOTATION: format!("{name} ")});
    metadata["annotations"][IMAGE_ANNOTATION] = json!(context.image);
    // A proxy would keep running after the check.
    metadata["annotations"]["linkerd.io/inject"] = json!("disabled");

    // Start from the Pod of a member, and remove what the check does not need.
    let mut pod = spec(context, files, member, &Start::Join);
    let mut node = pod["containers"][0].take();
    merge_by(
        "name",
        &mut node["env"],
        &[json!({"name": HOST_VARIABLE, "value": name})],
    );

    let (mut volumes, mut mounts) = (volumes(context, files, member), mounts(context));
    if checks_backup || new_stores.is_some() {
        // Access to a store may need the template's volumes and labels: for a CA, a token or a NetworkPolicy.
        (volumes, mounts) = (pod["volumes"].take(), node["volumeMounts"].take());
        for (key, value) in &context.cluster.spec.pod_template.labels {
            metadata["labels"][key] = json!(value);
        }
    }

    // Keep only the volumes with configuration or Secrets, and so no claim of a member.
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let (mut volumes, mut mounts) = (items(&volumes), items(&mounts));
    let sources = ["secret", "configMap", "projected", "downwardAPI"];
    volumes.retain(|volume| sources.iter().any(|source| volume.get(source).is_some()));
    mounts.retain(|mount| volumes.iter().any(|volume| volume["name"] == mount["name"]));
    pod["volumes"] = json!(volumes);

    // To try only the new stores, the Pod reads a reduced configuration from its own annotation. The check
    // of a backup needs the whole configuration instead.
    if let Some(files) = new_stores.filter(|_| !checks_backup) {
        metadata["annotations"][CONFIG_ANNOTATION] = json!(files.join);
        let config = json!({"name": "config", "downwardAPI": {"items": [{
            "path": JOIN_FILE,
            "fieldRef": {"fieldPath": format!("metadata.annotations['{CONFIG_ANNOTATION}']")},
        }]}});
        merge_by("name", &mut pod["volumes"], &[config]);
    }

    let command = check_command(context, checks_backup, new_stores);
    pod["containers"] = json!([{
        "name": NODE_CONTAINER,
        "image": node["image"],
        "imagePullPolicy": node["imagePullPolicy"],
        "command": command,
        "env": node["env"],
        "resources": {
            "requests": {"cpu": "10m", "memory": "32Mi"},
            // The verification holds four files of the backup at a time.
            "limits": {"cpu": "1", "memory": if checks_backup { "512Mi" } else { "128Mi" }},
        },
        "terminationMessagePolicy": node["terminationMessagePolicy"],
        "securityContext": node["securityContext"],
        "volumeMounts": mounts,
    }, release_check(&node)]);
    let others = image_checks(context, &node);
    merge_by("name", &mut pod["containers"], &others);

    // A failed check restarts, so it passes once a user has corrected a Secret.
    pod["restartPolicy"] = json!("OnFailure");
    pod["terminationGracePeriodSeconds"] = json!(0);
    // Rules that keep members apart would leave no Kubernetes node for this additional Pod.
    pod["affinity"] = json!({"nodeAffinity": pod["affinity"]["nodeAffinity"]});
    pod["topologySpreadConstraints"] = json!([]);
    pod["initContainers"] = json!([]);

    let mut pod = Object::new(POD, name, metadata, json!({"spec": pod}));
    if let Some((old, _)) = super::restore_in_place(context.cluster).filter(|_| checks_backup) {
        set_replaced_cluster(old, &mut pod);
    }
    pod
}

/// The command of a [`preflight`] Pod.
fn check_command(
    context: &Context<'_>,
    checks_backup: bool,
    new_stores: Option<&NodeFiles>,
) -> Value {
    let config = format!("{CONFIG_DIR}/{JOIN_FILE}");
    let mut command = if checks_backup {
        let bytes = quantity::bytes(&context.cluster.spec.storage.size).unwrap_or(u64::MAX);
        let disk = format!("--disk-bytes={bytes}");
        json!([PROGRAM, "--check-restore", disk, "--config", config])
    } else {
        json!([PROGRAM, "--check", "--config", config])
    };
    if let Value::Array(words) = &mut command {
        words.extend(new_stores.map(|_| json!("--check-stores")));
    }
    command
}

/// A container whose termination message has the release of the image. It is not part of the check,
/// because that fails if the configuration was built for another release.
fn release_check(node: &Value) -> Value {
    json!({
        "name": RELEASE_CONTAINER,
        "image": node["image"],
        "imagePullPolicy": node["imagePullPolicy"],
        "command": [PROGRAM, "--write-release", "/dev/termination-log"],
        "resources": {
            "requests": {"cpu": "10m", "memory": "8Mi"},
            "limits": {"cpu": "250m", "memory": "64Mi"},
        },
        "securityContext": node["securityContext"],
    })
}

/// For each init container and sidecar, a container that only pulls its image. Its command does not
/// exist, so nothing of the image runs.
fn image_checks(context: &Context<'_>, node: &Value) -> Vec<Value> {
    let template = &context.cluster.spec.pod_template;
    let amounts = json!({"cpu": "10m", "memory": "16Mi"});
    let others = template.init_containers.iter().chain(&template.sidecars);
    let checks = others.map(|other| {
        json!({
            "name": other["name"],
            "image": other["image"],
            "imagePullPolicy": other["imagePullPolicy"],
            "command": ["/carillon-only-pulls-this-image"],
            "resources": {"requests": amounts, "limits": amounts},
            "securityContext": node["securityContext"],
        })
    });
    checks.collect()
}

/// Adds items to a list. They replace those that have the same value of `key`.
fn merge_by(key: &str, list: &mut Value, items: &[Value]) {
    if let Value::Array(list) = list {
        list.retain(|old| items.iter().all(|new| new[key] != old[key]));
        list.extend_from_slice(items);
    }
}

/// Applies the parts of `spec.podTemplate` that have the form of a Pod.
fn apply_template(context: &Context<'_>, pod: &mut Value) {
    let template = &context.cluster.spec.pod_template;
    let node = &mut pod["containers"][0];
    merge_by("name", &mut node["env"], &template.env);
    merge_by(
        "mountPath",
        &mut node["volumeMounts"],
        &template.volume_mounts,
    );
    merge_by("name", &mut pod["containers"], &template.sidecars);
    merge_by("name", &mut pod["volumes"], &template.volumes);
    let spread = &mut pod["topologySpreadConstraints"];
    merge_by("topologyKey", spread, &template.topology_spread_constraints);
    if !template.init_containers.is_empty() {
        pod["initContainers"] = json!(template.init_containers);
    }
    if let Some(affinity) = &template.affinity {
        pod["affinity"] = affinity.clone();
    }
    if let Some(class) = &template.runtime_class_name {
        pod["runtimeClassName"] = json!(class);
    }
    if let (Some(Value::Object(given)), Value::Object(security)) =
        (&template.security_context, &mut pod["securityContext"])
    {
        // With a context in the template, the IDs come only from it, or from the platform.
        security
            .retain(|field, _| !["runAsUser", "runAsGroup", "fsGroup"].contains(&field.as_str()));
        security.extend(given.clone());
    }
}

fn resources(context: &Context<'_>) -> Value {
    let given = &context.cluster.spec.resources;
    let mut resources = json!(given);
    for (name, amount) in DEFAULT_REQUESTS {
        if !given.requests.contains_key(name) && !given.limits.contains_key(name) {
            resources["requests"][name] = json!(amount);
        }
    }
    resources
}

/// The spec of a member's Pod. All of it enters the revision.
fn spec(context: &Context<'_>, files: &NodeFiles, member: &MemberName, start: &Start) -> Value {
    let spec = &context.cluster.spec;
    let template = &spec.pod_template;
    // These replace the default of Kubernetes, which evicts a Pod only after five minutes.
    let mut tolerations = json!(template.tolerations);
    if let Value::Array(list) = &mut tolerations {
        for key in [
            "node.kubernetes.io/not-ready",
            "node.kubernetes.io/unreachable",
        ] {
            list.push(json!({
                "key": key,
                "operator": "Exists",
                "effect": "NoExecute",
                "tolerationSeconds": TOLERATION_S,
            }));
        }
    }

    let mut pod = json!({
        "serviceAccountName": template.service_account_name.as_deref().unwrap_or(context.name),
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "restartPolicy": "Always",
        "terminationGracePeriodSeconds": grace_period_s(spec),
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "topologySpreadConstraints": spread(context),
        "tolerations": tolerations,
        "containers": [container(context, member, start)],
        "volumes": volumes(context, files, member),
    });

    if !template.node_selector.is_empty() {
        pod["nodeSelector"] = json!(template.node_selector);
    }
    if let Some(class) = &template.priority_class_name {
        pod["priorityClassName"] = json!(class);
    }
    if !template.image_pull_secrets.is_empty() {
        pod["imagePullSecrets"] = json!(template.image_pull_secrets);
    }
    apply_template(context, &mut pod);
    pod
}

/// The grace period of a member that has as many streams as it can hold. It depends only on the spec,
/// because each change restarts the members.
fn grace_period_s(spec: &ImClusterSpec) -> u64 {
    // The node also accepts a number in a text.
    let configured = spec.config.clients.get("sessions_max");
    let configured = configured.and_then(|max| max.to_string().trim_matches('"').parse().ok());
    let memory = spec.resources.limits.get("memory");
    let memory_bytes = memory.and_then(|limit| quantity::bytes(&limit.0));
    // The memory limit bounds the number of client streams, too.
    let fitting = memory_bytes.map_or(u32::MAX, streams_in);
    let streams = configured.unwrap_or(DEFAULT_STREAMS_MAX).min(fitting);

    let own_s = spec.pod_template.termination_grace_period_seconds;
    u64::from(own_s) + disconnect_time_max(streams).as_secs()
}

/// Spreads the members over zones and Kubernetes nodes. Leaving members do not count, so that a
/// successor may take their place.
fn spread(context: &Context<'_>) -> Value {
    let topology = &context.cluster.spec.topology;
    let otherwise = match topology.spread {
        Spread::Preferred => "ScheduleAnyway",
        Spread::Required => "DoNotSchedule",
    };
    let over = |key: &str| {
        json!({
            "maxSkew": 1,
            "topologyKey": key,
            "whenUnsatisfiable": otherwise,
            "labelSelector": {
                "matchLabels": context.selector(),
                "matchExpressions": [{"key": LEAVING_LABEL, "operator": "DoesNotExist"}],
            },
            // Ignore Kubernetes nodes and zones that cannot run members.
            "nodeTaintsPolicy": "Honor",
        })
    };
    // The API server rejects two constraints with the same key.
    let mut keys = vec![topology.zone_key.as_str(), "kubernetes.io/hostname"];
    keys.dedup();
    keys.into_iter().map(over).collect()
}

fn container(context: &Context<'_>, member: &MemberName, start: &Start) -> Value {
    let spec = &context.cluster.spec;
    let file = match start {
        Start::Bootstrap { .. } => BOOTSTRAP_FILE,
        Start::Join => JOIN_FILE,
    };
    let config = format!("{CONFIG_DIR}/{file}");

    // This grace period lacks the time to move client streams away. The preStop hook adds that time as
    // the streams leave. A node that fails its probes hangs, and moves no stream.
    let grace_s = spec.pod_template.termination_grace_period_seconds;
    // `stop_s` is the share of `grace_s` that remains for the shutdown after the drain.
    let drain_s = grace_s - stop_s(spec);

    let get = |path: &str| json!({"path": path, "port": "http"});
    // Not over HTTP: other Pods can reach that port, and a failed probe restarts the node.
    let is_live = json!({"command": [PROGRAM, "probe", "live", "--config", config]});

    let port = |name: &str, number: u16| json!({"name": name, "containerPort": number});
    let mut ports = vec![
        port("client", CLIENT_PORT),
        port("peer", PEER_PORT),
        port("http", HTTP_PORT),
        port("admin", ADMIN_PORT),
    ];
    ports.extend(spec.web.as_ref().map(|_| port("web", WEB_PORT)));
    ports.extend(spec.console.as_ref().map(|_| port("console", CONSOLE_PORT)));

    json!({
        "name": NODE_CONTAINER,
        "image": context.image,
        "imagePullPolicy": "IfNotPresent",
        "command": [PROGRAM, "--config", config],
        "env": environment(context, member, start),
        "ports": ports,
        "resources": resources(context),
        "startupProbe": {
            "exec": is_live,
            "periodSeconds": 2,
            "timeoutSeconds": 5,
            "failureThreshold": STARTUP_FAILURES_MAX,
            "terminationGracePeriodSeconds": grace_s,
        },
        "livenessProbe": {
            "exec": is_live,
            "periodSeconds": 10,
            "timeoutSeconds": 5,
            "failureThreshold": 6,
            "terminationGracePeriodSeconds": grace_s,
        },
        "readinessProbe": {
            "httpGet": get("/readyz"),
            "periodSeconds": 3,
            "timeoutSeconds": 3,
            "failureThreshold": 2,
        },
        // Drain the node first, however the Pod is stopped, for example by `kubectl drain`.
        "lifecycle": {"preStop": {"exec": {"command": [
            PROGRAM, "drain", "--config", config, "--timeout", format!("{drain_s}s"),
        ]}}},
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": mounts(context),
    })
}

fn environment(context: &Context<'_>, member: &MemberName, start: &Start) -> Value {
    let host = names::host(member.as_str(), context.namespace);
    let mut all = vec![
        json!({
            "name": HOST_VARIABLE,
            "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}},
        }),
        json!({
            "name": "CARILLON_NODE__ADVERTISE__CLIENT",
            "value": format!("{host}:{CLIENT_PORT}"),
        }),
        json!({
            "name": "CARILLON_NODE__ADVERTISE__PEER",
            "value": format!("{host}:{PEER_PORT}"),
        }),
    ];

    if let Some(host) = context.public_host(member) {
        let public = |name: &str, port: u16| {
            let name = format!("CARILLON_NODE__ADVERTISE__PUBLIC_{name}");
            json!({"name": name, "value": format!("{host}:{port}")})
        };
        all.push(public("CLIENT", CLIENT_PORT));
        let web = context.cluster.spec.web.as_ref();
        all.extend(web.map(|_| public("WEB", WEB_PORT)));
    }
    all.extend(stores::environment(&context.cluster.spec));

    match start {
        Start::Bootstrap { node } => {
            // The kubelet reads the annotation again for each start of the container.
            // The operator sets it once the cluster exists. A node with an emptied volume then
            // creates no second cluster.
            let path = format!("metadata.annotations['{CLUSTER_ID_ANNOTATION}']");
            all.extend([
                json!({"name": "CARILLON_NODE__NODE_ID", "value": node.0.to_string()}),
                json!({
                    "name": "CARILLON_EXISTING_CLUSTER",
                    "valueFrom": {"fieldRef": {"fieldPath": path}},
                }),
            ]);
        }
        Start::Join => all.push(json!({
            "name": "CARILLON_NODE__JOIN__TOKEN",
            "valueFrom": {"secretKeyRef": {
                "name": names::join_secret(context.name),
                "key": "token",
                // Not required: a node with data needs no token.
                "optional": true,
            }},
        })),
    }
    Value::Array(all)
}

/// Makes the cluster that a Pod restores wait for its promotion, which claims the role of `old`.
/// The spec alone must not cause this: a copy of it in another namespace replaces no cluster.
pub fn set_replaced_cluster(old: &str, pod: &mut Object) {
    if let Some(all) = pod.body["spec"]["containers"][0]["env"].as_array_mut() {
        all.push(json!({"name": "CARILLON_NODE__RESTORE__REPLACES_CLUSTER", "value": old}));
    }
}

fn mounts(context: &Context<'_>) -> Value {
    let spec = &context.cluster.spec;
    let read = |name: &str, path: &str| json!({"name": name, "mountPath": path, "readOnly": true});
    let mut all = vec![
        json!({"name": "data", "mountPath": DATA_DIR}),
        read("config", CONFIG_DIR),
        read("zones", ZONES_DIR),
        read("tls", TLS_DIR),
    ];
    if spec.storage.warm.is_some() {
        all.push(json!({"name": "warm", "mountPath": WARM_DIR}));
    }
    if spec.tls.serving_certificate.is_some() {
        all.push(read("client-tls", CLIENT_TLS_DIR));
    }
    all.extend(auth::volume(spec).map(|_| read("auth", AUTH_DIR)));
    if spec.webhooks.is_some() {
        all.push(read("webhooks", WEBHOOKS_DIR));
    }
    all.extend(push::volume(context).map(|_| read(push::VOLUME, push::PUSH_DIR)));
    all.extend(console::volume(context).map(|_| read(console::VOLUME, console::CONSOLE_DIR)));
    all.extend(stores::mounts(spec));
    Value::Array(all)
}

fn volumes(context: &Context<'_>, files: &NodeFiles, member: &MemberName) -> Value {
    let spec = &context.cluster.spec;
    let secret = |name: &str, of: &str| json!({"name": name, "secret": {"secretName": of, "defaultMode": SECRET_MODE}});
    let claimed = |name: &str, volume| json!({"name": name, "persistentVolumeClaim": {"claimName": names::claim(member, volume)}});
    let mut all = vec![
        claimed("data", Volume::Data),
        json!({
            "name": "config",
            "configMap": {"name": names::config(context.name, &files.hash())},
        }),
        json!({"name": "zones", "downwardAPI": {"items": [{
            "path": "zones",
            "fieldRef": {"fieldPath": format!("metadata.annotations['{PLACEMENT_ANNOTATION}']")},
        }]}}),
        secret("tls", &names::member_tls(member)),
    ];
    if spec.storage.warm.is_some() {
        all.push(claimed("warm", Volume::Warm));
    }
    if let Some(clients) = &spec.tls.serving_certificate {
        all.push(secret("client-tls", &clients.secret.name));
    }
    all.extend(auth::volume(spec));
    if let Some(webhooks) = &spec.webhooks {
        let files = [
            (Some(&webhooks.secret), "secret"),
            (webhooks.ca.as_ref(), "ca.pem"),
        ];
        all.extend(secret_volume("webhooks", &files));
    }
    all.extend(push::volume(context));
    all.extend(console::volume(context));
    all.extend(stores::volumes(spec));
    Value::Array(all)
}

/// A claim of a member. The deletion policy decides whether the ImCluster owns it.
pub fn claim(context: &Context<'_>, member: &MemberName, volume: Volume, bytes: u64) -> Object {
    let name = names::claim(member, volume);
    let is_owned = super::owns_volumes(context.cluster);
    let mut metadata = context.retainable_metadata(&name, is_owned);
    metadata["labels"][MEMBER_LABEL] = json!(member.as_str());
    claim_metadata::add(&context.cluster.spec.storage, &mut metadata);
    if let Some(pool) = &context.cluster.spec.topology.node_pool {
        metadata["annotations"][NODE_POOL_ANNOTATION] = json!(pool);
    }
    let mut spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": quantity::text(bytes)}},
    });
    if let Some(class) = storage_class(context.cluster, volume) {
        spec["storageClassName"] = json!(class);
        metadata["annotations"][STORAGE_CLASS_ANNOTATION] = json!(class);
    }
    Object::new(CLAIM, name, metadata, json!({"spec": spec}))
}

/// The storage class of the spec; `None` for the default class.
pub fn storage_class(cluster: &ImCluster, volume: Volume) -> Option<&String> {
    match volume {
        Volume::Data => cluster.spec.storage.class_name.as_ref(),
        Volume::Warm => cluster.spec.storage.warm.as_ref()?.class_name.as_ref(),
    }
}
