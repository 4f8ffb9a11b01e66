use super::Step;

#[track_caller]
fn check(steps: &str, input: &[u8], expected: &[u8]) {
    let mut value = input.to_vec();
    for name in steps.split(' ') {
        let mut output = Vec::new();
        Step::parse(name).expect("a known name").apply(&value, &mut output);
        value = output;
    }
    assert_eq!(value.escape_ascii().to_string(), expected.escape_ascii().to_string());
}

#[test]
fn url_escapes_are_decoded() {
    check("urlDecodeUni", b"a+b%20c%zz%u0041%uff1cx%", b"a b c%zzA<x%");
    check("utf8toUnicode urlDecodeUni", "\u{ff1c}\u{e9}".as_bytes(), b"<\xe9");
}

#[test]
fn js_css_and_html_escapes_are_decoded() {
    check("jsDecode", b"\\u0041\\x42\\103\\n\\q", b"ABC\nq");
    check("cssDecode", b"j\\61 va\\000073 cript", b"javascript");
    check("escapeSeqDecode", b"\\x41\\102\\q", b"ABq");
    check("htmlEntityDecode", b"&lt;&#x41;&#66 &x;", b"<AB &x;");
}

#[test]
fn cmd_line_and_normalize_path_canonicalize_input() {
    check("cmdLine", b"C^aT  \"/etc\" ;,(x", b"cat/etc(x");
    check("normalizePath", b"/a/./b//../c/", b"/a/c/");
    check("normalizePath", b"../../a/../b", b"../../b");
    check("normalizePath", b"a/b/../..", b"");
    check("normalizePath", b"/a/b/..", b"/a");
    check("normalizePath", b"/../", b"/");
    check("normalizePathWin", b"\\a\\..\\..\\b", b"/b");
}

#[test]
fn comments_become_spaces() {
    check("replaceComments", b"a/*x*/b/*c", b"a b ");
    check("removeComments", b"a/*x*/<!--y-->b/*c", b"ab ");
}

#[test]
fn sha1_matches_known_vectors() {
    check("sha1 hexEncode", b"abc", b"a9993e364706816aba3e25717850c26c9cd0d89d");
    check("sha1 hexEncode", &[b'a'; 56], b"c2db330f6083854c99d4b5bfb6e8f29f201be699");
    check("sha1 hexEncode", &[b'a'; 120], b"f34c1488385346a55709ba056ddd08280dd4c6d6");
}

#[test]
fn md5_base64_url_encode_and_parity_transforms_match_known_vectors() {
    check("md5 hexEncode", b"abc", b"900150983cd24fb0d6963f7d28e17f72");
    check("base64Encode", b"ab?>", b"YWI/Pg==");
    check("urlEncode", b"a b*-\xff", b"a+b*%2d%ff");
    check("parityEven7bit", b"ac", b"\xe1c");
    check("parityOdd7bit", b"ac", b"a\xe3");
    check("parityZero7bit", b"\xe1c", b"ac");
}

#[test]
fn decoders_continue_after_invalid_input() {
    check("hexDecode", b"41zz424", b"ASB");
    check("base64DecodeExt", b"YWJj=-.ZGVm", b"abcdef");
    check("base64Decode", b"YW.I_Pg", b"ab?>");
    check("utf8toUnicode urlDecodeUni", b"..\xc0\xafsel\xe9ect\0", b"../\xc0select\0");
    check("removeWhitespace", "a\u{a0}b".as_bytes(), b"ab");
    check("trim", " \u{e0}".as_bytes(), "\u{e0}".as_bytes());
}

#[test]
fn sha1_is_right_around_block_boundaries() {
    for (length, digest) in [
        (0, b"da39a3ee5e6b4b0d3255bfef95601890afd80709"),
        (55, b"c1c8bbdc22796e28c0e15163d20899b65621d65a"),
        (63, b"03f09f5b158a7a8cdad920bddc29b81c18a551f5"),
        (64, b"0098ba824b5c16427bd7a1122a5a442a25ec644d"),
        (65, b"11655326c708d70319be2610e8a57d9a5b959d3b"),
        (119, b"ee971065aaa017e0632a8ca6c77bb3bf8b1dfc56"),
        (127, b"89d95fa32ed44a7c610b7ee38517ddf57e0bb975"),
        (128, b"ad5b3fdbcb526778c2839d2f151ea753995e26a0"),
        (191, b"f0d0429532d8c279879349ef6d15ec39a1f337c7"),
    ] {
        check("sha1 hexEncode", &vec![b'a'; length], digest);
    }
}

/// A step may only change what has one of the bytes that it names.
#[test]
fn transforms_leave_plain_input_unchanged() {
    let value = b"ordinary=value_1";
    for name in [
        "urlDecodeUni",
        "lowercase",
        "jsDecode",
        "htmlEntityDecode",
        "cssDecode",
        "cmdLine",
        "normalizePathWin",
        "replaceComments",
        "removeWhitespace",
    ] {
        check(name, value, value);
    }
}
