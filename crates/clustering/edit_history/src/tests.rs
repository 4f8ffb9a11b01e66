//! Forks whose edits depend on each other's objects.

use std::collections::BTreeMap;

use replication::{ReplicatedStore, StoreSettings};

use crate::references::decode;
use crate::{Edit, Repository, StorePolicy};

/// A definition of `x`, and an object that refers to it.
const REFERENCES: [(&str, &str); 12] = [
    (PASSWORD, "http: {routers: {r: {middlewares: [x]}}}"),
    (PASSWORD, "HTTP: {Routers: {r: {Middlewares: [x@file]}}}"),
    (PASSWORD, "http: {middlewares: {m: {chain: {middlewares: [x]}}}}"),
    (SERVICE, "http: {routers: {r: {service: x}}}"),
    (SERVICE, "http: {services: {s: {weighted: {services: [{name: x}]}}}}"),
    (SERVICE, "http: {middlewares: {m: {errors: {service: x}}}}"),
    ("http: {routers: {x: {rule: a}}}", "http: {routers: {r: {parentRefs: [x]}}}"),
    (
        "http: {serversTransports: {x: {serverName: a}}}",
        "http: {services: {s: {loadBalancer: {serversTransport: x}}}}",
    ),
    (CLIENT_AUTH, "http: {routers: {r: {tls: {options: x}}}}"),
    (CLIENT_AUTH, "tcp: {routers: {r: {tls: {options: x}}}}"),
    (TCP_ALLOWLIST, "tcp: {routers: {r: {middlewares: [x]}}}"),
    (
        "udp: {services: {x: {loadBalancer: {servers: [{address: 'a:1'}]}}}}",
        "udp: {routers: {r: {service: x}}}",
    ),
];
const PASSWORD: &str = "http: {middlewares: {x: {basicAuth: {users: ['a:b']}}}}";
const SERVICE: &str = "http: {services: {x: {answer: {status: 200}}}}";
const CLIENT_AUTH: &str =
    "tls: {options: {x: {clientAuth: {clientAuthType: RequireAndVerifyClientCert}}}}";
const TCP_ALLOWLIST: &str = "tcp: {middlewares: {x: {ipAllowList: {sourceRange: [10.0.0.0/8]}}}}";

/// A file, and its texts before and after an edit.
type FileChange<'a> = [&'a str; 3];

/// Commits the edits of a trunk and of a fork, which ranks lower. Returns a node that has merged them.
fn merge(trunk: &[FileChange<'_>], fork: &[FileChange<'_>]) -> Repository {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        let store = ReplicatedStore::open(StoreSettings::new("edge")).await.expect("a store");
        for (changes, first_number) in [(trunk, 100), (fork, 1)] {
            let node = Repository::new(store.clone());
            for ([file, before, after], number) in changes.iter().zip(first_number..) {
                let mut draft = node.draft();
                let changes = [((*file).to_owned(), draft.change(file, before, after))].into();
                let reference = node.next_edit(&format!("edit{number}"), number);
                draft.edits.push(Edit { reference, changes, is_choice: false });
                node.commit(&draft, StorePolicy::Accept).await.expect("a commit");
            }
        }
        let node = Repository::new(store);
        node.sync().await;
        node
    })
}

#[track_caller]
fn check_lost(trunk: &[FileChange<'_>], fork: &[FileChange<'_>], expected: &[u64]) {
    let head = merge(trunk, fork).head().revision;
    let lost: Vec<_> = head.lost.iter().map(|lost| lost.edit.number).collect();
    assert_eq!(lost, expected, "{trunk:?} {fork:?}");
}

#[test]
fn deleting_an_object_conflicts_with_a_concurrent_edit_that_references_it() {
    for (target, source) in REFERENCES {
        let deletion = [["target.yml", target, ""]];
        let reference = [["source.yml", "", source]];
        check_lost(&deletion, &reference, &[1]);
        check_lost(&reference, &deletion, &[1]);
    }
}

#[test]
fn new_reference_to_a_moved_or_unchanged_object_merges_without_conflict() {
    for (target, source) in REFERENCES {
        let reference = [["source.yml", "", source]];
        check_lost(&[["old.yml", target, ""], ["new.yml", "", target]], &reference, &[]);
        check_lost(&[["other.yml", "", "# comment"]], &reference, &[]);
        // The target's file enters the chain after the reference.
        let fork = [reference[0], ["target.yml", target, &format!("{target} # comment")]];
        check_lost(&[["other.yml", "", "# comment"]], &fork, &[]);
    }
}

#[test]
fn conflict_also_discards_edits_that_depend_on_the_loser() {
    let winner = "http: {routers: {same: {rule: a}}}";
    let loser = "http: {routers: {same: {rule: b}}, middlewares: {x: {compress: {}}}}";
    let fork = [["a.yml", "", loser], ["b.yml", "", REFERENCES[0].1]];
    check_lost(&[["a.yml", "", winner]], &fork, &[1, 2]);
}

#[test]
fn edit_is_classified_as_access_control_also_through_middleware_chains() {
    let chains = "http: {middlewares: {x: {basicAuth: {users: ['a:b']}}, zip: {compress: {}}, \
        closed: {chain: {middlewares: [zip, x]}}, open: {chain: {middlewares: [zip, open]}}}}";
    let docker = decode("docker.yml", chains).configuration;
    let active = BTreeMap::from([("docker", &docker)]);
    for (before, after, expected) in [
        ("", PASSWORD, true),
        ("", CLIENT_AUTH, true),
        ("", TCP_ALLOWLIST, true),
        ("", "http: {services: {s: {answer: {status: 403}}}}", true),
        (&PASSWORD.replace("'a:b'", "'a:b', 'c:d'"), PASSWORD, true),
        ("", "http: {routers: {r: {middlewares: [closed@docker]}}}", true),
        ("", "http: {routers: {r: {middlewares: [unknown]}}}", true),
        ("", "http: {routers: {r: {middlewares: [open@docker], service: unknown}}}", false),
        (PASSWORD, &format!("{PASSWORD}\ntcp: {{routers: {{r: {{service: s}}}}}}"), false),
        (PASSWORD, "", false),
    ] {
        let node = merge(&[["a.yml", before, after]], &[]);
        let head = node.head().revision;
        assert_eq!(node.writes_access_control(&head.edits[0], &active), expected, "{after}");
    }
}
