//! Tests CA rotations in a simulation: kubelets that copy Secrets late, nodes that reload them
//! later, an operator that can stop between any two writes, a second concurrent operator, and users
//! who change the spec or delete Secrets. The CA Secret itself is never deleted here.
//!
//! A failure prints its seed. To repeat only that run: `CARILLON_TEST_SEED=7 cargo test -p
//! carillon-operator --test rotation`.

#[path = "../../node/control/tests/controller/rng.rs"]
#[expect(dead_code, reason = "only other tests use this function")]
mod rng;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};

use carillon_operator::ca::{CaState, CertificateAuthority};
use carillon_operator::rotation::{
    Answers, CaId, CaRevision, DesiredCa, Leaf, LeafStep, RotationState, RotationStep, TrustCheck,
    decide, leaf,
};
use carillon_operator::tls::{self, IssuedCertificate};
use carillon_operator_plan::MemberName;
use k8s_openapi::api::core::v1::Secret;
use rng::Rng;

/// Number of simulated clusters in `make test-all`.
const USUAL_SEEDS: u64 = 40;
/// The same in `make soak`, which sets `CARILLON_TEST_SOAK`.
const SOAK_SEEDS: u64 = 400;
/// Number of ticks with faults, one second each.
const TROUBLED_TICKS: u64 = 1_500;
/// Maximum number of ticks until a cluster without faults converges.
const CALM_TICKS: u64 = 1_500;
/// Number of CAs.
const POOL: usize = 64;
/// Probability of a stop of the operator before a write, in percent.
const STOPS_PERCENT: u32 = 5;
const MEMBERS_MAX: u32 = 5;

/// A Secret with a leaf certificate: its issuer, and the trust bundle beside it.
#[derive(Clone, PartialEq)]
struct Files {
    issuer: CaId,
    bundle: String,
    trusted: BTreeSet<CaId>,
}

impl Files {
    fn trusts(&self, id: &CaId) -> bool {
        self.trusted.contains(id)
    }
}

fn trusted(bundle: &str) -> BTreeSet<CaId> {
    let blocks = tls::blocks(bundle);
    let ids = blocks
        .iter()
        .map(|block| tls::id(block).expect("valid certificate"));
    ids.collect()
}

/// A running node: the copy of its Secret by the kubelet, and what the node has read of it.
struct Pod {
    volume: Files,
    read: Files,
    answers: bool,
}

struct World {
    rng: Rng,
    now_s: u64,
    pool: Pool,
    /// With `spec.tls.secret`: the index of the provided CA.
    given: Option<usize>,
    revision: u64,
    ends_soon: bool,
    overlap_s: u64,
    /// The Secret `NAME-ca`, and the number of its writes.
    kept: Option<CaState>,
    version: u64,
    admin: Option<Files>,
    leaves: BTreeMap<MemberName, Files>,
    pods: BTreeMap<MemberName, Pod>,
    nodes: u32,
    /// The trust bundles that were published for clients, with their times.
    published: Vec<(u64, BTreeSet<CaId>)>,
    writes: u64,
    switches: u64,
    /// Members are not checked. The invariants must detect this.
    skips_checks: bool,
}

type Pool = Vec<(IssuedCertificate, CaId)>;

/// The operator stopped in the middle of a reconciliation.
struct OperatorStop;

impl World {
    fn new(seed: u64, pool: Pool, skips_checks: bool) -> World {
        let mut rng = Rng::new(seed);
        World {
            given: rng.chance(40).then_some(0),
            overlap_s: [0, 5, 60][rng.below(3) as usize],
            rng,
            now_s: 1_000,
            pool,
            revision: 0,
            ends_soon: false,
            kept: None,
            version: 0,
            admin: None,
            leaves: BTreeMap::new(),
            pods: BTreeMap::new(),
            nodes: 3,
            published: Vec::new(),
            writes: 0,
            switches: 0,
            skips_checks,
        }
    }

    fn wanted(&self) -> DesiredCa {
        DesiredCa {
            revision: match self.given {
                Some(given) => CaRevision(format!("given/{given}")),
                None => CaRevision(self.revision.to_string()),
            },
            renew: self.given.is_none() && self.ends_soon,
            overlap_s: self.overlap_s,
        }
    }

