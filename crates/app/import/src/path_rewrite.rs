//! Symbolic description of path and query rewrites.

/// A change of the query that the source proxy makes and no middleware does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum QueryRewrite {
    /// Any parameter may have changed.
    Replaced,
    /// These parameters were added to the client's.
    Extended(Vec<String>),
    /// These parameters took the place of the client's.
    Set(Vec<String>),
    /// The query is gone.
    Removed,
}

impl QueryRewrite {
    pub(crate) fn changes(&self, parameter: &str) -> bool {
        match self {
            Self::Replaced => true,
            Self::Removed => false,
            Self::Extended(names) | Self::Set(names) => names.iter().any(|name| name == parameter),
        }
    }
}

/// How the current path relates to the requested path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathRewrite {
    Same,
    /// One prefix was replaced by another.
    Swapped {
        from: String,
        to: String,
    },
    /// Like `Swapped`, with the original prefix matched case-insensitively.
    SwappedAnyCase {
        from: String,
        to: String,
    },
    /// This suffix, which every path had, was removed.
    Shortened(String),
    /// This suffix was appended.
    Lengthened(String),
    /// The path is this constant.
    Fixed(String),
    Unknown,
}

impl PathRewrite {
    /// Composes this rewrite with the next one.
    pub(crate) fn compose(&self, next: &PathRewrite) -> PathRewrite {
        match (self, next) {
            (PathRewrite::Same, next) | (_, next @ PathRewrite::Fixed(_)) => next.clone(),
            (first, PathRewrite::Same) => first.clone(),
            (PathRewrite::SwappedAnyCase { .. }, _) | (_, PathRewrite::SwappedAnyCase { .. }) => {
                match self.to_case_sensitive().compose(&next.to_case_sensitive()) {
                    PathRewrite::Swapped { from, to } => PathRewrite::SwappedAnyCase { from, to },
                    both => both,
                }
            }
            (PathRewrite::Fixed(path), PathRewrite::Swapped { from, to }) => {
                match path.strip_prefix(&**from) {
                    Some(rest) => PathRewrite::Fixed(format!("{to}{rest}")),
                    None => PathRewrite::Unknown,
                }
            }
            (PathRewrite::Swapped { from: old, to: new }, PathRewrite::Swapped { from, to }) => {
                match (new.strip_prefix(&**from), from.strip_prefix(&**new)) {
                    (Some(rest), _) => {
                        PathRewrite::Swapped { from: old.clone(), to: format!("{to}{rest}") }
                    }
                    (None, Some(rest)) => {
                        PathRewrite::Swapped { from: format!("{old}{rest}"), to: to.clone() }
                    }
                    (None, None) => PathRewrite::Unknown,
                }
            }
            (PathRewrite::Fixed(path), PathRewrite::Shortened(end)) => {
                match path.strip_suffix(&**end) {
                    Some(path) => PathRewrite::Fixed(path.to_owned()),
                    None => PathRewrite::Unknown,
                }
            }
            _ => PathRewrite::Unknown,
        }
    }

    /// Returns the case-sensitive form of this rewrite.
    fn to_case_sensitive(&self) -> PathRewrite {
        match self.clone() {
            PathRewrite::SwappedAnyCase { from, to } => PathRewrite::Swapped { from, to },
            view => view,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_rewrites_compose_into_one() {
        let swapped =
            |from: &str, to: &str| PathRewrite::Swapped { from: from.into(), to: to.into() };
        let check = |first: PathRewrite, second: PathRewrite, expected| {
            assert_eq!(first.compose(&second), expected)
        };
        check(swapped("/a/", "/b/"), swapped("/b/", "/c/"), swapped("/a/", "/c/"));
        check(swapped("/a/", "/b/x/"), swapped("/b/", "/c/"), swapped("/a/", "/c/x/"));
        check(swapped("/a/", "/b/"), swapped("/b/x/", "/c/"), swapped("/a/x/", "/c/"));
        check(swapped("/a/", "/b/"), swapped("/x/", "/c/"), PathRewrite::Unknown);
        check(
            PathRewrite::Fixed("/b/x".into()),
            swapped("/b/", "/c/"),
            PathRewrite::Fixed("/c/x".into()),
        );
        check(
            PathRewrite::Unknown,
            PathRewrite::Fixed("/c".into()),
            PathRewrite::Fixed("/c".into()),
        );
    }
}
