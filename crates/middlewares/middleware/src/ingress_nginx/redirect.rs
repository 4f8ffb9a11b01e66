//! Redirects: `permanent-redirect`, `temporal-redirect`, `app-root`, `from-to-www-redirect`,
//! `ssl-redirect`.

use config::dynamic::{NginxIngressPath, NginxRedirect, NginxRedirectScope};
use exchange::{Exchange, Middleware, MiddlewareFlow, MiddlewarePhases, Preview, StageState};
use go_compat::go_regex::GoRegex;
use http::StatusCode;

use super::redirect_response;
use super::variables::{NginxTemplate, VariableScope, VariableValues, normalize_uri};
use crate::shared::client_address::client_scheme;

pub(super) struct Redirect {
    location: NginxIngressPath,
    target: NginxTemplate,
    status: StatusCode,
    scope: NginxRedirectScope,
    /// The path regex, if the target references capture groups.
    pattern: Option<GoRegex>,
}

impl Redirect {
    pub(super) fn new(
        location: &NginxIngressPath,
        settings: &NginxRedirect,
    ) -> Result<Self, String> {
        let target = NginxTemplate::new(&settings.to);
        let pattern =
            target.uses_captures().then(|| GoRegex::new(&format!("(?i)^{}", location.path)));
        let status = StatusCode::from_u16(settings.status).ok().filter(StatusCode::is_redirection);
        Ok(Self {
            pattern: pattern.transpose()?,
            status: status
                .ok_or_else(|| format!("{} is not a redirect status", settings.status))?,
            scope: settings.whom,
            location: location.clone(),
            target,
        })
    }
}

impl Middleware for Redirect {
    fn on_request(&self, exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        let request = &exchange.request;
        let is_meant = match self.scope {
            NginxRedirectScope::All => true,
            NginxRedirectScope::Root => request.path() == "/",
            // Honor a trusted proxy's scheme, or clients behind it would be stuck in a redirect
            // loop.
            NginxRedirectScope::PlainHttp => {
                let scheme = client_scheme(request, exchange.connection.is_tls());
                !matches!(scheme, "https" | "wss")
            }
        };
        if !is_meant {
            return MiddlewareFlow::Continue;
        }
        let mut values = VariableValues::default();
        if let Some(pattern) = &self.pattern {
            values.capture(pattern, &normalize_uri(request.path()));
        }
        let scope = VariableScope { exchange, location: &self.location, values: &values };
        MiddlewareFlow::respond(redirect_response(self.status, &self.target.expand(scope)))
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        Preview::from_request_phase(self, scratch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn check(whom: NginxRedirectScope, path: &str, to: &str, url: &str, expected: Option<&str>) {
        let location = NginxIngressPath { path: path.to_owned(), ..NginxIngressPath::default() };
        let settings = NginxRedirect { to: to.to_owned(), status: 308, whom };
        let middleware = Redirect::new(&location, &settings).expect("valid settings");
        let answer = fixture::run_request_phase(&middleware, &mut fixture::exchange("GET", url));
        let expected = expected.map(|to| format!("308\nlocation: {to}\nPermanent Redirect"));
        assert_eq!(answer.map(fixture::format_response), expected, "{url}");
    }

    #[test]
    fn target_expands_variables_and_capture_groups() {
        let all = NginxRedirectScope::All;
        check(
            all,
            "/",
            "https://n.test$request_uri",
            "http://o/a?b=c",
            Some("https://n.test/a?b=c"),
        );
        check(all, "/old/(.*)", "/new/$1", "http://o/OLD/a%20b", Some("/new/a%20b"));
        check(all, "/", "https://n.test/é", "http://o/", Some("https://n.test/%c3%a9"));
    }

    #[test]
    fn app_root_and_ssl_redirects_apply_only_to_matching_requests() {
        check(NginxRedirectScope::Root, "/", "/app", "http://o/", Some("/app"));
        check(NginxRedirectScope::Root, "/", "/app", "http://o/app", None);
        let to = "https://$host$request_uri";
        check(NginxRedirectScope::PlainHttp, "/", to, "http://o:81/a", Some("https://o/a"));
        check(NginxRedirectScope::PlainHttp, "/", to, "https://o/a", None);
    }

    #[test]
    fn redirect_target_cannot_inject_headers() {
        let all = NginxRedirectScope::All;
        let answer = redirect_response(StatusCode::FOUND, "/a\r\nX-Evil: 1");
        assert_eq!(answer.status, StatusCode::BAD_REQUEST);
        check(all, "/", "$uri", "http://o/a%20b", Some("/a%20b"));
    }
}
