//! Enums for options that take one of a few keywords.
//!
//! The configuration stores each in a [`Keyword`]. The function after an enum's name parses it.
//! A new keyword fails to compile until every `match` handles it.

use crate::keyword::{Keyword, KeywordSet};

macro_rules! words {
    ($($(#[$doc:meta])* $name:ident: $parse:ident { $($(#[$word_doc:meta])* $variant:ident = $word:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$word_doc])* $variant,)*
        }

        impl KeywordSet for $name {
            fn parse_option(text: &str) -> Option<Self> {
                Self::$parse(text)
            }
        }

        impl From<$name> for Keyword<$name> {
            fn from(known: $name) -> Self {
                Self::from(known.word())
            }
        }

        impl $name {
            /// All values, in documentation order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Parses a keyword, case-sensitively.
            pub fn from_word(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.word() == text)
            }

            /// Parses a keyword, case-insensitively.
            pub fn from_any_case(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.word().eq_ignore_ascii_case(text))
            }

            /// Returns the keyword.
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }

            /// Returns all keywords as a list for messages.
            pub fn list() -> String {
                Self::ALL.iter().map(|known| known.word()).collect::<Vec<_>>().join(", ")
            }
        }
    )*};
}

words! {
    /// The role of a cluster node.
    ClusterRole: from_word {
        /// A control node: reads and distributes the configuration.
        Control = "control",
        /// A data node: receives the configuration from control nodes.
        Data = "data",
    }
    /// The type of an alert destination.
    DestinationKind: from_any_case {
        Webhook = "webhook",
        Slack = "slack",
        Ntfy = "ntfy",
        Email = "email",
        Heartbeat = "heartbeat",
    }
    /// The encryption of an SMTP connection.
    SmtpEncryption: from_any_case {
        StartTls = "starttls",
        Tls = "tls",
        None = "none",
    }
    /// The sites that are checked periodically.
    MonitoredSites: from_any_case {
        /// Those that a router's description marks.
        Marked = "marked",
        All = "all",
        None = "none",
    }
    /// The requests that share a bandwidth limit.
    BandwidthScope: from_any_case {
        Client = "client",
        Request = "request",
        Router = "router",
    }
    /// The TCP connections that share a bandwidth limit.
    TcpBandwidthScope: from_any_case {
        Client = "client",
        Connection = "connection",
        Router = "router",
    }
    /// The congestion control of QUIC connections.
    CongestionControl: from_any_case {
        /// Cubic, which tolerates light packet loss while the path has no queue.
        LossTolerant = "lossTolerant",
        Cubic = "cubic",
        Bbr = "bbr",
    }
    /// A load balancing strategy.
    BalancerStrategy: parse {
        /// Weighted round robin.
        Wrr = "wrr",
        /// Power of two choices: the less loaded of two random servers.
        P2c = "p2c",
        /// Rendezvous hashing of the client IP, compatible with Traefik.
        Hrw = "hrw",
        /// The lowest recent response time.
        LeastTime = "leasttime",
        /// The fewest in-flight requests.
        LeastConn = "leastconn",
        /// An even hash of the client IP.
        Source = "source",
        /// An even hash of a part of the request.
        Hash = "hash",
        /// The first available server.
        First = "first",
    }
    /// The part of a request that the `hash` strategy uses.
    HashSource: from_any_case {
        Header = "header",
        Cookie = "cookie",
        Query = "query",
        Path = "path",
        Uri = "uri",
    }
    /// The path that a FastCGI or uwsgi application gets in `REQUEST_URI`.
    RequestUriSource: from_word {
        /// The path before all middlewares.
        Original = "original",
        /// The path after all middlewares.
        Rewritten = "rewritten",
    }
    /// The `SameSite` attribute of a cookie.
    SameSite: from_any_case {
        None = "none",
        Lax = "lax",
        Strict = "strict",
    }
    /// The mode of a sticky cookie.
    CookieMode: from_word {
        /// The load balancer sets its own cookie.
        Insert = "insert",
        /// The server's name is prepended to the value of the application's cookie.
        Prefix = "prefix",
    }
    /// The protocol of a health check.
    HealthCheckMode: from_word {
        Http = "http",
        Grpc = "grpc",
        /// Only connects. Not in Traefik.
        Tcp = "tcp",
    }
    /// The protocol of a TCP health check.
    TcpHealthCheckMode: from_word {
        Tcp = "tcp",
        Tls = "tls",
    }
    /// The handling of header names that upstreams may confuse with others.
    HeadersStrategy: from_word {
        Keep = "keep",
        Delete = "delete",
        Reject = "reject",
    }
    /// The entry of a forwarded header to use as the client IP.
    ClientIpSelection: from_word {
        /// The last one that is not a trusted proxy.
        Untrusted = "untrusted",
        /// Like `Untrusted`, but uses the peer address if all are trusted proxies.
        Strict = "strict",
        Last = "last",
        First = "first",
    }
    /// The minimum level of the application log.
    LogLevel: from_any_case {
        Trace = "trace",
        Debug = "debug",
        Info = "info",
        Warn = "warn",
        Error = "error",
        Fatal = "fatal",
        Panic = "panic",
    }
    /// The format of the application log.
    LogFormat: from_any_case {
        Common = "common",
        Json = "json",
    }
    /// The format of the access log.
    AccessLogFormat: from_word {
        Common = "common",
        GenericClf = "genericCLF",
        Json = "json",
    }
    /// The handling of an access log field.
    FieldMode: from_word {
        Keep = "keep",
        Drop = "drop",
        /// For headers only.
        Redact = "redact",
    }
}

impl BalancerStrategy {
    /// Parses a load balancer's `strategy`. An empty string selects the default.
    pub fn parse(text: &str) -> Option<Self> {
        if text.is_empty() { Some(Self::Wrr) } else { Self::from_word(text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyword_options_serialize_and_format_as_written() {
        for (text, known) in [("Lax", Some(SameSite::Lax)), ("", None), ("a \"b\"", None)] {
            let json = serde_json::json!(text);
            let option: Keyword<SameSite> = serde_json::from_value(json.clone()).expect("a string");
            assert_eq!(option.known(), known);
            assert_eq!(serde_json::json!(option), json);
            assert_eq!(format!("{option} {option:?}"), format!("{text} {text:?}"));
        }
    }

    #[test]
    fn strategy_option_is_case_sensitive_and_defaults_to_wrr() {
        assert_eq!(Keyword::<BalancerStrategy>::from("WRR").known(), None);
        assert_eq!(Keyword::<BalancerStrategy>::default().known(), Some(BalancerStrategy::Wrr));
    }

    #[test]
    fn enum_keywords_round_trip() {
        for strategy in BalancerStrategy::ALL {
            assert_eq!(BalancerStrategy::parse(strategy.word()), Some(*strategy));
        }
        assert_eq!(BalancerStrategy::parse(""), Some(BalancerStrategy::Wrr));
        assert_eq!(BalancerStrategy::parse("WRR"), None);
        assert_eq!(SameSite::from_any_case("Lax"), Some(SameSite::Lax));
        assert_eq!(HeadersStrategy::list(), "keep, delete, reject");
    }
}
