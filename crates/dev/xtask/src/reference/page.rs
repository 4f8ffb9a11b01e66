//! Renders the reference: an index page, and one page per section.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;

use config::decode::schema;
use config::dynamic::Configuration;
use config::secret_resource_refs::StringOptionKind;

use super::form_hints;
use super::options::{
    EntryKind, NAME_PLACEHOLDER, OptionEntry, Reference, ReferencePart, is_empty_or_zero,
};

/// Returns all pages as Markdown, keyed by path under `docs`.
pub(super) fn render(reference: &Reference) -> BTreeMap<String, String> {
    let mut pages = BTreeMap::new();
    let mut main = String::from(INDEX_INTRO);
    for part in &reference.parts {
        let _ = write!(main, "\n## {}\n", part.title);
        write_table(&mut main, part, "");
        main.push_str("\n| Section | Description |\n|---|---|\n");
        for section in part.options.iter().filter(|entry| entry.kind == EntryKind::Section) {
            let page = page_path(&section.path);
            if page == INDEX_PAGE || pages.contains_key(&page) {
                let text =
                    if page == INDEX_PAGE { &mut main } else { pages.entry(page).or_default() };
                if !text.starts_with(INDEX_INTRO) {
                    let _ = write!(
                        text,
                        "\n## `{}`\n\n{}\n",
                        section.path,
                        format_description(section)
                    );
                    write_table(text, part, &section.path);
                }
                continue;
            }
            let mut text = format!(
                "{GENERATED_NOTICE}\n# {}\n\n{}\n",
                title(&section.path),
                format_description(section)
            );
            write_table(&mut text, part, &section.path);
            let is_kind = page.starts_with(&format!("{MIDDLEWARES_PATH}/"));
            let (list, folder) = match is_kind {
                true => (pages.entry(format!("{MIDDLEWARES_PATH}.md")).or_default(), "middlewares"),
                false => (&mut main, "reference"),
            };
            let link = format!("{folder}/{}", page.rsplit('/').next().unwrap_or_default());
            let _ = writeln!(
                list,
                "| [{}]({link}) | {} |",
                section_name(&section.path),
                escape_cell(&first_sentence(section))
            );
            if page == format!("{MIDDLEWARES_PATH}.md") {
                text.push_str("\n| Middleware | Description |\n|---|---|\n");
            }
            pages.insert(page, text);
        }
    }
    pages.insert(INDEX_PAGE.to_owned(), main);
    pages
}

/// Returns the page of a section. Each section and each middleware type has its own.
fn page_path(section: &str) -> String {
    let mut keys = section
        .split('.')
        .filter(|key| *key != NAME_PLACEHOLDER)
        .map(|key| key.trim_end_matches("[n]"));
    match (keys.next().unwrap_or_default(), keys.next(), keys.next()) {
        ("http", None, _) => INDEX_PAGE.to_owned(),
        ("http", Some("middlewares"), Some(kind)) => format!("{MIDDLEWARES_PATH}/{kind}.md"),
        ("http", Some(objects), _) => format!("reference/{objects}.md"),
        // Named after its key, the page would be mistaken for the written `address-lists.md`.
        ("addressLists", ..) => "reference/address-list-options.md".to_owned(),
        (section, ..) => format!("reference/{section}.md"),
    }
}

/// Returns the page title for a section.
fn title(section: &str) -> String {
    match section.strip_prefix("http.middlewares.<name>.") {
        Some(kind) => format!("Middleware `{kind}`"),
        None => format!("`{}`", section.trim_end_matches(".<name>")),
    }
}

/// Returns the last key of a section path, ignoring `<name>`.
fn section_name(section: &str) -> &str {
    section.trim_end_matches(".<name>").rsplit('.').next().unwrap_or(section)
}

/// Returns the first sentence of a section's description.
fn first_sentence(section: &OptionEntry) -> String {
    let text = format_description(section);
    match text.find(". ") {
        Some(end) => text[..=end].to_owned(),
        None => text,
    }
}

/// Writes the option table of a section, excluding subsections.
fn write_table(text: &mut String, part: &ReferencePart, section: &str) {
    let values = |entry: &&OptionEntry| {
        parent_section(&entry.path) == section && entry.kind != EntryKind::Section
    };
    let mut values = part.options.iter().filter(values).peekable();
    if values.peek().is_some() {
        text.push_str("\n| Option | Type | Default | Example | Traefik |\n|---|---|---|---|---|\n");
    }
    values.for_each(|entry| write_row(text, entry));
}

/// Returns the dynamic options as JSON, one object per line.
pub(super) fn render_schema(reference: &Reference) -> String {
    let secrets: HashSet<String> = schema::list_options::<Configuration>()
        .into_iter()
        .filter(|option| {
            matches!(option.role, StringOptionKind::Secret | StringOptionKind::Account)
        })
        .map(|option| option.path)
        .collect();
    let or_null = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let options = reference.parts.iter().skip(1).flat_map(|part| &part.options).map(|entry| {
        let kind = match &entry.kind {
            EntryKind::Value(kind) => kind.as_str(),
            EntryKind::Section => "section",
        };
        let default = form_hints::effective_default(entry);
        let mut text = serde_json::json!({
            "path": entry.path,
            "type": kind,
            "default": default,
            "example": or_null(&entry.example),
            "text": format_description(entry),
            "secret": secrets.contains(&entry.path),
        });
        let documented = entry
            .doc
            .default
            .as_deref()
            .filter(|_| kind != "section" && is_empty_or_zero(&entry.default));
        if let Some(documented) = documented.filter(|it| Some(it.trim_matches('`')) != default) {
            text["defaultText"] = documented.into();
        }
        if entry.allows_empty {
            text["mayBeEmpty"] = true.into();
        }
        let values = form_hints::enum_values(entry);
        if !values.is_empty() {
            text["values"] = values.into();
        }
        text.to_string()
    });
    format!("{{\"options\": [\n{}\n]}}\n", options.collect::<Vec<_>>().join(",\n"))
}

