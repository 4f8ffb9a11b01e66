//! The files and the token of the everyday rows. They are the same in every run.

use fastrand::Rng;
use serde_json::{Value, json};

pub(super) const IMAGE_BYTES: usize = 100_000;
pub(super) const DOWNLOAD_BYTES: usize = 10 << 20;
pub(crate) const POST_BYTES: usize = 3_000;

/// Returns the name and content of each file.
pub(crate) fn generate_files() -> [(&'static str, Vec<u8>); 4] {
    let mut generator = ContentGenerator::new();
    [
        ("page.html", generator.html_page().into()),
        ("api.json", generator.json_listing().into()),
        ("image.jpg", generator.random_bytes(IMAGE_BYTES)),
        ("download.bin", generator.random_bytes(DOWNLOAD_BYTES)),
    ]
}

/// Returns a bearer token that is as long as a JWT with many claims.
pub(crate) fn token() -> String {
    let mut random = Rng::with_seed(1);
    (0..TOKEN_BYTES).map(|_| random.digit(16)).collect()
}

struct ContentGenerator {
    random: Rng,
    vocabulary: Vec<String>,
}

impl ContentGenerator {
    fn new() -> Self {
        let mut random = Rng::with_seed(1);
        let word = |_| (0..random.usize(2..=10)).map(|_| random.char('a'..='t')).collect();
        let vocabulary = (0..VOCABULARY_WORDS).map(word).collect();
        Self { random, vocabulary }
    }

    fn html_page(&mut self) -> String {
        let mut page = String::from("<!doctype html><title>Catalog</title>\n");
        while page.len() < PAGE_BYTES {
            let (id, title, text) = (self.random.u32(..1_000_000), self.text(5), self.text(40));
            page += &format!(
                "<article class=\"teaser teaser-wide\"><h2><a href=\"/catalog/{id}\">{title}</a>\
                 </h2><p>{text}</p></article>\n"
            );
        }
        page
    }

    fn json_listing(&mut self) -> String {
        let item = |_| {
            json!({
                "sku": self.random.u32(..1_000_000),
                "title": self.text(4),
                "cents": self.random.u32(..10_000),
                "categories": [self.text(1), self.text(1)],
                "available": self.random.bool(),
            })
        };
        (0..LISTING_ITEMS).map(item).collect::<Value>().to_string()
    }

    /// Word frequencies follow Zipf's law, so that the text compresses like natural language.
    fn text(&mut self, words: usize) -> String {
        let rank = |_| (VOCABULARY_WORDS as f64).powf(self.random.f64()) as usize;
        let ranks: Vec<usize> = (0..words).map(rank).collect();
        ranks.iter().map(|rank| self.vocabulary[rank - 1].as_str()).collect::<Vec<_>>().join(" ")
    }

    fn random_bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.random.fill(&mut bytes);
        bytes
    }
}

const VOCABULARY_WORDS: usize = 1500;
const TOKEN_BYTES: usize = 3_600;
const PAGE_BYTES: usize = 60_000;
/// About 3 KB.
const LISTING_ITEMS: usize = 26;
