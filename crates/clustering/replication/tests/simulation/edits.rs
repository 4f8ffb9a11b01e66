//! Concurrent edits of the chain of revisions, with crashes, partitions, restores, membership changes
//! and failures of the engine.
//!
//! Each edit adds a router of its own to two files. Some also append their name to a shared router,
//! so its final value shows every update that was overwritten unnoticed. Others use or delete a
//! middleware, so that a merge could break a reference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use edit_history::{Edit, EditRevision, GarbageCollector, Repository, StorePolicy};
use futures_util::future::{Either, join, join_all, select};
use replication::WriteError;
use tokio::time::sleep;

use crate::block_on;
use crate::world::{ENGINE, World};

const NODES: usize = 3;
const FILES: [&str; 2] = ["a.yml", "b.yml"];
const ORIGINAL: &str = "http:\n  routers:\n    shared:\n      rule: start end\n";
/// The first file starts with these middlewares.
const MIDDLEWARES: usize = 12;
const FAULTY_SECONDS: u64 = 25;

pub(crate) struct Outcome {
    pub(crate) acknowledged: usize,
    pub(crate) lost: usize,
}

/// What an edit does besides adding its own routers.
#[derive(Clone, Copy, PartialEq)]
enum Extra {
    None,
    ChangeShared,
    /// Of the first middleware that no router uses.
    UseMiddleware,
    DeleteMiddleware,
}

struct Attempt {
    name: String,
    extra: Extra,
    is_acknowledged: bool,
}

fn texts(repository: &Repository) -> [String; 2] {
    let head = repository.head().revision;
    let text = |hash: &str| repository.text(hash).expect("the text of the head");
    FILES.map(|file| head.files.get(file).map_or_else(|| original(file), |state| text(&state.hash)))
}

fn original(file: &str) -> String {
    if file != FILES[0] {
        return ORIGINAL.to_owned();
    }
    // The last one is never deleted.
    let middlewares: String = (0..=MIDDLEWARES).map(definition).collect();
    ORIGINAL.replace("  routers:", &format!("  middlewares:\n{middlewares}  routers:"))
}

fn definition(middleware: usize) -> String {
    format!("    m{middleware}: {{compress: {{}}}}\n")
}

fn is_used(middleware: usize, text: &str) -> bool {
    text.lines().any(|line| {
        line.ends_with(&format!("- m{middleware}")) || line.ends_with(&format!("[m{middleware}]"))
    })
}

async fn edit(
    repository: &Repository,
    name: &str,
    extra: Extra,
    policy: StorePolicy,
) -> Result<bool, WriteError> {
    repository.fetch(policy).await?;
    let number = repository.sync().await.revision.number + 1;
    let mut draft = repository.draft();
    let mut edit = Edit { reference: repository.next_edit(name, number), ..Edit::default() };
    let texts = texts(repository);
    let unused = (0..MIDDLEWARES)
        .find(|index| texts[0].contains(&definition(*index)) && !is_used(*index, &texts[1]));
    for (file, before) in FILES.into_iter().zip(texts) {
        let mut after = format!("{before}    {name}-{}:\n      rule: own\n", &file[..1]);
        match (extra, unused, file == FILES[0]) {
            (Extra::ChangeShared, _, false) => {
                after = after.replace(" end", &format!(" {name} end"))
            }
            (Extra::UseMiddleware, Some(index), false) => {
                after += &format!("      middlewares: [m{index}]\n")
            }
            (Extra::DeleteMiddleware, Some(index), true) => {
                after = after.replace(&definition(index), "")
            }
            _ => {}
        }
        edit.changes.insert(file.to_owned(), draft.change(file, &before, &after));
    }
    draft.edits.push(edit);
    repository.commit(&draft, policy).await
}

fn is_faulty(world: &World) -> bool {
    world.state().started.elapsed().as_secs() < FAULTY_SECONDS
}

