//! Tests the scheduler of streams with simulated clients and load balancers. Each run prints its
//! seed, which `CARILLON_TEST_SEED` sets.

mod world;

use carillon_control::map::Canary;
use carillon_control::placement::Zone;
use carillon_control::streams::{
    ATTEMPTS_MAX, Client, NodeReport, Proximity, Readiness, Scheduler,
};
use carillon_types::ids::{NodeId, TimestampMs};

use self::world::{Device, PROMISED_S, Route, World, client, is_even};

const SIZES: [usize; 3] = [30, 900, 30_000];
const ROUTES: [Route; 4] = [
    Route::Direct,
    Route::EndpointList,
    Route::RoundRobin,
    Route::Random,
];

fn three_nodes(route: Route, clients: usize) -> World {
    World::new(&[""; 3], route, (0..clients).map(client))
}

/// A client that is told where to go is redirected about once at most. Others need some luck.
fn check_redirects(world: &World, route: Route) {
    let per_client = if route == Route::Direct { 1 } else { 3 };
    let max = (world.devices.len() + 30) * per_client;
    assert!(world.redirects <= max, "{} redirects", world.redirects);
}

#[test]
fn nodes_are_even_two_minutes_after_a_scale_out() {
    for route in ROUTES {
        for clients in SIZES {
            let mut world = three_nodes(route, clients);
            world.add_node("");
            let peak = world.check_even_in_time();
            check_redirects(&world, route);
            if route == Route::Direct {
                assert!(peak <= clients * 3 / 10, "the new node had {peak} streams");
            }
        }
    }
}

#[test]
fn one_new_node_of_ten_gets_its_share_behind_a_load_balancer() {
    let mut world = World::new(&[""; 9], Route::Random, (0..30_000).map(client));
    world.add_node("");
    world.check_even_in_time();
    check_redirects(&world, Route::Random);
}

#[test]
fn nodes_are_even_two_minutes_after_a_rolling_restart() {
    for route in ROUTES {
        for clients in SIZES {
            let mut world = three_nodes(route, clients);
            for node in 0..3 {
                world.run(10);
                world.stop(node);
                world.run(5);
                world.start(node);
            }
            world.redirects = 0;
            world.check_even_in_time();
            check_redirects(&world, route);
        }
    }
}

#[test]
fn clients_of_one_node_spread_over_their_endpoints() {
    let mut world = three_nodes(Route::EndpointList, 30);
    world.stop(0);
    world.stop(2);
    world.start(0);
    world.start(2);
    assert_eq!(world.streams(), [0, 30, 0]);
    world.check_even_in_time();
    check_redirects(&world, Route::EndpointList);
}

#[test]
fn even_nodes_redirect_nothing() {
    for route in ROUTES {
        let mut world = three_nodes(route, 900);
        world.add_node("");
        world.run(2 * PROMISED_S);
        let redirects = world.redirects;
        world.run(2 * PROMISED_S);
        assert_eq!(world.redirects, redirects, "{:?}", world.streams());
    }
}

#[test]
fn futile_redirects_back_off() {
    for (route, clients) in [
        (Route::Sticky, 30),
        (Route::Sticky, 600),
        (Route::Direct, 600),
    ] {
        let mut world = three_nodes(route, clients);
        world.add_node("");
        world.unreachable = Some(3);
        world.run(45 * 60);
        let redirects = world.redirects;
        assert!((1..=600).contains(&redirects), "{redirects} redirects");
        let most = world.devices.iter().map(|device| device.redirects).max();
        assert!(most <= Some(ATTEMPTS_MAX), "{most:?} of one device");
        world.run(15 * 60);
        assert_eq!(world.redirects, redirects);
    }
}

#[test]
fn nodes_are_even_although_the_load_balancer_learns_late_of_a_node() {
    let mut world = three_nodes(Route::RoundRobin, 900);
    world.add_node("");
    world.unreachable = Some(3);
    world.run(30);
    world.unreachable = None;
    world.run(PROMISED_S - 30);
    assert!(is_even(&world.streams()), "{:?}", world.streams());
}

#[test]
fn clients_stay_near_and_nodes_are_even_within_their_groups() {
    const ZONES: [&str; 6] = ["a", "a", "b", "b", "c", "c"];
    // Of ten clients, five name zone a, one measures it as the nearest, and one names zone b.
    let zone_of = |index: usize| match index / ZONES.len() % 10 {
        0..=5 => Some("a"),
        6 => Some("b"),
        _ => None,
    };
    let clients = (0..3_000).map(|index| Client {
        proximity: match index / ZONES.len() % 10 {
            5 => Proximity::measured(&[("a", 2), ("b", 32), ("c", 82)]),
            9 => Proximity::measured(&[("a", 41), ("b", 40), ("c", 55)]),
            _ => Proximity::named(zone_of(index).unwrap_or("unknown")),
        },
        ..client(index)
    });
    let check_zones = |world: &World| {
        for (index, device) in world.devices.iter().enumerate() {
            let zone = ZONES[device.node];
            let is_near = zone_of(index).is_none_or(|near| near == zone);
            assert!(is_near, "client {index} is in zone {zone}");
        }
    };
    let mut world = World::new(&ZONES, Route::Direct, clients);
    world.run(PROMISED_S);
    check_zones(&world);
    let streams = world.streams();
    assert!(
        is_even(&streams[..2]) && is_even(&streams[2..]),
        "{streams:?}"
    );

    (0..2).for_each(|node| world.stop(node));
    world.run(30);
    (0..2).for_each(|node| world.start(node));
    world.run(PROMISED_S);
    check_zones(&world);
}

