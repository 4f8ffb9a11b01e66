//! Finds import cycles that span more than one directory, in Rust and JavaScript.
//!
//! A re-exported name counts as an import of the file that defines it. A module may use the items
//! of its own ancestors, such as the type that it adds methods to. Test modules are exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use syn::{Attribute, Expr, ExprLit, Item, ItemMod, Lit, UseTree};

/// Reports each cycle of the crate in `directory` that leaves a directory.
pub(crate) fn check(directory: &Path, problems: &mut Vec<String>) -> Result<()> {
    let (source, mut modules) = (directory.join("src"), ModuleTree::default());
    let root = if source.join("lib.rs").exists() { "lib.rs" } else { "main.rs" };
    modules.load_module(source.join(root), Vec::new())?;
    let mut graph = modules.graph();
    if directory.join("dashboard").is_dir() {
        add_js_imports(&directory.join("dashboard").canonicalize()?, &mut graph)?;
    }
    for cycle in find_cycles(&graph) {
        if cycle.iter().any(|file| file.parent() != cycle[0].parent()) {
            let files = cycle.iter().map(|file| file.strip_prefix(&source).unwrap_or(file));
            let files: Vec<_> = files.map(Path::to_string_lossy).collect();
            problems.push(format!("{}: import cycle: {}", directory.display(), files.join(", ")));
        }
    }
    Ok(())
}

/// The files that each file imports.
type ImportGraph = BTreeMap<PathBuf, BTreeSet<PathBuf>>;
type RustPath = Vec<String>;

#[derive(Default)]
struct ModuleTree(BTreeMap<RustPath, Module>);

struct Module {
    file: PathBuf,
    /// The `use` declarations, with the name that each binds.
    imports: Vec<(String, RustPath)>,
    /// The qualified paths in the code.
    paths: Vec<RustPath>,
}

impl ModuleTree {
    /// Reads a module and its descendants.
    fn load_module(&mut self, file: PathBuf, name: RustPath) -> Result<()> {
        let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let mut imports = Vec::new();
        for item in syn::parse_file(&text).with_context(|| file.display().to_string())?.items {
            match item {
                Item::Mod(it) if it.content.is_none() && !it.attrs.iter().any(is_cfg_test) => {
                    self.load_module(child_file(&file, &it), append_segment(&name, &it.ident))?;
                }
                Item::Use(it) if it.leading_colon.is_none() => {
                    flatten_use_tree(&it.tree, &[], &mut imports)
                }
                _ => {}
            }
        }
        let code = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let paths = code
            .filter(|line| !line.trim_start().starts_with("//"))
            .flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it)))
            .filter(|word| word.contains("::") && !word.ends_with(':'))
            .map(|word| word.split("::").map(str::to_owned).collect())
            .collect();
        self.0.insert(name, Module { file, imports, paths });
        Ok(())
    }

    fn graph(&self) -> ImportGraph {
        let edges = self.0.iter().map(|(name, module)| {
            let paths = module.imports.iter().map(|(_, path)| path).chain(&module.paths);
            let targets = paths.filter_map(|path| self.resolve(name, path, REEXPORTS_MAX));
            let others = targets.filter(|target| !name.starts_with(target));
            (module.file.clone(), others.map(|target| self.0[&target].file.clone()).collect())
        });
        edges.collect()
    }

    /// Returns the module that defines what `path` names in the module `from`. For an item of
    /// another crate, that is the module that imports it.
    fn resolve(&self, from: &[String], path: &[String], hops: u8) -> Option<RustPath> {
        let Some((first, rest)) = path.split_first() else { return Some(from.to_vec()) };
        let child = append_segment(from, first);
        match first.as_str() {
            "crate" => self.resolve(&[], rest, hops),
            "super" => self.resolve(from.split_last()?.1, rest, hops),
            "self" => self.resolve(from, rest, hops),
            _ if self.0.contains_key(&child) => self.resolve(&child, rest, hops),
            _ => match self.0[from].imports.iter().find(|(name, _)| name == first) {
                Some((_, origin)) => {
                    self.resolve(from, &[origin.as_slice(), rest].concat(), hops.checked_sub(1)?)
                }
                None => Some(from.to_vec()),
            },
        }
    }
}

/// Returns the file of a module that the file `parent` declares.
fn child_file(parent: &Path, module: &ItemMod) -> PathBuf {
    let mut pairs = module.attrs.iter().filter_map(|it| it.meta.require_name_value().ok());
    if let Some(pair) = pairs.find(|it| it.path.is_ident("path"))
        && let Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) = &pair.value
    {
        return parent.with_file_name(path.value());
    }
    let stem = match ["mod.rs", "lib.rs", "main.rs"].iter().any(|name| parent.ends_with(name)) {
        true => parent.with_file_name(module.ident.to_string()),
        false => parent.with_extension("").join(module.ident.to_string()),
    };
    if stem.join("mod.rs").exists() { stem.join("mod.rs") } else { stem.with_extension("rs") }
}

