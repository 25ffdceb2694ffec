//! The kinds of objects that the operator creates.
//!
//! The operator builds objects as JSON, and writes all of them through one untyped API. So it needs
//! no Rust types for optional APIs, such as the Gateway API. A [`Kind`] has what the URL of a
//! request needs.

use serde_json::{Value, json};

/// A kind of object that the operator creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
}

const fn core(kind: &'static str, plural: &'static str) -> Kind {
    Kind {
        group: "",
        version: "v1",
        kind,
        plural,
    }
}

pub const SERVICE: Kind = core("Service", "services");
pub const CONFIG_MAP: Kind = core("ConfigMap", "configmaps");
pub const SECRET: Kind = core("Secret", "secrets");
pub const SERVICE_ACCOUNT: Kind = core("ServiceAccount", "serviceaccounts");
pub const POD: Kind = core("Pod", "pods");
pub const CLAIM: Kind = core("PersistentVolumeClaim", "persistentvolumeclaims");
pub const DISRUPTION_BUDGET: Kind = Kind {
    group: "policy",
    version: "v1",
    kind: "PodDisruptionBudget",
    plural: "poddisruptionbudgets",
};
pub const NETWORK_POLICY: Kind = Kind {
    group: "networking.k8s.io",
    version: "v1",
    kind: "NetworkPolicy",
    plural: "networkpolicies",
};
pub const INGRESS: Kind = Kind {
    kind: "Ingress",
    plural: "ingresses",
    ..NETWORK_POLICY
};
pub const HTTP_ROUTE: Kind = Kind {
    group: "gateway.networking.k8s.io",
    version: "v1",
    kind: "HTTPRoute",
    plural: "httproutes",
};
pub const GRPC_ROUTE: Kind = Kind {
    kind: "GRPCRoute",
    plural: "grpcroutes",
    ..HTTP_ROUTE
};
pub const BACKEND_TLS_POLICY: Kind = Kind {
    kind: "BackendTLSPolicy",
    plural: "backendtlspolicies",
    ..HTTP_ROUTE
};
pub const POD_MONITOR: Kind = Kind {
    group: "monitoring.coreos.com",
    version: "v1",
    kind: "PodMonitor",
    plural: "podmonitors",
};

pub const BACKUP: Kind = Kind {
    group: "carillon.dev",
    version: "v1alpha1",
    kind: "ImBackup",
    plural: "imbackups",
};
pub const BACKUP_SCHEDULE: Kind = Kind {
    kind: "ImBackupSchedule",
    plural: "imbackupschedules",
    ..BACKUP
};

pub const SHARD: Kind = Kind {
    kind: "ImShard",
    plural: "imshards",
    ..BACKUP
};

/// Kinds whose API may not be installed.
pub const OPTIONAL: [Kind; 4] = [POD_MONITOR, HTTP_ROUTE, GRPC_ROUTE, BACKEND_TLS_POLICY];

/// The kinds that the operator watches for external changes. It leaves out the [`OPTIONAL`] ones.
/// It also leaves out Pods, claims and Carillon's own resources, which have their own watches.
pub const WATCHED: [Kind; 7] = [
    SERVICE,
    CONFIG_MAP,
    SECRET,
    SERVICE_ACCOUNT,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    INGRESS,
];

/// An object to apply.
#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    pub kind: Kind,
    pub name: String,
    pub body: Value,
}

impl Object {
    /// Builds an object. `rest` has its other top-level fields, such as `spec` or `data`.
    pub fn new(kind: Kind, name: String, metadata: Value, rest: Value) -> Object {
        let api_version = match kind.group {
            "" => kind.version.to_owned(),
            group => format!("{group}/{}", kind.version),
        };
        let mut body = json!({"apiVersion": api_version, "kind": kind.kind, "metadata": metadata});
        if let (Value::Object(body), Value::Object(rest)) = (&mut body, rest) {
            body.extend(rest);
        }
        Object { kind, name, body }
    }
}
