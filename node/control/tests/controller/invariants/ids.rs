//! Replica ids are unique, and are not reused after the replica is deleted.

use std::collections::BTreeSet;

use carillon_types::ReplicaId;

use crate::controller::world::World;

#[derive(Default)]
pub struct Ids {
    deleted: BTreeSet<ReplicaId>,
}

impl Ids {
    pub fn created(&mut self, replica: ReplicaId) {
        assert!(
            !self.deleted.contains(&replica),
            "the id of the deleted replica {replica} is reused"
        );
    }

    pub fn is_deleted(&self, replica: ReplicaId) -> bool {
        self.deleted.contains(&replica)
    }

    pub fn deleted(&mut self, replica: ReplicaId) {
        self.deleted.insert(replica);
    }
}

pub fn check(world: &World) {
    let mut observed = BTreeSet::new();
    for host in &world.hosts {
        for (_, replica) in &host.replicas {
            assert!(
                observed.insert(*replica),
                "replica {replica} is on two hosts"
            );
            assert!(*replica < world.state.next_replica_id);
        }
    }
}
