//! File-backed values that the control plane reloads and workers read lock-free.

use std::any::Any;
use std::io;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use config::{Cause, Diagnostic};

use crate::WatchedPath;

/// A value parsed from a file and reloaded when the file changes.
pub struct Reloadable<T>(Arc<ArcSwap<T>>);

/// The file content that a middleware was built with. The middleware is rebuilt when the content
/// changes.
pub struct BuildTimeFileContent {
    pub text: String,
    is_outdated: bool,
}

/// The source of a [`Reloadable`] value. The control plane holds it and supplies new content.
pub struct ReloadableSource {
    /// The option that names it, such as `basicAuth.usersFile`.
    pub option_name: &'static str,
    pub location: WatchedPath,
    /// The `ArcSwap<T>` of the value.
    value: Arc<dyn Any + Send + Sync>,
    apply_content: Box<Update>,
    last_content: ArcSwap<LastContent>,
}

/// The diagnostics of a running middleware, which can change with its files.
///
/// A middleware passes this to `MiddlewareBuildContext::expose_state`; the log and `ferrovia check`
/// report them.
pub struct RuntimeDiagnostics(Box<dyn Fn() -> Vec<Diagnostic> + Send + Sync>);

/// Parses new content, and collects the errors of skipped parts. On failure, the last value stays.
type Update = dyn Fn(io::Result<Bytes>, &mut Vec<String>) -> Result<(), String> + Send + Sync;

/// The most recent content of a source.
struct LastContent {
    content: Result<Bytes, io::ErrorKind>,
    errors: Vec<String>,
    is_rejected: bool,
}

impl<T> Reloadable<T> {
    /// Creates a constant value.
    pub fn constant(value: T) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(value)))
    }

    /// The current value.
    pub fn load(&self) -> Guard<Arc<T>> {
        self.0.load()
    }
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl RuntimeDiagnostics {
    pub fn new(current: impl Fn() -> Vec<Diagnostic> + Send + Sync + 'static) -> Self {
        Self(Box::new(current))
    }

    /// Returns the diagnostics that apply now.
    pub fn current(&self) -> Vec<Diagnostic> {
        self.0()
    }
}

impl BuildTimeFileContent {
    /// `built` is the content that the middleware was built with, or `None` during the build.
    pub fn new(text: String, built: Option<&Self>) -> Self {
        match built {
            None => Self { text, is_outdated: false },
            Some(built) => Self { text: built.text.clone(), is_outdated: built.text != text },
        }
    }
}

