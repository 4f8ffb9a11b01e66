//! A transaction's access to the persistent collections.

use std::{sync::Arc, time::Duration};

use crate::{
    collection_store::{
        Collection, RecordKey, SharedCollections, VARIABLE_BYTES_MAX, VariableChange,
    },
    rules::PersistentAction,
    seclang::{KeySelector, RuleTarget, VariableOperation},
    transaction::{
        Transaction,
        transform_cache::ValueId,
        variable_store::{CollectionKey, VariableLocation},
    },
    variable::Variable,
};

/// The store, and the record that the transaction uses in each collection.
#[derive(Clone)]
pub(super) struct OpenCollections {
    store: Arc<dyn SharedCollections>,
    records: [OpenRecord; 5],
}

/// A shared record, and the counterpart of the store's tenant.
#[derive(Clone, Copy, Default)]
struct OpenRecord {
    shared: RecordKey,
    own: Option<RecordKey>,
    confines_writes: bool,
}

impl OpenRecord {
    fn new(store: &dyn SharedCollections, application: &str, key: &[u8]) -> Self {
        let (shared, scope) = (RecordKey::new(application, key), store.scope());
        let own = scope.map(|scope| shared.in_scope(scope.name));
        Self { shared, own, confines_writes: scope.is_some_and(|scope| scope.confines_writes) }
    }

    /// Returns the records to read, the tenant's first.
    fn readable(&self) -> impl Iterator<Item = &RecordKey> {
        self.own.iter().chain([&self.shared])
    }

    fn writable(&self) -> &RecordKey {
        self.own.as_ref().filter(|_| self.confines_writes).unwrap_or(&self.shared)
    }
}

impl Transaction {
    /// Opens the default records. ModSecurity 3 has one `IP` record for all clients until
    /// `initcol`, so that one client can lock out the others.
    pub(super) fn open_collections(&mut self, store: &Arc<dyn SharedCollections>) {
        let records = Variable::PERSISTENT.map(|collection| {
            let key = match collection {
                _ if !self.rules.used_variables.contains(collection) => {
                    return OpenRecord::default();
                }
                Variable::Ip => self.scalar_value(Variable::RemoteAddr),
                _ => b"",
            };
            OpenRecord::new(&**store, &self.rules.settings.web_app_id, key)
        });
        self.collections = Some(Box::new(OpenCollections { store: Arc::clone(store), records }));
    }

    pub(super) fn apply_persistent(&mut self, action: &PersistentAction) {
        let (name, value) = (self.expand(&action.name), self.expand(&action.value));
        let amount = crate::operator::parse_leading_int(&value);
        let change = match action.operation {
            VariableOperation::Open => {
                let key = value.into_owned();
                return self.open_record(action.collection, &key);
            }
            VariableOperation::Assign => VariableChange::Assign(&value),
            VariableOperation::Add => VariableChange::Add(amount),
            VariableOperation::Subtract => VariableChange::Add(amount.saturating_neg()),
            VariableOperation::Remove => VariableChange::Remove,
            VariableOperation::Expire if !value.iter().all(u8::is_ascii_digit) => return,
            VariableOperation::Expire => {
                let seconds = amount.unsigned_abs().min(u32::MAX.into());
                VariableChange::Expire(self.now + Duration::from_secs(seconds))
            }
        };
        if name.len() + value.len() > VARIABLE_BYTES_MAX {
            // The logging phase cannot deny the request, and its other rules must still count it.
            if self.phase < 5 {
                self.arena.budget.mark_exceeded();
            }
            return;
        }
        // A macro may have been cut short.
        if !self.arena.budget.is_exceeded() {
            self.with_record(action.collection, |collection, record| {
                collection.apply_change(record.writable(), &name, &change, self.now);
            });
        }
    }

    pub(super) fn persistent_value(&self, collection: Variable, name: &str) -> Option<Vec<u8>> {
        self.with_record(collection, |collection, record| {
            record.readable().find_map(|key| collection.read(key, name.as_bytes(), self.now))
        })?
    }

    /// Appends the values of a target in a persistent collection.
    pub(super) fn collect_persistent(
        &mut self,
        target: &RuleTarget,
        output: &mut Vec<(VariableLocation, ValueId)>,
    ) {
        let found = match &target.selector {
            KeySelector::Name(name) => {
                let value = self.persistent_value(target.variable, name);
                value.map(|value| vec![(name.as_bytes().to_vec(), value)])
            }
            selector => self.with_record(target.variable, |collection, record| {
                let mut bytes = 0;
                let stored =
                    record.readable().flat_map(|key| collection.iter_record(key, self.now));
                let variables = stored.take_while(|(name, value)| {
                    bytes += ACCESS_WORK_BYTES + name.len() + value.map_or(0, <[u8]>::len);
                    self.arena.budget.check_capacity(2 * bytes)
                });
                let admitted = variables.filter(|(name, _)| selector.matches(name));
                let found = admitted.filter_map(|(name, it)| Some((name.to_vec(), it?.to_vec())));
                let mut found: Vec<_> = found.collect();
                // The sort is stable, so the tenant's value is the one that stays.
                found.sort_by(|one, other| one.0.cmp(&other.0));
                found.dedup_by(|later, first| later.0 == first.0);
                self.charge_work(bytes);
                found
            }),
        };
        for (name, value) in found.unwrap_or_default() {
            let name = CollectionKey::Text(self.arena.add(&name));
            let place = VariableLocation { variable: target.variable, name, is_count: false };
            let text = self.arena.add(&value);
            self.arena.budget.push(output, (place, text));
        }
    }

    fn open_record(&mut self, collection: Variable, key: &[u8]) {
        match collection {
            Variable::Session => self.set_scalar(Variable::SessionId, key),
            Variable::User => self.set_scalar(Variable::UserId, key),
            _ => {}
        }
        if let (Some(open), Some(index)) = (&mut self.collections, collection.persistent_index()) {
            open.records[index] =
                OpenRecord::new(&*open.store, &self.rules.settings.web_app_id, key);
        }
    }

    /// Calls `action` with exclusive access. Returns `None` if the transaction has no store.
    fn with_record<T>(
        &self,
        collection: Variable,
        mut action: impl FnMut(&mut Collection, &OpenRecord) -> T,
    ) -> Option<T> {
        let (open, index) = (self.collections.as_ref()?, collection.persistent_index()?);
        self.charge_work(ACCESS_WORK_BYTES);
        let mut result = None;
        open.store
            .with_store(&mut |it| result = Some(action(&mut it.0[index], &open.records[index])));
        result
    }
}

/// The cost of finding a variable in the store, in bytes of operator work.
const ACCESS_WORK_BYTES: usize = 128;