    /// Returns the index of an unused CA.
    fn unheard(&mut self) -> usize {
        let pods = self.pods.values().flat_map(|pod| [&pod.volume, &pod.read]);
        let files = pods.chain(self.leaves.values()).chain(&self.admin);
        let heard: BTreeSet<_> = files.flat_map(|files| &files.trusted).collect();
        let kept = self.kept.as_ref().map(|kept| trusted(&kept.bundle()));
        let kept = kept.unwrap_or_default();
        let begin = self.rng.below(POOL as u64) as usize;
        let mut numbers = (begin..begin + POOL).map(|number| number % POOL);
        let number = numbers.find(|number| {
            let id = &self.pool[*number].1;
            !heard.contains(id) && !kept.contains(id)
        });
        number.expect("the pool is large enough")
    }

    /// Returns the desired CA: the provided one, or a new one.
    fn ca(&mut self) -> CertificateAuthority {
        let number = match self.given {
            Some(given) => given,
            None => self.unheard(),
        };
        CertificateAuthority {
            issued: self.pool[number].0.clone(),
            revision: self.wanted().revision,
        }
    }

    fn may_stop(&mut self) -> Result<(), OperatorStop> {
        if self.rng.chance(STOPS_PERCENT) {
            Err(OperatorStop)
        } else {
            Ok(())
        }
    }

    /// Stores the state in the Secret, as the API server does.
    fn write(&mut self, all: &CaState) {
        let mut secret = Secret::default();
        all.write(&mut secret);
        self.kept = CaState::read(&secret);
        self.version += 1;
        self.writes += 1;
        let now_s = self.now_s;
        self.published.push((now_s, trusted(&all.bundle())));
    }

    fn members(&self) -> BTreeSet<MemberName> {
        let wanted = (0..self.nodes).map(|index| MemberName::new("chat", index));
        wanted.chain(self.pods.keys().cloned()).collect()
    }

    /// Runs one reconciliation like the operator.
    fn reconcile(&mut self, depth: u32) -> Result<(), OperatorStop> {
        for _ in 0..4 {
            let wanted = self.ca();
            let trusted = self.admin.as_ref().map(|admin| admin.bundle.clone());
            let resumed = CaState::resumed::<Infallible>(
                self.kept.clone(),
                trusted.as_deref(),
                || Ok(wanted.clone()),
                self.now_s,
            );
            let Ok((mut all, changed)) = resumed;
            if changed {
                self.may_stop()?;
                self.write(&all);
            }
            let version = self.version;
            let kept = all.rotation_state().expect("valid certificates");
            self.leaves(&all, &kept)?;
            let mut next = decide(&kept, &self.wanted(), self.now_s, None);
            if let RotationStep::Check(check) = next {
                let answers = self.ask(check, &kept);
                next = decide(&kept, &self.wanted(), self.now_s, Some(&answers));
            }
            if depth == 0 && self.rng.chance(5) {
                // A second operator that does not know yet that it is no longer the leader, or that
                // has just become the leader.
                let _ = self.reconcile(1);
            }
            match &next {
                RotationStep::Idle | RotationStep::Check(_) | RotationStep::Wait { .. } => break,
                RotationStep::Begin => all.begin(wanted, self.now_s),
                RotationStep::Cancel => all.cancel(self.now_s),
                RotationStep::Switch => {
                    all.switch();
                    self.switches += 1;
                    // The new CA does not expire soon.
                    self.ends_soon = false;
                }
                RotationStep::Finish => all.finish(self.now_s),
            }
            self.may_stop()?;
            if self.version != version {
                return Err(OperatorStop);
            }
            self.write(&all);
        }
        self.may_stop()?;
        // Pods are created after the objects that they mount.
        for index in 0..self.nodes {
            let name = MemberName::new("chat", index);
            if let Some(files) = self.leaves.get(&name)
                && !self.pods.contains_key(&name)
            {
                let pod = Pod {
                    volume: files.clone(),
                    read: files.clone(),
                    answers: true,
                };
                self.pods.insert(name, pod);
            }
        }
        Ok(())
    }

