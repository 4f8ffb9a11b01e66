//! Redaction of secrets in displayed files and settings.
//!
//! - Parsed trees, by the type of each option: `typed.rs`
//! - Comments, URLs and the source line of a syntax error: `untyped.rs`
//! - The values of a rule's matchers: `crates/base/rule_language/src/redaction.rs`

mod typed;
pub(crate) mod untyped;

pub use rule_language::redacted_rule;
pub use util::secret_names::{MASK, is_secret_header, is_secret_name};

pub(crate) use self::typed::{STATIC_SCHEMA, to_redacted_json};
pub use self::typed::{SchemaPosition, names_secret_header};
pub use self::untyped::{is_private_content, redact_line, redact_lines, redacted_url};
