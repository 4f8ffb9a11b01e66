//! The DNS providers of the dashboard, with the variables that an owner may set.
//!
//! This is an allowlist. It has no variable that names a file or a program, and it requires
//! credentials wherever a provider would otherwise use those of the machine.

use serde_json::Value;
use settings::{Entry, EntryKind, Field};
use util::url::UrlParts;

/// Checks that an entry has only listed variables, and that none refers to a local resource.
pub(crate) fn validate(entry: &Entry) -> Result<(), String> {
    entry.validate(FORMS)?;
    let fields = FORMS.iter().filter(|it| it.id == entry.kind).flat_map(|it| it.fields);
    for field in fields.filter(|it| it.example.starts_with("https://")) {
        if entry.values.get(field.key).is_some_and(|url| !is_plain_url(url)) {
            let Field { label, example, .. } = field;
            return Err(format!("{label} must look like {example}, without a password or query"));
        }
    }
    if entry.values.get(TIMEOUT).is_some_and(|it| !matches!(it.parse::<u32>(), Ok(1..=86_400))) {
        return Err("the propagation timeout must be 1 to 86400 seconds".to_owned());
    }
    // Other types of Google credentials read a token from a file or a metadata service.
    let is_key = |text: &String| {
        serde_json::from_str(text).is_ok_and(|key: Value| {
            key["type"] == "service_account"
                && key["token_uri"].as_str().is_some_and(is_plain_url)
                && key["service_account_impersonation_url"].is_null()
        })
    };
    match entry.values.get("GCE_SERVICE_ACCOUNT").is_none_or(is_key) {
        true => Ok(()),
        false => Err("paste the JSON key of a service account".to_owned()),
    }
}

/// Returns the value that an entry gives to a provider's variable.
pub(crate) fn variable(entry: &Entry, name: &str) -> Option<String> {
    entry.values.get(if name.ends_with("_PROPAGATION_TIMEOUT") { TIMEOUT } else { name }).cloned()
}

/// The API shows URLs, so they must not contain a secret.
fn is_plain_url(url: &str) -> bool {
    matches!(UrlParts::split(url).scheme, Some("http" | "https"))
        && !url.contains(['@', '?'])
        && clients::split_unix_socket(url).is_none()
        && url.parse::<clients::Url>().is_ok()
}

const fn token(key: &'static str) -> Field {
    Field::secret(key, "API token")
}

const fn api_key(key: &'static str) -> Field {
    Field::secret(key, "API key")
}

const fn api_secret(key: &'static str) -> Field {
    Field::secret(key, "API secret")
}

const fn password(key: &'static str) -> Field {
    Field::secret(key, "Password")
}

const fn account(key: &'static str, label: &'static str) -> Field {
    Field::text(key, label).destination()
}

const fn username(key: &'static str) -> Field {
    account(key, "Username")
}

const fn url(key: &'static str, example: &'static str) -> Field {
    Field::text(key, "API URL").destination().example(example)
}

pub(crate) const CA_RESOLVER: &str = "caResolver";
pub(crate) const CA_SERVER: &str = "caServer";
pub(crate) const PROPAGATION: &str = "propagation";
pub(crate) const RESOLVERS: &str = "resolvers";
const TIMEOUT: &str = "propagationTimeout";

/// Lists each provider's name, label and fields, and appends the fields that all of them have.
macro_rules! forms {
    ($($id:literal $label:literal: $($field:expr),+;)*) => {
        &[$(EntryKind { id: $id, label: $label, fields: &[
            $($field,)+
            Field::text(CA_RESOLVER, "CA settings from").advanced()
                .hint("Uses the CA, email address and key type of this resolver."),
            Field::text(CA_SERVER, "Other ACME directory URL").advanced()
                .example("https://acme.example.org/directory"),
            Field::text(RESOLVERS, "DNS resolvers").advanced().example("1.1.1.1:53, 8.8.8.8:53")
                .hint("Set these if the system's resolvers do not see the public zone."),
            Field::text(PROPAGATION, "Wait for the record on").advanced().choices(&[
                ("authoritative", "The zone's nameservers"),
                (RESOLVERS, "The DNS resolvers"),
            ]),
            Field::text(TIMEOUT, "Propagation timeout in seconds").advanced(),
        ] }),*]
    };
}