    fn leaves(&mut self, all: &CaState, kept: &RotationState) -> Result<(), OperatorStop> {
        let admin = self.leaf(all, kept, self.admin.clone())?;
        self.admin = admin;
        for name in self.members() {
            let found = self.leaves.get(&name).cloned();
            if let Some(made) = self.leaf(all, kept, found)? {
                self.leaves.insert(name, made);
            }
        }
        Ok(())
    }

    fn leaf(
        &mut self,
        all: &CaState,
        kept: &RotationState,
        found: Option<Files>,
    ) -> Result<Option<Files>, OperatorStop> {
        let bundle = all.bundle();
        let other = |files: &Files| files.issuer != kept.issuing.id;
        let seen = Leaf {
            there: found.is_some(),
            due: found.as_ref().is_none_or(other) || self.rng.chance(3),
            bundled: found.as_ref().is_some_and(|files| files.bundle == bundle),
        };
        let issuer = match leaf(seen, all.issuing.can_issue()) {
            LeafStep::Keep => return Ok(found),
            LeafStep::Wait => return Ok(None),
            LeafStep::Write => match found {
                Some(files) => files.issuer,
                None => return Ok(None),
            },
            LeafStep::Issue => kept.issuing.id.clone(),
        };
        // Writes before the stop remain.
        self.may_stop()?;
        self.writes += u64::from(!seen.there || !seen.bundled);
        let trusted = trusted(&bundle);
        Ok(Some(Files {
            issuer,
            bundle,
            trusted,
        }))
    }

    fn ask(&self, check: TrustCheck, kept: &RotationState) -> Answers {
        let answer = |pod: &Pod| {
            let yes = match (check, &kept.next) {
                _ if self.skips_checks => true,
                (TrustCheck::TrustsNext, Some(next)) => pod.read.trusts(&next.id),
                (TrustCheck::TrustsNext, None) => false,
                (TrustCheck::ShowsIssuing, _) => pod.read.issuer == kept.issuing.id,
            };
            if pod.answers && yes {
                Ok(())
            } else {
                Err("the member fails the check".to_owned())
            }
        };
        let pods = self.pods.iter();
        pods.map(|(name, pod)| (name.clone(), answer(pod)))
            .collect()
    }

    /// Kubelets copy Secrets, and nodes reload them, each after its own delay.
    fn live(&mut self) {
        for (name, pod) in &mut self.pods {
            if self.rng.chance(8)
                && let Some(files) = self.leaves.get(name)
            {
                pod.volume = files.clone();
            }
            if self.rng.chance(40) {
                pod.read = pod.volume.clone();
            }
        }
    }

    /// Simulates faults and changes by users.
    fn troubles(&mut self) {
        let number = self.rng.below(u64::from(MEMBERS_MAX)) as u32;
        let name = MemberName::new("chat", number);
        match self.rng.below(150) {
            0 => match &mut self.given {
                Some(given) => *given = self.rng.below(POOL as u64) as usize,
                None => self.revision = self.rng.below(4),
            },
            1 => self.ends_soon = true,
            2 | 3 => {
                self.pods.remove(&name);
            }
            4 if self.is_whole() && self.can_issue() => {
                self.leaves.remove(&name);
            }
            5 => self.nodes = 1 + number,
            6 => {
                let nodes = self.nodes;
                let gone = (nodes..MEMBERS_MAX).map(|index| MemberName::new("chat", index));
                for name in gone {
                    self.pods.remove(&name);
                }
            }
            7 | 8 => {
                if let Some(pod) = self.pods.get_mut(&name) {
                    pod.answers = !pod.answers;
                }
            }
            10 if self.is_whole() => self.admin = None,
            _ => {}
        }
    }

    /// Whether the operator has observed all changes of the Secrets.
    fn is_whole(&self) -> bool {
        let (Some(kept), Some(admin)) = (&self.kept, &self.admin) else {
            return false;
        };
        kept.rotation_state()
            .is_ok_and(|kept| admin.trusts(&kept.issuing.id))
            && kept.bundle() == admin.bundle
            && self.pods.keys().all(|name| self.leaves.contains_key(name))
    }

    /// A member whose leaf certificate is lost together with the CA's key is unavailable until the
    /// next CA is in use.
    fn can_issue(&self) -> bool {
        self.kept
            .as_ref()
            .is_some_and(|kept| kept.issuing.can_issue())
    }

