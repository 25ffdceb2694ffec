//! `carillon kubernetes status`: the state of a cluster, its current operation, its members, its
//! problems with their runbooks, conditions and the last events.
//!
//! The command reads the resource and its events. A pure function decides what to show.
//!
//! The operator writes all of it into the status, so the command also works while the nodes are
//! down. A *member* is a Pod with its volumes. *Ready* means that the cluster matches its spec, and
//! *Available* that it serves clients. Either can hold without the other.

use std::time::{SystemTime, UNIX_EPOCH};

use carillon_crds::ImCluster;
use carillon_crds::cluster::status::HIBERNATED;
use carillon_crds::cluster::{
    Condition, ImClusterStatus, MemberState, MemberStatus, ProblemSeverity, RoleStatus,
};
use k8s_openapi::api::events::v1::Event;
use serde_json::json;

use super::connect::{Connection, json as as_json, last_occurred_us};
use super::wait::is_ready;
use carillon_cli::arguments::Output;
use carillon_cli::format::{duration, printable};
use carillon_cli::output::{self, Paint};

/// Maximum number of events to show.
const EVENTS_SHOWN: usize = 8;
/// Certificates that expire sooner than this are highlighted, in seconds.
const EXPIRES_SOON_S: i64 = 7 * 86_400;

/// Conditions, with the status that indicates a problem.
const OF_CONCERN: [(&str, &str); 11] = [
    ("Ready", "False"),
    ("Ready", "Unknown"),
    ("Available", "False"),
    ("Degraded", "True"),
    ("ShardsHealthy", "False"),
    ("Spread", "False"),
    ("UpdatePending", "True"),
    ("UpgradeBlocked", "True"),
    ("StorageResizing", "True"),
    ("CertificatesValid", "False"),
    ("Paused", "True"),
];

/// Shows a cluster.
pub(super) async fn show(
    connection: &Connection,
    name: &str,
    output: Output,
) -> anyhow::Result<()> {
    let cluster = connection.cluster(name).await?;
    let events = connection.events(name).await?;
    match output {
        Output::Json => {
            let events: Vec<_> = events.iter().map(event_json).collect();
            output::json(&json!({"cluster": as_json(&cluster)?, "events": events}))?;
        }
        Output::Table => {
            let paint = Paint::for_stdout();
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            let now_s = now.map_or(0, |now| now.as_secs() as i64);
            for line in head(&cluster, &connection.namespace, now_s, paint) {
                output::line(&line)?;
            }
            if let Some(status) = &cluster.status
                && !status.members.is_empty()
            {
                output::line("")?;
                output::show(&members(&status.members))?;
            }
            for line in foot(&cluster, &events, now_s, paint) {
                output::line(&line)?;
            }
        }
    }
    Ok(())
}

fn event_json(event: &Event) -> serde_json::Value {
    json!({
        "at_ms": last_occurred_us(event) / 1_000,
        "type": event.type_,
        "reason": event.reason,
        "note": event.note,
        "member": event.related.as_ref().and_then(|related| related.name.clone()),
    })
}

/// Returns the state and the current operation.
fn head(cluster: &ImCluster, namespace: &str, now_s: i64, paint: Paint) -> Vec<String> {
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let Some(status) = &cluster.status else {
        let health = paint.warn("the operator has not observed it yet");
        return vec![format!("{} in {namespace}: {health}", paint.bold(name))];
    };

    let mut lines = vec![format!(
        "{} in {namespace}: {}",
        paint.bold(name),
        health(cluster, status, paint)
    )];
    let facts = facts(cluster, status, now_s, paint);
    lines.push(format!("  {}", facts.join("   ")));

    if let Some(upgrade) = status.upgrade.as_ref().filter(|one| !one.finalized) {
        lines.push(format!("  upgrade: {}", printable(&upgrade.message)));
    }
    if let Some(operation) = &status.operation {
        let mut now = format!("  now: {}", operation.summary);
        if let Some(percent) = operation.percent {
            now.push_str(&format!(" ({percent} %)"));
        }
        lines.push(paint.bold(&now));
        if let Some(why) = &operation.blocked_reason {
            lines.push(format!("  {}", paint.warn(&format!("blocked: {why}"))));
        }
    }
    lines
}