fn write_row(text: &mut String, entry: &OptionEntry) {
    let EntryKind::Value(kind) = &entry.kind else { return };
    let kind = kind.replace("text", "string").replace("anything", "any values");
    let _ = writeln!(
        text,
        "| `{}`<br>{} | {kind} | {} | {} | {} |",
        entry.path,
        escape_cell(&format_description(entry)),
        escape_cell(&format_default(entry)),
        escape_cell(&code_span(&entry.example)),
        if entry.doc.is_ferrovia_only { "**no**" } else { "same" },
    );
}

/// Returns the description and its caveats.
pub(super) fn format_description(entry: &OptionEntry) -> String {
    let mut text = entry.doc.description.clone();
    if entry.allows_empty {
        text.push_str(" May be empty: `{}`.");
    }
    if entry.is_unsupported {
        text.push_str(" **Not supported yet.**");
    }
    if entry.kind == EntryKind::Section && entry.doc.is_ferrovia_only {
        text.push_str(" **Not in Traefik.**");
    }
    if entry.kind == EntryKind::Section
        && let Some(default) = &entry.doc.default
    {
        let _ = write!(text, " Default: {default}.");
    }
    text.trim().to_owned()
}

/// Returns the real default or, if that is empty, its documented effect.
fn format_default(entry: &OptionEntry) -> String {
    let default = &entry.default;
    let is_same = |documented: &str| {
        documented.trim_matches('`') == default || documented == "0" && default == "0s"
    };
    match &entry.doc.default {
        Some(documented) if is_empty_or_zero(default) && !is_same(documented) => {
            format!("unset: {documented}")
        }
        _ if default.is_empty() || default == "\"\"" || default == "[]" || default == "{}" => {
            "unset".to_owned()
        }
        _ => code_span(default),
    }
}

/// Formats a Markdown code span, which may contain backticks.
fn code_span(text: &str) -> String {
    match text {
        "" => String::new(),
        text if text.contains('`') => format!("`` {text} ``"),
        text => format!("`{text}`"),
    }
}

/// Escapes pipes for a table cell.
fn escape_cell(text: &str) -> String {
    text.replace('|', "\\|")
}

/// Returns the section that contains a key. `<name>` and `[n]` are part of their section's path.
pub(super) fn parent_section(path: &str) -> &str {
    let path = path.strip_suffix(".<name>").unwrap_or(path);
    path.rsplit_once('.').map_or("", |(parent, _)| parent)
}

/// The index page.
pub(super) const INDEX_PAGE: &str = "reference.md";
const MIDDLEWARES_PATH: &str = "reference/middlewares";

pub(super) const GENERATED_NOTICE: &str = "\
<!-- Generated from the doc comments of crates/configuration/config by `cargo xtask reference`: change those. -->
";

const INDEX_INTRO: &str = "\
<!-- Generated from the doc comments of crates/configuration/config by `cargo xtask reference`: change those. -->

# Reference

See also the [commands](reference/commands.md), and the [schemas](reference/schemas.md) for editors and API clients.

These pages list every option of the static configuration, loaded at startup and on SIGHUP, and of the dynamic
configuration, reloaded on every change. Options are listed by their path in a YAML, TOML or JSON file.
`<name>` is a name of your choice, and `[n]` is a list item: `domains[n].main` means

```yaml
domains:
  - main: example.org
```

**Flags and environment variables** set static options. A flag is `--` plus the path. A variable is `TRAEFIK_`
or `FERROVIA_` plus the uppercase path, with `_` for `.`. Names are case-insensitive:

    entryPoints.<name>.address             entryPoints: {web: {address: \":80\"}}
                                           --entrypoints.web.address=:80
                                           FERROVIA_ENTRYPOINTS_WEB_ADDRESS=:80
    entryPoints.<name>.http.tls.domains[n].main
                                           --entrypoints.web.http.tls.domains[0].main=example.org
                                           FERROVIA_ENTRYPOINTS_WEB_HTTP_TLS_DOMAINS[0]_MAIN=example.org

Both accept comma-separated lists of scalars: `a,b`. A flag without a value enables a boolean, or a section
that may be empty: `--api`. Container labels are `traefik.` plus the dynamic configuration path, such as
`traefik.http.routers.shop.rule`.

**Types.** A *duration* is a number of seconds, or Go syntax: `1m30s`, `100ms`. A *map* has keys of your
choice: `{X-Name: value}`. A *string* needs no quotes, even if it looks like a number or boolean.

**Default** applies if the section is present and the option is omitted. `unset: …` describes the behavior if
there is no default value.

**Traefik.** *same*: Traefik v3.7 or v3.8 has the option under that name. *no*: it does not. *Not supported yet*:
Ferrovia validates the option, but it has no effect in this version.
";
