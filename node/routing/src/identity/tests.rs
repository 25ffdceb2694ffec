//! Which nodes are admitted, before and after the first shard map.

use carillon_control::map::ShardMap;
use carillon_store::StoreOptions;
use tonic::Code;

use super::*;

struct IdentityFixture {
    identity: Identity,
    config: Config,
    _directory: tempfile::TempDir,
}

fn opened() -> IdentityFixture {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("node.toml");
    let peers: String = (1..=3)
        .map(|node| {
            format!(
                "[[initial_peers]]\nnode_id = {node}\npeer_address = \"127.0.0.1:2{node}\"\n\
                 client_address = \"127.0.0.1:1{node}\"\n"
            )
        })
        .collect();
    let text = format!(
        "node_id = 1\ncluster_name = \"t\"\ndata_dir = \"unused\"\n[listen]\n\
         client = \"127.0.0.1:11\"\npeer = \"127.0.0.1:21\"\nhttp = \"127.0.0.1:31\"\n{peers}"
    );
    std::fs::write(&file, text).expect("a file");
    let config = Config::load(&file, carillon_config::Mode::Development).expect("valid");
    let store = Store::open(&StoreOptions::new(directory.path().join("state"))).expect("a store");
    IdentityFixture {
        identity: Identity::open(store, &config, Dialer::new(None)).expect("new"),
        config,
        _directory: directory,
    }
}

fn node(id: u64, identity: &str) -> NodeInfo {
    NodeInfo {
        node_id: NodeId(id),
        identity: identity.to_owned(),
        client_address: String::new(),
        peer_address: String::new(),
        zone: Zone::default(),
        weight: 1,
        capacity_bytes: u64::MAX,
    }
}

fn of_nodes(nodes: &[NodeInfo]) -> MetaState {
    MetaState {
        map: ShardMap {
            nodes: nodes.to_vec(),
            ..ShardMap::default()
        },
        ..MetaState::default()
    }
}

impl IdentityFixture {
    fn admits(&self, id: u64, identity: &str, meta: &MetaState) -> bool {
        self.identity.admit(NodeId(id), identity, "c", meta).is_ok()
    }
}

#[test]
fn bootstrap_node_knows_peers_before_first_map() {
    let founder = opened();
    let no_map = MetaState::default();
    assert!(!founder.admits(2, "b", &no_map), "there is no cluster yet");
    let bootstrap_nodes = [node(1, "a"), node(2, "b"), node(3, "c")];
    founder
        .identity
        .adopt("c".to_owned(), &bootstrap_nodes, ClusterVersion::MAX)
        .expect("a store that works");
    assert!(founder.admits(2, "b", &no_map));
    assert!(!founder.admits(2, "wiped", &no_map), "a wiped disk");
    assert!(!founder.admits(4, "d", &no_map), "an unknown node");
    let other = founder
        .identity
        .admit(NodeId(2), "b", "another cluster", &no_map);
    assert!(other.is_err());
    // Once there is a map, only the map decides.
    let map = of_nodes(&[node(1, "a"), node(2, "new"), node(4, "d")]);
    assert!(founder.admits(2, "new", &map) && founder.admits(4, "d", &map));
    assert!(!founder.admits(2, "b", &map) && !founder.admits(3, "c", &map));
}

#[test]
fn other_nodes_learn_identities_from_map() {
    let follower = opened();
    follower
        .identity
        .adopt("c".to_owned(), &[], ClusterVersion::MAX)
        .expect("a store that works");
    assert!(follower.admits(3, "anything", &MetaState::default()));
    let map = of_nodes(&[node(3, "c")]);
    assert!(follower.admits(3, "c", &map));
    assert!(!follower.admits(3, "wiped", &map) && !follower.admits(2, "b", &map));
}

#[test]
fn removed_node_is_told_that_it_was_removed() {
    let peer = opened();
    let meta = MetaState {
        cluster_id: "c".to_owned(),
        next_node_id: NodeId(5),
        ..of_nodes(&[node(1, "a")])
    };
    let removed = |node_id, cluster_id: &str| {
        let request = IdentifyRequest {
            node_id,
            cluster_id: cluster_id.to_owned(),
            ..IdentifyRequest::default()
        };
        peer.identity.identify(&request, &meta).removed
    };
    assert!(removed(4, "c"));
    assert!(!removed(1, "c"), "a registered node");
    assert!(!removed(5, "c"), "a node that joined after this map");
    assert!(!removed(4, "other"), "a node of another cluster");
}

#[test]
fn calls_identify_the_calling_node() {
    let (caller, called) = (opened(), opened());
    let map = of_nodes(&[node(1, &caller.identity.own.identity)]);
    let mut metadata = MetadataMap::new();
    for opened in [&caller, &called] {
        let adopted = opened
            .identity
            .adopt("c".to_owned(), &[], ClusterVersion::MAX);
        adopted.expect("a store that works");
    }
    let unsaid = called.identity.caller(&metadata, &map).expect_err("nobody");
    assert_eq!(unsaid.code(), Code::InvalidArgument);
    caller
        .identity
        .introduce(&mut metadata)
        .expect("plain text");
    assert_eq!(
        called.identity.caller(&metadata, &map).expect("known"),
        NodeId(1)
    );
    let other = of_nodes(&[node(1, "another data directory")]);
    let rejected = called
        .identity
        .caller(&metadata, &other)
        .expect_err("wiped");
    assert_eq!(rejected.code(), Code::FailedPrecondition);
}

#[test]
fn peer_addresses_survive_removal_of_initial_peers() {
    let founder = opened();
    let found = founder
        .identity
        .adopt("c".to_owned(), &[], ClusterVersion::MAX);
    found.expect("a store that works");
    let keeps = founder.identity.store_contacts(&founder.config);
    keeps.expect("a store that works");
    let mut config = founder.config;
    config.initial_peers.clear();
    let store = founder.identity.store;
    let again = Identity::open(store, &config, Dialer::new(None)).expect("the same");
    let no_map = MetaState::default();
    let address = again.peer_address(NodeId(3), &no_map);
    assert_eq!(address.as_deref(), Some("127.0.0.1:23"));
}
