//! Crawlers with signed requests, and clients that impersonate them.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, ReplyAction, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::browser_check::{Checked, FIREFOX, code, field, options};

/// A crawler, and the server that shows its key.
struct Crawler {
    pair: Ed25519KeyPair,
    id: String,
    keys: String,
    directory: MockUpstream,
    asked: RequestLog,
}

/// What a signature says, unless somebody wants something else.
#[derive(Clone)]
struct Says {
    agent: String,
    host: &'static str,
    /// How long ago it was made, in seconds.
    age: u64,
    id: String,
}

const PATH: &str = "/.well-known/http-message-signatures-directory";

impl Crawler {
    /// `reply`: what its directory answers, if that is not its key.
    fn start(certificates: &mut TestPki, reply: Option<fn(&str) -> MockReply>) -> Self {
        let pair = Ed25519KeyPair::generate().expect("a key");
        let x = URL_SAFE_NO_PAD.encode(pair.public_key());
        let key = format!("{{\"crv\":\"Ed25519\",\"kty\":\"OKP\",\"x\":\"{x}\"}}");
        let id = URL_SAFE_NO_PAD.encode(digest(&SHA256, key.as_bytes()));
        let keys = format!("{{\"keys\":[{key}]}}");
        let usual = |keys: &str| MockReply { body: Some(keys.to_owned()), ..MockReply::default() };
        let reply = vec![MockReply { path: Some(PATH.into()), ..reply.unwrap_or(usual)(&keys) }];
        let (name, tls) = ("keys".to_owned(), Some("127.0.0.1".to_owned()));
        let spec = UpstreamSpec { name, tls, reply, ..UpstreamSpec::default() };
        let asked = RequestLog::default();
        let directory = MockUpstream::start(spec, certificates, &asked).expect("a server");
        Self { pair, id, keys, directory, asked }
    }

    fn url(&self) -> String {
        format!("https://{}", self.directory.address())
    }

    fn says(&self) -> Says {
        Says { agent: format!("a=\"{}\"", self.url()), host: "a.test", age: 0, id: self.id.clone() }
    }

    /// The fields of a request of this crawler, which calls itself a browser.
    fn sign(&self, Says { agent, host, age, id }: &Says) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_secs();
        let input = format!(
            "(\"@authority\" \"signature-agent\";key=\"a\");created={};expires={};keyid=\"{id}\";tag=\"web-bot-auth\"",
            now - age,
            now - age + 300
        );
        let url = agent.trim_start_matches("a=");
        let signed = format!(
            "\"@authority\": {host}\n\"signature-agent\";key=\"a\": {url}\n\"@signature-params\": {input}"
        );
        let signature = STANDARD.encode(self.pair.sign(signed.as_bytes()));
        format!(
            "{FIREFOX}Signature-Agent: {agent}\r\nSignature-Input: a={input}\r\nSignature: a=:{signature}:\r\n"
        )
    }
}

fn certificates() -> (TempDir, TestPki, PathBuf) {
    let directory = TempDir::new("test");
    let mut certificates = TestPki::new(directory.path());
    certificates.issue("127.0.0.1").expect("a certificate");
    let authorities = directory.join("ca.ca.pem");
    (directory, certificates, authorities)
}

fn passes(site: &Checked, fields: &str) -> bool {
    let answer = site.ask("GET", "/wiki?a=b", fields);
    let is_challenge = field(&answer, "Vary") == "Cookie";
    let is_unverified = is_challenge && fields.contains("Signature-Agent");
    assert_eq!(code(&answer), if is_unverified { "503" } else { "200" });
    !is_challenge
}

