//! Multipart bodies and content types that upstreams parse differently, and those that real clients send.

use super::{FORM, read};
use crate::body::{BodyParseError, check_content_type};

fn part(boundary: &str, headers: &str, data: &str) -> String {
    format!("--{boundary}\r\n{headers}\r\n\r\n{data}\r\n--{boundary}--\r\n")
}

fn named(parameters: &str) -> String {
    format!("Content-Disposition: form-data; {parameters}")
}

#[track_caller]
fn check_ambiguous(kind: &str, body: &str) {
    let result = read(kind, body).1;
    assert!(matches!(result, Err(BodyParseError::Ambiguous(_))), "{result:?} for {kind} {body:?}");
}

#[test]
fn a_boundary_inside_a_part_is_rejected() {
    let file = named("name=f; filename=a");
    for before in ["\n", "\r", "", "\r\n ", "\n\r"] {
        let hidden = format!("text{before}--x\r\n{}\r\n\r\nattack", named("name=q"));
        check_ambiguous(FORM, &part("x", &file, &hidden));
    }
    check_ambiguous(FORM, &part("x", &format!("{file}\r\nA: --x"), "1"));
    check_ambiguous(FORM, &part("x", &file, "a\r\n--x \r\nb"));
}

#[test]
fn delimiter_line_with_only_a_prefix_of_the_boundary_is_rejected() {
    let file = named("name=f; filename=a");
    for (written, boundary) in [("b=c", "b=c"), ("b/c", "b/c"), ("\"b,c\"", "b,c")] {
        let kind = format!("multipart/form-data; boundary={written}");
        check_ambiguous(&kind, &part(boundary, &file, "\r\n--b\r\nhidden"));
        assert_eq!(read(&kind, &part(boundary, &file, "\r\n--bad")).1, Ok(()));
    }
}

#[test]
fn ambiguous_boundary_parameters_are_rejected() {
    for (parameters, boundary) in [
        ("boundary=b,c", "b,c"),
        ("boundary =b", "b"),
        ("boundary= b", "b"),
        ("boundary=b ; a=1", "b"),
        ("boundary=\" b\"", " b"),
        ("boundary='b'", "'b'"),
        ("boundary=\"b\"c", "b"),
        ("boundary=\"\\b\"", "\\b"),
        ("xboundary=a; boundary=b", "b"),
        ("a=\"boundary=a\"; boundary=b", "b"),
        ("boundary=b; boundary*=utf-8''a", "b"),
        ("boundary=b; BOUNDARY=a", "b"),
        ("boundary=a-boundary=b", "a-boundary=b"),
        ("BOUNDARY=boundary; a=b", "boundary"),
    ] {
        let kind = format!("multipart/form-data; {parameters}");
        check_ambiguous(&kind, &part(boundary, &named("name=q"), "1"));
    }
}

#[test]
fn ambiguous_content_disposition_name_or_filename_is_rejected() {
    for parameters in [
        "name=q; filename =\"a\"",
        "name=q; filename= \"a\"",
        "name=q;\tfilename=a",
        "name=q; FILENAME=a",
        "name=q; filename=[a]",
        "name=q; filename=a; filename=\"\"",
        "name=q; filename*0=a",
        "name=q; filename=a; filename*=utf-8''\u{a0}",
        "name=q; filename*=utf-8''a'; filename=a",
        "name=\"q\\\\\"; filename=\"a\"",
        "name=\"q; filename=a.php\"",
        "name=\"q\\\"; filename=a.php; x=\\\"\"",
        "name=q'; filename=a",
        "filename=a",
    ] {
        check_ambiguous(FORM, &part("x", &named(parameters), "1"));
    }
}

#[test]
fn ambiguous_part_headers_are_rejected() {
    for header in [
        "Content-Transfer-Encoding: base64",
        "Content-Transfer-Encoding: Quoted-Printable",
        "Content-Encoding: gzip",
        "Content-Type: text/plain; charset=utf-7",
        "Content-Type: text/plain; CHARSET = \"ibm037\"",
        "Content-Type: multipart/mixed; boundary=y",
        "Content-Type: a/b\r\nContent-Type: c/d",
        "Content-Length: 0",
        "Content-Disposition : form-data; name=r",
        "A: b\nB: c",
        "A: b\x0bB: c",
        "\tfolded: a",
    ] {
        check_ambiguous(FORM, &part("x", &format!("{}\r\n{header}", named("name=q")), "1"));
    }
    check_ambiguous(FORM, &part("x", &named("name=_charset_"), "utf-7"));
    let long = named(&format!("name={}; filename=a", "q".repeat(5100)));
    assert!(matches!(read(FORM, &part("x", &long, "1")).1, Err(BodyParseError::Limit(_))));
}

