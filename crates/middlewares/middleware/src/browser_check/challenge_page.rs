//! The self-contained challenge page.

use std::io;

use bytes::Bytes;
use exchange::{MiddlewareBuildContext, Reloadable};
use static_files::page_file;
use util::html;

use super::challenge::NO_SCRIPT_WAIT_SECONDS;
use super::solution_param::{PARAMETER, query_without_solution};

/// A page template, split where the challenge and the no-JavaScript fallback text are inserted.
#[derive(Debug)]
pub(super) struct ChallengePage {
    prefix: String,
    middle: String,
    suffix: String,
}

/// Parameters of one challenge.
pub(super) struct ChallengeParams<'a> {
    pub(super) seed: &'a str,
    pub(super) difficulty: u8,
    /// The request's query string.
    pub(super) query: &'a str,
    /// Whether clients without JavaScript may wait instead of solving.
    pub(super) allows_no_script_wait: bool,
}

const DEFAULT_PAGE: &str = include_str!("page.html");
const SOLVER_HTML: &str = include_str!("check.html");
const PLACEHOLDER: &str = "<!-- check -->";

impl ChallengePage {
    /// Loads the template from `file` and reloads it on change. Without a file, uses the built-in
    /// English page.
    pub(super) fn load(
        file: &str,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Reloadable<Self>, String> {
        if file.is_empty() {
            return Self::new(DEFAULT_PAGE).map(Reloadable::constant);
        }
        let name = file.to_owned();
        let parse = move |content: io::Result<Bytes>, _: Option<&Self>, _: &mut Vec<String>| {
            let content = content.map_err(|error| format!("page: {name}: {error}"))?;
            let text = String::from_utf8_lossy(&content);
            Self::new(&text).map_err(|error| format!("page: {name}: {error}"))
        };
        page_file::load_and_watch("browserCheck.page", file, context, parse)
    }

    fn new(text: &str) -> Result<Self, String> {
        let (before, after) = text
            .split_once(PLACEHOLDER)
            .ok_or_else(|| format!("missing placeholder {PLACEHOLDER}"))?;
        let (start, rest) = SOLVER_HTML.split_once("{question}").unwrap_or_default();
        let (middle, end) = rest.split_once("{help}").unwrap_or_default();
        Ok(Self {
            prefix: format!("{before}{start}"),
            middle: middle.to_owned(),
            suffix: format!("{end}{after}"),
        })
    }

    pub(super) fn render(&self, params: &ChallengeParams<'_>) -> String {
        let ChallengeParams { seed, difficulty, query, allows_no_script_wait } = params;
        let Self { prefix, middle, suffix } = self;
        let help = match allows_no_script_wait {
            false => "Please enable JavaScript for this site.".to_owned(),
            true => {
                let query = query_without_solution(query);
                let and = if query.is_empty() { "" } else { "&" };
                let later = html::escape(&format!("?{query}{and}{PARAMETER}={seed}")).into_owned();
                format!(
                    "If nothing happens, <a href=\"{later}\">continue after three seconds</a>. Without cookies, this page appears on every visit.<noscript><meta http-equiv=\"refresh\" content=\"{NO_SCRIPT_WAIT_SECONDS};url={later}\"></noscript>"
                )
            }
        };
        format!("{prefix}{seed} {difficulty}{middle}{help}{suffix}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::FakeBuildContext;

    fn page(query: &str, allows_no_script_wait: bool) -> String {
        let page = ChallengePage::load("", &mut FakeBuildContext::default()).expect("a page");
        let seed = "1766400000-abcdefghijklmnopqrstuv";
        page.load().render(&ChallengeParams { seed, difficulty: 4, query, allows_no_script_wait })
    }

    #[test]
    fn challenge_page_is_small_and_self_contained() {
        let page = page("a=b", true);
        assert!(page.len() < 6 << 10, "{} bytes", page.len());
        let question =
            "<meta name=\"ferrovia-check\" content=\"1766400000-abcdefghijklmnopqrstuv 4\">";
        assert!(page.contains(question), "{page}");
        for other in ["http://", "https://", " src=", "fetch(", "{question}", "{help}"] {
            assert!(!page.contains(other), "{other}: {page}");
        }
    }

    #[test]
    fn noscript_refresh_keeps_escaped_query() {
        let page = page("a=\"><script>&ferrovia_check=old&b='", true);
        let later = "?a=&quot;&gt;&lt;script&gt;&amp;b=&#39;&amp;ferrovia_check=1766400000-abcdefghijklmnopqrstuv";
        assert!(page.contains(&format!("content=\"3;url={later}\"")), "{page}");
        assert!(page.contains(&format!("<a href=\"{later}\">")), "{page}");
        assert!(!self::page("", false).contains("refresh"));
    }

    #[test]
    fn custom_page_requires_check_placeholder() {
        let page = ChallengePage::new("<h1>Hold on</h1><!-- check --><p>Thanks {question}")
            .expect("a page");
        let question =
            ChallengeParams { seed: "1-a", difficulty: 1, query: "", allows_no_script_wait: true };
        let text = page.render(&question);
        assert!(
            text.starts_with("<h1>Hold on</h1><meta ") && text.ends_with("<p>Thanks {question}")
        );
        assert!(ChallengePage::new("<h1>Hold on</h1>").is_err());
    }
}
