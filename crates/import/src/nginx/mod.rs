//! Reads nginx's configuration into the model.
//!
//! Each server is read once for each of its addresses, because `$scheme` and `$server_port` are known then.

mod accel;
mod access;
mod audit;
mod auth_request;
mod cache;
mod clients;
mod directives;
mod errors;
mod expressions;
mod fallback;
mod file_tests;
mod folders;
mod headers;
mod include;
mod later;
mod leftovers;
mod location;
mod media_types;
mod modules;
mod names;
mod new_address;
mod next_location;
mod page_headers;
mod pages;
mod parse;
mod pass;
mod php;
mod places;
mod ranges;
mod reach;
mod referers;
mod rewrite;
mod scope;
mod script_allowlist;
mod script_guards;
mod server;
mod server_address;
mod simple;
mod statics;
mod stream;
mod test;
mod tls;
mod try_files;
mod upstream;
mod variables;
mod wsgi;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use self::include::Includes;
use self::parse::Directive;
use self::scope::Scope;
use self::simple::Secured;
use crate::Settings;
use crate::model::Model;
use crate::report::Report;
use crate::source::{Files, Mistake, below, folder_of};

/// What is known while a configuration is read.
struct Reader<'a> {
    model: Model,
    report: Report,
    mistakes: Vec<Mistake>,
    /// Relative paths begin here.
    folder: &'a str,
    files: &'a RefCell<Files>,
    upstreams: BTreeMap<String, Directive>,
    maps: Rc<BTreeMap<String, Directive>>,
    /// `limit_req_zone` and `limit_conn_zone` by the names of their zones.
    zones: BTreeMap<String, Directive>,
    /// `proxy_cache_path` and `fastcgi_cache_path` by the names of their zones.
    stores: BTreeMap<String, Directive>,
    /// The site that is read, and the location in it.
    site: String,
    place: String,
    /// nginx compares paths with their double slashes at the address that is read.
    keeps_slashes: bool,
    /// Proxies in front say to Ferrovia, too, who the client is at the address that is read.
    knows_clients: bool,
    /// Only what a person would write is wanted.
    is_simple: bool,
    /// The file has the `http` block, so all that its servers inherit is known.
    is_whole: bool,
    /// The sites with HTTPS, for a simple translation.
    secured: BTreeMap<String, Secured>,
}

/// Reads the main file. A file that has servers and no `http` around them is one that nginx includes there.
pub(crate) fn read(
    settings: &Settings<'_>,
    files: &RefCell<Files>,
) -> (Model, Report, Vec<Mistake>) {
    let Settings { main, folder, is_simple, .. } = *settings;
    let (mut report, mut mistakes) = (Report::default(), Vec::new());
    let base = home(main);
    let mut includes = Includes {
        files,
        report: &mut report,
        mistakes: &mut mistakes,
        folder: base,
        budget: FILES_MAX,
    };
    let mut directives = includes.read(main).unwrap_or_else(|message| {
        mistakes.push(Mistake { span: None, message });
        Vec::new()
    });
    audit::audit(&mut directives);
    if is_simple {
        directives = simple::reduced(directives, &mut report);
    }
    let mut reader = Reader {
        model: Model { folder: folder.to_owned(), is_simple, ..Model::default() },
        report,
        mistakes,
        folder: base,
        files,
        upstreams: BTreeMap::new(),
        maps: Rc::default(),
        zones: BTreeMap::new(),
        stores: BTreeMap::new(),
        site: String::new(),
        place: String::new(),
        keeps_slashes: false,
        knows_clients: false,
        is_simple,
        is_whole: directives.iter().any(|it| ["http", "stream"].contains(&it.name())),
        secured: BTreeMap::new(),
    };
    if !reader.is_whole {
        reader.http(&directives);
    }
    for directive in directives.iter().filter(|it| it.name() == "http") {
        reader.http(directive.lines());
    }
    // The default certificate is that of a website, if there is one.
    for directive in directives.iter().filter(|it| it.name() == "stream") {
        reader.stream(directive.lines());
    }
    if reader.maps.contains_key("proxy_x_forwarded_proto") {
        reader.report.hint(
            "docs/docker.md: nginx-proxy writes this file for each container, and Ferrovia reads their labels itself",
        );
    }
    if is_simple {
        reader.finish_simple();
    }
    reader.leftovers(&directives);
    (reader.model, reader.report, reader.mistakes)
}

/// Where relative paths begin. A site's own file is included by one in the folder above.
pub(crate) fn home(main: &str) -> &str {
    let folder = folder_of(main);
    let (above, name) = folder.rsplit_once('/').unwrap_or(("", folder));
    let is_of_sites =
        ["conf.d", "http.d", "sites-available", "sites-enabled", "vhosts.d"].contains(&name);
    match is_of_sites {
        true if above.is_empty() && folder.starts_with('/') => "/",
        true => above,
        false => folder,
    }
}

impl Reader<'_> {
    fn http(&mut self, lines: &[Directive]) {
        for line in lines {
            match line.name() {
                "upstream" => {
                    self.upstreams.insert(line.word(1).to_owned(), line.clone());
                }
                "map" | "geo" => {
                    let name = line.words.last().map_or("", |word| &word.text);
                    Rc::make_mut(&mut self.maps)
                        .insert(name.trim_start_matches('$').to_owned(), line.clone());
                }
                "limit_req_zone" | "limit_conn_zone" => {
                    if let Some(zone) = line.option("zone") {
                        let name = zone.split(':').next().unwrap_or_default().to_owned();
                        self.zones.insert(name, line.clone());
                    }
                }
                "proxy_cache_path" | "fastcgi_cache_path" | "uwsgi_cache_path" => {
                    if let Some(zone) = line.option("keys_zone") {
                        let name = zone.split(':').next().unwrap_or_default().to_owned();
                        self.stores.insert(name, line.clone());
                    }
                }
                _ => {}
            }
        }
        // What holds at a place is looked for here, too, and must not be among thousands of servers.
        let (blocks, rest): (Vec<&Directive>, Vec<&Directive>) = lines
            .iter()
            .partition(|line| ["server", "upstream", "map", "geo"].contains(&line.name()));
        let settings: Vec<Directive> = rest.into_iter().cloned().collect();
        let servers: Vec<&Directive> =
            blocks.into_iter().filter(|block| block.name() == "server").collect();
        self.servers(&servers, &Scope::default().inside(&settings));
        for span in std::mem::take(&mut self.model.lost) {
            let reason = "the rule is left out: the path was changed before it";
            self.report.missing(&span, reason, "");
        }
    }

    /// A path as nginx reads it.
    fn path(&self, path: &str) -> String {
        below(self.folder, path)
    }
}

const FILES_MAX: usize = 10_000;