fn is_cfg_test(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args::<syn::Ident>().is_ok_and(|it| it == "test")
}

fn append_segment(path: &[String], segment: &impl ToString) -> RustPath {
    path.iter().cloned().chain([segment.to_string()]).collect()
}

fn flatten_use_tree(tree: &UseTree, prefix: &[String], imports: &mut Vec<(String, RustPath)>) {
    match tree {
        UseTree::Path(it) => {
            flatten_use_tree(&it.tree, &append_segment(prefix, &it.ident), imports)
        }
        UseTree::Group(it) => {
            it.items.iter().for_each(|tree| flatten_use_tree(tree, prefix, imports))
        }
        UseTree::Name(it) if it.ident == "self" => {
            imports.extend(prefix.last().map(|name| (name.clone(), prefix.to_vec())))
        }
        UseTree::Name(it) => {
            imports.push((it.ident.to_string(), append_segment(prefix, &it.ident)))
        }
        UseTree::Rename(it) => {
            imports.push((it.rename.to_string(), append_segment(prefix, &it.ident)))
        }
        UseTree::Glob(_) => imports.push(("*".to_owned(), prefix.to_vec())),
    }
}

/// Adds static and dynamic imports. Type references in comments do not count.
fn add_js_imports(directory: &Path, graph: &mut ImportGraph) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            add_js_imports(&path, graph)?;
        } else if path.extension().is_some_and(|it| it == "js") {
            let text = fs::read_to_string(&path)?;
            let imports = text
                .lines()
                .filter(|line| {
                    !line.trim_start().starts_with(['/', '*']) && !line.contains("@type")
                })
                .flat_map(|line| line.split('"'))
                .filter(|part| part.starts_with('.') && part.ends_with(".js"))
                .filter_map(|name| directory.join(name).canonicalize().ok());
            graph.insert(path, imports.collect());
        }
    }
    Ok(())
}

/// Returns the strongly connected components of more than one file.
fn find_cycles(graph: &ImportGraph) -> BTreeSet<Vec<&PathBuf>> {
    let mut reachable: BTreeMap<&PathBuf, BTreeSet<&PathBuf>> = BTreeMap::new();
    for start in graph.keys() {
        let (seen, mut pending) = (reachable.entry(start).or_default(), vec![start]);
        while let Some(file) = pending.pop() {
            pending.extend(graph.get(file).into_iter().flatten().filter(|next| seen.insert(*next)));
        }
    }
    let components = reachable.iter().map(|(file, others)| {
        let returns = |other: &&PathBuf| reachable.get(*other).is_some_and(|it| it.contains(file));
        others.iter().copied().filter(returns).collect::<Vec<_>>()
    });
    components.filter(|files| files.len() > 1).collect()
}

/// Ends the lookup of a name such as that of `use anyhow::anyhow`.
const REEXPORTS_MAX: u8 = 8;

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    /// `a.rs` and `a.js` import the files named `inner`.
    #[track_caller]
    fn check_count(rust: &str, script: &str, expected: usize) {
        let directory = TempDir::create("cycles").expect("a directory");
        for (name, text) in [
            ("src/lib.rs", "mod a; mod b; pub use a::A;"),
            ("src/a.rs", "use crate::b::Inner;"),
            ("src/b/mod.rs", "mod inner; mod peer; pub use self::inner::Inner;"),
            ("src/b/peer.rs", "use super::Inner;"),
            ("src/b/inner.rs", rust),
            ("dashboard/a.js", "import { b } from \"./b/inner.js\";"),
            ("dashboard/b/inner.js", script),
        ] {
            let path = directory.0.join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        }
        let mut problems = Vec::new();
        check(&directory.0, &mut problems).expect("readable files");
        assert_eq!(problems.len(), expected, "{problems:?}");
    }

    #[test]
    fn import_cycle_is_detected_through_aliases_globs_super_paths_and_js_imports() {
        check_count("use crate::{a::{self as other}};", "", 1);
        check_count("use crate::A;", "", 1);
        check_count("use crate::a::*;", "", 1);
        check_count("fn f() { super::super::a::f() }", "", 1);
        check_count("", "await import(\"../a.js\");", 1);
    }

    #[test]
    fn cycle_check_ignores_sibling_imports_test_modules_and_comments() {
        check_count("use super::peer::Peer;", "", 0);
        check_count("// crate::A\nmod tests {\nuse crate::A;\n}", "/** import(\"../a.js\") */", 0);
    }
}
