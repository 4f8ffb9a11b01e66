//! Restricts access to local files, directories and environment variables. Without this, any user
//! who can write a Kubernetes object could make the proxy disclose them.

use std::fs;

use super::{Middleware, Waf};
use crate::dynamic::Crowdsec;
use crate::secret_resource_refs::LocalResource;

impl Middleware {
    /// Returns the first option of a middleware from Kubernetes that reads a forbidden local
    /// resource. `self` has the settings as written, and `resolved` the resolved ones. GeoIP
    /// databases are allowed, because their content is never disclosed.
    pub fn forbidden_option(&self, resolved: &Self) -> Option<String> {
        // The operator chose the declared plugins.
        if resolved.wasm.is_some() && self.wasm.is_none() {
            return None;
        }
        let mut found = None;
        resolved.visit_references(&mut |reference| {
            let is_forbidden = match reference.local_resource() {
                None => false,
                // Reading a device or a pipe may never finish.
                Some(LocalResource::Database(file)) => {
                    fs::metadata(file).is_ok_and(|it| !it.is_file() && !it.is_dir())
                }
                // Allow the default page, which may not exist.
                Some(LocalResource::File(file)) => {
                    reference.path != "crowdsec.captchaHTMLFilePath"
                        || *file != *Crowdsec::default().captcha_html_file_path
                }
                // Allow the operator's default rules.
                Some(LocalResource::Rules(folder)) => *folder != *Waf::default().rules,
                Some(_) => true,
            };
            if is_forbidden && found.is_none() {
                found = Some(reference.path.to_owned());
            }
        });
        let option = found?;
        Some(match self.plugin.keys().next() {
            // The plugin's section may name the option differently.
            Some(name) => {
                format!("plugin.{name}{}", option.find('.').map_or("", |dot| &option[dot..]))
            }
            None => option,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check_built(written: Value, built: Value, expected: Option<&str>) {
        let middleware = |it| serde_json::from_value::<Middleware>(it).expect("a middleware");
        let found = middleware(written).forbidden_option(&middleware(built));
        assert_eq!(found.as_deref(), expected);
    }

    fn check(written: Value, expected: Option<&str>) {
        check_built(written.clone(), written, expected);
    }

    #[test]
    fn references_to_local_files_and_env_vars_are_rejected() {
        let realm =
            |text: &str| json!({"ldap": {"baseDN": "dc=x", "wwwAuthenticateHeaderRealm": text}});
        let option = Some("ldap.wwwAuthenticateHeaderRealm");
        check(realm("file:/run/secrets/token"), option);
        check(realm("env:TOKEN"), option);
        check(realm("staff"), None);
        let plugin = json!({"plugin": realm("env:TOKEN")});
        let option = Some("plugin.ldap.wwwAuthenticateHeaderRealm");
        check_built(plugin, realm("env:TOKEN"), option);
        check_built(json!({"plugin": {"guest": {}}}), json!({"wasm": {"file": "/a"}}), None);
        check(json!({"crowdsec": {"crowdsecLapiKey": "a"}}), None);
        let page = json!({"crowdsec": {"banHTMLFilePath": "/etc/passwd"}});
        check(page, Some("crowdsec.banHTMLFilePath"));
        check(json!({"statiq": {}}), Some("statiq.root"));
        check(
            json!({"fail2ban": {"denylist": {"files": ["/a"]}}}),
            Some("fail2ban.denylist.files[0]"),
        );
        check(json!({"wasm": {"file": "/a"}}), Some("wasm.file"));
        let tls = |ca: &str| json!({"oidc": {"clientConfig": {"tls": {"ca": ca}}}});
        check(tls("/etc/ca.pem"), Some("oidc.clientConfig.tls.ca"));
        check(tls("-----BEGIN CERTIFICATE-----"), None);
        check(json!({"geoblock": {"databaseFilePath": "/var/lib/countries.mmdb"}}), None);
        #[cfg(unix)]
        check(
            json!({"geoblock": {"databaseFilePath": "/dev/zero"}}),
            Some("geoblock.databaseFilePath"),
        );
    }
}
