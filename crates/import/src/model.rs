//! What all three formats become: addresses, rules in the order in which they are tried, and the objects that the rules
//! name. Knows no format, and not where it is written.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use crate::condition::{Condition, Layer};
use crate::meetings::Meetings;
use crate::source::Span;
use crate::steps::{Step, middlewares};
use crate::tree::Tree;

/// A whole configuration.
#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) doors: Vec<Door>,
    /// The first rule that a request meets counts. One without doors is none.
    pub(crate) rules: Vec<Rule>,
    pub(crate) objects: Vec<Object>,
    /// Files of certificates and keys; without a key both are in one file, or the path is a folder.
    pub(crate) certificates: Vec<Certificate>,
    /// For server names that no certificate has.
    pub(crate) default_certificate: Option<Certificate>,
    /// TLS options by name.
    pub(crate) tls_options: Vec<(String, Tree)>,
    /// Sources of certificates by name.
    pub(crate) resolvers: Vec<(String, Tree)>,
    /// The path of the dashboard, empty for the root.
    pub(crate) dashboard: Option<String>,
    /// Pages for errors: file names and texts.
    pub(crate) pages: Vec<(String, String)>,
    /// Files that only the service may read: paths and texts.
    pub(crate) secrets: Vec<(String, String)>,
    /// What could not be kept, as the path was changed before in a way that conditions cannot follow.
    pub(crate) lost: Vec<Span>,
    /// What happened to some requests only, and would make too many rules.
    pub(crate) left_out: Vec<Span>,
    /// What keeps requests out in more places than before, for the same reason.
    pub(crate) shut: Vec<Span>,
    /// Replacements of `Host` that cannot be translated. Their requests are denied.
    pub(crate) unknown_hosts: Vec<Span>,
    /// Where the files will lie.
    pub(crate) folder: String,
    /// Somebody will go on with the files by hand, so they have only what matters.
    pub(crate) is_simple: bool,
    /// Rules compare paths without escapes, `//` and `..`, while servers get them as they came.
    pub(crate) resolves_paths: bool,
    /// Servers get no headers whose names have characters such as `_`.
    pub(crate) drops_aliases: bool,
    /// Conditions see all lines of a header as one.
    pub(crate) joins_headers: bool,
    pub(crate) places: Places,
}

/// Where rules and objects stand, so that nobody has to look at all of them.
#[derive(Debug, Default)]
pub(crate) struct Places {
    rules: HashMap<Span, Vec<usize>>,
    meetings: Meetings,
    objects: HashMap<u64, Vec<usize>>,
    names: HashMap<(Kind, String), usize>,
    /// Files of certificates.
    certificates: HashSet<String>,
    hasher: RandomState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    pub(crate) cert: String,
    pub(crate) key: String,
    pub(crate) span: Span,
}

/// An address to listen on.
#[derive(Clone, Debug)]
pub(crate) struct Door {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) is_tls: bool,
    pub(crate) layer: Layer,
    /// Settings of the entry point besides its address.
    pub(crate) idle_timeout: Option<String>,
    pub(crate) proxy_protocol: Option<Tree>,
    pub(crate) has_http3: bool,
    pub(crate) trusted: Vec<String>,
    /// How proxies in front say who the client is.
    pub(crate) client_address: Option<Tree>,
    /// Paths are compared and passed on without `//` and `..`.
    pub(crate) cleans_paths: bool,
    /// Some of the sites here want headers whose names have characters such as `_`.
    pub(crate) keeps_aliases: bool,
    /// `certResolver` and the like, for all routers.
    pub(crate) tls: Tree,
    pub(crate) span: Span,
}

/// What happens to requests that meet a condition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rule {
    /// The file that it is written to.
    pub(crate) site: String,
    pub(crate) name: String,
    pub(crate) span: Span,
    pub(crate) layer: Layer,
    /// Numbers of doors.
    pub(crate) doors: Vec<usize>,
    pub(crate) condition: Condition,
    pub(crate) middlewares: Vec<String>,
    pub(crate) service: String,
    /// Settings of TLS for this rule alone.
    pub(crate) tls: Option<Tree>,
}

/// Something with a name that rules use.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) body: Tree,
    /// How the servers of a service are reached.
    pub(crate) transport: Tree,
    pub(crate) span: Span,
}

