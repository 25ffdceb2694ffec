//! A model of clusters with copies of the same disks, and one store. Their leaders stop and go on at
//! any step, also former leaders.

use std::collections::{BTreeMap, BTreeSet};

use carillon_control::map::{
    FoundCheckpoint, Marker, Ownership, OwnershipChange, UpdateOwnership, Verdict,
};
use carillon_types::ids::TimestampMs;
use proptest::prelude::*;

/// The leaders of each cluster that may believe that they lead.
const LEADERS: usize = 2;

struct Checkpoint {
    found: FoundCheckpoint,
    /// Empty after a gap.
    previous_hash: String,
    /// The changes that its cluster had made.
    history: Vec<u64>,
}

/// The next step of a leader's archiver.
#[derive(Default)]
enum Archiver {
    #[default]
    ReadState,
    ReadStore(Ownership),
    /// With the fork, the reserved number and the last checkpoint that it knows.
    Reserve(Option<u64>, u64, FoundCheckpoint),
    Write(Option<u64>, Checkpoint),
}

#[derive(Default)]
struct Cluster {
    ownership: Ownership,
    history: Vec<u64>,
    archivers: [Archiver; LEADERS],
    /// The state with which each leader exchanges markers next.
    rounds: [Option<Ownership>; LEADERS],
}

#[derive(Default)]
struct World {
    clusters: Vec<Cluster>,
    markers: BTreeSet<Marker>,
    chains: BTreeMap<Option<u64>, Vec<Checkpoint>>,
    random: u64,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Archive,
    Mark,
    Restart,
    Copy,
    Take,
}

impl World {
    fn random(&mut self) -> u64 {
        self.random += 1;
        self.random
    }

    fn update(&mut self, cluster: usize, change: OwnershipChange) -> bool {
        let (token, at) = (self.random(), TimestampMs(1));
        let ownership = &mut self.clusters[cluster].ownership;
        let before = ownership.clone();
        ownership.apply(UpdateOwnership { change, token, at });
        *ownership != before
    }

    fn run(&mut self, cluster: usize, leader: usize, step: Step) {
        let cluster = cluster % self.clusters.len();
        match step {
            Step::Archive => {
                let archiver = std::mem::take(&mut self.clusters[cluster].archivers[leader]);
                self.clusters[cluster].archivers[leader] = self.archive(cluster, archiver);
            }
            Step::Mark => self.mark(cluster, leader),
            Step::Restart => {
                let cluster = &mut self.clusters[cluster];
                (cluster.archivers[leader], cluster.rounds[leader]) = Default::default();
            }
            Step::Copy if self.clusters.len() < 3 => self.clusters.push(Cluster {
                ownership: self.clusters[cluster].ownership.clone(),
                history: self.clusters[cluster].history.clone(),
                ..Cluster::default()
            }),
            Step::Copy => {}
            Step::Take => {
                let deletes_from = TimestampMs(1);
                self.update(cluster, OwnershipChange::TakeStores { deletes_from });
            }
        }
    }

    fn mark(&mut self, cluster: usize, leader: usize) {
        let Some(known) = self.clusters[cluster].rounds[leader].take() else {
            self.update(cluster, OwnershipChange::AddMarker);
            let cluster = &mut self.clusters[cluster];
            cluster.rounds[leader] = Some(cluster.ownership.clone());
            return;
        };
        self.markers.extend(known.current_marker());
        if let Some(marker) = known.sign_of_copy(&Vec::from_iter(self.markers.clone())) {
            let report = OwnershipChange::ReportMarker {
                store: String::new(),
                marker,
                may_fork: false,
            };
            self.update(cluster, report);
        }
    }

    fn archive(&mut self, cluster: usize, archiver: Archiver) -> Archiver {
        match archiver {
            Archiver::ReadState => Archiver::ReadStore(self.clusters[cluster].ownership.clone()),
            Archiver::ReadStore(known) => self.read_last(cluster, &known),
            Archiver::Reserve(fork, replaces, last) => {
                let change = self.random();
                let own = &mut self.clusters[cluster];
                own.history.push(change);
                let next = Checkpoint {
                    found: FoundCheckpoint {
                        number: last.number + 1,
                        hash: change.to_string(),
                        generation: own.ownership.generation,
                    },
                    previous_hash: last.hash,
                    history: own.history.clone(),
                };
                let reserve = OwnershipChange::ReserveCheckpoint {
                    fork,
                    replaces,
                    number: next.found.number,
                    previous_hash: next.previous_hash.clone(),
                    hash: next.found.hash.clone(),
                };
                if self.update(cluster, reserve) {
                    Archiver::Write(fork, next)
                } else {
                    Archiver::ReadState
                }
            }
            Archiver::Write(fork, next) => {
                let (chain, found) = (self.chains.entry(fork).or_default(), next.found.clone());
                if found.number != chain.len() as u64 + 1 {
                    return Archiver::ReadState;
                }
                chain.push(next);
                Archiver::Reserve(fork, found.number, found)
            }
        }
    }

