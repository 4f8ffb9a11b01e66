use super::*;

/// The slots that the specification and Redis itself give.
#[test]
fn hash_slots_match_redis_cluster() {
    assert_eq!(hash_slot(b"123456789"), 0x31c3);
    assert_eq!(hash_slot(b""), 0);
    assert_eq!(hash_slot(b"foo"), 12_182);
    assert_eq!(hash_slot(b"{foo}bar"), hash_slot(b"foo"));
    assert_eq!(hash_slot(b"a{foo}{bar}"), hash_slot(b"foo"));
    assert_ne!(hash_slot(b"{}foo"), hash_slot(b""));
    assert_ne!(hash_slot(b"{foo"), hash_slot(b"foo"));
}

pub(super) fn settings(endpoints: &[(&str, u16)]) -> RedisSettings {
    let endpoints = endpoints.iter().map(|(host, port)| ((*host).to_owned(), *port)).collect();
    RedisSettings {
        endpoints,
        username: String::new(),
        password: String::new(),
        database: 0,
        connections_max: None,
        connections_min: 0,
        tls: None,
        read_timeout: None,
        write_timeout: None,
        dial_timeout: std::time::Duration::from_secs(1),
    }
}

fn nodes(endpoints: &[(&str, u16)]) -> Nodes {
    Nodes::new(&Arc::new(settings(endpoints)), 1)
}

fn check_redirection(to: &str, expected: Option<(u16, &str)>) {
    let nodes = nodes(&[("one", 1), ("other", 1)]);
    let by = Arc::clone(&nodes.nodes.load()[0]);
    let found = nodes.find_or_add(&by, to);
    let found = found.as_ref().map(|(number, node)| (*number, &*node.address));
    assert_eq!(found, expected, "{to}");
}

#[test]
fn cluster_redirects_resolve_to_known_or_new_nodes() {
    check_redirection("other:1", Some((1, "other:1")));
    check_redirection("third:7", Some((2, "third:7")));
    check_redirection("::1:7", Some((2, "[::1]:7")));
    check_redirection(":7", Some((2, "one:7")));
    check_redirection(":1", Some((0, "one:1")));
    check_redirection("nonsense", None);
    check_redirection("host:port", None);
}

#[test]
fn failed_seed_is_not_asked_first_again() {
    let nodes = nodes(&[("one", 1), ("other", 1)]);
    let seeds = nodes.nodes.load_full();
    let first_after_failure = |failed: usize| {
        nodes.skip_seed(&seeds[failed]);
        nodes.first_seed.load(Ordering::Relaxed)
    };
    assert_eq!([1, 0, 0, 1].map(first_after_failure), [0, 1, 1, 0]);
}

#[test]
fn number_of_tracked_redis_cluster_nodes_is_capped() {
    let many = nodes(&[("one", 1), ("other", 1)]);
    let by = Arc::clone(&many.nodes.load()[0]);
    let added = (1..5000).filter(|port| many.find_or_add(&by, &format!("more:{port}")).is_some());
    assert_eq!(added.count(), NODES_MAX - 2);
}