#[test]
fn only_a_valid_signature_of_an_allowed_crawler_passes() {
    let (_folder, mut certificates, authorities) = certificates();
    let [own, other, stranger] = [(); 3].map(|()| Crawler::start(&mut certificates, None));
    let allow = options(&json!({"allow": [own.url(), other.url()]}));
    let site = Checked::start_trusting(&authorities, &allow);
    for crawler in [&own, &other] {
        eventually("its key is known", || passes(&site, &crawler.sign(&crawler.says())));
    }
    let says = own.says();
    let good = own.sign(&says);
    let typed = |path: &str, kind: &str| {
        let agent = format!("a=\"{}{path}\";type={kind}", own.url());
        own.sign(&Says { agent, ..says.clone() })
    };
    assert!(passes(&site, &typed("", "directory")) && passes(&site, &typed(PATH, "jwks_uri")));
    let old_form = says.agent.trim_start_matches("a=");
    for (what, fields) in [
        ("nothing is signed", FIREFOX.to_owned()),
        ("for another host", own.sign(&Says { host: "b.test", ..says.clone() })),
        ("an origin as a key set", typed("", "jwks_uri")),
        ("a key set as an origin", typed(PATH, "directory")),
        ("an unsupported type", typed("", "cimd")),
        ("an old one", own.sign(&Says { age: 400, ..says.clone() })),
        (
            "the key of another welcome crawler",
            other.sign(&Says { id: other.id.clone(), ..says.clone() }),
        ),
        ("the name of a key that signed nothing", stranger.sign(&says)),
        ("a stranger", stranger.sign(&stranger.says())),
        ("another agent in its place", good.replace(&own.url(), &other.url())),
        ("a string in the place of a dictionary", good.replace(&says.agent, old_form)),
        ("a second agent", format!("{good}Signature-Agent: {}\r\n", other.says().agent)),
        ("the same one twice", format!("{good}Signature-Agent: {}\r\n", says.agent)),
        ("an agent that is none", good.replace("Signature-Agent", "Signature_Agent")),
        ("no signature", good.replace("Signature: ", "X: ")),
    ] {
        assert!(!passes(&site, &fields), "{what}: {fields}");
    }
    // Nobody but the configuration says who is asked.
    assert_eq!(stranger.directory.connection_count(), 0);
    assert!(passes(&site, &good));
    eventually("the log says why", || site.logged(1).iter().any(|(word, _)| word == "crawler"));
}

#[test]
fn unusable_key_directory_fails_closed() {
    let (_folder, mut certificates, authorities) = certificates();
    let good = Crawler::start(&mut certificates, None);
    let huge = |keys: &str| MockReply {
        body: Some(keys.to_owned() + &" ".repeat(80_000)),
        ..MockReply::default()
    };
    let silent = |_: &str| MockReply { action: Some(ReplyAction::Stall), ..MockReply::default() };
    let failing = |keys: &str| MockReply {
        status: Some(404),
        body: Some(keys.to_owned()),
        ..MockReply::default()
    };
    let replies: [fn(&str) -> MockReply; 3] = [huge, silent, failing];
    let crawlers = replies.map(|reply| Crawler::start(&mut certificates, Some(reply)));
    let mut crawlers = Vec::from(crawlers);
    // Its keys are elsewhere.
    let away = Crawler::start(&mut certificates, None);
    let way = MockReply {
        status: Some(302),
        headers: vec![format!("Location: {}{PATH}", good.url())],
        ..MockReply::default()
    };
    away.directory.set_reply_override(Some(way));
    crawlers.push(away);
    let urls: Vec<String> = crawlers.iter().map(Crawler::url).collect();
    let site = Checked::start_trusting(&authorities, &options(&json!({"allow": urls})));
    for crawler in &crawlers {
        crawler.asked.wait_for_count(1, Duration::from_secs(10));
        assert!(!passes(&site, &crawler.sign(&crawler.says())), "{}", crawler.keys);
        // The good one's key is not theirs, either.
        assert!(!passes(&site, &good.sign(&Says { id: good.id.clone(), ..crawler.says() })));
    }
    assert_eq!(good.directory.connection_count(), 0);
}
