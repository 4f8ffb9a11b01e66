//! Finds the items of a list that correspond to each other in three versions, and their order.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::Versions;

/// Returns the versions of each item, in the merged order. Returns `None` if the changes to the
/// list conflict. `option` is its key.
pub(super) fn align<'a>(
    option: &str,
    lists: Versions<&'a [Value]>,
) -> Option<Vec<Versions<Option<&'a Value>>>> {
    let ids = lists.map(|items| Vec::from_iter(items.iter().map(|item| identity(option, item))));
    let ids = Versions { base: &ids.base[..], mine: &ids.mine[..], theirs: &ids.theirs[..] };
    if is_edited_in_place(ids) {
        return Some((0..lists.base.len()).map(|at| lists.map(|items| items.get(at))).collect());
    }
    let by_id = lists.map(|items| {
        let by_id: HashMap<_, _> =
            items.iter().map(|item| (identity(option, item), item)).collect();
        (by_id.len() == items.len()).then_some(by_id)
    });
    let Versions { base, mine, theirs } = by_id.transpose()?;
    let by_id = Versions { base: &base, mine: &mine, theirs: &theirs };
    // If both have removed an item, they may have replaced it with different ones.
    let is_removed_twice = base.keys().any(|id| !mine.contains_key(id) && !theirs.contains_key(id));
    let added = by_id
        .map(|items| items.keys().filter(|id| !base.contains_key(*id)).collect::<HashSet<_>>());
    let order = MergedOrder::new(ids);
    let is_set = SETS.iter().any(|name| name.eq_ignore_ascii_case(option));
    if is_removed_twice && added.mine != added.theirs || order.is_ambiguous && !is_set {
        return None;
    }
    Some(order.ids.iter().map(|id| by_id.map(|items| items.get(*id).copied())).collect())
}

/// Every item that either side has.
pub(super) struct MergedOrder<'a> {
    pub(super) ids: Vec<&'a String>,
    /// Whether both sides have inserted at one place, or have sorted the items differently.
    is_ambiguous: bool,
}

impl<'a> MergedOrder<'a> {
    /// The items of each version must be distinct.
    pub(super) fn new(ids: Versions<&'a [String]>) -> Self {
        let sets = ids.map(HashSet::<&String>::from_iter);
        let is_shared = |id: &&String| sets.mine.contains(id) && sets.theirs.contains(id);
        let is_new = |id: &&String| !sets.base.contains(id);
        let kept =
            ids.map(|ids| Vec::from_iter(ids.iter().filter(is_shared).filter(|id| !is_new(id))));
        let (leading, following) = match kept.mine == kept.base {
            true => (ids.theirs, ids.mine),
            false => (ids.mine, ids.theirs),
        };
        let mut is_ambiguous = kept.without_conflict().is_none();
        // The items that only the following side has, by the shared item before them.
        let mut inserted: HashMap<Option<&String>, Vec<&String>> = HashMap::new();
        let mut anchor = None;
        for id in following {
            match is_shared(&id) {
                true => anchor = Some(id),
                false => inserted.entry(anchor).or_default().push(id),
            }
        }
        let mut merged = Vec::new();
        let mut pending = inserted.remove(&None).unwrap_or_default();
        for id in leading {
            if is_shared(&id) {
                merged.append(&mut pending);
                pending = inserted.remove(&Some(id)).unwrap_or_default();
            } else {
                is_ambiguous |= is_new(&id) && pending.iter().any(is_new);
            }
            merged.push(id);
        }
        merged.append(&mut pending);
        Self { ids: merged, is_ambiguous }
    }
}

/// Returns `true` if no version has added, removed or moved an item.
fn is_edited_in_place(Versions { base, mine, theirs }: Versions<&[String]>) -> bool {
    let mut positions = HashMap::new();
    let mut items = [base, mine, theirs].into_iter().flat_map(|ids| ids.iter().enumerate());
    base.len() == mine.len()
        && base.len() == theirs.len()
        && items.all(|(at, id)| *positions.entry(id).or_insert(at) == at)
}

/// Returns what stays the same when an item is edited.
fn identity(option: &str, item: &Value) -> String {
    let account = item.as_str().filter(|_| option.eq_ignore_ascii_case("users"));
    if let Some((user, _)) = account.and_then(|it| it.split_once(':')) {
        return user.to_owned();
    }
    ["url", "address", "name"].iter().find_map(|key| item.get(key)).unwrap_or(item).to_string()
}

/// The lists whose order means nothing. In any other, it may decide access: a cache that runs
/// before a login bypasses it.
const SETS: [&str; 15] = [
    "allow",
    "allowedGroups",
    "allowedUsers",
    "certificates",
    "domains",
    "entryPoints",
    "ipDenyList",
    "mirrors",
    "parentRefs",
    "rootCAs",
    "servers",
    "services",
    "sourceLists",
    "sourceRange",
    "users",
];
