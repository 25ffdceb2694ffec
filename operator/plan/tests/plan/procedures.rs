//! Random pairs of documented procedures on a primary and its standby, also interrupted and mistaken
//! ones, with faults meanwhile. [`crate::sites`] has the invariants.
//!
//! A change of the spec may overlap with anything. One repair follows the last action of another.

use std::collections::VecDeque;

use carillon_operator_plan::volume_sets::VolumeSet;
use carillon_operator_plan::{BlockerKind, ClusterRole, Role};

use crate::faults;
use crate::sites::{Restore, Set, Sites};

/// Maximum number of ticks for a pair of procedures, and for the convergence after it.
const TICKS_MAX: u64 = 5_000;
/// Number of ticks for which both sites must be Ready.
const QUIET_TICKS: u64 = 12;
/// Number of ticks with faults after the beginning of a procedure.
const TROUBLED_TICKS: u64 = 100;
/// Probability that a person tries the next action in a tick, in percent.
const ACTION_PERCENT: u32 = 8;
/// The procedures from this number on are repairs.
const FIRST_REPAIR: u64 = 6;
const PROCEDURES: u64 = 16;

/// What a person gets wrong in the manifest for retained volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    Restore,
    NoCold,
    Standby,
}

/// One action of a person. A number is the index of a site.
#[derive(Debug, Clone, Copy)]
enum Action {
    Scale(usize, u32),
    Release(usize, &'static str),
    ReplaceMember(usize),
    Hibernate(usize, bool),
    AwaitRoles,
    PrimaryRole(Role),
    StandbyRole(Role),
    StopPrimary,
    StartPrimary,
    /// Waits for the end of a change of roles, and makes a replaced cluster the standby.
    FinishRoles,
    RestoreInPlace,
    WithdrawRestore,
    /// Fails over to the standby of the old cluster, after the restored one has accepted writes.
    MistakenFailover,
    /// Waits for the end of a restore, and gives a restored cluster its standby.
    FinishRestore,
    Delete,
    Apply(Option<Mistake>),
    /// Waits until the status shows the mistake.
    Correct(Mistake),
    LoseVolumes,
    Recover,
}

fn procedure(number: u64, site: usize, nodes: u32) -> Vec<Action> {
    use Action::*;
    let mistaken = |mistake| vec![Delete, Apply(Some(mistake)), Correct(mistake)];
    let switchover = [
        AwaitRoles,
        StandbyRole(Role::Primary),
        PrimaryRole(Role::Standby),
    ];
    let cancel = [PrimaryRole(Role::Primary), StandbyRole(Role::Standby)];
    match number {
        0 => vec![Scale(site, nodes), Scale(site, 3)],
        1 => vec![Scale(site, nodes), Release(site, "good-next")],
        2 => vec![Release(site, "good-other"), Release(site, "good")],
        3 => vec![Release(site, "bad"), Release(site, "good")],
        4 => vec![ReplaceMember(site)],
        5 => vec![Hibernate(site, true), Hibernate(site, false)],
        6 => [&switchover[..], &[FinishRoles][..]].concat(),
        7 => [&switchover[..], &cancel[..], &[FinishRoles][..]].concat(),
        8 => vec![
            AwaitRoles,
            StopPrimary,
            StandbyRole(Role::PrimaryByFailover),
            StartPrimary,
            FinishRoles,
        ],
        9 => vec![RestoreInPlace, MistakenFailover, FinishRestore],
        10 => vec![RestoreInPlace, WithdrawRestore, FinishRestore],
        11 => vec![Delete, Apply(None)],
        12 => mistaken(Mistake::Restore),
        13 => mistaken(Mistake::NoCold),
        14 => mistaken(Mistake::Standby),
        _ => vec![LoseVolumes, Recover],
    }
}

struct Person {
    sites: Sites,
    /// The site of the primary, and the ID of its cluster.
    primary: usize,
    id: String,
}

impl Person {
    fn new(seed: u64) -> Person {
        let mut sites = Sites::new(seed);
        while !sites.all[0].is_ready() {
            assert!(sites.now_s < TICKS_MAX, "{}", sites.told());
            sites.tick();
        }
        let mut person = Person {
            sites,
            primary: 0,
            id: String::new(),
        };
        person.create_standby();
        person.converge();
        person
    }

