//! How a changed path comes from the one that the client asked for.

/// What the path was before it was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Same,
    /// This beginning took the place of another.
    Swapped {
        from: String,
        to: String,
    },
    /// The same, whatever case the letters of the old beginning had.
    SwappedAnyCase {
        from: String,
        to: String,
    },
    /// This end was taken off, which all had.
    Shortened(String),
    /// This end was put to it.
    Lengthened(String),
    /// It is always this one.
    Fixed(String),
    /// It begins so, and nothing else is known.
    Begun(String),
    Unknown,
}

impl View {
    /// Gives what two changes come to, of which this was the first one.
    pub(crate) fn then(&self, next: &View) -> View {
        match (self, next) {
            (View::Same, next) | (_, next @ View::Fixed(_)) => next.clone(),
            (first, View::Same) => first.clone(),
            (View::SwappedAnyCase { .. }, _) | (_, View::SwappedAnyCase { .. }) => {
                match self.exact().then(&next.exact()) {
                    View::Swapped { from, to } => View::SwappedAnyCase { from, to },
                    both => both,
                }
            }
            (View::Fixed(path), View::Swapped { from, to }) => match path.strip_prefix(&**from) {
                Some(rest) => View::Fixed(format!("{to}{rest}")),
                None => View::Unknown,
            },
            (View::Swapped { from: old, to: new }, View::Swapped { from, to }) => {
                match (new.strip_prefix(&**from), from.strip_prefix(&**new)) {
                    (Some(rest), _) => {
                        View::Swapped { from: old.clone(), to: format!("{to}{rest}") }
                    }
                    (None, Some(rest)) => {
                        View::Swapped { from: format!("{old}{rest}"), to: to.clone() }
                    }
                    (None, None) => View::Unknown,
                }
            }
            (View::Fixed(path), View::Shortened(end)) => match path.strip_suffix(&**end) {
                Some(path) => View::Fixed(path.to_owned()),
                None => View::Unknown,
            },
            (View::Fixed(path), View::Lengthened(end)) => View::Fixed(format!("{path}{end}")),
            (View::Lengthened(end), View::Shortened(gone)) => match end.strip_suffix(&**gone) {
                Some("") => View::Same,
                Some(end) => View::Lengthened(end.to_owned()),
                None => View::Unknown,
            },
            _ => View::Unknown,
        }
    }

    /// The view for paths that are written as the configuration has them.
    fn exact(&self) -> View {
        match self.clone() {
            View::SwappedAnyCase { from, to } => View::Swapped { from, to },
            view => view,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_the_path_come_to_one() {
        let swapped = |from: &str, to: &str| View::Swapped { from: from.into(), to: to.into() };
        let check = |first: View, second: View, expected| assert_eq!(first.then(&second), expected);
        check(swapped("/a/", "/b/"), swapped("/b/", "/c/"), swapped("/a/", "/c/"));
        check(swapped("/a/", "/b/x/"), swapped("/b/", "/c/"), swapped("/a/", "/c/x/"));
        check(swapped("/a/", "/b/"), swapped("/b/x/", "/c/"), swapped("/a/x/", "/c/"));
        check(swapped("/a/", "/b/"), swapped("/x/", "/c/"), View::Unknown);
        check(View::Fixed("/b/x".into()), swapped("/b/", "/c/"), View::Fixed("/c/x".into()));
        check(View::Unknown, View::Fixed("/c".into()), View::Fixed("/c".into()));
    }
}
