mod json_differential;
mod multipart;

use super::{BodyCollector, BodyParseError, DEPTH_MAX, ParsedBody, RequestBodyProcessor};

fn read(kind: &str, body: &str) -> (ParsedBody, Result<(), BodyParseError>) {
    let mut collector = BodyCollector::new(body.as_bytes(), usize::MAX);
    let result = RequestBodyProcessor::from_content_type(kind.as_bytes())
        .expect("a known type")
        .process(body.as_bytes(), kind.as_bytes(), &mut collector);
    (collector.finish().0, result)
}

#[track_caller]
fn check(kind: &str, body: &str, arguments: &[(&str, &str)]) {
    let (contents, result) = read(kind, body);
    assert_eq!(result, Ok(()));
    let found: Vec<_> = contents
        .arguments
        .iter()
        .map(|(name, value)| (String::from_utf8_lossy(name), String::from_utf8_lossy(value)))
        .collect();
    let expected: Vec<_> =
        arguments.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    assert_eq!(found, expected);
}

const FORM: &str = "multipart/form-data; boundary=x";

#[test]
fn urlencoded_and_multipart_forms_parse_to_args() {
    check(
        "application/x-www-form-urlencoded",
        "a=1+2&b&c=%3d=",
        &[("a", "1 2"), ("b", ""), ("c", "==")],
    );
    check(
        FORM,
        "--x\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n1\r\n--x--\r\n",
        &[("a", "1")],
    );
}

#[test]
fn json_values_get_dotted_arg_names() {
    check(
        "application/json",
        r#"{"a": {"b": [1, "\u0041\n", null]}, "c": true}"#,
        &[
            ("json.a.b", ""),
            ("json.a.b.0", "1"),
            ("json.a.b.1", "A\n"),
            ("json.a.b.2", ""),
            ("json.c", "true"),
        ],
    );
}

#[test]
fn xml_text_and_attributes_are_extracted() {
    let (contents, result) = read(
        "text/xml",
        "<?xml version='1.0'?><!DOCTYPE a [<!ENTITY x \"]>\">]><a b='1 &lt; 2'>x<c/><![CDATA[<y>]]></a>",
    );
    assert_eq!(result, Ok(()));
    assert_eq!(contents.xml_texts, [b"x<y>".to_vec()]);
    assert_eq!(contents.xml_attributes, [b"1 < 2".to_vec()]);
}

/// Programs read a text as one, whatever divides it, and some join those of all elements.
#[test]
fn xml_text_is_joined_across_comments_cdata_and_tags() {
    let check = |body: &str, expected: &[&str]| {
        let (contents, result) = read("text/xml", body);
        assert_eq!(result, Ok(()), "{body}");
        let texts: Vec<_> =
            contents.xml_texts.iter().map(|text| String::from_utf8_lossy(text)).collect();
        assert_eq!(texts, expected, "{body}");
    };
    check("<a>un<!-- -->ion</a>", &["union"]);
    check("<a>un<![CDATA[ion]]><?x?> all</a>", &["union all"]);
    check("<a>un<b>ion</b> all</a>", &["ion", "un all", "union all"]);
    check("<a>&#00000000000000000000039;</a>", &["'"]);
    check("\u{feff}<a>x</a>", &["x"]);
    check("<a> <b>x\r\ny & &z;</b></a>\n", &["x\ny & &z;", " x\ny & &z;"]);
    check("<a/>x", &["x"]);
}

#[test]
fn xml_in_latin_1_is_read() {
    let body = b"<?xml version='1.0' encoding='ISO-8859-1'?><a b='\xe9\t&#9;'>\xe4</a>";
    let mut collector = BodyCollector::new(body, usize::MAX);
    assert_eq!(RequestBodyProcessor::Xml.process(body, b"", &mut collector), Ok(()));
    let contents = collector.finish().0;
    assert_eq!(
        (contents.xml_texts, contents.xml_attributes),
        (vec!["ä".into()], vec!["é \t".into()])
    );
}