    fn check(&self) {
        for (name, pod) in &self.pods {
            for (other, by) in &self.pods {
                assert!(
                    by.read.trusts(&pod.read.issuer),
                    "{other} does not trust {name}"
                );
            }
            if let Some(admin) = &self.admin {
                assert!(pod.read.trusts(&admin.issuer), "{name} not the operator");
                assert!(admin.trusts(&pod.read.issuer), "the operator not {name}");
            }
            for known in self.learnt() {
                assert!(known.contains(&pod.read.issuer), "clients not {name}");
            }
        }
    }

    /// The CAs that clients trust if they learn a new one within the overlap.
    fn learnt(&self) -> impl Iterator<Item = &BTreeSet<CaId>> {
        let since_s = self.now_s.saturating_sub(self.overlap_s);
        let before = self
            .published
            .iter()
            .rposition(|(at_s, _)| *at_s <= since_s);
        self.published[before.unwrap_or_default()..]
            .iter()
            .map(|(_, trusted)| trusted)
    }

    fn tick(&mut self) {
        self.now_s += 1;
        self.live();
        if self.rng.chance(40) {
            let _ = self.reconcile(0);
        }
        self.check();
    }
}

/// A rotation only compares certificates, so four characters tell them apart. With whole ones, the
/// simulation spends nearly all of its time decoding them.
fn pool() -> Pool {
    let made = (0..POOL).map(|number| {
        let made = IssuedCertificate {
            certificate: format!(
                "-----BEGIN CERTIFICATE-----\n{number:04}\n-----END CERTIFICATE-----\n"
            ),
            key: format!("key {number}"),
        };
        let id = tls::id(&made.certificate).expect("valid certificate");
        (made, id)
    });
    made.collect()
}

fn run(seed: u64, pool: &Pool, skips_checks: bool) -> u64 {
    let mut world = World::new(seed, pool.clone(), skips_checks);
    for _ in 0..TROUBLED_TICKS {
        world.troubles();
        world.tick();
    }
    for pod in world.pods.values_mut() {
        pod.answers = true;
    }
    for _ in 0..CALM_TICKS {
        world.tick();
    }
    let all = world.kept.clone().expect("the CA Secret exists");
    let kept = all.rotation_state().expect("valid certificates");
    let wanted = world.wanted();
    assert_eq!(
        decide(&kept, &wanted, world.now_s, None),
        RotationStep::Idle
    );
    assert_eq!(
        kept.issuing.revision, wanted.revision,
        "the issuing CA is not the desired one"
    );
    assert_eq!(trusted(&all.bundle()), [kept.issuing.id.clone()].into());
    assert!(world.pods.len() >= world.nodes as usize);
    for pod in world.pods.values() {
        assert!(pod.read.issuer == kept.issuing.id);
        assert_eq!(pod.read.trusted, [kept.issuing.id.clone()].into());
    }
    let writes = world.writes;
    for _ in 0..20 {
        world.tick();
    }
    assert_eq!(world.writes, writes, "the operator still writes");
    world.switches
}

#[test]
fn rotations_complete_and_keep_every_certificate_trusted() {
    let pool = pool();
    let seeds: Vec<u64> = match std::env::var("CARILLON_TEST_SEED") {
        Ok(seed) => vec![seed.parse().expect("CARILLON_TEST_SEED is a number")],
        Err(_) if std::env::var_os("CARILLON_TEST_SOAK").is_some() => (0..SOAK_SEEDS).collect(),
        Err(_) => (0..USUAL_SEEDS).collect(),
    };
    let runs = seeds.len() as u64;
    let mut switches = 0;
    for seed in seeds {
        match catch_unwind(AssertUnwindSafe(|| run(seed, &pool, false))) {
            Ok(some) => switches += some,
            Err(_) => panic!("seed {seed} failed; see the message above"),
        }
    }
    println!("{switches} CAs took another one's place");
    assert!(
        runs == 1 || switches > runs,
        "too few rotations: the test proves nothing"
    );
}

#[test]
fn simulation_detects_rotations_without_trust_checks() {
    let pool = pool();
    let found = (0..40).any(|seed| {
        let ran = catch_unwind(AssertUnwindSafe(|| run(seed, &pool, true)));
        ran.is_err()
    });
    assert!(found, "no run detected the missing checks");
}