    /// Deletes the other site with its volumes, and creates it as the standby of the primary.
    fn create_standby(&mut self) {
        let source = self.sites.all[self.primary].serving();
        self.id = source.expect("the primary exists").id.clone();
        let site = &mut self.sites.all[1 - self.primary];
        site.delete();
        site.sets.clear();
        site.restore = Some(Restore {
            from: self.id.clone(),
            in_place: None,
        });
        (site.desired.role, site.is_stopped) = (Role::Standby, false);
    }

    /// Returns false if the action must wait.
    fn act(&mut self, action: Action) -> bool {
        let Sites {
            all,
            archives,
            backups,
            now_s,
            ..
        } = &mut self.sites;
        let (one, other) = (self.primary, 1 - self.primary);
        let is_primary = |set: &Set| set.role == ClusterRole::Primary;
        // The status shows both clusters in the roles of their specs.
        let has_roles = all[one].serving().is_some_and(is_primary)
            && all[one].desired.was_standby == Some(false)
            && all[one].desired.role == Role::Primary
            && all[other].serving().is_some_and(Set::is_idle_standby)
            && all[other].status_id.is_some()
            && all[other].desired.role == Role::Standby;
        match action {
            Action::Scale(site, nodes) => all[site].desired.nodes = nodes,
            Action::Release(site, release) => all[site].release = release.to_owned(),
            Action::Hibernate(site, hibernated) => all[site].desired.hibernated = hibernated,
            Action::ReplaceMember(site) if all[site].is_ready() => {
                faults::volume_is_deleted(&mut all[site].active().expect("it is Ready").world);
            }
            Action::AwaitRoles => return has_roles,
            Action::PrimaryRole(role) => all[one].desired.role = role,
            Action::StandbyRole(role) => all[other].desired.role = role,
            Action::StopPrimary => all[one].stop(),
            Action::StartPrimary => all[one].is_stopped = false,
            Action::FinishRoles => {
                if !archives.get(&self.id).is_some_and(|own| own.is_claimed) {
                    return has_roles;
                }
                all[other].desired.role = Role::Primary;
                if !all[other].serving().is_some_and(is_primary) {
                    return false;
                }
                self.primary = other;
                self.create_standby();
            }
            Action::RestoreInPlace if all[one].status_id.as_ref() == Some(&self.id) => {
                let from = format!("backup-{now_s}");
                let set = all[one].serving().expect("the status has its ID");
                backups.insert(from.clone(), set.messages.clone());
                let in_place = Some((self.id.clone(), VolumeSet(from.clone())));
                all[one].restore = Some(Restore { from, in_place });
            }
            Action::WithdrawRestore => all[one].restore = None,
            Action::MistakenFailover => {
                if !all[one]
                    .serving()
                    .is_some_and(|set| set.id != self.id && is_primary(set))
                {
                    return false;
                }
                all[other].desired.role = Role::PrimaryByFailover;
            }
            Action::FinishRestore => {
                let id = all[one]
                    .serving()
                    .filter(|set| is_primary(set))
                    .map(|set| set.id.clone());
                if all[one].select().awaits_restore || id.is_none() || id != all[one].status_id {
                    return false;
                }
                if id.as_ref() != Some(&self.id) {
                    self.create_standby();
                }
            }
            // The claims get their marks a moment after the creation.
            Action::Delete if all[one].serving().is_some_and(has_marks) => all[one].delete(),
            Action::Apply(mistake) => {
                let site = &mut all[one];
                site.is_stopped = false;
                site.has_cold = mistake != Some(Mistake::NoCold);
                if mistake == Some(Mistake::Standby) {
                    site.desired.role = Role::Standby;
                }
                if mistake == Some(Mistake::Restore) {
                    let (from, in_place) = ("another".to_owned(), None);
                    site.restore = Some(Restore { from, in_place });
                }
            }
            Action::Correct(mistake) => {
                let site = &mut all[one];
                assert!(site.serving().is_some_and(is_primary), "{}", site.told());
                let kind = match mistake {
                    Mistake::Standby => BlockerKind::WrongRole,
                    Mistake::Restore | Mistake::NoCold => BlockerKind::DataMismatch,
                };
                if site.plan().blockers.iter().all(|one| one.kind != kind) {
                    return false;
                }
                (site.desired.role, site.has_cold) = (Role::Primary, true);
                site.restore.take_if(|_| mistake == Mistake::Restore);
            }
            Action::LoseVolumes => {
                // Only then does one member have all shards.
                all[one].desired.nodes = 3;
                if !all[one].is_ready() {
                    return false;
                }
                let world = &mut all[one].active().expect("it is Ready").world;
                if !faults::whole(world) {
                    return false;
                }
                let mut lost = Vec::from_iter(world.pods.keys().cloned());
                lost.remove(world.rng.below(3) as usize);
                for name in &lost {
                    faults::empty_volume(world, name);
                }
            }
            Action::Recover => {
                let world = &mut all[one].active().expect("the claims exist").world;
                if !world.cluster.nodes.keys().any(|id| world.up(*id)) {
                    return false;
                }
                world.recover();
            }
            Action::ReplaceMember(_) | Action::RestoreInPlace | Action::Delete => return false,
        }
        true
    }

