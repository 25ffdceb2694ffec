//! The way from a Gateway or an Ingress controller to the ports for clients.
//!
//! The reconciler applies these objects with the other shared ones. Native clients use gRPC at the
//! client port, and browsers use HTTPS at the web port. Nodes accept only TLS, so each proxy must
//! also be told to encrypt its connections to them.

use carillon_crds::cluster::{Route, WebIngress};
use serde_json::{Value, json};

use super::kinds::{BACKEND_TLS_POLICY, CONFIG_MAP, GRPC_ROUTE, HTTP_ROUTE, INGRESS, Kind, Object};
use super::{CLIENT_PORT, Context, WEB_PORT, names};

/// What proxies need: HTTPS to the nodes, time for a call that waits, and the largest request.
/// The values are twice the nodes' own limits: 60 s for a call, and 1 MiB for a request. The class
/// of the Ingress may be unknown, so it gets the annotations of both ingress-nginx and HAProxy.
const INGRESS_ANNOTATIONS: [(&str, &str); 5] = [
    ("nginx.ingress.kubernetes.io/backend-protocol", "HTTPS"),
    ("nginx.ingress.kubernetes.io/proxy-read-timeout", "120"),
    ("nginx.ingress.kubernetes.io/proxy-body-size", "2m"),
    ("haproxy.org/server-ssl", "true"),
    ("haproxy.org/timeout-server", "120s"),
];

/// The objects that `spec.service.route` and `spec.web` ask for. `ca` has the certificates that
/// clients must trust (PEM), once there are any.
pub fn all(context: &Context<'_>, ca: Option<&str>) -> Vec<Object> {
    let (spec, service) = (&context.cluster.spec, names::client_service(context.name));
    let mut all = Vec::new();
    if let Some(route) = &spec.service.route {
        let name = names::grpc(context.name);
        let rule = json!({"backendRefs": [{"name": service, "port": CLIENT_PORT}]});
        all.push(object(context, GRPC_ROUTE, &name, route_body(route, &rule)));
        all.extend(backend_tls(context, &name, "client", ca));
    }
    let Some(web) = &spec.web else {
        return all;
    };
    if let Some(route) = &web.route {
        let name = names::web(context.name);
        let rule = json!({
            "backendRefs": [{"name": service, "port": WEB_PORT}],
            // Streams have no end, and the nodes limit the time of all other calls.
            "timeouts": {"request": "0s"},
        });
        all.push(object(context, HTTP_ROUTE, &name, route_body(route, &rule)));
        all.extend(backend_tls(context, &name, "web", ca));
    }
    all.extend(web.ingress.iter().map(|spec| ingress(context, spec)));
    all
}

fn object(context: &Context<'_>, kind: Kind, name: &str, rest: Value) -> Object {
    Object::new(kind, name.to_owned(), context.metadata(name), rest)
}

fn route_body(route: &Route, rule: &Value) -> Value {
    let (parents, hostname) = (&route.parent_refs, &route.hostname);
    json!({"spec": {"parentRefs": parents, "hostnames": [hostname], "rules": [rule]}})
}

/// Makes a Gateway encrypt its connections to a port, and verify the nodes. It asks for the name of
/// the Service, so it sees their own certificates even if there is a serving certificate.
fn backend_tls(context: &Context<'_>, name: &str, port: &str, ca: Option<&str>) -> Vec<Object> {
    let service = names::client_service(context.name);
    let policy = json!({"spec": {
        "targetRefs": [{"group": "", "kind": "Service", "name": service, "sectionName": port}],
        "validation": {
            "hostname": names::host(&service, context.namespace),
            "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": name}],
        },
    }});
    // A Gateway must not read the CA's Secret, which has its key. So a ConfigMap has a copy of
    // the certificates.
    let ca = ca.map(|ca| object(context, CONFIG_MAP, name, json!({"data": {"ca.crt": ca}})));
    let policy = object(context, BACKEND_TLS_POLICY, name, policy);
    ca.into_iter().chain([policy]).collect()
}

fn ingress(context: &Context<'_>, ingress: &WebIngress) -> Object {
    let name = names::web(context.name);
    let mut metadata = context.metadata(&name);
    let given = ingress.annotations.iter();
    let given = given.map(|(key, value)| (key.as_str(), value.as_str()));
    // The spec's annotations come last, so they override the defaults.
    for (key, value) in INGRESS_ANNOTATIONS.into_iter().chain(given) {
        metadata["annotations"][key] = json!(value);
    }
    let service = json!({"name": names::client_service(context.name), "port": {"name": "web"}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": service}});
    let mut spec = json!({"rules": [{"host": ingress.hostname, "http": {"paths": [path]}}]});
    if let Some(class) = &ingress.class_name {
        spec["ingressClassName"] = json!(class);
    }
    if let Some(secret) = &ingress.tls_secret {
        spec["tls"] = json!([{"hosts": [ingress.hostname], "secretName": secret.name}]);
    }
    Object::new(INGRESS, name, metadata, json!({"spec": spec}))
}
