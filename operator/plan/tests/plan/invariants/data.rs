//! A volume is deleted only if the cluster has no data on it, and enough other members remain.

use carillon_operator_plan::{MemberName, Uid};

use crate::world::World;

/// The same for a second volume.
pub fn check_warm(world: &World, member: &MemberName, uid: &Uid) {
    let claim = world.claims.get(member);
    let of_it = claim.filter(|claim| claim.warm_data.as_ref() == Some(uid));
    if let Some(id) = of_it.and_then(|claim| claim.data) {
        assert_eq!(
            world.cluster.replicas(id),
            0,
            "the second volume of {member} is deleted with replicas on it\n{}",
            world.told()
        );
    }
}

pub fn check(world: &World, member: &MemberName, uid: &Uid) {
    let Some(claim) = world.claims.get(member).filter(|claim| &claim.uid == uid) else {
        return;
    };
    if let Some(id) = claim.data {
        assert_eq!(
            world.cluster.replicas(id),
            0,
            "the volume of {member} is deleted with replicas on it\n{}",
            world.told()
        );
    }
}
