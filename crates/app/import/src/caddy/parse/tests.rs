use std::path::Path;

use proptest::prelude::*;

use super::*;

fn parse(text: &str) -> (Vec<Directive>, Vec<ParseError>) {
    let environment = BTreeMap::from([("PORT".into(), "80".into())]);
    let files = RefCell::new(SourceFiles::new(Path::new("/"), environment));
    let mut parse_errors = Vec::new();
    let read = parse_file(&"/f".into(), text, &files.borrow(), &mut parse_errors);
    let (snippets, unexpanded) = (BTreeMap::new(), Vec::new());
    let mut expander = ImportExpander {
        files: &files,
        parse_errors: &mut parse_errors,
        snippets,
        unexpanded,
        remaining_imports: 100,
    };
    let expanded = expander.expand(read, 0);
    (expanded, parse_errors)
}

fn shown(directives: &[Directive]) -> String {
    let show = |it: &Directive| {
        let words: Vec<&str> = it.words.iter().map(|word| word.text.as_str()).collect();
        let block = it.block.as_ref().map_or(String::new(), |block| format!(" [{}]", shown(block)));
        format!("{}{block}", words.join("|"))
    };
    directives.iter().map(show).collect::<Vec<_>>().join("; ")
}

fn check(text: &str, expected: &str) {
    let (directives, parse_errors) = parse(text);
    assert_eq!(parse_errors, [], "{text}");
    assert_eq!(shown(&directives), expected, "{text}");
}

#[test]
fn tokens_blocks_quotes_and_heredocs_are_parsed() {
    check("a.org, b.org {\n\trespond \"x { y\" 200 # z\n}", "a.org,|b.org [respond|x { y|200]");
    check("a.org,\nb.org {\n}", "a.org,|b.org []");
    check("a.org\nreverse_proxy :80 {\n to x\n}", "a.org [reverse_proxy|:80 [to|x]]");
    check("a {\n respond `\"` \\\n 200\n}", "a [respond|\"|200]");
    check("a {\n respond <<END\n  x\n    y\n  END 200\n}", "a [respond|x\n  y|200]");
    check("localhost:{$PORT} {\n x {$NONE:5}\n}", "localhost:80 [x|5]");
    check("a {\n redir {scheme}://b{uri}\n}", "a [redir|{scheme}://b{uri}]");
}

#[test]
fn snippet_import_is_expanded_with_arguments() {
    check("(s) {\n log {args[0]}\n}\na {\n import s x\n y\n}", "(s); a [log|x; y]");
}

#[test]
fn parse_errors_have_line_and_column() {
    let check = |text: &str, start: &str| {
        let (_, parse_errors) = parse(text);
        let found = parse_errors.first().map(ToString::to_string).unwrap_or_default();
        assert!(found.starts_with(start), "{text}: {found}");
    };
    check("a {\n b {\n}", "/f:1:1: ");
    check("a {\n}\n}", "/f:3:1: ");
    check("a {\n x \"y\n}", "/f:2:4: ");
    check("{$NOTHING} {\n x\n}", "/f:1:2: missing site address");
    check("(s) {\n import s\n}\na {\n import s\n}", "/f:2:2: ");
}

proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(text in "([a-z(){}@/.]{1,4}|[ \\t\\n\\\\\"`#<{}$]|<<A|\\PC){0,60}") {
        let _ = parse(&text);
    }
}