/// Returns the short facts below the first line, such as `nodes 3/3`.
fn facts(cluster: &ImCluster, status: &ImClusterStatus, now_s: i64, paint: Paint) -> Vec<String> {
    let release = status.current_version.as_deref().unwrap_or("none yet");
    let mut facts = vec![
        format!("release {release}"),
        format!("nodes {}/{}", status.ready_nodes, cluster.spec.nodes),
    ];
    // A Ready cluster has no upgrade in progress, but `spec.image` may have another release than
    // `spec.version` says.
    let (label, other) = if is_ready(cluster) {
        ("spec.version is", Some(&cluster.spec.version))
    } else {
        ("changing to", status.target_version.as_ref())
    };
    if let Some(other) = other.filter(|other| *other != release) {
        facts.push(format!("{label} {other}"));
    }

    if let Some(shards) = &status.shards {
        facts.push(format!("shards {} with a leader", shards.summary));
        for (count, what) in [
            (shards.under_replicated, "under-replicated"),
            (shards.moving, "replicas being moved"),
        ] {
            if count > 0 {
                facts.push(format!("{count} {what}"));
            }
        }
    }

    if let Some(role) = status.role.filter(|role| *role != RoleStatus::Primary) {
        facts.push(format!("{role:?}").to_lowercase());
    }
    if let Some(lag_s) = status
        .standby
        .as_ref()
        .and_then(|standby| standby.lag_seconds)
    {
        facts.push(format!("lag {}", duration(lag_s.unsigned_abs())));
    }
    if let Some(work) = &status.remaining_work {
        facts.push(format!(
            "remaining: {} splits, {} merges, {} moves, {} leader changes, {}, about {} min",
            work.splits, work.merges, work.moves, work.leader_changes, work.size, work.minutes
        ));
    }

    if let Some(address) = &status.client_address {
        facts.push(format!("clients {address}"));
    }
    if let Some(url) = &status.console_url {
        facts.push(format!("console {url}"));
    }

    let backups = status.backups.as_ref();
    if let Some(last) = backups.and_then(|backups| backups.last_success_time.as_ref()) {
        let age_s = u64::try_from(now_s - last.0.as_second()).unwrap_or_default();
        facts.push(format!("last backup {} ago", duration(age_s)));
    }
    // The time below is only that of the operator's own certificates. It must not hide a fault of another.
    let mut conditions = status.conditions.iter();
    if let Some(fault) =
        conditions.find(|one| one.type_ == "CertificatesValid" && one.status == "False")
    {
        facts.push(paint.bad(&format!("certificates: {}", fault.reason)));
    } else if let Some(certificates) = &status.certificates {
        let left_s = certificates.next_not_after.0.as_second() - now_s;
        let ends = match u64::try_from(left_s) {
            Ok(left_s) => format!("certificates expire in {}", duration(left_s)),
            Err(_) => "certificates have expired".to_owned(),
        };
        facts.push(if left_s < EXPIRES_SOON_S {
            paint.bad(&ends)
        } else {
            ends
        });
    }
    facts
}

/// Returns the verdict of the first line, such as `matches its spec`.
fn health(cluster: &ImCluster, status: &ImClusterStatus, paint: Paint) -> String {
    let of = |kind: &str| {
        status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind)
    };
    // `is_ready` holds only for the current spec, so the check of the generation can come later.
    if is_ready(cluster) && cluster.spec.hibernated {
        return paint.good("hibernated; `kubectl carillon wake` starts it");
    }
    if is_ready(cluster) {
        // A cluster that accepts no writes is never Available. For these three roles that is
        // intended, and no outage.
        let outage = of("Available").filter(|condition| {
            condition.status != "True"
                && !["Standby", "Demoted", "Replaced"].contains(&condition.reason.as_str())
        });
        return match (
            outage,
            of("Degraded").filter(|condition| condition.status == "True"),
        ) {
            (Some(one), _) => paint.bad(&format!(
                "matches its spec, but is unavailable: {}",
                one.reason
            )),
            (None, Some(one)) => paint.warn(&format!(
                "matches its spec, but is degraded: {}",
                one.reason
            )),
            (None, None) => paint.good("matches its spec"),
        };
    }

    if status.observed_generation != cluster.metadata.generation {
        return paint.warn("the operator has not observed the last change yet");
    }
    let reason = of("Ready").map_or("not ready", |ready| ready.reason.as_str());
    match of("Available") {
        Some(available) if available.status == "True" => paint.warn(&format!(
            "available, but does not match its spec yet: {reason}"
        )),
        Some(available) if available.status == "Unknown" => {
            paint.warn("unknown: the operator has no report of the cluster, which may still serve")
        }
        _ => paint.bad(&format!("unavailable: {reason}")),
    }
}

