//! Finds the source of the workspace's serializable types by name.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use syn::parse::ParseStream;
use syn::{
    Attribute, DeriveInput, Expr, Field, Fields, Item, ItemStruct, Token, UseTree, Visibility,
};

pub(super) struct SerdeIndex {
    files: Vec<SourceFile>,
    /// The files that may define a type. Only those are parsed.
    mentions: HashMap<String, Vec<usize>>,
}

pub(super) struct SourceFile {
    /// The path below `crates`, without `src`, `mod`, `lib` and the extension.
    pub(super) modules: Vec<String>,
    text: String,
    parsed: OnceCell<ParsedFile>,
}

#[derive(Default)]
struct ParsedFile {
    types: HashMap<String, DeriveInput>,
    /// The module path of each imported name.
    imports: HashMap<String, Vec<String>>,
}

impl SerdeIndex {
    pub(super) fn new(crates: &Path) -> Result<Self> {
        let mut index = Self { files: Vec::new(), mentions: HashMap::new() };
        index.add_dir(crates, &[])?;
        Ok(index)
    }

    /// Returns all types with this name.
    pub(super) fn namesakes(&self, name: &str) -> Vec<(&SourceFile, &DeriveInput)> {
        let files = self.mentions.get(name).into_iter().flatten().map(|at| &self.files[*at]);
        files.filter_map(|file| Some((file, file.parsed().types.get(name)?))).collect()
    }

    /// Returns the type that `qualifiers::name` means in a file: the one whose path has the most
    /// qualifiers, and then the nearest.
    pub(super) fn resolve(
        &self,
        qualifiers: &[String],
        name: &str,
        from: Option<&SourceFile>,
    ) -> Result<(&SourceFile, &DeriveInput)> {
        let imported =
            from.and_then(|it| it.parsed().imports.get(name)).filter(|_| qualifiers.is_empty());
        let qualifiers = imported.map_or(qualifiers, Vec::as_slice);
        let rank = |file: &SourceFile| {
            let own = from.into_iter().flat_map(|it| &it.modules);
            let shared = own.zip(&file.modules).take_while(|(a, b)| a == b).count();
            (qualifiers.iter().filter(|it| file.modules.contains(it)).count(), shared)
        };
        let mut found = self.namesakes(name);
        let best = found.iter().map(|it| rank(it.0)).max();
        found.retain(|it| Some(rank(it.0)) == best);
        match found[..] {
            [only] => Ok(only),
            [] => {
                bail!("{name} derives no serde trait: describe it under `types` in endpoints.yml")
            }
            _ => bail!("{name} is ambiguous: add its module"),
        }
    }

    fn add_dir(&mut self, dir: &Path, parents: &[String]) -> Result<()> {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            let mut modules = parents.to_vec();
            match name.as_str() {
                "dev" | "tests" | "node_modules" => continue,
                "src" | "mod" | "lib" => {}
                _ => modules.push(name),
            }
            if path.is_dir() {
                self.add_dir(&path, &modules)?;
            } else if path.extension().is_some_and(|it| it == "rs") {
                self.add_file(modules, fs::read_to_string(&path)?);
            }
        }
        Ok(())
    }

    fn add_file(&mut self, modules: Vec<String>, text: String) {
        if !text.contains("serde") && !text.contains("section!") {
            return;
        }
        for rest in text.split("struct ").skip(1).chain(text.split("enum ").skip(1)) {
            let name = rest.chars().take_while(char::is_ascii_alphanumeric).collect();
            let files = self.mentions.entry(name).or_default();
            files.push(self.files.len());
            files.dedup();
        }
        self.files.push(SourceFile { modules, text, parsed: OnceCell::new() });
    }
}

impl SourceFile {
    fn parsed(&self) -> &ParsedFile {
        self.parsed.get_or_init(|| {
            let mut parsed = ParsedFile::default();
            for item in syn::parse_file(&self.text).map(|it| it.items).unwrap_or_default() {
                let item = match item {
                    Item::Struct(item) => DeriveInput::from(item),
                    Item::Enum(item) => DeriveInput::from(item),
                    Item::Macro(item) if item.mac.path.is_ident("section") => {
                        let Ok(item) = item.mac.parse_body_with(expand_section) else { continue };
                        DeriveInput::from(item)
                    }
                    Item::Use(item) => {
                        parsed.add_imports(&item.tree, &[]);
                        continue;
                    }
                    _ => continue,
                };
                let derived = attribute_keys(&item.attrs, "derive");
                if derived.contains_key("Serialize") || derived.contains_key("Deserialize") {
                    parsed.types.insert(item.ident.to_string(), item);
                }
            }
            parsed
        })
    }
}

impl ParsedFile {
    fn add_imports(&mut self, tree: &UseTree, path: &[String]) {
        match tree {
            UseTree::Path(it) => {
                self.add_imports(&it.tree, &[path, &[it.ident.to_string()]].concat())
            }
            UseTree::Group(group) => group.items.iter().for_each(|it| self.add_imports(it, path)),
            UseTree::Name(it) => _ = self.imports.insert(it.ident.to_string(), path.to_vec()),
            UseTree::Rename(_) | UseTree::Glob(_) => {}
        }
    }
}

/// Parses the body of `section!`, a struct whose fields may have defaults.
pub(super) fn expand_section(input: ParseStream<'_>) -> syn::Result<ItemStruct> {
    let mut item: ItemStruct =
        syn::parse_str(r#"#[derive(Deserialize)] #[serde(rename_all = "camelCase")] struct S {}"#)?;
    Attribute::parse_outer(input)?;
    input.parse::<Visibility>()?;
    input.parse::<Token![struct]>()?;
    item.ident = input.parse()?;
    let body;
    syn::braced!(body in input);
    while let (Fields::Named(fields), false) = (&mut item.fields, body.is_empty()) {
        fields.named.push(Field::parse_named(&body)?);
        if body.parse::<Option<Token![=]>>()?.is_some() {
            body.parse::<Expr>()?;
        }
        body.parse::<Option<Token![,]>>()?;
    }
    Ok(item)
}

/// Returns the keys and values of `#[name(key, key = "value")]`.
pub(super) fn attribute_keys(attrs: &[Attribute], name: &str) -> HashMap<String, String> {
    let mut keys = HashMap::new();
    for attribute in attrs.iter().filter(|it| it.path().is_ident(name)) {
        let _ = attribute.parse_nested_meta(|meta| {
            let value = meta.value().and_then(|it| it.parse::<syn::LitStr>()).map(|it| it.value());
            let key = meta.path.segments.last().map(|it| it.ident.to_string());
            keys.insert(key.unwrap_or_default(), value.unwrap_or_default());
            Ok(())
        });
    }
    keys
}
