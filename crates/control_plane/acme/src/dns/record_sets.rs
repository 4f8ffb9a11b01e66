//! Adapter for providers that replace a whole TXT record set. Unrelated values must be preserved.

use std::future::Future;

use futures_util::future::LocalBoxFuture;
use tokio::sync::Mutex;

use super::{DnsProvider, RecordNameForm, ZoneRecord};
use crate::acme_client::AcmeError;

/// A provider that reads and writes whole TXT record sets.
pub(super) trait RecordSetProvider {
    /// Returns the current values, in the provider's format.
    fn read(&self, entry: &ZoneRecord) -> impl Future<Output = Result<Vec<String>, AcmeError>>;

    /// Replaces the values. An empty list deletes the record set.
    fn write(
        &self,
        entry: &ZoneRecord,
        texts: &[String],
    ) -> impl Future<Output = Result<(), AcmeError>>;

    /// Returns the value of `entry` in the provider's format.
    fn format_value(&self, entry: &ZoneRecord) -> String {
        entry.quoted_value()
    }

    /// Returns `true` if the zone is configured, so no zone lookup is needed.
    fn has_configured_zone(&self) -> bool {
        false
    }
}

/// Adds and removes single values with serialized read-modify-write cycles.
pub(super) struct RecordSetAdapter<T> {
    provider: T,
    lock: Mutex<()>,
}

impl<T: RecordSetProvider> RecordSetAdapter<T> {
    pub(super) fn new(provider: T) -> Self {
        Self { provider, lock: Mutex::default() }
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let _turn = self.lock.lock().await;
        let mut texts = self.provider.read(entry).await?;
        let text = self.provider.format_value(entry);
        if !texts.contains(&text) {
            texts.push(text);
            self.provider.write(entry, &texts).await?;
        }
        Ok(String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord) -> Result<(), AcmeError> {
        let _turn = self.lock.lock().await;
        let mut texts = self.provider.read(entry).await?;
        let text = self.provider.format_value(entry);
        if texts.contains(&text) {
            texts.retain(|known| *known != text);
            self.provider.write(entry, &texts).await?;
        }
        Ok(())
    }
}

impl<T: RecordSetProvider> DnsProvider for RecordSetAdapter<T> {
    fn add<'a>(&'a self, entry: &'a ZoneRecord) -> LocalBoxFuture<'a, Result<String, AcmeError>> {
        Box::pin(self.add_record(entry))
    }

    fn remove<'a>(
        &'a self,
        entry: &'a ZoneRecord,
        _: &'a str,
    ) -> LocalBoxFuture<'a, Result<(), AcmeError>> {
        Box::pin(self.remove_record(entry))
    }

    fn name_form(&self) -> RecordNameForm {
        if self.provider.has_configured_zone() {
            RecordNameForm::Target
        } else {
            RecordNameForm::Zone
        }
    }

    fn is_idempotent(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    struct Memory(RefCell<Vec<String>>);

    impl RecordSetProvider for Memory {
        async fn read(&self, _: &ZoneRecord) -> Result<Vec<String>, AcmeError> {
            Ok(self.0.borrow().clone())
        }

        async fn write(&self, _: &ZoneRecord, texts: &[String]) -> Result<(), AcmeError> {
            *self.0.borrow_mut() = texts.to_vec();
            Ok(())
        }
    }

    #[tokio::test]
    async fn other_txt_values_in_record_set_are_preserved() {
        let others = "\"other\"".to_owned();
        let sets = RecordSetAdapter::new(Memory(RefCell::new(vec![others.clone()])));
        let entry = ZoneRecord { value: "own".to_owned(), ..ZoneRecord::default() };
        sets.add(&entry).await.expect("a change");
        sets.add(&entry).await.expect("no change");
        assert_eq!(*sets.provider.0.borrow(), [others.clone(), "\"own\"".to_owned()]);
        sets.remove(&entry, "").await.expect("a change");
        assert_eq!(*sets.provider.0.borrow(), [others]);
    }
}