/// Edits through one node, which crashes at random moments. It may return with an old or an empty
/// disk, if node 0 has all its records.
async fn run_node(world: &World, node: usize, policy: StorePolicy) -> Vec<Attempt> {
    let (mut attempts, mut backup) = (Vec::new(), BTreeMap::new());
    while is_faulty(world) {
        let store = world.start(node).await;
        let repository = Repository::new(store.clone());
        let work = async {
            store.catch_up(Duration::from_secs(4)).await;
            while is_faulty(world) {
                world.pause(1500).await;
                let index = attempts.len();
                let extra = match world.below(6) {
                    0 | 1 => Extra::ChangeShared,
                    2 => Extra::UseMiddleware,
                    3 => Extra::DeleteMiddleware,
                    _ => Extra::None,
                };
                let name = format!("e{node}x{index}");
                attempts.push(Attempt { name: name.clone(), extra, is_acknowledged: false });
                let result = edit(&repository, &name, extra, policy).await;
                assert!(policy == StorePolicy::Accept || result != Ok(false));
                attempts[index].is_acknowledged = result.is_ok();
            }
        };
        let has_crashed =
            matches!(select(Box::pin(work), Box::pin(world.pause(20_000))).await, Either::Right(_));
        world.crash(node);
        if let Some(first) =
            world.store(0).filter(|it| has_crashed && it.list("") == store.list(""))
            && first.flush().await.is_ok()
        {
            std::mem::swap(&mut world.state().nodes[node].files, &mut backup);
        }
    }
    attempts
}

async fn inject_faults(world: &World, policy: StorePolicy) {
    while is_faulty(world) {
        world.pause(2000).await;
        let (from, to) = (world.below(NODES), [0, 1, 2, ENGINE][world.below(4)]);
        match world.below(8) {
            0 => _ = world.state().dropped_requests.insert((from, to)),
            1 => _ = world.state().dropped_replies.insert((from, to)),
            2 => world
                .state()
                .dropped_requests
                .extend((0..NODES).flat_map(|it| [(from, it), (it, from)])),
            3 | 4 => {
                let is_member = world.below(2) == 0;
                for other in 0..NODES {
                    world.set_peer(other, from, is_member);
                    world.set_peer(from, other, is_member);
                }
            }
            5 => {
                if let Some(engine) = &mut world.state().engine {
                    engine.is_down = !engine.is_down;
                    // A store that loses its data cannot order edits until it is refilled.
                    if policy == StorePolicy::Accept && to == ENGINE {
                        (engine.entries, engine.revision) = Default::default();
                        engine.generation += 1;
                    }
                }
            }
            _ => heal(world),
        }
        world.wake_watches();
    }
    heal(world);
}

fn heal(world: &World) {
    let state = &mut *world.state();
    (state.dropped_requests, state.dropped_replies) = Default::default();
    state.engine.iter_mut().for_each(|engine| engine.is_down = false);
}

async fn start_all(world: &World) -> Vec<Repository> {
    let stores = join_all((0..NODES).map(|node| world.start(node))).await;
    join_all(stores.iter().map(|store| store.catch_up(Duration::from_secs(4)))).await;
    stores.into_iter().map(Repository::new).collect()
}

async fn converge(repositories: &[Repository]) -> Arc<EditRevision> {
    for _ in 0..8 {
        join_all(repositories.iter().map(Repository::sync)).await;
        sleep(Duration::from_secs(1)).await;
    }
    let heads: BTreeSet<_> = repositories.iter().map(|it| it.head().revision.id.clone()).collect();
    assert_eq!(heads.len(), 1, "the nodes do not converge");
    assert!(repositories.iter().all(|it| it.head().incomplete.is_empty()));
    repositories[0].head().revision
}

