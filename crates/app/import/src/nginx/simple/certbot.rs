//! Parses certbot's renewal configuration.

/// The challenge type that Ferrovia can use instead of certbot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RenewalMethod {
    /// HTTP-01.
    Http,
    /// DNS-01 with this provider.
    Dns(&'static str),
    /// certbot did not issue the certificate, or uses an unsupported DNS provider.
    Manual,
}

/// Returns the path of certbot's renewal file for the certificate at `path`, or `None` if it is not
/// certbot's.
pub(super) fn renewal_file_path(path: &str) -> Option<String> {
    let (folder, rest) = path.split_once("/live/")?;
    let name = rest.split('/').next()?;
    Some(format!("{folder}/renewal/{name}.conf"))
}

/// Parses a renewal file. Without one, assumes HTTP-01, the most common challenge.
pub(super) fn parse_renewal_method(renewal_file: Option<&str>) -> RenewalMethod {
    let lines = renewal_file.unwrap_or_default().lines().filter_map(|line| line.split_once('='));
    let mut methods = lines.filter(|(key, _)| key.trim() == "authenticator");
    let method = methods.next().map_or("webroot", |(_, method)| method.trim());
    if ["webroot", "standalone", "nginx", "apache"].contains(&method) {
        return RenewalMethod::Http;
    }
    let service = method.strip_prefix("dns-").unwrap_or(method);
    let known = DNS_PROVIDERS.iter().find(|(name, _)| *name == service);
    known.map_or(RenewalMethod::Manual, |(_, provider)| RenewalMethod::Dns(provider))
}

/// certbot's DNS plugins and Ferrovia's names for those providers.
const DNS_PROVIDERS: &[(&str, &str)] = &[
    ("acmedns", "acme-dns"),
    ("aliyun", "alidns"),
    ("azure", "azuredns"),
    ("bunny", "bunny"),
    ("cloudflare", "cloudflare"),
    ("cloudns", "cloudns"),
    ("cpanel", "cpanel"),
    ("desec", "desec"),
    ("digitalocean", "digitalocean"),
    ("directadmin", "directadmin"),
    ("dnsimple", "dnsimple"),
    ("dnsmadeeasy", "dnsmadeeasy"),
    ("dnspod", "dnspod"),
    ("domeneshop", "domeneshop"),
    ("duckdns", "duckdns"),
    ("dynu", "dynu"),
    ("gandi", "gandiv5"),
    ("godaddy", "godaddy"),
    ("google", "gcloud"),
    ("he", "hurricane"),
    ("hetzner", "hetzner"),
    ("hetzner-cloud", "hetzner"),
    ("hostinger", "hostinger"),
    ("infomaniak", "infomaniak"),
    ("inwx", "inwx"),
    ("ionos", "ionos"),
    ("ispconfig", "ispconfig"),
    ("joker", "joker"),
    ("linode", "linode"),
    ("namecheap", "namecheap"),
    ("namecom", "namedotcom"),
    ("netcup", "netcup"),
    ("nsone", "ns1"),
    ("ovh", "ovh"),
    ("porkbun", "porkbun"),
    ("powerdns", "pdns"),
    ("rfc2136", "rfc2136"),
    ("route53", "route53"),
    ("simply", "simply"),
    ("spaceship", "spaceship"),
    ("tencentcloud", "tencentcloud"),
    ("transip", "transip"),
    ("vultr", "vultr"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certbot_authenticator_selects_the_acme_challenge() {
        let check = |notes: Option<&str>, expected| {
            assert_eq!(parse_renewal_method(notes), expected, "{notes:?}")
        };
        check(None, RenewalMethod::Http);
        check(Some("[renewalparams]\nauthenticator = webroot\n"), RenewalMethod::Http);
        check(Some("authenticator = dns-gandi\n"), RenewalMethod::Dns("gandiv5"));
        check(Some("authenticator=dns-plesk\n"), RenewalMethod::Manual);
        let notes = renewal_file_path("/etc/letsencrypt/live/npm-7/fullchain.pem");
        assert_eq!(notes.as_deref(), Some("/etc/letsencrypt/renewal/npm-7.conf"));
        assert_eq!(renewal_file_path("/data/custom_ssl/npm-7/fullchain.pem"), None);
    }
}