fn canary() -> Canary {
    Canary {
        node_id: NodeId(1),
        users: vec!["user-7".to_owned()],
        app_versions: vec!["app/2.1".to_owned()],
        percent: 10,
        is_managed: false,
        expires_at: TimestampMs(0),
    }
}

#[test]
fn canary_gets_its_clients_and_no_others_until_it_is_cleared() {
    // Behind a load balancer the attempts are limited, so a few clients stay on other nodes.
    for (route, wrong_max) in [(Route::Direct, 0), (Route::Random, 30)] {
        let (mut world, chosen) = (three_nodes(route, 3_000), canary());
        world.canary = Some(chosen.clone());
        world.run(PROMISED_S);
        let belongs = |device: &Device| chosen.includes(&device.client.user, &device.client.app);
        let members = world.devices.iter().filter(|one| belongs(one)).count();
        assert!((210..=390).contains(&members), "{members} of 3,000");
        let wrong = world.devices.iter();
        let wrong = wrong.filter(|one| belongs(one) != (one.node == 1)).count();
        assert!(wrong <= wrong_max, "{wrong} clients are on a wrong node");
        world.canary = None;
        world.check_even_in_time();
    }
}

#[test]
fn canary_includes_named_users_and_whole_parts_of_versions() {
    let canary = Canary {
        percent: 0,
        ..canary()
    };
    assert_eq!(canary.problem(), None);
    assert!(canary.includes(&client(7).user, ""));
    for (app, is_included) in [
        ("app/2.1", true),
        ("app/2.1.3 sdk/3", true),
        ("app/2.10", false),
        ("other-app/2.1", false),
    ] {
        assert_eq!(canary.includes(&client(8).user, app), is_included, "{app}");
    }
    let mut invalid = vec![canary; 4];
    invalid[0].percent = 101;
    invalid[1].users.push("a b".to_owned());
    invalid[2].app_versions.push(String::new());
    invalid[3].users.clear();
    invalid[3].app_versions.clear();
    let failed = Canary {
        is_managed: true,
        ..invalid[3].clone()
    };
    assert_eq!(failed.problem(), None);
    for canary in invalid {
        assert!(canary.problem().is_some(), "{canary:?}");
    }
}

/// A node keeps its devices online only while another one serves. In a fast rolling restart all
/// others have just started.
#[test]
fn restarted_node_serves_before_it_is_a_target() {
    let [mut stopping, mut restarted] =
        [1, 2].map(|id| Scheduler::new(NodeId(id), NodeReport::default(), 500));
    for (now_s, readiness, expected) in [
        (0, Readiness::Unavailable, (0, 0)),
        (1, Readiness::Ready, (1, 0)),
        (6, Readiness::Ready, (1, 1)),
        (7, Readiness::Overloaded, (1, 0)),
        (8, Readiness::Unavailable, (0, 0)),
    ] {
        restarted.plan(readiness, now_s, &mut || 0.5);
        stopping.record(NodeId(2), restarted.report(now_s), now_s);
        let known = (stopping.serving().count(), stopping.targets().count());
        assert_eq!(known, expected, "after {now_s} s");
    }
}

#[test]
fn crowded_node_redirects_only_to_a_fresh_ready_node() {
    const NOW_S: u64 = 100;
    let redirects = |readiness, age_s: u64, rate, is_pinned| {
        let mut scheduler = Scheduler::new(NodeId(1), NodeReport::default(), rate);
        for index in 0..100 {
            let client = Client {
                is_pinned,
                ..client(index)
            };
            scheduler.open(index as u64, client, 0);
        }
        let report = NodeReport {
            zone: Zone("a".to_owned()),
            readiness,
            ..NodeReport::default()
        };
        scheduler.record(NodeId(2), report, NOW_S - age_s);
        scheduler.plan(Readiness::Ready, NOW_S, &mut || 0.5).len()
    };
    assert_eq!(redirects(Readiness::Ready, 1, 500, false), 1);
    assert_eq!(redirects(Readiness::Ready, 4, 500, false), 0);
    assert_eq!(redirects(Readiness::Overloaded, 1, 500, false), 0);
    assert_eq!(redirects(Readiness::Unavailable, 1, 500, false), 0);
    assert_eq!(redirects(Readiness::Ready, 1, 0, false), 0);
    assert_eq!(redirects(Readiness::Ready, 1, 500, true), 0);
}