#[test]
fn truncated_body_still_exposes_its_partial_value() {
    let head = "--x\r\nContent-Disposition: form-data; name=a\r\nContent-Length: 7\r\n\r\n";
    for (kind, body) in [
        ("application/json", r#"{"a": [true, -1, "\ud83d\ude00\n"], "b": "attack!"}"#),
        ("application/json", r#"{"attack!": null}"#),
        ("text/xml", "<?xml version='1.0'?><!-- a --><a b='1'><c/>&lt;attack!</a>"),
        ("text/xml", "<!DOCTYPE a><a><![CDATA[attack!]]></a>"),
        ("text/xml", "<a b=\"'\" c='attack!'/>"),
        (FORM, &format!("{head}1234567\r\n{head}attack!\r\n--x--")),
        (
            "multipart/related; boundary=x",
            "--x\r\nContent-Type: a/json\r\n\r\n[\"attack!\"]\r\n--x--",
        ),
    ] {
        for prefix in (1..body.len()).map(|end| &body[..end]) {
            let (found, result) = read(kind, prefix);
            assert!(matches!(result, Err(BodyParseError::Truncated(_))), "{prefix}: {result:?}");
            let arguments = found.arguments.into_iter().flat_map(|(name, value)| [name, value]);
            let mut values = arguments.chain(found.xml_texts).chain(found.xml_attributes);
            let is_seen = values.any(|it| String::from_utf8_lossy(&it).contains("attack"));
            assert_eq!(is_seen, prefix.contains("attack"), "{prefix}");
        }
    }
}

#[test]
fn syntax_error_mid_body_is_not_reported_as_truncation() {
    let inner = "--x\r\nContent-Type: a/json\r\n\r\n[\r\n--x\r\n\r\nattack";
    for (kind, body) in [
        ("application/json", "[NaN, \"a"),
        ("application/json", "[tx"),
        ("text/xml", "<a></b><c"),
        ("text/xml", "<a><![x]]><b>attack"),
        ("text/xml", "<a><!-x--><b>attack"),
        ("text/xml", "<a b=c d='><e>attack"),
        ("multipart/related; boundary=x", inner),
        (FORM, "--x\r\nContent-Disposition: form-data; name=a; name=b\r\n\r\n1"),
    ] {
        let result = read(kind, body).1;
        assert!(!matches!(result, Ok(()) | Err(BodyParseError::Truncated(_))), "{body}");
    }
}

#[test]
fn xml_with_custom_entities_or_unsupported_encoding_is_ambiguous() {
    for body in [
        "<!DOCTYPE a [<!ENTITY x 'un'>]><a>&x;ion</a>",
        "<!DOCTYPE a SYSTEM 'http://a.test/b'><a b='&x;'/>",
        "<?xml version='1.0' encoding='utf-7'?><a>+ADw-</a>",
        "<?xml version='1.0' encoding = \"UTF-16\"?><a/>",
        "<\0a\0>\0",
    ] {
        assert!(matches!(read("text/xml", body).1, Err(BodyParseError::Ambiguous(_))), "{body}");
    }
}

#[test]
fn file_uploads_go_to_files_not_args() {
    let (contents, result) = read(
        FORM,
        "--x\r\nContent-Disposition: form-data; name=\"a\"; filename=\"b.txt\"\r\nContent-Type: text/plain\r\n\r\n123\r\n--x--",
    );
    assert_eq!((result, contents.files_bytes), (Ok(()), 3));
    assert_eq!(contents.files, [(b"a".to_vec(), b"b.txt".to_vec())]);
    assert_eq!(contents.part_headers.len(), 2);
}

/// Go and others take such a part for a field.
#[test]
fn part_with_empty_filename_is_also_an_arg() {
    let part = |names: &str, data: &str| {
        format!("--x\r\nContent-Disposition: form-data; {names}\r\n\r\n{data}\r\n--x--")
    };
    let (contents, _) = read(FORM, &part("name=\"a\"; filename=\"\"", "attack"));
    assert_eq!(contents.arguments, [(b"a".to_vec(), b"attack".to_vec())]);
    let names = "name=a; filename=b; filename*=utf-8''%c3%a4";
    let (contents, result) = read(FORM, &part(names, "1"));
    assert_eq!((result, contents.arguments.len(), contents.files.len()), (Ok(()), 0, 2));
    let (_, result) = read(FORM, &part("name=a; filename*=utf-8''b", "1"));
    assert!(matches!(result, Err(BodyParseError::Ambiguous(_))));
}

#[test]
fn multipart_related_parts_are_parsed_as_xml_or_json() {
    let body = "--x\r\nContent-Type: text/xml\r\n\r\n<a>1</a>\r\n--x\r\n\r\n{\"b\": 2}\r\n--x--";
    let (contents, result) = read("multipart/related; boundary=x", body);
    assert_eq!((result, &*contents.xml_texts), (Ok(()), &[b"1".to_vec()][..]));
    assert_eq!(contents.arguments, [(b"json.b".to_vec(), b"2".to_vec())]);
    assert!(contents.part_headers.is_empty());
}

#[test]
fn boundary_value_may_be_the_word_boundary() {
    let kind = "multipart/form-data; charset=utf-8; boundary=\"boundary\"";
    check(
        kind,
        "--boundary\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n1\r\n--boundary--\r\n",
        &[("a", "1")],
    );
    let twice = "multipart/form-data; boundary=a; boundary=b";
    assert!(matches!(read(twice, "--a--").1, Err(BodyParseError::Ambiguous(_))));
}

#[test]
fn ambiguous_multipart_is_rejected() {
    for body in [
        "before\r\n--x\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n--x--",
        "--x\r\nContent-Disposition: form-data; name=a; name=b\r\n\r\n1\r\n--x--",
        "--x\r\nContent-Disposition: form-data;\r\n name=a\r\n\r\n1\r\n--x--",
        "--x\r\nContent-Disposition: form-data; name='a'\r\n\r\n1\r\n--x--",
        "--x\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n--x--\r\nafter",
    ] {
        assert!(matches!(read(FORM, body).1, Err(BodyParseError::Ambiguous(_))), "{body}");
    }
}

#[test]
fn json_or_xml_nested_beyond_depth_limit_is_rejected() {
    let deep = |depth: usize| "[".repeat(depth) + "1" + &"]".repeat(depth);
    assert_eq!(read("application/json", &deep(DEPTH_MAX)).1, Ok(()));
    assert!(read("application/json", &deep(100_000)).1.is_err());
    assert!(read("text/xml", &"<a>".repeat(100_000)).1.is_err());
}
