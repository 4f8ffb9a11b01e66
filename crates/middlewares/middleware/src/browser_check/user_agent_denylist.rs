//! `User-Agent` denylist.

use std::fmt::Write;

/// Denied `User-Agent` substrings, matched in lowercase.
#[derive(Debug, Default)]
pub(super) struct UserAgentDenylist {
    names: Vec<String>,
    lowercase_names: Vec<String>,
}

/// Name of the group of crawlers that collect training data for language models.
const AI_TRAINING: &str = "ai-training";
/// The `-Extended` names of Apple and Google appear in no request. In `robots.txt`, they opt out of
/// training with what the search crawlers fetch.
const AI_TRAINING_AGENTS: &[&str] = &[
    "AI2Bot",
    "Amazonbot",
    "anthropic-ai",
    "Applebot-Extended",
    "Brightbot",
    "Bytespider",
    "CCBot",
    "ChatGLM-Spider",
    "Claude-Web",
    "ClaudeBot",
    "cohere-ai",
    "cohere-training-data-crawler",
    "Cotoyogi",
    "DeepSeekBot",
    "Diffbot",
    "FacebookBot",
    "FriendlyCrawler",
    "Google-CloudVertexBot",
    "Google-Extended",
    "GoogleOther",
    "GPTBot",
    "ICC-Crawler",
    "ImagesiftBot",
    "img2dataset",
    "Kangaroo Bot",
    "laion-huggingface-processor",
    "LAIONDownloader",
    "meta-externalagent",
    "omgili",
    "PanguBot",
    "SBIntuitionsBot",
    "TikTokSpider",
    "Timpibot",
    "VelenPublicWebCrawler",
    "Webzio-Extended",
];

impl UserAgentDenylist {
    pub(super) fn new(names: &[String]) -> Result<Self, String> {
        let mut all: Vec<String> = Vec::new();
        for name in names.iter().map(|name| name.trim()) {
            match name {
                AI_TRAINING => all.extend(AI_TRAINING_AGENTS.iter().map(|it| (*it).to_owned())),
                // An empty substring matches every `User-Agent`.
                "" => return Err("refuse: an empty name would deny all clients".to_owned()),
                _ => all.push(name.to_owned()),
            }
        }
        let lowercase_names = all.iter().map(|name| name.to_ascii_lowercase()).collect();
        Ok(Self { names: all, lowercase_names })
    }

    /// Returns `true` if the lowercase `User-Agent` is denied.
    pub(super) fn matches(&self, agent: &str) -> bool {
        self.lowercase_names.iter().any(|word| agent.contains(&**word))
    }

    /// Returns a `robots.txt` that disallows the same agents, or `None` if the list is empty.
    pub(super) fn robots_txt(&self) -> Option<String> {
        let mut text = String::new();
        for name in &self.names {
            let _ = writeln!(text, "User-agent: {name}");
        }
        (!text.is_empty()).then(|| text + "Disallow: /\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_agent_matches_by_case_insensitive_substring() {
        let refused = UserAgentDenylist::new(&["ai-training".to_owned(), "SomeBot".to_owned()]);
        let refused = refused.expect("names");
        assert!(refused.matches("mozilla/5.0; compatible; gptbot/1.2; +https://openai.com/gptbot"));
        assert!(refused.matches("somebot/1"));
        assert!(!refused.matches("mozilla/5.0 (x11; linux x86_64) firefox/150.0"));
        let robots = refused.robots_txt().expect("a text");
        for name in ["GPTBot", "Google-Extended", "Applebot-Extended"] {
            assert!(robots.contains(&format!("User-agent: {name}\n")), "{robots}");
        }
        assert!(!refused.matches("googlebot/2.1") && !refused.matches("applebot/0.1"));
        assert!(robots.ends_with("User-agent: SomeBot\nDisallow: /\n"), "{robots}");
        assert!(UserAgentDenylist::new(&[" ".to_owned()]).is_err());
        assert_eq!(UserAgentDenylist::default().robots_txt(), None);
    }
}
