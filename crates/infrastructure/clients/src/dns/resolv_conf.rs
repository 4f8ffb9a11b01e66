//! The system's DNS settings, for record types that `getaddrinfo` cannot query.

use super::with_default_port;

/// Returns the name servers in `/etc/resolv.conf`. Blocks while it reads the file.
pub fn system_servers() -> Vec<String> {
    ResolvConf::read().nameservers
}

/// The name servers and the search list of `/etc/resolv.conf`.
pub struct ResolvConf {
    pub nameservers: Vec<String>,
    search_domains: Vec<String>,
    /// A name with this many dots is queried as it is before the search list applies.
    ndots: usize,
}

impl ResolvConf {
    /// Blocks while it reads the file.
    pub fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default())
    }

    /// Returns the names to query for `name`, in order.
    pub fn search_names(&self, name: &str) -> Vec<String> {
        let domains = self.search_domains.iter().filter(|it| *it != "." && !name.ends_with('.'));
        let mut names: Vec<String> = domains.map(|domain| format!("{name}.{domain}")).collect();
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, name.to_owned());
        names
    }

    fn parse(text: &str) -> Self {
        let mut parsed = Self { nameservers: Vec::new(), search_domains: Vec::new(), ndots: 1 };
        for line in text.lines() {
            let mut words = line.split_whitespace().take_while(|it| !it.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") => {
                    parsed.nameservers.extend(words.next().map(with_default_port))
                }
                Some("search" | "domain") => {
                    parsed.search_domains = words.map(str::to_owned).collect()
                }
                Some("options") => {
                    let ndots = words.find_map(|it| it.strip_prefix("ndots:")?.parse().ok());
                    parsed.ndots = ndots.unwrap_or(parsed.ndots);
                }
                _ => {}
            }
        }
        parsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str =
        "# search no\nnameserver ::1\ndomain old\nsearch x y . # z\noptions edns0 ndots:2";

    #[test]
    fn the_search_list_comes_first_for_short_names() {
        let settings = ResolvConf::parse(FILE);
        assert_eq!(settings.nameservers, ["[::1]:53"]);
        assert_eq!(settings.search_names("a.b"), ["a.b.x", "a.b.y", "a.b"]);
        assert_eq!(settings.search_names("a.b.c"), ["a.b.c", "a.b.c.x", "a.b.c.y"]);
    }

    #[test]
    fn search_list_never_applies_to_an_absolute_name() {
        for text in testkit::mutation::mutants(FILE.as_bytes(), 2000) {
            let settings = ResolvConf::parse(&String::from_utf8_lossy(&text));
            assert_eq!(settings.search_names("a."), ["a."]);
        }
    }
}
