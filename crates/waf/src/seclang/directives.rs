//! The names of all directives that load: implemented, harmless, or fixed to one value.

/// Checks a directive that the reader does not implement. Returns the warning for it, if any.
///
/// # Errors
/// If the directive is unknown or unsupported, or has the wrong number of arguments.
pub(crate) fn check_other(directive: &str, arguments: &[&str]) -> Result<Option<String>, String> {
    let is = |known: &str| known.eq_ignore_ascii_case(directive);
    if HARMLESS.iter().any(|known| is(known)) {
        return Ok(None);
    }
    if let Some((name, actual)) = FIXED.iter().find(|(known, _)| is(known)) {
        let is_actual = matches!(arguments, [value] if value.eq_ignore_ascii_case(actual));
        return if is_actual { Ok(None) } else { Err(format!("{name} supports only {actual}")) };
    }
    if let Some((name, instead)) = UNIMPLEMENTED.iter().find(|(known, _)| is(known)) {
        return Ok(Some(format!("{name} has no effect: {instead}")));
    }
    if IMPLEMENTED.iter().any(|known| is(known)) {
        let count = arguments.len();
        return Err(format!("wrong number of arguments for {directive}: {count}"));
    }
    Err(unknown(directive))
}

/// Returns `true` if the word is the name of a directive.
pub(crate) fn is_directive(word: &str) -> bool {
    names().any(|known| known.eq_ignore_ascii_case(word))
}

fn names() -> impl Iterator<Item = &'static str> {
    let warned = FIXED.iter().chain(UNIMPLEMENTED).map(|(name, _)| name);
    IMPLEMENTED.iter().chain(HARMLESS).chain(warned).copied()
}

fn unknown(directive: &str) -> String {
    let written = directive.to_ascii_lowercase();
    let nearest = names()
        .map(|known| (strsim::levenshtein(&known.to_ascii_lowercase(), &written), known))
        .min_by_key(|(distance, _)| *distance)
        .filter(|(distance, known)| *distance <= 1 + known.len() / 4);
    match nearest {
        Some((_, nearest)) => format!("unknown directive {directive:?}, did you mean {nearest}?"),
        None => format!("unknown directive {directive:?}"),
    }
}

const IMPLEMENTED: &[&str] = &[
    "SecRule",
    "SecAction",
    "SecMarker",
    "SecDefaultAction",
    "SecRuleUpdateTargetById",
    "SecRuleUpdateTargetByTag",
    "SecRuleUpdateTargetByMsg",
    "SecRuleUpdateActionById",
    "SecRuleRemoveById",
    "SecRuleRemoveByTag",
    "SecRuleRemoveByMsg",
    "Include",
    "SecRuleEngine",
    "SecRequestBodyAccess",
    "SecRequestBodyLimit",
    "SecResponseBodyAccess",
    "SecResponseBodyMimeType",
    "SecResponseBodyMimeTypesClear",
    "SecArgumentsLimit",
    "SecRequestBodyJsonDepthLimit",
    "SecRequestBodyLimitAction",
    "SecRequestBodyNoFilesLimit",
    "SecResponseBodyLimit",
    "SecResponseBodyLimitAction",
    "SecUploadFileLimit",
    "SecWebAppId",
];

/// Logging, storage and PCRE tuning. None of them decides whether a request is allowed.
const HARMLESS: &[&str] = &[
    "SecAuditEngine",
    "SecAuditLog",
    "SecAuditLog2",
    "SecAuditLogDir",
    "SecAuditLogDirMode",
    "SecAuditLogFileMode",
    "SecAuditLogFormat",
    "SecAuditLogParts",
    "SecAuditLogPrefix",
    "SecAuditLogRelevantStatus",
    "SecAuditLogStorageDir",
    "SecAuditLogType",
    "SecCollectionTimeout",
    "SecComponentSignature",
    "SecDataDir",
    "SecDebugLog",
    "SecDebugLogLevel",
    "SecPcreMatchLimit",
    "SecPcreMatchLimitRecursion",
    "SecRequestBodyInMemoryLimit",
    "SecServerSignature",
    "SecStatusEngine",
    "SecTmpDir",
    "SecTmpSaveUploadedFiles",
    "SecUploadDir",
    "SecUploadFileMode",
    "SecUploadKeepFiles",
];

/// Settings that cannot be changed, with their actual value. Any other value is an error.
const FIXED: &[(&str, &str)] = &[
    ("SecArgumentSeparator", "&"),
    ("SecConnEngine", "Off"),
    ("SecContentInjection", "Off"),
    ("SecCookieFormat", "0"),
    ("SecDisableBackendCompression", "Off"),
    ("SecHashEngine", "Off"),
    ("SecInterceptOnError", "Off"),
    ("SecParseXmlIntoArgs", "Off"),
    ("SecRuleInheritance", "Off"),
    ("SecXmlExternalEntity", "Off"),
];

/// Directives that always produce a warning, with what applies instead.
const UNIMPLEMENTED: &[(&str, &str)] = &[("SecUnicodeMapFile", "t:urlDecodeUni uses no code page")];
