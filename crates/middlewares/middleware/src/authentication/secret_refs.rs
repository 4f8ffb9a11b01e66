//! Resolves `file:` and `env:` references, which keep secrets out of the configuration.

use std::io;

use bytes::Bytes;
use exchange::{BuildTimeFileContent, MiddlewareBuildContext, WatchedPath};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The option name under which such a file is logged.
const FILE_OPTION_NAME: &str = "file:";

/// Returns the settings with references such as `file:/run/secrets/x` and `env:NAME` resolved. The
/// middleware is rebuilt when a referenced file changes.
///
/// # Errors
/// Fails if a reference cannot be resolved, because the middleware must not run without its secret.
pub(crate) fn resolve_all<T: Serialize + DeserializeOwned>(
    settings: &T,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<T, String> {
    let mut value = serde_json::to_value(settings).map_err(|error| error.to_string())?;
    resolve_in_place(&mut value, context)?;
    config::decode::json::decode(&value).map_err(|error| error.to_string())
}

fn resolve_in_place(
    value: &mut Value,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<(), String> {
    match value {
        Value::String(text) => {
            if let Some(found) = resolve_reference(text, context)? {
                *text = found;
            }
            Ok(())
        }
        Value::Array(items) => {
            items.iter_mut().try_for_each(|item| resolve_in_place(item, context))
        }
        Value::Object(fields) => {
            fields.values_mut().try_for_each(|field| resolve_in_place(field, context))
        }
        _ => Ok(()),
    }
}

fn resolve_reference(
    text: &str,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Option<String>, String> {
    if let Some(name) = text.strip_prefix("env:") {
        let found = std::env::var(name).map(Some);
        return found.map_err(|_| format!("environment variable {name} is not set"));
    }
    if let Some(file) = text.strip_prefix("file:") {
        let (location, file) = (WatchedPath::File(file.into()), file.to_owned());
        let follow = move |content: io::Result<Bytes>,
                           built: Option<&BuildTimeFileContent>,
                           _: &mut Vec<_>| {
            Ok(BuildTimeFileContent::new(decode_secret_file(&file, content)?, built))
        };
        return Ok(Some(
            context.load_and_watch(FILE_OPTION_NAME, location, follow)?.load().text.clone(),
        ));
    }
    match text.starts_with("urn:k8s:secret:") {
        true => Err(format!("{text}: Secret references are only supported in Kubernetes")),
        false => Ok(None),
    }
}

/// Decodes a file as non-empty UTF-8 text, without trailing newlines.
fn decode_secret_file(file: &str, content: io::Result<Bytes>) -> Result<String, String> {
    let content = content.map_err(|error| format!("{file}: {error}"))?;
    let content = std::str::from_utf8(&content)
        .map_err(|_| format!("{file}: the file is not valid UTF-8"))?;
    match content.trim_end_matches(['\r', '\n']) {
        "" => Err(format!("{file}: the file is empty")),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::FakeBuildContext;

    fn check(text: &str, expected: Result<&str, &str>) {
        let found = resolve_all(&vec![text.to_owned()], &mut FakeBuildContext::default());
        let found = found.map(|found| found[0].clone());
        let found = found.as_deref().map_err(String::as_str);
        match (found, expected) {
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{text}: {found}"),
            (found, expected) => assert_eq!(found, expected, "{text}"),
        }
    }

    #[test]
    fn secret_references_resolve_or_fail_with_an_error() {
        let file = std::env::temp_dir().join(format!("ferrovia-secret-{}", std::process::id()));
        std::fs::write(&file, "geheim\n").expect("a file");
        check(&format!("file:{}", file.display()), Ok("geheim"));
        std::fs::write(&file, "\n").expect("a file");
        check(&format!("file:{}", file.display()), Err("the file is empty"));
        std::fs::remove_file(&file).expect("the file");
        check(&format!("file:{}", file.display()), Err("No such file"));
        check("env:PATH_THAT_NOBODY_SET", Err("PATH_THAT_NOBODY_SET is not set"));
        check("urn:k8s:secret:a:b", Err("only supported in Kubernetes"));
        check("filet", Ok("filet"));
    }

    #[test]
    fn changed_secret_file_marks_middleware_outdated() {
        let location = WatchedPath::File("secret".into());
        let follow =
            |content: io::Result<Bytes>, built: Option<&BuildTimeFileContent>, _: &mut Vec<_>| {
                Ok(BuildTimeFileContent::new(decode_secret_file("secret", content)?, built))
            };
        let source = exchange::ReloadableSource::new("", location, Ok("a".into()), follow);
        let source = source.expect("a text");
        for (content, faults, is_outdated) in
            [("a\n", 0, false), ("b", 0, true), ("", 1, true), ("a", 0, false), ("", 1, false)]
        {
            source.refresh(Ok(content.into()));
            assert_eq!((source.errors().len(), source.is_outdated()), (faults, is_outdated));
        }
    }
}