    /// Tries the next action of a procedure, now and then.
    fn advance(&mut self, actions: &mut VecDeque<Action>) {
        if let Some(&action) = actions.front()
            && self.sites.rng.chance(ACTION_PERCENT)
            && self.act(action)
        {
            println!("{:>5}  {action:?}", self.sites.now_s);
            actions.pop_front();
        }
    }

    fn draw(&mut self, number: u64) -> VecDeque<Action> {
        let rng = &mut self.sites.rng;
        let (site, nodes) = (rng.below(2) as usize, 4 + rng.below(2) as u32);
        procedure(number, site, nodes).into()
    }

    fn run_pair(&mut self, numbers: [u64; 2]) {
        let (mut first, mut second) = (self.draw(numbers[0]), self.draw(numbers[1]));
        let overlaps = numbers.iter().any(|number| *number < FIRST_REPAIR);
        let (end_s, second_actions) = (self.sites.now_s + TICKS_MAX, second.len());
        self.sites.troubled_until_s = self.sites.now_s + TROUBLED_TICKS;
        while !first.is_empty() || !second.is_empty() {
            let now_s = self.sites.now_s;
            assert!(now_s < end_s, "{first:?} {second:?}\n{}", self.sites.told());
            self.advance(&mut first);
            if overlaps || first.is_empty() {
                let has_begun = second.len() < second_actions;
                self.advance(&mut second);
                if !has_begun && second.len() < second_actions {
                    self.sites.troubled_until_s = now_s + TROUBLED_TICKS;
                }
            }
            self.sites.tick();
        }
    }

    /// Waits until both sites are Ready, and checks that the primary accepts writes.
    fn converge(&mut self) {
        let (sites, mut quiet) = (&mut self.sites, 0);
        let end_s = sites.now_s + TICKS_MAX;
        while quiet < QUIET_TICKS || sites.now_s < sites.troubled_until_s {
            assert!(sites.now_s < end_s, "no convergence\n{}", sites.told());
            sites.tick();
            let is_ready = sites.all.iter().all(|site| site.is_ready());
            quiet = if is_ready { quiet + 1 } else { 0 };
        }
        for (index, site) in sites.all.iter().enumerate() {
            let set = site.serving().expect("it is Ready");
            let has_role = if index == self.primary {
                set.role == ClusterRole::Primary && set.id == self.id
            } else {
                set.is_idle_standby()
            };
            assert!(has_role && site.sets.len() == 1, "{}", site.told());
        }
    }
}

fn has_marks(set: &Set) -> bool {
    let mut claims = set.world.claims.values();
    claims.any(|claim| claim.mark.is_some() && !claim.terminating)
}

/// The usual seeds include each ordered pair.
#[test]
fn pairs_of_procedures_keep_one_history_and_all_messages() {
    for seed in crate::seeds() {
        let numbers = [seed % PROCEDURES, seed / PROCEDURES % PROCEDURES];
        println!("seed {seed}: procedures {numbers:?}");
        let mut person = Person::new(seed);
        person.run_pair(numbers);
        person.converge();
    }
}