#[test]
fn ambiguous_file_parts_are_inspected_as_args() {
    for (kind, parameters) in [
        (FORM, "name=q; filename=\" \""),
        (FORM, "name=q; filename="),
        (FORM, "name=q; filename=a; filename*=utf-8''"),
        ("multipart/mixed; boundary=x", "name=q"),
    ] {
        let (contents, result) = read(kind, &part("x", &named(parameters), "attack"));
        assert_eq!(result, Ok(()), "{parameters}");
        assert_eq!(contents.arguments, [(b"q".to_vec(), b"attack".to_vec())], "{parameters}");
    }
}

#[test]
fn multipart_preamble_or_epilogue_other_than_empty_lines_is_rejected() {
    let field = part("x", &named("name=q"), "1");
    for (before, after) in [("\r\n", ""), ("", "\r\n"), ("\r\n\r\n", "\r\n\r\n")] {
        let (contents, result) = read(FORM, &format!("{before}{field}{after}"));
        assert_eq!(result, Ok(()), "{before:?} {after:?}");
        assert_eq!(contents.arguments, [(b"q".to_vec(), b"1".to_vec())]);
    }
    for text in ["\n", "\r\n ", "\r\nq=2\r\n"] {
        check_ambiguous(FORM, &format!("{text}{field}"));
        check_ambiguous(FORM, &format!("{field}{text}"));
    }
}

#[test]
fn uploads_of_common_clients_pass() {
    let boundaries = [
        "----WebKitFormBoundary7MA4YWxk",
        "----geckoformboundary9f1c",
        "\"6f9619ff-8b86-d011\"",
        "----=_Part_0_1.2",
        "===1766400000===",
        "\"uuid:0ca0e16e\"",
        "Boundary+3F1A",
    ];
    let headers = [
        "name=\"f\"; filename=\"Ann's notes; 100% (2).txt\"",
        "name=\"f[]\";filename=\"Übung %22a%22.txt\"",
        "name=\"f\"; filename=\"C:\\My files\\a \\\"b\\\".txt\"",
        "filename=\"a\"; name=\"f\"",
        "name=f; filename=a.txt; filename*=utf-8''a.txt",
        "name=\"f\"; filename=\"a\"\r\nContent-Length: 14\r\nContent-Transfer-Encoding: binary",
        "name=\"f\"; filename=\"a\"\r\nContent-Type: text/csv; charset=utf-16",
    ];
    for (boundary, header) in boundaries.into_iter().zip(headers) {
        let kind = format!("multipart/form-data; boundary={boundary}; charset=UTF-8");
        let body = part(boundary.trim_matches('"'), &named(header), "a\n--\r\n-- b\r\r\n\n");
        let (contents, result) = read(&kind, &body);
        assert_eq!(check_content_type(kind.as_bytes()).and(result), Ok(()), "{kind} {header}");
        assert_eq!((contents.arguments.len(), contents.files_bytes), (0, 14), "{header}");
    }
}

#[test]
fn content_type_with_conflicting_types_or_unsupported_charset_is_rejected() {
    let check = |kind: &str| check_content_type(kind.as_bytes()).is_ok();
    for kind in [
        "text/plain, application/x-www-form-urlencoded",
        "text/plain;a=b,application/json",
        "text/plain; a=urlencoded",
        "text/plain; a=multipart; boundary=x",
        "application/json; charset=utf-7",
        "application/json; charset=utf-8; charset=\"utf-16\"",
        "application/x-www-form-urlencoded; charset*=utf-8''ibm037",
    ] {
        assert!(!check(kind), "{kind}");
    }
    for kind in [
        "video/webm;codecs=vp8,opus",
        "application/json, application/json",
        "application/json;charset=\"UTF-8\"",
        "application/x-www-form-urlencoded; charset=Shift_JIS",
        "text/xml; charset=ISO-8859-15",
        "text/csv; charset=utf-16",
    ] {
        assert!(check(kind), "{kind}");
    }
}
