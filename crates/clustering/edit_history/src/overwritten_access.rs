//! Finds the access control that edits have added, and that a change by hand takes away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Configuration;
use config::protection::{Protection, ProtectionModel, RouterView};
use config::qualified_names::qualify;

use crate::access_control::EditedObjects;
use crate::blobs::sha256_hex;
use crate::pending::LOG_LENGTH_MAX;
use crate::rebase::LISTED_OBJECTS_MAX;
use crate::references::{decode, list_objects, object_path};
use crate::repository::Repository;
use crate::revision::{EditRef, EditRevision, LostEdit};

impl Repository {
    /// Compares the head's version of `file` with `active`, the configuration of each provider after
    /// a change by hand. `replaced` lists all files of that change.
    pub fn find_overwritten_access(
        &self,
        file: &str,
        replaced: &[&str],
        active: &BTreeMap<&str, &Configuration>,
    ) -> Option<LostEdit> {
        let head = self.head().revision;
        let state = head.files.get(file).filter(|state| !state.is_deployed())?;
        let read = |name: &str, hash: &str| {
            decode(name, &self.text(hash).unwrap_or_default()).configuration
        };
        let siblings = head
            .files
            .iter()
            .filter(|(name, _)| *name != file && replaced.contains(&name.as_str()));
        let siblings: Vec<_> = siblings.map(|(name, state)| read(name, &state.hash)).collect();
        let version = |hash: &str| {
            let written = std::iter::once(read(file, hash)).chain(siblings.clone()).collect();
            EditedObjects { written, active }
        };
        let edited = version(&state.hash);
        let deployed = EditedObjects { written: Vec::new(), active };
        let all = list_objects(&edited.written[0]).into_iter();
        let mut losses: Vec<_> = all
            .filter_map(|(kind, name)| AccessLoss::find(kind, name, &edited, &deployed))
            .collect();
        let mut objects = BTreeSet::new();
        let mut latest = None;
        for (edit, hashes) in self.edits_since_deployment(&head, file) {
            if losses.is_empty() {
                break;
            }
            let [before, after] = hashes.map(|hash| version(&hash));
            for loss in losses.extract_if(.., |loss| loss.was_added(&before, &after)) {
                objects.insert(object_path(loss.kind, &loss.name));
                latest.get_or_insert_with(|| edit.clone());
            }
        }
        // Each file has its own dismissal, and all nodes compute the same ID.
        let id = format!("{}-{}", state.edit.id, &sha256_hex(file.as_bytes())[..8]);
        Some(LostEdit {
            edit: EditRef { id, ..latest? },
            file: file.to_owned(),
            objects: objects.into_iter().take(LISTED_OBJECTS_MAX).collect(),
            winner: EditRef::default(),
            is_resolved: false,
        })
    }

    /// Returns the edits of a file with its texts before and after, the latest first. Those that are
    /// no longer stored count as one.
    fn edits_since_deployment(
        &self,
        head: &Arc<EditRevision>,
        file: &str,
    ) -> Vec<(EditRef, [String; 2])> {
        let mut edits = Vec::new();
        let mut earlier = None;
        for revision in self.log(head).take(LOG_LENGTH_MAX) {
            let Some(state) = revision.files.get(file).filter(|state| !state.is_deployed()) else {
                return edits;
            };
            for edit in revision.edits.iter().rev() {
                if let Some(change) = edit.changes.get(file).filter(|it| it.before != it.after) {
                    let hashes = [change.before.clone(), change.after.clone()];
                    edits.push((edit.reference.clone(), hashes));
                }
            }
            earlier =
                Some((state.edit.clone(), [state.lineage.origin.clone(), state.hash.clone()]));
        }
        edits.extend(earlier);
        edits
    }
}

/// The protection that one object no longer has.
struct AccessLoss<'a> {
    kind: Kind,
    name: String,
    protection: Protection,
    /// The deployed router, if it accepts clients that the edited one excludes.
    wider_router: Option<RouterView<'a>>,
}

impl<'a> AccessLoss<'a> {
    fn find(
        kind: Kind,
        name: String,
        edited: &EditedObjects<'_>,
        deployed: &EditedObjects<'a>,
    ) -> Option<Self> {
        let files = deployed.active.get("file").copied();
        let router = RouterView::find(&edited.written[0], kind, &name);
        // The users of a deleted object fail closed. But a wider router may take the requests of a
        // deleted one, and there are always default TLS options.
        let has_fallback = router.is_some() || (kind, &*name) == (Kind::TlsOptions, "default");
        if !has_fallback && !files?.contains(kind, &name) {
            return None;
        }
        let protection = added_checks(kind, &name, deployed, edited);
        let wider_router = files
            .and_then(|files| RouterView::find(files, kind, &name))
            .filter(|new| router.is_some_and(|old| !new.keeps_client_limits_of(&old)));
        let is_loss = protection.restricts_access() || wider_router.is_some();
        is_loss.then_some(Self { kind, name, protection, wider_router })
    }