pub(crate) async fn run(seed: u64) -> Outcome {
    let modes =
        [(false, StorePolicy::Accept), (true, StorePolicy::Accept), (true, StorePolicy::Refuse)];
    let (has_engine, policy) = modes[(seed % 3) as usize];
    let world = World::new(seed, NODES, 0, has_engine);
    let nodes = join_all((0..NODES).map(|node| run_node(&world, node, policy)));
    let (attempts, ()) = join(nodes, inject_faults(&world, policy)).await;
    let repositories = start_all(&world).await;
    let head = converge(&repositories).await;
    let [first, second] = texts(&repositories[0]);
    for index in (0..MIDDLEWARES).filter(|index| is_used(*index, &second)) {
        assert!(
            first.contains(&definition(index)),
            "a merge has deleted m{index}, which is in use"
        );
    }
    for Attempt { name, extra, is_acknowledged } in attempts.iter().flatten() {
        let is_present = first.contains(&format!("{name}-a:"));
        assert_eq!(second.contains(&format!("{name}-b:")), is_present, "{name} is torn");
        assert_eq!(
            second.contains(&format!(" {name} ")),
            is_present && *extra == Extra::ChangeShared,
            "{name}"
        );
        match head.has_lost(name) {
            true => assert!(!is_present && *extra != Extra::None, "{name} has lost without cause"),
            false => assert!(is_present || !is_acknowledged, "{name} is lost unnoticed"),
        }
    }
    assert!(policy == StorePolicy::Accept || head.lost.is_empty(), "a conflict despite the store");
    let acknowledged = attempts.iter().flatten().filter(|it| it.is_acknowledged).count();
    Outcome { acknowledged, lost: head.lost.len() }
}

#[test]
fn old_revisions_are_garbage_collected_except_during_partition() {
    block_on(async {
        let world = World::new(1, NODES, 0, true);
        let repositories = start_all(&world).await;
        let mut collectors = [(); NODES].map(|()| GarbageCollector::default());
        let mut collect = async || {
            for node in (0..NODES).cycle().take(2 * NODES) {
                repositories[node].sync().await;
                collectors[node].run_pass(&repositories[node]).await;
                sleep(Duration::from_secs(5)).await;
            }
        };
        world.state().dropped_requests.extend([(0, 2), (2, 0), (1, 2), (2, 1), (2, ENGINE)]);
        for (index, node) in [0, 2].into_iter().cycle().take(220).enumerate() {
            let (repository, name) = (&repositories[node], format!("e{index}"));
            let number = repository.sync().await.revision.number + 1;
            let (mut draft, file) = (repository.draft(), node / 2);
            let change = draft.change(FILES[file], &texts(repository)[file], &format!("# {name}"));
            let changes = [(FILES[file].to_owned(), change)].into();
            draft.edits.push(Edit {
                reference: repository.next_edit(&name, number),
                changes,
                is_choice: false,
            });
            assert_eq!(repository.commit(&draft, StorePolicy::Accept).await, Ok(node == 0));
        }
        collect().await;
        heal(&world);
        sleep(Duration::from_secs(20)).await;
        let head = converge(&repositories).await;
        assert_eq!(texts(&repositories[1]), ["# e218", "# e219"]);
        collect().await;
        assert!(repositories.iter().all(|it| it.log(&head).count() == 100));
        let records = world.store(0).expect("a node").list("").len();
        let entries = world.state().engine.as_ref().expect("an engine").entries.clone();
        assert_eq!(entries.values().filter(|(_, record)| record.is_some()).count(), records);
    });
}

#[test]
fn edit_fails_on_a_missing_head_revision_only_if_the_external_store_is_required() {
    block_on(async {
        let world = World::new(1, NODES, 0, true);
        let repositories = start_all(&world).await;
        let store = world.store(0).expect("a node");
        store.put("editor/head", serde_json::json!(["missing"])).await.expect("a write");
        let refused = edit(&repositories[1], "e0", Extra::ChangeShared, StorePolicy::Refuse).await;
        assert!(matches!(refused, Err(WriteError::EngineUnavailable(_))), "{refused:?}");
        assert_eq!(
            edit(&repositories[1], "e1", Extra::ChangeShared, StorePolicy::Accept).await,
            Ok(true)
        );
    });
}