impl ReloadableSource {
    /// Parses the initial content. `parse` also receives the current value and may report errors
    /// for parts that it skips.
    ///
    /// # Errors
    /// If `parse` fails. On later failures the last good value stays.
    pub fn new<T: Send + Sync + 'static>(
        option_name: &'static str,
        location: WatchedPath,
        content: io::Result<Bytes>,
        parse: impl Fn(io::Result<Bytes>, Option<&T>, &mut Vec<String>) -> Result<T, String>
        + Send
        + Sync
        + 'static,
    ) -> Result<Self, String> {
        let mut faults = Vec::new();
        let last = content.as_ref().cloned().map_err(io::Error::kind);
        let value = Arc::new(ArcSwap::from_pointee(parse(content, None, &mut faults)?));
        let current = Arc::clone(&value);
        let update = move |content: io::Result<Bytes>, faults: &mut Vec<String>| {
            let value = parse(content, Some(&current.load()), faults)?;
            current.store(Arc::new(value));
            Ok(())
        };
        let last = ArcSwap::from_pointee(LastContent {
            content: last,
            errors: faults,
            is_rejected: false,
        });
        Ok(Self {
            option_name,
            location,
            value,
            apply_content: Box::new(update),
            last_content: last,
        })
    }

    /// Watches a file whose `content` could not be parsed. When the content changes, the dependent
    /// middleware is rebuilt.
    pub fn new_rebuild_trigger(
        option: &'static str,
        location: WatchedPath,
        content: Result<Bytes, io::ErrorKind>,
    ) -> Self {
        let text = |content: io::Result<Bytes>| {
            String::from_utf8_lossy(&content.unwrap_or_default()).into_owned()
        };
        let parse = move |content: io::Result<Bytes>,
                          built: Option<&BuildTimeFileContent>,
                          _: &mut Vec<_>| {
            Ok(BuildTimeFileContent::new(text(content), built))
        };
        let content = content.map_err(io::Error::from);
        Self::new(option, location, content, parse).expect("the parser accepts any content")
    }

    /// Returns a rebuild trigger for the same file, unless this source is one.
    pub fn to_rebuild_trigger(&self) -> Option<Self> {
        self.typed_value::<BuildTimeFileContent>().is_none().then(|| {
            let content = self.last_content.load().content.clone();
            Self::new_rebuild_trigger(self.option_name, self.location.clone(), content)
        })
    }

    /// The value; `None` if it has another type.
    pub fn typed_value<T: Send + Sync + 'static>(&self) -> Option<Reloadable<T>> {
        Arc::clone(&self.value).downcast().ok().map(Reloadable)
    }

    /// Returns `true` if the middleware must be rebuilt; see [`BuildTimeFileContent`].
    pub fn is_outdated(&self) -> bool {
        self.typed_value::<BuildTimeFileContent>().is_some_and(|text| text.load().is_outdated)
    }

    /// Returns `true` if the value is from earlier content, because the current one is unusable.
    pub fn is_stale(&self) -> bool {
        self.last_content.load().is_rejected
    }

    /// Applies the current content. Returns `true` if the content or its errors changed.
    pub fn refresh(&self, content: io::Result<Bytes>) -> bool {
        let last = self.last_content.load();
        let new = content.as_ref().cloned().map_err(io::Error::kind);
        if new.is_ok() && new == last.content {
            return false;
        }
        let mut errors = Vec::new();
        let failure = (self.apply_content)(content, &mut errors).err();
        let is_rejected = failure.is_some();
        errors.extend(failure);
        let is_different = new != last.content || errors != last.errors;
        self.last_content.store(Arc::new(LastContent { content: new, errors, is_rejected }));
        is_different
    }

    /// Returns the cause if the most recent read failed.
    pub fn read_failure(&self) -> Option<Cause> {
        let (WatchedPath::File(path) | WatchedPath::Folder(path)) = &self.location;
        let kind = *self.last_content.load().content.as_ref().err()?;
        Some(Cause::Io { kind, path: Some(path.clone()) })
    }

    /// Returns the errors of the most recent content.
    pub fn errors(&self) -> Vec<String> {
        self.last_content.load().errors.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers in lines. Other lines are left out, but the first content must have none.
    fn numbers() -> ReloadableSource {
        let parse = |content: io::Result<Bytes>, before: Option<&Vec<u8>>, errors: &mut Vec<_>| {
            let content = content.map_err(|error| error.kind().to_string())?;
            let text = String::from_utf8_lossy(&content);
            let (good, bad): (Vec<_>, Vec<_>) = text
                .lines()
                .map(|line| line.parse().map_err(|_| line.to_owned()))
                .partition(Result::is_ok);
            errors.extend(bad.into_iter().filter_map(Result::err));
            match errors.first() {
                Some(fault) if before.is_none() => Err(fault.clone()),
                _ => Ok(good.into_iter().flatten().collect()),
            }
        };
        let location = WatchedPath::File("numbers".into());
        ReloadableSource::new("option", location, Ok("1\n2".into()), parse).expect("numbers")
    }

    #[test]
    fn value_reloads_and_keeps_last_good_on_read_error() {
        let source = numbers();
        let live = source.typed_value::<Vec<u8>>().expect("the same type");
        let check = |content: io::Result<&'static str>, expected: (bool, &[u8], &[&str])| {
            let is_different = source.refresh(content.map(Bytes::from));
            let (value, errors) = (live.load(), source.errors());
            assert_eq!(
                (is_different, &value[..], &errors.iter().map(|it| &**it).collect::<Vec<_>>()[..]),
                expected
            );
        };
        let missing = || Err(io::ErrorKind::NotFound.into());
        check(Ok("1\n2"), (false, &[1, 2], &[]));
        check(Ok("2\nx"), (true, &[2], &["x"]));
        check(missing(), (true, &[2], &["entity not found"]));
        check(missing(), (false, &[2], &["entity not found"]));
        check(Ok("2\nx"), (true, &[2], &["x"]));
        check(Ok("3"), (true, &[3], &[]));
        assert!(source.typed_value::<String>().is_none());
    }
}
