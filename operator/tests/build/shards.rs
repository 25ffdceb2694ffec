//! ImShards follow the cluster with few requests, and a preview names the causes of restarts.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_crds::shard::{ImShardStatus, ShardState};
use carillon_crds::{ImShard, quantity};
use carillon_operator::build::pod;
use carillon_operator::cluster::report::{self, Answers};
use carillon_operator::cluster::{MemberAddresses, ShardReport};
use carillon_operator::observe::Objects;
use carillon_operator::preview::{Preview, restart_causes};
use carillon_operator::shards::{Change, changes};
use carillon_operator_plan::{MemberName, Promotion, RoleChange, Volume};
use carillon_proto::admin as proto;
use serde_json::json;

use crate::example::{cluster, context};

fn reported(shards: u32, size_mib: u64) -> Vec<ShardReport> {
    let shard = |shard_id: u32| ShardReport {
        shard_id,
        size_bytes: size_mib << 20,
        status: ImShardStatus {
            state: ShardState::Healthy,
            slots: format!("{shard_id}-{shard_id}"),
            leader: "chat-0".to_owned(),
            leader_zone: String::new(),
            replicas: Vec::new(),
            summary: String::new(),
            size: quantity::rounded(size_mib << 20),
        },
    };
    (1..=shards).map(shard).collect()
}

/// Reconciles until nothing changes. Returns the number of requests of each reconciliation.
fn settle(stored: &mut Vec<ImShard>, reported: Option<&[ShardReport]>) -> Vec<usize> {
    let cluster = cluster(|_| ());
    let mut requests = Vec::new();
    loop {
        let next = changes(&context(&cluster), reported, &Vec::from_iter(stored.iter()));
        if next.is_empty() {
            return requests;
        }
        requests.push(next.len());
        assert!(requests.len() < 10, "the writes do not end: {next:?}");
        for change in next {
            let (name, body) = match change {
                Change::Write(object) => (object.name, Some(object.body)),
                Change::Delete { name, .. } => (name, None),
            };
            stored.retain(|shard| shard.metadata.name.as_ref() != Some(&name));
            stored.extend(body.map(|body| serde_json::from_value::<ImShard>(body).expect("valid")));
        }
    }
}

#[test]
fn shards_are_written_in_batches_and_only_when_they_change() {
    let stored = &mut Vec::new();
    assert_eq!(settle(stored, Some(&reported(40, 100))), [32, 8]);
    assert!(settle(stored, Some(&reported(40, 109))).is_empty());
    assert_eq!(settle(stored, Some(&reported(38, 100))), [2], "merged");
    assert_eq!(settle(stored, Some(&reported(38, 120))), [32, 6], "grown");
    stored.pop();
    stored[0].spec.cluster = "edited".to_owned();
    assert_eq!(settle(stored, Some(&reported(38, 120))), [2], "reverted");
    assert_eq!(settle(stored, None), [32, 6]);
    let states = stored.iter().filter_map(|shard| shard.status.as_ref());
    let unknown = states.filter(|status| status.state == ShardState::Unknown);
    assert_eq!(unknown.count(), 38);
}

#[test]
fn preview_names_only_the_fields_that_restart_members() {
    let old = json!(cluster(|_| ()).spec);
    let mut new = cluster(|_| ());
    (new.spec.nodes, new.spec.replication_factor, new.spec.shards) = (5, 5, Some(12));
    assert_eq!(restart_causes(&new, &old), None);
    (new.spec.web, new.spec.version) = (None, "0.3.1".to_owned());
    let mut causes = restart_causes(&new, &old).expect("members restart");
    causes.sort();
    assert_eq!(causes, ["spec.version", "spec.web"]);
}

#[test]
fn preview_names_a_failover_and_the_wait_of_a_scale_in() {
    let cluster = cluster(|object| {
        object["spec"]["role"] = json!("PrimaryByFailover");
        let since = "2027-01-15T08:00:00Z";
        let scaling = json!({"targetNodes": 5, "state": "Flapping", "since": since});
        object["status"] = json!({"scaling": scaling});
    });
    let claims = (0..5).map(|index| {
        let member = MemberName::new("chat", index);
        let claim = pod::claim(&context(&cluster), &member, Volume::Data, 10 << 30);
        Arc::new(serde_json::from_value(claim.body).expect("a claim"))
    });
    let objects = Objects {
        claims: claims.collect(),
        ..Objects::default()
    };
    let answers = Answers {
        cluster: proto::GetClusterResponse {
            cluster_version: 1,
            standby: Some(Default::default()),
            ..Default::default()
        },
        nodes: Vec::new(),
        shards: Vec::new(),
        settings: proto::ClusterSettings::default(),
        moves: 0,
        drains: BTreeMap::new(),
    };
    let addresses = MemberAddresses {
        cluster: "chat",
        namespace: "prod",
    };
    let report = report::parse(&addresses, &answers);
    let preview = Preview::of(&cluster, &objects, &report, 1_800_000_060).expect("possible");
    let failover = RoleChange::Promote(Promotion::Failover);
    assert_eq!(preview.role_change, Some(failover));
    assert!(
        preview.removed.len() == 2 && preview.scale_in_wait.is_some(),
        "{preview:?}"
    );
}