impl Object {
    /// Tells whether servers learn something by headers that clients must not write themselves.
    pub(crate) fn tells_servers(&self) -> bool {
        let headers = self.body.get("headers");
        self.body.get("forwardAuth").is_some()
            || headers.is_some_and(|it| {
                ["customRequestHeaders", "setRequestHeaders"]
                    .iter()
                    .any(|key| it.get(key).is_some())
            })
    }
}

/// The section that an object is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Kind {
    Service(Layer),
    Middleware(Layer),
    Transport(Layer),
}

/// How servers are reached, and what they are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pool {
    pub(crate) name: String,
    /// All but the transport.
    pub(crate) body: Tree,
    pub(crate) transport: Tree,
}

impl Model {
    /// Finds the door of an address, or makes it.
    pub(crate) fn door(&mut self, wish: &str, address: &str, span: &Span) -> usize {
        if let Some(number) = self.doors.iter().position(|door| door.address == address) {
            return number;
        }
        let taken = |name: &str| self.doors.iter().any(|door| door.name == name);
        let name = free_name(&[wish.to_owned()], taken);
        self.doors.push(Door {
            name,
            address: address.to_owned(),
            is_tls: false,
            layer: Layer::Http,
            idle_timeout: None,
            proxy_protocol: None,
            has_http3: false,
            trusted: Vec::new(),
            client_address: None,
            cleans_paths: false,
            keeps_aliases: false,
            tls: Tree::new(),
            span: span.clone(),
        });
        self.doors.len() - 1
    }

    /// Adds an object and gives its name: that of an equal one, or the first of the wishes that is free.
    pub(crate) fn add(&mut self, kind: Kind, wishes: &[String], body: Tree, span: &Span) -> String {
        self.add_with(kind, wishes, body, Tree::new(), span)
    }

    /// Adds a service whose servers are reached in a way of its own.
    pub(crate) fn add_with(
        &mut self,
        kind: Kind,
        wishes: &[String],
        body: Tree,
        transport: Tree,
        span: &Span,
    ) -> String {
        let content = self.places.hasher.hash_one((kind, &body, &transport));
        let names = &mut self.places.names;
        let alike = self.places.objects.entry(content).or_default();
        // Services are called as in the file, also if two of them are equal.
        let known: Vec<usize> = match kind {
            Kind::Service(_) => {
                let wishes = wishes.iter().map(|wish| (kind, plain(wish)));
                wishes.filter_map(|wish| names.get(&wish).copied()).collect()
            }
            _ => alike.clone(),
        };
        let is_same =
            |it: &&Object| (it.kind, &it.body, &it.transport) == (kind, &body, &transport);
        if let Some(known) = known.iter().map(|place| &self.objects[*place]).find(is_same) {
            return known.name.clone();
        }
        alike.push(self.objects.len());
        let name = free_name(wishes, |name| names.contains_key(&(kind, name.to_owned())));
        names.insert((kind, name.clone()), self.objects.len());
        self.objects.push(Object { kind, name: name.clone(), body, transport, span: span.clone() });
        name
    }

    /// The options of a service, if it is of that kind.
    pub(crate) fn options_of(&self, service: &str, kind: &str) -> Option<&Tree> {
        self.service(service)?.body.get(kind)
    }

    /// Finds a service of HTTP.
    fn service(&self, name: &str) -> Option<&Object> {
        let place = self.places.names.get(&(Kind::Service(Layer::Http), name.to_owned()))?;
        self.objects.get(*place)
    }

    /// Gives a service like this one with something that happens before it.
    pub(crate) fn behind(
        &mut self,
        service: &str,
        wish: &str,
        site: &str,
        steps: &[Step],
    ) -> String {
        let kind = Kind::Service(Layer::Http);
        let found = self.service(service).filter(|_| !steps.is_empty()).cloned();
        let Some(found) = found else { return service.to_owned() };
        let body = found.body.with("middlewares", middlewares(self, site, steps));
        self.add_with(kind, &[wish.to_owned()], body, found.transport, &found.span)
    }

    /// Adds a certificate, once for each file.
    pub(crate) fn add_certificate(&mut self, certificate: Certificate) {
        if self.places.certificates.insert(certificate.cert.clone()) {
            self.certificates.push(certificate);
        }
    }

    /// Keeps a page and gives the path that it will have.
    pub(crate) fn page(&mut self, name: &str, text: &str) -> String {
        let known =
            self.pages.iter().find(|(_, known)| known == text).map(|(name, _)| name.clone());
        let file = known.unwrap_or_else(|| {
            let taken =
                |name: &str| self.pages.iter().any(|(known, _)| *known == format!("{name}.html"));
            let file = format!("{}.html", free_name(&[name.to_owned()], taken));
            self.pages.push((file.clone(), text.to_owned()));
            file
        });
        format!("{}/pages/{file}", self.folder.trim_end_matches('/'))
    }

