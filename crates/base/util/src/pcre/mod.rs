//! Translates PCRE syntax, as nginx and ModSecurity compile it for bytes, for other regex engines.
//!
//! Invalid and unknown syntax is passed on, for the caller or its engine to reject. `$` matches
//! only at the very end, as with `PCRE2_DOLLAR_ENDONLY`.

mod lookaround;
mod nfa_search;
mod tokenizer;
mod translation;

pub use lookaround::LookaroundRegex;
pub use nfa_search::StepLimitError;
pub use tokenizer::{Token, tokenize};
pub use translation::{Dialect, TranslatedRegex};
