//! Translates the sample fetches of connections and backends, which need no HTTP request.

use crate::condition::{Condition, UnknownCondition};
use crate::haproxy::acl::{AclContext, TLS_MATCHER, UP_MATCHER};
use crate::haproxy::acl_match_args::AclComparison;
use crate::haproxy::acl_patterns::host_condition;
use crate::haproxy::sample::SampleExpression;
use crate::ip_allowlist::parse_ip_range;

impl AclContext<'_> {
    pub(super) fn translate_connection_sample(
        &self,
        sample: &SampleExpression,
        test: &AclComparison,
    ) -> Option<Condition> {
        let (bind, argument) = (self.bind, sample.argument.as_str());
        let each = |make: &dyn Fn(&str) -> Option<Condition>| test.any_value(make);
        // A TCP router matches either TLS or non-TLS connections.
        let tls = Condition::Is(TLS_MATCHER, Vec::new());
        let sees_hello = bind.is_tcp && !bind.is_tls;
        let offers = |protocol: &str| Condition::from_matcher("ALPN", protocol);
        match sample.name.as_str() {
            "ssl_fc_sni" if !bind.is_tls => Some(Condition::Never),
            "ssl_fc_sni" | "ssl_sni" if bind.is_tcp && test.method == "found" => {
                Some(Condition::from_matcher("HostSNIRegexp", "."))
            }
            "ssl_fc_sni" | "ssl_sni" if bind.is_tcp => {
                each(&|value| host_condition(value, test, "HostSNI", "HostSNIRegexp"))
            }
            "ssl_fc_sni" => each(&|value| host_condition(value, test, "Host", "HostRegexp")),
            "ssl_hello_type" if bind.is_tcp => Some(tls.and(&constant(test.matches_number(1)?))),
            "ssl_ver" if sees_hello => Some(tls.and(&constant(test.matches_tls_versions()?))),
            "ssl_alpn" if sees_hello && ["", "str"].contains(&test.method.as_str()) => {
                each(&|value| (value != ACME_ALPN).then(|| offers(value)))
            }
            // The first protocol of the bind that the client offers is negotiated.
            "ssl_fc_alpn" if bind.is_tcp && !bind.alpn.iter().any(|it| it == ACME_ALPN) => {
                bind.alpn.iter().try_rfold(Condition::Never, |later, protocol| {
                    Some(match test.matches_constant(Some(protocol))? {
                        true => Condition::any([offers(protocol), later]),
                        false => offers(protocol).negate().and(&later),
                    })
                })
            }
            "payload" if sees_hello && test.method == "bin" => each(&|value| {
                [("0,1", "16"), ("0,2", "1603")].contains(&(argument, value)).then(|| tls.clone())
            }),
            // Only a `ClientHello` is known to have some length.
            "len" | "req_len" if sees_hello => {
                let is_short = |it: &String| it.parse().is_ok_and(|it: i64| it < HELLO_BYTES_MIN);
                test.values.iter().all(is_short).then_some(())?;
                Some(Condition::any([
                    tls.and(&constant(test.matches_number(HELLO_BYTES_MIN)?)),
                    tls.negate().and(&Condition::Unknown(UnknownCondition::Other)),
                ]))
            }
            "ssl_fc" if test.method == "int" => {
                test.matches_number(bind.is_tls.into()).map(constant)
            }
            "ssl_fc" if test.values.is_empty() => Some(constant(bind.is_tls)),
            "proto_http" | "always_true" if test.values.is_empty() => Some(Condition::Always),
            "always_false" => Some(Condition::Never),
            "env" => test.matches_constant(self.files.borrow().env_var(argument)).map(constant),
            "int" if !test.is_presence_test() => {
                test.matches_number(argument.parse().ok()?).map(constant)
            }
            // HAProxy reads the port in the PROXY header. One that nothing binds shows that the
            // load balancer maps ports.
            "dst_port"
                if bind.accepts_proxy_protocol
                    && !test.values.iter().all(|it| bind.bound_ports.contains(it)) =>
            {
                None
            }
            "dst_port" => test.matches_number(bind.port.parse().ok()?).map(constant),
            "dst" if !bind.accepts_proxy_protocol && ["", "ip"].contains(&test.method.as_str()) => {
                let local = parse_ip_range(&bind.host)?;
                each(&|value| Some(constant(parse_ip_range(value)?.covers(&local))))
            }
            "nbsrv" if self.tests_availability => {
                let up = Condition::from_matcher(UP_MATCHER, argument);
                test.values.iter().all(|it| it == "0" || it == "1").then_some(())?;
                match [0, 1, 2].map(|count| test.matches_number(count)) {
                    [Some(false), Some(true), Some(true)] => Some(up),
                    [Some(true), Some(false), Some(false)] => Some(up.negate()),
                    _ => None,
                }
            }
            "srv_is_up" if self.tests_availability && test.values.is_empty() => {
                let separator = if argument.contains('/') { "" } else { "/" };
                Some(Condition::from_matcher(UP_MATCHER, format!("{separator}{argument}")))
            }
            _ => None,
        }
    }
}

fn constant(holds: bool) -> Condition {
    if holds { Condition::Always } else { Condition::Never }
}

/// Rules cannot test for this protocol.
const ACME_ALPN: &str = "acme-tls/1";
const HELLO_BYTES_MIN: i64 = 50;