    /// Adds a rule that ends at a service; the steps become middlewares.
    pub(crate) fn rule(&mut self, draft: Draft<'_>, steps: &[Step], service: &str) {
        if draft.condition == Condition::Never || draft.doors.is_empty() {
            return;
        }
        let middlewares = middlewares(self, draft.site, steps);
        let rule = Rule {
            site: draft.site.to_owned(),
            name: draft.name.to_owned(),
            span: draft.span.clone(),
            layer: Layer::Http,
            doors: draft.doors.to_vec(),
            condition: draft.condition,
            middlewares,
            service: service.to_owned(),
            tls: draft.tls.cloned(),
        };
        // The same rule for another address is no second one.
        let is_same = |known: &Rule| {
            (&known.condition, &known.middlewares, &known.service, &known.site)
                == (&rule.condition, &rule.middlewares, &rule.service, &rule.site)
                && known.tls == rule.tls
                && !known.doors.is_empty()
        };
        let beside = self.places.rules.get(&rule.span).into_iter().flatten();
        let Some(index) = beside.copied().find(|index| is_same(&self.rules[*index])) else {
            return self.push(rule);
        };
        // It stands where none of the rules between that meet the same requests changes its turn, or there are two.
        self.count_rules();
        let meeting = self.places.meetings.with(&rule.condition.asked());
        let between = |doors: &[usize]| {
            meeting.iter().filter(|other| **other > index).any(|other| {
                let other = &self.rules[*other];
                other.doors.iter().any(|door| doors.contains(door))
                    && !other.condition.excludes(&rule.condition)
            })
        };
        let (stays, moves) = (!between(&rule.doors), !between(&self.rules[index].doors));
        if !stays && !moves {
            return self.push(rule);
        }
        let mut doors = std::mem::take(&mut self.rules[index].doors);
        doors.extend(&rule.doors);
        doors.sort_unstable();
        doors.dedup();
        match stays {
            true => self.rules[index].doors = doors,
            false => self.push(Rule { doors, ..rule }),
        }
    }

    fn push(&mut self, rule: Rule) {
        self.places.rules.entry(rule.span.clone()).or_default().push(self.rules.len());
        self.rules.push(rule);
    }

    /// Takes up rules that came since the last time.
    fn count_rules(&mut self) {
        for rule in &self.rules[self.places.meetings.count()..] {
            self.places.meetings.add(&rule.condition.asked());
        }
    }

    /// Names of doors as people know them.
    pub(crate) fn door_name(port: &str, is_tls: bool, other: &str) -> String {
        match (port, is_tls) {
            ("80", false) => "http".to_owned(),
            ("443", _) => "https".to_owned(),
            _ => other.to_owned(),
        }
    }
}

/// A rule without what happens.
#[derive(Clone)]
pub(crate) struct Draft<'a> {
    pub(crate) site: &'a str,
    pub(crate) name: &'a str,
    pub(crate) span: &'a Span,
    pub(crate) doors: &'a [usize],
    pub(crate) condition: Condition,
    pub(crate) tls: Option<&'a Tree>,
}

/// Gives the first wish that is free, else the last one with a number. Names have no characters that mean something in
/// files, rules or references.
pub(crate) fn free_name(wishes: &[String], taken: impl Fn(&str) -> bool) -> String {
    let wishes: Vec<String> = wishes.iter().map(|wish| plain(wish)).collect();
    if let Some(free) = wishes.iter().find(|wish| !taken(wish)) {
        return free.clone();
    }
    let last = wishes.last().map_or("object", String::as_str);
    let mut numbers = 2_u32..;
    numbers
        .find_map(|number| Some(format!("{last}-{number}")).filter(|it| !taken(it)))
        .unwrap_or_default()
}

/// Makes a name of any text.
pub(crate) fn plain(text: &str) -> String {
    let is_kept = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let mut name = String::new();
    for c in text.chars() {
        match is_kept(c) {
            true => name.push(c),
            false if !name.is_empty() && !name.ends_with('-') => name.push('-'),
            false => {}
        }
    }
    let name = name.trim_matches(['-', '.']).to_owned();
    if name.is_empty() { "default".to_owned() } else { name }
}