    fn was_added(&self, before: &EditedObjects<'_>, after: &EditedObjects<'_>) -> bool {
        let is_narrower = |version: &EditedObjects<'_>| {
            let router = RouterView::find(&version.written[0], self.kind, &self.name);
            self.wider_router
                .zip(router)
                .is_some_and(|(new, old)| !new.keeps_client_limits_of(&old))
        };
        let added = added_checks(self.kind, &self.name, before, after);
        added.lacks(&self.protection).count() < self.protection.checks.len()
            || is_narrower(after) && !is_narrower(before)
    }
}

/// Returns the checks that an object has in `after`, but not in `before`.
fn added_checks(
    kind: Kind,
    name: &str,
    before: &EditedObjects<'_>,
    after: &EditedObjects<'_>,
) -> Protection {
    let name = qualify(name, "@file");
    let [before, after] = [before.protection(kind, &name), after.protection(kind, &name)];
    // The default TLS options are judged by themselves.
    let added = before.lacks(&after).filter(|check| check.name != "default");
    Protection { checks: added.cloned().collect() }
}

#[cfg(test)]
mod tests {
    use replication::{ReplicatedStore, StoreSettings};

    use super::*;
    use crate::repository::StorePolicy;
    use crate::revision::Edit;

    const FILE: &str = "sites.yml";

    fn site(options: &str, users: &str) -> String {
        format!(
            "http: {{routers: {{r: {{rule: Host(`r`), service: s, tls: {{}}, {options}}}}}, \
             middlewares: {{login: {{basicAuth: {{users: [{users}]}}}}}}}}"
        )
    }

    /// Each edit is the text before and after it.
    #[track_caller]
    fn check(edits: &[[&str; 2]], deployed: &str, expected: &[&str]) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let lost = runtime.expect("a runtime").block_on(async {
            let store = ReplicatedStore::open(StoreSettings::new("edge")).await.expect("a store");
            let node = Repository::new(store);
            for (number, [before, after]) in (1..).zip(edits) {
                let mut draft = node.draft();
                let changes = [(FILE.to_owned(), draft.change(FILE, before, after))].into();
                let reference = node.next_edit(&format!("edit{number}"), number);
                draft.edits.push(Edit { reference, changes, is_choice: false });
                node.commit(&draft, StorePolicy::Accept).await.expect("a commit");
            }
            let active = decode(FILE, deployed).configuration;
            node.find_overwritten_access(FILE, &[FILE], &[("file", &active)].into())
        });
        assert_eq!(Vec::from_iter(lost.into_iter().flat_map(|lost| lost.objects)), expected);
    }

    #[test]
    fn deployment_that_undoes_a_restriction_of_the_editor_is_a_loss() {
        let open = site("", "ann, bob");
        let closed = site("middlewares: [login]", "ann, bob");
        let mtls =
            "tls: {options: {default: {clientAuth: {clientAuthType: RequireAnyClientCert}}}}";
        check(&[[&open, &closed]], &open, &["http.routers.r"]);
        check(&[["", &closed]], "", &["http.routers.r"]);
        check(&[[&open, &site("entryPoints: [lan]", "ann, bob")]], &open, &["http.routers.r"]);
        check(&[[&open, &site("", "ann")]], &open, &["http.middlewares.login"]);
        check(&[["", mtls]], "", &["tls.options.default"]);

        let by_hand = format!("{closed} # reviewed");
        let later = by_hand.replace("service: s", "service: t");
        check(&[[&open, &closed], [&by_hand, &later]], &open, &["http.routers.r"]);
    }

    #[test]
    fn other_deployments_are_no_loss() {
        let open = site("", "ann");
        let closed = site("middlewares: [login]", "ann");
        check(&[[&open, &closed]], &closed.replace("login", "renamed"), &[]);
        check(&[[&closed, &open]], &closed, &[]);
        check(&[[&closed, &closed.replace("service: s", "service: t")]], &open, &[]);
        check(&[[&open, &closed], [&closed, &open]], "", &[]);
        check(&[["", &open]], "", &[]);
    }
}
