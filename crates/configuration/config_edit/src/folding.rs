//! Folds the objects that an edit does not touch, so that it parses a few lines of a large file.
//!
//! Each run of such objects becomes one placeholder object. The folded text is edited and redacted
//! like any other, and unfolded afterwards. Only block-style YAML without anchors can be folded.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

use config::decode_dynamic::DecodedConfig;

use super::line_offsets::line_ending;
use super::redact_secrets::Redactions;

/// A text with most of its objects replaced by placeholders.
pub struct FoldedText {
    original: Arc<str>,
    redactions: Arc<Redactions>,
    folded: String,
    /// The line of each placeholder, and the part of the original that it replaces.
    folds: Vec<(String, Range<usize>)>,
}

impl FoldedText {
    /// Folds the text of `source`, which `redactions` must belong to. Returns `None` if nothing can
    /// be folded.
    pub fn new(
        source: &DecodedConfig,
        redactions: Arc<Redactions>,
        is_edited: &dyn Fn(&str) -> bool,
    ) -> Option<Self> {
        let original = Arc::clone(source.text()?);
        let outline: Vec<_> = source.outline().collect();
        let mut is_kept = vec![false; outline.len()];
        for (at, (start, object)) in outline.iter().enumerate() {
            let is_foldable = match (object, outline.get(at + 1)) {
                // Whether a comment is secret can depend on the next object.
                (Some((kind, name)), Some((end, Some((next, _))))) => {
                    kind == next
                        && !is_edited(name)
                        && !redactions.hides_comment_in(&(*start..*end))
                }
                _ => false,
            };
            if !is_foldable {
                let end = (at + NEIGHBOR_COUNT + 1).min(outline.len());
                is_kept[at.saturating_sub(NEIGHBOR_COUNT)..end].fill(true);
            }
        }
        // No value of an edit can imitate an unpredictable name.
        let (nonce, newline) = (RandomState::new().hash_one(0), line_ending(&original));
        let (mut folded, mut folds, mut at, mut copied) = (String::new(), Vec::new(), 0, 0);
        for run in is_kept.chunk_by(|one, next| one == next) {
            if !run[0] {
                let part = outline[at].0..outline[at + run.len()].0;
                let lines = original.get(part.clone())?;
                let margin = &lines[..lines.len() - lines.trim_start_matches(' ').len()];
                let placeholder = format!("{margin}fold-{nonce:x}-{at}: {{}}{newline}");
                folded.extend([original.get(copied..part.start)?, placeholder.as_str()]);
                copied = part.end;
                folds.push((placeholder, part));
            }
            at += run.len();
        }
        folded.push_str(&original[copied..]);
        (!folds.is_empty()).then_some(Self { original, redactions, folded, folds })
    }

    pub fn text(&self) -> &str {
        &self.folded
    }

    /// Unfolds an edited version of [`Self::text`]. Returns `None` if a placeholder is missing.
    pub fn unfold(&self, edited: &str) -> Option<String> {
        self.expand(edited, |part| self.original[part].to_owned())
    }

    /// Like [`Self::unfold`], for a redacted version.
    pub fn unfold_redacted(&self, redacted: &str) -> Option<String> {
        self.expand(redacted, |part| self.redactions.apply(&self.original, part))
    }

    /// Replaces each placeholder among `lines` with as many empty lines as it stands for.
    pub fn pad_lines(&self, lines: Vec<String>) -> Option<Vec<String>> {
        let (mut padded, mut folds) = (Vec::new(), self.folds.iter().peekable());
        for line in lines {
            match folds.next_if(|(placeholder, _)| *placeholder == line) {
                Some((_, part)) => {
                    let count = self.original[part.clone()].matches('\n').count();
                    padded.resize(padded.len() + count, String::new());
                }
                None => padded.push(line),
            }
        }
        folds.peek().is_none().then_some(padded)
    }

    fn expand(&self, mut rest: &str, content: impl Fn(Range<usize>) -> String) -> Option<String> {
        let mut text = String::with_capacity(self.original.len() + rest.len());
        for (placeholder, part) in &self.folds {
            let (before, after) =
                rest.split_once(placeholder.as_str()).filter(|it| it.0.ends_with('\n'))?;
            text.push_str(before);
            text.push_str(&content(part.clone()));
            rest = after;
        }
        Some(text + rest)
    }
}

/// The objects that stay on each side of an unfolded one. They cover the context lines of a diff.
const NEIGHBOR_COUNT: usize = 4;

#[cfg(test)]
mod tests {
    use config::decode_dynamic::decode_text;
    use config::parse::FileFormat::Yaml;
    use serde_json::json;

    use super::*;
    use crate::{DYNAMIC_SCHEMA, ValueEdit, edit, redact_text, redact_to_lines};

    fn random_file(random: &mut fastrand::Rng) -> String {
        let mut text = "http:\n  middlewares:\n".to_owned();
        for at in 0..60 {
            text.push_str(&match random.u8(..40) {
                0 => format!("    # hunter2\n    m{at}: {{basicAuth: {{users: ['a:hunter2']}}}}\n"),
                1..8 => {
                    format!("    m{at}:\n      oidc:\n        clientSecret: |\n          hunter2\n")
                }
                8..16 => {
                    format!("    m{at}:\n      respond:\n        body: |+\n          m1: é\n\n")
                }
                16..24 => {
                    format!("\n    # note\n    'm{at}':\n      retry:\n        attempts: 2\n")
                }
                _ => format!("    m{at}: {{compress: {{}} }}\n"),
            });
        }
        text.push_str("  routers:\n    r: {rule: a}\n");
        if random.bool() { text.replace('\n', "\r\n") } else { text }
    }

    fn fold(text: &str, name: &str) -> Option<FoldedText> {
        let source = decode_text(text.into(), "a.yml", Yaml, None).expect("valid YAML");
        let redactions = Redactions::find(text, Yaml, &DYNAMIC_SCHEMA).expect("valid YAML");
        FoldedText::new(&source, Arc::new(redactions), &|it| it == name)
    }

    #[test]
    fn editing_an_excerpt_of_one_object_gives_the_same_yaml_as_editing_the_whole_file() {
        for seed in 0..60 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (text, name) = (random_file(&mut random), format!("m{}", random.u8(..70)));
            let path = vec!["http".into(), "middlewares".into(), name.as_str().into()];
            let value = random.bool().then(|| json!({"basicAuth": {"users": ["b:hunter2"]}}));
            let changes = [ValueEdit { path, value }];
            let apply = |text: &str| edit(text, "a.yml", Yaml, &DYNAMIC_SCHEMA, &changes).ok();
            let folded = fold(&text, &name).expect("objects to fold");
            let (part, whole) = (apply(folded.text()), apply(&text));
            assert_eq!(part.as_ref().and_then(|it| folded.unfold(it)), whole, "seed {seed}");
            let Some((part, whole)) = part.zip(whole) else { continue };
            let redact = |text: &str| redact_text(text, Yaml, &DYNAMIC_SCHEMA);
            assert_eq!(folded.unfold_redacted(&redact(&part)), Some(redact(&whole)), "seed {seed}");
            let lines = folded.pad_lines(redact_to_lines(&part, Yaml, &DYNAMIC_SCHEMA));
            assert_eq!(lines.map(|it| it.len()), Some(whole.lines().count()), "seed {seed}");
        }
    }

    #[test]
    fn objects_are_not_elided_from_yaml_with_anchors() {
        let text = random_file(&mut fastrand::Rng::with_seed(1)).replace("rule: a", "rule: &a a");
        assert!(fold(&text, "m1").is_none());
    }
}