    fn read_last(&mut self, cluster: usize, known: &Ownership) -> Archiver {
        let none = FoundCheckpoint {
            number: 0,
            hash: String::new(),
            generation: 0,
        };
        let last = self.chains.entry(known.fork).or_default().last();
        let mut checkpoint = last.map_or(none, |last| last.found.clone());
        match known.judge_checkpoint(&checkpoint) {
            Verdict::Own => {}
            Verdict::Old => checkpoint.hash.clear(),
            _ => {
                let fork = known.fork;
                self.update(
                    cluster,
                    OwnershipChange::ReportCheckpoint { fork, checkpoint },
                );
                return Archiver::ReadState;
            }
        }
        Archiver::Reserve(known.fork, known.reserved.number, checkpoint)
    }

    /// Lets each cluster run some rounds of markers without a fault. Returns those that may delete.
    fn settle(&mut self) -> Vec<usize> {
        let clusters = 0..self.clusters.len();
        for _ in 0..4 {
            for cluster in clusters.clone() {
                self.run(cluster, 0, Step::Restart);
                self.mark(cluster, 0);
                self.mark(cluster, 0);
            }
        }
        let markers = Vec::from_iter(self.markers.clone());
        let may_delete = |cluster: &usize| {
            let ownership = &self.clusters[*cluster].ownership;
            ownership.check_deletion(&markers, TimestampMs(1)).is_ok()
        };
        clusters.filter(may_delete).collect()
    }
}

fn world_after(steps: Vec<(usize, usize, Step)>) -> World {
    let mut world = World::default();
    world.clusters.push(Cluster::default());
    for (cluster, leader, step) in steps {
        world.run(cluster, leader, step);
    }
    world
}

fn steps(rare: &'static [Step]) -> impl Strategy<Value = Vec<(usize, usize, Step)>> {
    let step = prop_oneof![
        12 => Just(Step::Archive),
        4 => Just(Step::Mark),
        1 => Just(Step::Restart),
        1 => prop::sample::select(rare),
    ];
    prop::collection::vec((0..6_usize, 0..LEADERS, step), 0..300)
}

#[test]
fn cluster_that_returns_to_the_former_store_of_its_archive_continues_there() {
    let archive = |world: &mut World| {
        world.run(0, 0, Step::Restart);
        (0..10).for_each(|_| world.run(0, 0, Step::Archive));
    };
    let mut world = world_after(Vec::new());
    archive(&mut world);
    archive(&mut world);
    let mut other_store = BTreeMap::new();
    for _ in 0..4 {
        std::mem::swap(&mut world.chains, &mut other_store);
        archive(&mut world);
    }
    assert_eq!(world.settle(), [0]);
}

#[test]
fn copy_that_has_taken_stores_of_its_own_contests_those_of_the_original() {
    let work = |world: &mut World, cluster, steps| {
        world.run(cluster, 0, Step::Restart);
        for _ in 0..steps {
            world.run(cluster, 0, Step::Archive);
            world.run(cluster, 0, Step::Mark);
        }
    };
    let mut world = world_after(vec![(0, 0, Step::Copy)]);
    work(&mut world, 0, 10);

    let markers = world.markers.clone();
    let chains = std::mem::take(&mut world.chains);
    work(&mut world, 1, 4);
    world.run(1, 0, Step::Take);
    work(&mut world, 1, 30);
    assert_eq!(world.clusters[1].ownership.contest, None);

    (world.markers, world.chains) = (markers, chains);
    let original = world.chains[&None].len();
    work(&mut world, 1, 10);
    assert_eq!(world.chains[&None].len(), original);
    assert!(world.settle().is_empty());
    assert_eq!(world.clusters[0].ownership.fork, None);
}

proptest! {
    #[test]
    fn cluster_without_a_copy_is_never_contested(steps in steps(&[Step::Take])) {
        let mut world = world_after(steps);
        prop_assert_eq!(world.settle(), [0]);
        prop_assert_eq!(world.clusters[0].ownership.generation, 0);
        prop_assert_eq!(world.chains.keys().flatten().count(), 0);
    }

    #[test]
    fn no_copy_deletes_until_an_operator_chooses_it(
        steps in steps(&[Step::Copy]),
        chosen in 0..2_usize,
    ) {
        let mut world = world_after(steps);
        world.run(0, 0, Step::Copy);
        prop_assert!(world.settle().is_empty());
        world.run(chosen, 0, Step::Take);
        prop_assert_eq!(world.settle(), [chosen]);
        // The first cluster contests a second choice once.
        for may_delete in [vec![], vec![1 - chosen]] {
            world.run(1 - chosen, 0, Step::Take);
            prop_assert_eq!(world.settle(), may_delete);
        }
    }

    #[test]
    fn archives_never_mix(steps in steps(&[Step::Copy, Step::Take])) {
        let mut world = world_after(steps);
        for chain in world.chains.values() {
            for (last, next) in chain.iter().zip(chain.iter().skip(1)) {
                let continues = next.previous_hash == last.found.hash;
                prop_assert!(!continues || next.history.starts_with(&last.history));
            }
        }
        prop_assert!(world.settle().len() <= 1);
    }
}
