//! Translates configurations of HAProxy, nginx and Caddy into Ferrovia's own, and says for each line what became of it.
//!
//! Each format has a parser that gives words with their places, and a reader that turns them into one [`model`]:
//! addresses, ordered rules, and the middlewares and services that these name. One writer makes files of it. Nothing here
//! knows how Ferrovia serves what is written, and nothing is guessed: what cannot be expressed is reported, and what it
//! protected answers 403.

mod caddy;
mod condition;
mod ending;
mod flow;
mod format;
mod haproxy;
mod meetings;
mod model;
mod nginx;
mod patterns;
mod ranges;
mod redirection;
mod remainder;
mod report;
mod size;
mod source;
mod steps;
mod support;
mod tree;
mod value;
mod view;
mod writer;

use std::cell::RefCell;

pub use crate::format::Format;
pub use crate::report::{Line, Outcome, Report};
pub use crate::source::{Files, Mistake, Span};
pub use crate::writer::Written;

/// What an import needs besides files.
#[derive(Clone, Copy, Debug)]
pub struct Settings<'a> {
    /// The main file, as the other program knows it.
    pub main: &'a str,
    /// `None`: its content tells.
    pub format: Option<Format>,
    /// Where the new files will lie, as they name each other.
    pub folder: &'a str,
    /// Only what a person would write who makes the sites anew.
    pub is_simple: bool,
    /// Makes a hash of a password that stands in the file.
    pub hash: fn(&str) -> Option<String>,
    /// Makes a password that nobody can guess.
    pub new_password: fn() -> Option<String>,
}

/// A translated configuration.
#[derive(Debug)]
pub struct Import {
    pub format: Format,
    pub report: Report,
    pub files: Vec<Written>,
}

/// The folder in which nginx looks for what a file includes by a relative path.
pub fn folder_of_nginx(main: &str) -> &str {
    nginx::home(main)
}

/// Translates a configuration. Mistakes are what the other program would refuse, too.
pub fn import(settings: &Settings<'_>, files: &RefCell<Files>) -> Result<Import, Vec<Mistake>> {
    let unreadable = |message: String| vec![Mistake { span: None, message }];
    let (name, text) = files.borrow_mut().read(settings.main).map_err(unreadable)?;
    if let Some(mistake) = format::template(&name, &text) {
        return Err(vec![mistake]);
    }
    let format = match settings.format.or_else(|| Format::of(settings.main, &text)) {
        Some(format) => format,
        None => {
            let message = format!("{}: say whose configuration it is, by --from", settings.main);
            return Err(unreadable(message));
        }
    };
    if settings.is_simple && format != Format::Nginx {
        let message = "--simple is for nginx and Nginx Proxy Manager".to_owned();
        return Err(unreadable(message));
    }
    let (mut model, mut report, mistakes) = match format {
        Format::Haproxy => haproxy::read(settings, files),
        Format::Caddy => caddy::read(settings.main, files, settings.folder),
        Format::Nginx => nginx::read(settings, files),
    };
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    // HAProxy compares what clients write, and passes all of it on.
    model.resolves_paths = format != Format::Haproxy;
    model.drops_aliases = format != Format::Haproxy;
    model.joins_headers = format == Format::Nginx;
    for span in &model.shut {
        if report.is_closed(span) {
            continue;
        }
        let reason =
            "answers 403 to all who may be meant: nobody knows what the request has by then";
        report.closed(span, reason, "write a router for those who belong there");
    }
    for span in &model.unknown_hosts {
        report.denied(span, "the Host header for the upstream cannot be translated");
    }
    for span in &model.left_out {
        let reason = "nothing happens here: all conditions together would make too many rules";
        report.missing(span, reason, "write a router for the requests that need it");
    }
    report.comments(&files.borrow());
    Ok(Import { format, report, files: writer::write(model, settings.main) })
}