fn members(members: &[MemberStatus]) -> comfy_table::Table {
    let columns = [
        "member", "node", "zone", "state", "release", "volume", "message",
    ];
    let mut table = output::table(&columns);
    for member in members {
        let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
        let mut what = member.message.as_deref().map(printable).unwrap_or_default();
        if what.is_empty() && !member.updated && member.state != MemberState::Hibernated {
            what = "update pending".to_owned();
        }
        if let Some(exit) = &member.last_exit {
            let restarts = format!("restarts: {}, last: {}", member.restarts, printable(exit));
            what = if what.is_empty() {
                restarts
            } else {
                format!("{what}; {restarts}")
            };
        }
        table.add_row([
            member.name.clone(),
            member
                .node_id
                .map_or_else(|| "-".to_owned(), |id| id.to_string()),
            text(&member.zone),
            state(member.state).to_owned(),
            text(&member.version),
            text(&member.volume),
            what,
        ]);
    }
    table
}

fn state(state: MemberState) -> &'static str {
    match state {
        MemberState::Ready => "ready",
        MemberState::Starting => "starting",
        MemberState::Draining => "draining",
        MemberState::Decommissioning => "decommissioning",
        MemberState::Lost => "lost",
        MemberState::Hibernated => "hibernated",
    }
}

/// Returns the problems that the nodes report, each with what to do and its runbook.
fn problems(status: &ImClusterStatus, now_s: i64, paint: Paint) -> Vec<String> {
    // The time is unset without problems. While the same problems last, the operator keeps their
    // texts for a while, so the heading shows their age.
    let Some(time) = &status.problems_time else {
        return Vec::new();
    };
    let age = duration(u64::try_from(now_s - time.0.as_second()).unwrap_or_default());
    let mut lines = vec![String::new(), format!("problems, as described {age} ago:")];
    for problem in &status.problems {
        let kind = printable(&problem.kind);
        let kind = match problem.severity {
            ProblemSeverity::Info => kind,
            ProblemSeverity::Warning => paint.warn(&kind),
            ProblemSeverity::Critical => paint.bad(&kind),
        };
        lines.extend([
            format!("  {kind}: {}", printable(&problem.message)),
            format!("    do:  {}", printable(&problem.action)),
            format!("    see: {}", printable(&problem.runbook)),
        ]);
    }
    lines
}

