//! Parser for the AWS shared configuration files, `~/.aws/credentials` and `~/.aws/config`.

use std::fs;

/// The settings of one named profile.
#[derive(Debug)]
pub(super) struct Profile {
    /// Key-value pairs. Later entries take precedence.
    fields: Vec<(String, String)>,
}

impl Profile {
    /// Reads a profile. A profile that is in neither file is empty.
    pub(super) fn load(name: &str, variable: &impl Fn(&str) -> Option<String>) -> Self {
        let mut fields = Vec::new();
        for (path, file, section) in [
            ("AWS_CONFIG_FILE", "config", format!("profile {name}")),
            ("AWS_SHARED_CREDENTIALS_FILE", "credentials", name.to_owned()),
        ] {
            let path = variable(path);
            let path = path.or_else(|| Some(format!("{}/.aws/{file}", variable("HOME")?)));
            let text = path.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
            let mut is_own = false;
            for line in text.lines().map(str::trim) {
                if let Some(header) = line.strip_prefix('[') {
                    let header = header.split(']').next().unwrap_or_default().trim();
                    is_own = header == section || header == name && name == "default";
                } else if let Some((key, value)) = line.split_once('=').filter(|_| is_own) {
                    let key = key.trim().to_ascii_lowercase();
                    // A command may contain the characters that start a comment.
                    let comment = [" #", " ;"].iter().filter_map(|it| value.find(it)).min();
                    let end = comment.filter(|_| key != "credential_process");
                    fields.push((key, value[..end.unwrap_or(value.len())].trim().to_owned()));
                }
            }
        }
        Self { fields }
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        let is_wanted = |(known, value): &&(String, String)| known == key && !value.is_empty();
        self.fields.iter().rev().find(is_wanted).map(|(_, value)| value.clone())
    }
}
