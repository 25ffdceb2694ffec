//! The release that the nodes report. The spec cannot tell it: an image may have any release. Pure.
//!
//! The result becomes `currentVersion` and `currentImage` in the status. During a rollout that is
//! the oldest release, because the check of the next upgrade starts from it.

use carillon_operator_plan::{Member, Members};

use super::Facts;

/// Returns the oldest release of the members that are up, and its image.
pub(super) fn oldest(facts: &Facts<'_>, members: &Members<'_>) -> Option<(String, String)> {
    let report = facts.cluster?;
    let of_member = |member: &Member<'_>| {
        let node = member.node.filter(|node| node.up)?;
        // Otherwise the report may still be about the process of the previous Pod.
        let pod = member.pod.filter(|pod| pod.ready_since_s.is_some())?;
        let (version, _) = report.nodes.get(&node.id)?;
        let (_, image) = facts.kubernetes.specs.get(&pod.revision)?;
        (!version.is_empty()).then(|| (version.clone(), image.clone()))
    };
    let all = members.all.iter().filter_map(of_member);
    all.min_by_key(|(version, _)| order(version))
}

/// The numbers of a version, and whether it is not a pre-release.
/// So `0.3.2-rc.1` sorts before `0.3.2`, and that before `0.3.10`.
fn order(version: &str) -> (Vec<u64>, bool) {
    let numbers = version.split(['-', '+']).next().unwrap_or_default();
    let numbers = numbers.split('.').filter_map(|part| part.parse().ok());
    (numbers.collect(), !version.contains('-'))
}

#[cfg(test)]
mod tests {
    use super::order;

    #[test]
    fn releases_are_ordered_by_all_their_numbers() {
        let versions = ["0.3.2-rc.1", "0.3.2", "0.3.10", "0.10.0"];
        assert!(versions.is_sorted_by(|one, next| order(one) < order(next)));
    }
}
