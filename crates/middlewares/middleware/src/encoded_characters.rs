//! `encodedCharacters`: rejects paths that contain certain percent-encoded characters.

use exchange::{
    Exchange, Middleware, MiddlewareFlow, MiddlewarePhases, Preview, Response, StageState,
};
use http::StatusCode;
use util::percent;

pub(crate) struct EncodedCharacters {
    /// Characters whose percent-encoded form is rejected.
    rejected_characters: Vec<u8>,
}

impl EncodedCharacters {
    pub(crate) fn new(settings: &config::dynamic::EncodedCharacters) -> Self {
        let characters = [
            (settings.allow_encoded_slash, b'/'),
            (settings.allow_encoded_back_slash, b'\\'),
            (settings.allow_encoded_null_character, 0),
            (settings.allow_encoded_semicolon, b';'),
            (settings.allow_encoded_percent, b'%'),
            (settings.allow_encoded_question_mark, b'?'),
            (settings.allow_encoded_hash, b'#'),
        ];
        let refused = characters.iter().filter(|(allowed, _)| !allowed).map(|(_, byte)| *byte);
        Self { rejected_characters: refused.collect() }
    }

    fn rejects(&self, path: &str) -> bool {
        percent::contains_escaped(path.as_bytes(), &self.rejected_characters)
    }
}

impl Middleware for EncodedCharacters {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        if !self.rejected_characters.is_empty() && self.rejects(exchange.request.path()) {
            return MiddlewareFlow::respond(Response::new(StatusCode::BAD_REQUEST));
        }
        MiddlewareFlow::Continue
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        match Preview::from_request_phase(self, scratch) {
            refused if refused.is_response() => {
                refused.with_clause("the path has an encoded character that is not allowed")
            }
            passed => passed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn check(settings: &config::dynamic::EncodedCharacters, target: &str, expected: Option<&str>) {
        let mut exchange = fixture::exchange("GET", &format!("http://h{target}"));
        let answer = fixture::run_request_phase(&EncodedCharacters::new(settings), &mut exchange);
        assert_eq!(
            answer.map(fixture::format_response).as_deref(),
            expected,
            "asking for {target}"
        );
    }

    #[test]
    fn encoded_reserved_characters_return_400_unless_allowed() {
        let none = config::dynamic::EncodedCharacters::default();
        for target in ["/a%2Fb", "/%2f", "/%5C", "/%00", "/%3b", "/%25", "/%3F", "/%23x"] {
            check(&none, target, Some("400\n"));
        }
        check(&none, "/a%20b", None);
        check(&none, "/a?b=%2F", None);
        let slash = config::dynamic::EncodedCharacters {
            allow_encoded_slash: true,
            ..config::dynamic::EncodedCharacters::default()
        };
        check(&slash, "/a%2Fb", None);
        check(&slash, "/a%5Cb", Some("400\n"));
    }
}
