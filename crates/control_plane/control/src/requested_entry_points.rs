//! Entry points requested by providers.

use std::sync::Arc;

use config::static_config::StaticConfiguration;
use provider_api::{EntryPointsByName, MergedProviderConfig};

/// Collects the entry points that providers request. Configured entry points take precedence.
pub(crate) fn collect<'a>(
    configuration: &StaticConfiguration,
    updates: impl Iterator<Item = &'a MergedProviderConfig>,
) -> EntryPointsByName {
    let requested = updates.flat_map(|update| &update.entry_points);
    let requested = requested.filter(|(name, _)| !configuration.entry_points.contains_key(*name));
    requested.map(|(name, entry_point)| (name.clone(), entry_point.clone())).collect()
}

/// Adds entry points to a static configuration without changing the set of default entry points.
pub fn with_entry_points(
    configuration: &Arc<StaticConfiguration>,
    requested: &EntryPointsByName,
) -> Arc<StaticConfiguration> {
    if requested.is_empty() {
        return Arc::clone(configuration);
    }
    let mut whole = StaticConfiguration::clone(configuration);
    for name in configuration.default_entry_points() {
        if let Some(entry_point) = whole.entry_points.get_mut(name) {
            entry_point.as_default = true;
        }
    }
    for (name, entry_point) in requested {
        let mut entry_point = entry_point.clone();
        entry_point.as_default = false;
        whole.entry_points.entry(name.clone()).or_insert(entry_point);
    }
    Arc::new(whole)
}

#[cfg(test)]
mod tests {
    use config::static_config::EntryPoint;

    use super::*;
    use crate::testing::parse_static_config;

    #[test]
    fn provider_entry_points_never_become_defaults() {
        let check = |text: &str, expected: &[&str]| {
            let configuration = Arc::new(parse_static_config(text));
            let own = EntryPoint { address: ":7".to_owned(), ..EntryPoint::default() };
            let named =
                |name: &str| (name.to_owned(), EntryPoint { as_default: true, ..own.clone() });
            let mut update = MergedProviderConfig::new("a".into());
            update.entry_points = [named("web"), named("own")].into();
            let asked = collect(&configuration, [&update].into_iter());
            assert_eq!(asked.keys().collect::<Vec<_>>(), ["own"], "the other is the user's");
            let whole = with_entry_points(&configuration, &asked);
            assert_eq!(whole.default_entry_points(), expected);
            assert_eq!(whole.entry_points["own"].address, ":7");
            assert_eq!(whole.entry_points["web"].address, ":1");
        };
        check("entryPoints: {web: {address: ':1'}, b: {address: ':2'}}", &["b", "web"]);
        check("entryPoints: {web: {address: ':1'}, b: {address: ':2', asDefault: true}}", &["b"]);
    }
}