pub(crate) static FORMS: &[EntryKind] = forms! {
    "alidns" "Alibaba Cloud DNS":
        account("ALICLOUD_ACCESS_KEY", "AccessKey ID"),
        Field::secret("ALICLOUD_SECRET_KEY", "AccessKey secret");
    "route53" "Amazon Route 53":
        account("AWS_ACCESS_KEY_ID", "Access key ID"),
        Field::secret("AWS_SECRET_ACCESS_KEY", "Secret access key"),
        Field::text("AWS_HOSTED_ZONE_ID", "Hosted zone ID").advanced();
    "azuredns" "Azure DNS":
        account("AZURE_TENANT_ID", "Tenant ID"),
        account("AZURE_CLIENT_ID", "Client ID"),
        Field::secret("AZURE_CLIENT_SECRET", "Client secret"),
        Field::text("AZURE_SUBSCRIPTION_ID", "Subscription ID").advanced(),
        Field::text("AZURE_RESOURCE_GROUP", "Resource group").advanced();
    "rfc2136" "BIND, Knot and others (RFC 2136)":
        Field::text("RFC2136_NAMESERVER", "Nameserver").destination().example("ns1.example.org:53"),
        account("RFC2136_TSIG_KEY", "TSIG key name"),
        Field::secret("RFC2136_TSIG_SECRET", "TSIG secret"),
        Field::text("RFC2136_TSIG_ALGORITHM", "TSIG algorithm").choices(&[
            ("hmac-sha256", "HMAC-SHA256"),
            ("hmac-sha512", "HMAC-SHA512"),
            ("hmac-sha384", "HMAC-SHA384"),
            ("hmac-sha224", "HMAC-SHA224"),
            ("hmac-sha1", "HMAC-SHA1"),
        ]);
    "bunny" "Bunny": api_key("BUNNY_API_KEY");
    "cloudflare" "Cloudflare":
        token("CF_DNS_API_TOKEN").hint("It needs the permissions Zone: Read and DNS: Edit.");
    "cloudns" "ClouDNS": account("CLOUDNS_AUTH_ID", "Auth ID"), password("CLOUDNS_AUTH_PASSWORD");
    "cpanel" "cPanel and WHM":
        url("CPANEL_BASE_URL", "https://host.example.org:2083"),
        Field::text("CPANEL_MODE", "API").choices(&[("cpanel", "cPanel"), ("whm", "WHM")]),
        username("CPANEL_USERNAME"),
        token("CPANEL_TOKEN");
    "desec" "deSEC": token("DESEC_TOKEN");
    "digitalocean" "DigitalOcean": token("DO_AUTH_TOKEN");
    "directadmin" "DirectAdmin":
        url("DIRECTADMIN_API_URL", "https://host.example.org:2222"),
        username("DIRECTADMIN_USERNAME"),
        password("DIRECTADMIN_PASSWORD");
    "dnsmadeeasy" "DNS Made Easy":
        api_key("DNSMADEEASY_API_KEY"),
        api_secret("DNSMADEEASY_API_SECRET");
    "dnsimple" "DNSimple": token("DNSIMPLE_OAUTH_TOKEN");
    "dnspod" "DNSPod": token("DNSPOD_API_KEY").example("ID,token");
    "domeneshop" "Domeneshop": token("DOMENESHOP_API_TOKEN"), api_secret("DOMENESHOP_API_SECRET");
    "duckdns" "Duck DNS": token("DUCKDNS_TOKEN");
    "dynu" "Dynu": api_key("DYNU_API_KEY");
    "gandiv5" "Gandi": Field::secret("GANDIV5_PERSONAL_ACCESS_TOKEN", "Personal access token");
    "godaddy" "GoDaddy": api_key("GODADDY_API_KEY"), api_secret("GODADDY_API_SECRET");
    "gcloud" "Google Cloud DNS":
        Field::secret("GCE_SERVICE_ACCOUNT", "Service account key (JSON)").multiline(),
        Field::text("GCE_PROJECT", "Project").advanced();
    "hetzner" "Hetzner": token("HETZNER_API_TOKEN");
    "hostinger" "Hostinger": token("HOSTINGER_API_TOKEN");
    "hosttech" "Hosttech": api_key("HOSTTECH_API_KEY");
    "httpreq" "HTTP request (httpreq)":
        url("HTTPREQ_ENDPOINT", "https://dns.example.org/acme"),
        username("HTTPREQ_USERNAME").optional(),
        password("HTTPREQ_PASSWORD").optional();
    "hurricane" "Hurricane Electric":
        Field::secret("HURRICANE_TOKENS", "Keys").example("example.org:key, example.net:key");
    "infomaniak" "Infomaniak": token("INFOMANIAK_ACCESS_TOKEN");
    "inwx" "INWX":
        username("INWX_USERNAME"),
        password("INWX_PASSWORD"),
        Field::secret("INWX_SHARED_SECRET", "Two-factor secret").optional();
    "ionos" "IONOS": api_key("IONOS_API_KEY").example("prefix.secret");
    "ipv64" "IPv64": api_key("IPV64_API_KEY");
    "ispconfig" "ISPConfig":
        url("ISPCONFIG_SERVER_URL", "https://host.example.org:8080/remote/json.php"),
        username("ISPCONFIG_USERNAME"),
        password("ISPCONFIG_PASSWORD");
    "joker" "Joker":
        Field::text("JOKER_API_MODE", "API").destination()
            .choices(&[("SVC", "Dynamic DNS"), ("DMAPI", "DMAPI")]),
        username("JOKER_USERNAME"),
        password("JOKER_PASSWORD");
    "linode" "Linode": token("LINODE_TOKEN");
    "namedotcom" "Name.com": username("NAMECOM_USERNAME"), token("NAMECOM_API_TOKEN");
    "namecheap" "Namecheap": username("NAMECHEAP_API_USER"), api_key("NAMECHEAP_API_KEY");
    "namesilo" "NameSilo": api_key("NAMESILO_API_KEY");
    "netcup" "netcup":
        account("NETCUP_CUSTOMER_NUMBER", "Customer number"),
        api_key("NETCUP_API_KEY"),
        Field::secret("NETCUP_API_PASSWORD", "API password");
    "netlify" "Netlify": token("NETLIFY_TOKEN");
    "ns1" "NS1": api_key("NS1_API_KEY");
    "ovh" "OVHcloud":
        Field::text("OVH_ENDPOINT", "Region").destination()
            .choices(&[("ovh-eu", "Europe"), ("ovh-ca", "Canada"), ("ovh-us", "United States")]),
        account("OVH_APPLICATION_KEY", "Application key"),
        Field::secret("OVH_APPLICATION_SECRET", "Application secret"),
        Field::secret("OVH_CONSUMER_KEY", "Consumer key");
    "porkbun" "Porkbun": api_key("PORKBUN_API_KEY"), api_secret("PORKBUN_SECRET_API_KEY");
    "pdns" "PowerDNS":
        url("PDNS_API_URL", "https://dns.example.org:8081"),
        api_key("PDNS_API_KEY");
    "regru" "Reg.ru": username("REGRU_USERNAME"), password("REGRU_PASSWORD");
    "scaleway" "Scaleway": Field::secret("SCW_SECRET_KEY", "Secret key");
    "simply" "Simply.com":
        account("SIMPLY_ACCOUNT_NAME", "Account name"),
        api_key("SIMPLY_API_KEY");
    "spaceship" "Spaceship": api_key("SPACESHIP_API_KEY"), api_secret("SPACESHIP_API_SECRET");
    "technitium" "Technitium":
        url("TECHNITIUM_SERVER_BASE_URL", "https://dns.example.org:53443"),
        token("TECHNITIUM_API_TOKEN");
    "tencentcloud" "Tencent Cloud DNS":
        account("TENCENTCLOUD_SECRET_ID", "Secret ID"),
        Field::secret("TENCENTCLOUD_SECRET_KEY", "Secret key");
    "transip" "TransIP":
        account("TRANSIP_ACCOUNT_NAME", "Account name"),
        Field::secret("TRANSIP_PRIVATE_KEY", "Private key (PEM)").multiline();
    "vercel" "Vercel": token("VERCEL_API_TOKEN"), account("VERCEL_TEAM_ID", "Team ID").optional();
    "vultr" "Vultr": api_key("VULTR_API_KEY");
    "yandexcloud" "Yandex Cloud":
        account("YANDEX_CLOUD_FOLDER_ID", "Folder ID"),
        Field::secret("YANDEX_CLOUD_IAM_TOKEN", "Key file in base64");
};

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;
    use crate::dns::api_client::ProviderEnv;
    use crate::dns::provider_registry::DnsProviderSpec;

    #[test]
    fn every_dns_provider_has_a_settings_form_except_acme_dns_exec_and_manual() {
        let missing = DnsProviderSpec::names().filter(|name| FORMS.iter().all(|it| it.id != *name));
        assert_eq!(Vec::from_iter(missing), ["acme-dns", "exec", "manual"]);
    }

    #[test]
    fn dns_provider_form_fields_match_env_vars_the_provider_reads() {
        // These need a real key.
        let has_key = |id| ["gcloud", "transip", "yandexcloud"].contains(&id);
        for EntryKind { id, fields, .. } in FORMS.iter().filter(|it| !has_key(it.id)) {
            let read = RefCell::new(Vec::new());
            let lookup = |name: &str| {
                read.borrow_mut().push(name.to_owned());
                let field = fields.iter().find(|it| it.key == name && it.is_required)?;
                let example = field.choices.first().map_or(field.example, |it| it.0);
                Some(if example.is_empty() { "1234" } else { example }.to_owned())
            };
            let provider = DnsProviderSpec::find(id).expect("a provider");
            let built = provider.build(&ProviderEnv::new(&lookup, provider.env_prefixes));
            assert_eq!(built.err(), None, "{id}");
            for Field { key, .. } in fields.iter().filter(|it| it.key.contains('_')) {
                assert!(read.borrow().iter().any(|it| it == key), "{key}");
                assert!(!key.ends_with("_FILE") && !key.ends_with("_PATH"), "{key}");
            }
        }
    }

    #[test]
    fn provider_forms_reject_local_files_commands_and_sockets() {
        let check = |kind: &str, values: Value, expected: &str| {
            let entry = json!({"name": "a", "kind": kind, "values": values});
            let error = validate(&serde_json::from_value(entry).expect("an entry"));
            assert!(error.as_ref().is_err_and(|it| it.contains(expected)), "{values}: {error:?}");
        };
        check("exec", json!({"EXEC_PATH": "program"}), "unknown type");
        check("cloudflare", json!({"CF_DNS_API_TOKEN_FILE": "token"}), "unknown field");
        for cloud in ["alidns", "azuredns", "gcloud", "route53"] {
            check(cloud, json!({}), "is required");
        }
        let external = json!({"type": "external_account", "token_uri": "https://a.test"});
        check("gcloud", json!({"GCE_SERVICE_ACCOUNT": external.to_string()}), "service account");
        for url in ["unix:///a.sock", "http://unix:/a.sock:/", "file:///a", "http://a:b@c.test"] {
            check("httpreq", json!({"HTTPREQ_ENDPOINT": url}), "must look like");
            check("vultr", json!({"VULTR_API_KEY": "k", "caServer": url}), "must look like");
        }
    }
}
