//! Connects the Settings page to the rest of the process.

use std::io::Write;
use std::sync::Arc;

use acme::DnsProviderSection;
use backup::NodeLayout;
use config::static_config::StaticConfiguration;
use editor::SettingsServices;
use settings::Section;

use crate::state_and_builtins::ProcessState;

pub(crate) fn services(process: &ProcessState) -> SettingsServices {
    let config_file = process.config_file.clone();
    let write_backup = move |configuration: &StaticConfiguration, output: &mut dyn Write| {
        let layout = NodeLayout::new(configuration, config_file.as_deref());
        let report = layout.and_then(|layout| backup::write_backup(&layout, output));
        report.map(|it| it.warnings).map_err(|error| format!("{error:#}"))
    };
    SettingsServices {
        store: process.settings.clone(),
        sections: sections(process),
        write_backup: Box::new(write_backup),
    }
}

fn sections(process: &ProcessState) -> Vec<Arc<dyn Section>> {
    let (store, state) = (process.settings.clone(), process.control_state.subscribe());
    vec![Arc::new(DnsProviderSection { store, state }), process.alerts.clone()]
}