/// Returns the problems, conditions of concern, and the last events.
fn foot(cluster: &ImCluster, events: &[Event], now_s: i64, paint: Paint) -> Vec<String> {
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    // A hibernated cluster is unavailable on purpose, so conditions with that reason are hidden.
    let concern = |condition: &&Condition| {
        let is =
            |(kind, status): &(&str, &str)| condition.type_ == *kind && condition.status == *status;
        OF_CONCERN.iter().any(is) && condition.reason != HIBERNATED
    };
    let status = cluster.status.as_ref();
    let mut lines = status.map_or_else(Vec::new, |status| problems(status, now_s, paint));
    for (number, one) in conditions.filter(concern).enumerate() {
        if number == 0 {
            lines.push(String::new());
        }
        let what = format!("{}={} {}", one.type_, one.status, one.reason);
        lines.push(format!(
            "{}: {}",
            paint.warn(&what),
            printable(&one.message)
        ));
    }

    // The events come oldest first.
    let last = events.len().saturating_sub(EVENTS_SHOWN);
    for (number, event) in events[last..].iter().enumerate() {
        if number == 0 {
            lines.push(String::new());
        }
        let ago = u64::try_from(now_s - last_occurred_us(event) / 1_000_000).unwrap_or(0);
        let about = event
            .related
            .as_ref()
            .and_then(|related| related.name.clone());
        let about = about.map(|name| format!("{name}: ")).unwrap_or_default();
        let reason = event.reason.as_deref().unwrap_or_default();
        let reason = match event.type_.as_deref() {
            Some("Warning") => paint.bad(reason),
            _ => reason.to_owned(),
        };
        let note = printable(event.note.as_deref().unwrap_or_default());
        let ago = paint.dim(&format!("{} ago", duration(ago)));
        lines.push(format!("{ago}  {reason}  {about}{note}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    const NOW_S: i64 = 1_800_000_000;

    fn cluster(status: Value) -> ImCluster {
        let object = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat", "generation": 2},
            "spec": {"version": "0.4.0", "storage": {"size": "10Gi"}},
            "status": status,
        });
        serde_json::from_value(object).expect("an ImCluster")
    }

    fn condition(kind: &str, status: &str, generation: i64) -> Value {
        json!({
            "type": kind, "status": status, "reason": "Draining", "message": "chat-1 is draining",
            "observedGeneration": generation, "lastTransitionTime": "2026-11-01T00:00:00Z",
        })
    }

    #[test]
    fn healthy_cluster_status_has_two_lines() {
        let cluster = cluster(json!({
            "observedGeneration": 2, "readyNodes": 3, "currentVersion": "0.4.0",
            "targetVersion": "0.4.0", "clientAddress": "chat-client.team.svc:7400",
            "shards": {"total": 16, "healthy": 16, "underReplicated": 0, "leaderless": 0,
                       "moving": 0, "summary": "16/16"},
            "certificates": {"caNotAfter": "2036-01-01T00:00:00Z",
                             "nextNotAfter": "2027-03-01T00:00:00Z"},
            "conditions": [condition("Ready", "True", 2), condition("Available", "True", 2)],
        }));
        let lines = head(&cluster, "team", NOW_S, Paint::off());
        assert_eq!(
            lines,
            [
                "chat in team: matches its spec",
                "  release 0.4.0   nodes 3/3   shards 16/16 with a leader   clients chat-client.team.svc:7400   \
             certificates expire in 44d 16h",
            ]
        );
        assert!(foot(&cluster, &[], NOW_S, Paint::off()).is_empty());
    }

    #[test]
    fn operation_shows_its_blocker() {
        let cluster = cluster(json!({
            "observedGeneration": 2, "readyNodes": 2, "currentVersion": "0.3.0",
            "targetVersion": "0.4.0",
            "operation": {"type": "RollingUpdate", "member": "chat-1", "step": "draining",
                          "percent": 40, "blockedReason": "shard 3 is catching up",
                          "summary": "RollingUpdate chat-1: draining"},
            "conditions": [condition("Ready", "False", 2), condition("Available", "True", 2)],
        }));
        let lines = head(&cluster, "team", NOW_S, Paint::off());
        assert_eq!(
            lines,
            [
                "chat in team: available, but does not match its spec yet: Draining",
                "  release 0.3.0   nodes 2/3   changing to 0.4.0",
                "  now: RollingUpdate chat-1: draining (40 %)",
                "  blocked: shard 3 is catching up",
            ]
        );
        let lines = foot(&cluster, &[], NOW_S, Paint::off());
        assert_eq!(lines, ["", "Ready=False Draining: chat-1 is draining"]);
    }

    #[test]
    fn ready_cluster_shows_its_problems_with_their_runbooks() {
        let mut degraded = condition("Degraded", "True", 2);
        degraded["reason"] = json!("DiskStalled");
        let cluster = cluster(json!({
            "observedGeneration": 2,
            "problemsTime": "2027-01-15T07:59:00Z",
            "problems": [{"kind": "DiskStalled", "severity": "Critical", "message": "a disk hangs",
                          "action": "check it", "runbook": "docs/operate/runbooks/CarillonDiskStalled.md"}],
            "conditions": [condition("Ready", "True", 2), degraded],
        }));
        assert_eq!(
            head(&cluster, "team", NOW_S, Paint::off())[0],
            "chat in team: matches its spec, but is degraded: DiskStalled"
        );
        assert_eq!(
            foot(&cluster, &[], NOW_S, Paint::off())[1..5],
            [
                "problems, as described 1m 0s ago:",
                "  DiskStalled: a disk hangs",
                "    do:  check it",
                "    see: docs/operate/runbooks/CarillonDiskStalled.md",
            ]
        );
    }

    #[test]
    fn unobserved_change_is_not_ready() {
        let cluster = cluster(json!({
            "observedGeneration": 1, "conditions": [condition("Ready", "True", 1)],
        }));
        let lines = head(&cluster, "team", NOW_S, Paint::off());
        assert_eq!(
            lines[0],
            "chat in team: the operator has not observed the last change yet"
        );
    }

    #[test]
    fn last_events_are_shown_with_their_age() {
        let event = |reason: &str, at: &str| -> Event {
            serde_json::from_value(json!({
                "apiVersion": "events.k8s.io/v1", "kind": "Event",
                "metadata": {"name": reason}, "reason": reason, "type": "Normal",
                "note": "is drained", "related": {"kind": "Pod", "name": "chat-1"},
                "eventTime": at,
            }))
            .expect("an Event")
        };
        let cluster = cluster(json!({}));
        let events = [event("Draining", "2027-01-15T07:59:00.000000Z")];
        let lines = foot(&cluster, &events, NOW_S, Paint::off());
        assert_eq!(lines, ["", "1m 0s ago  Draining  chat-1: is drained"]);
    }
}
