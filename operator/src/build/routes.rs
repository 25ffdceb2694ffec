//! The way from a Gateway or an Ingress controller to the port for browsers.

use carillon_crds::cluster::{WebIngress, WebRoute};
use serde_json::{Value, json};

use super::kinds::{BACKEND_TLS_POLICY, CONFIG_MAP, HTTP_ROUTE, INGRESS, Object};
use super::{Context, WEB_PORT, names};

/// What proxies need: HTTPS to the nodes, time for a call that waits, and the largest request.
const INGRESS_ANNOTATIONS: [(&str, &str); 5] = [
    ("nginx.ingress.kubernetes.io/backend-protocol", "HTTPS"),
    ("nginx.ingress.kubernetes.io/proxy-read-timeout", "120"),
    ("nginx.ingress.kubernetes.io/proxy-body-size", "2m"),
    ("haproxy.org/server-ssl", "true"),
    ("haproxy.org/timeout-server", "120s"),
];

/// The objects that `spec.web` asks for. `ca` has the certificates that clients must trust (PEM),
/// once there are any.
pub fn all(context: &Context<'_>, ca: Option<&str>) -> Vec<Object> {
    let Some(web) = &context.cluster.spec.web else {
        return Vec::new();
    };
    let of_route = web.route.iter().flat_map(|spec| route(context, spec, ca));
    let of_ingress = web.ingress.iter().map(|spec| ingress(context, spec));
    of_route.chain(of_ingress).collect()
}

fn route(context: &Context<'_>, route: &WebRoute, ca: Option<&str>) -> Vec<Object> {
    let (name, service) = (
        names::web(context.name),
        names::client_service(context.name),
    );
    let object = |kind, rest: Value| Object::new(kind, name.clone(), context.metadata(&name), rest);
    let rule = json!({
        "backendRefs": [{"name": service, "port": WEB_PORT}],
        // Streams have no end, and the nodes limit the time of all other calls.
        "timeouts": {"request": "0s"},
    });
    let spec =
        json!({"parentRefs": route.parent_refs, "hostnames": [route.hostname], "rules": [rule]});
    let mut all = vec![object(HTTP_ROUTE, json!({"spec": spec}))];
    let validation = match &context.cluster.spec.tls.serving_certificate {
        Some(_) => json!({"hostname": route.hostname, "wellKnownCACertificates": "System"}),
        None => {
            // A Gateway must not read the CA's Secret, which has its key.
            all.extend(ca.map(|ca| object(CONFIG_MAP, json!({"data": {"ca.crt": ca}}))));
            json!({
                "hostname": names::host(&service, context.namespace),
                "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": name}],
            })
        }
    };
    let target = json!({"group": "", "kind": "Service", "name": service, "sectionName": "web"});
    let spec = json!({"targetRefs": [target], "validation": validation});
    all.push(object(BACKEND_TLS_POLICY, json!({"spec": spec})));
    all
}

fn ingress(context: &Context<'_>, ingress: &WebIngress) -> Object {
    let name = names::web(context.name);
    let mut metadata = context.metadata(&name);
    let given = ingress.annotations.iter();
    let given = given.map(|(key, value)| (key.as_str(), value.as_str()));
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
