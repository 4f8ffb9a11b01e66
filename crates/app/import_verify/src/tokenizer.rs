//! A minimal tokenizer that splits configurations into directives.

use crate::OriginalProxy;

/// The words of a directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawDirective {
    pub(crate) words: Vec<String>,
    pub(crate) boundary: BlockBoundary,
}

/// Whether a directive opens or closes a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockBoundary {
    None,
    Opens,
    Closes,
}

/// Splits text into directives. nginx ends them with punctuation, the other formats with line
/// breaks.
pub(crate) fn split_directives(program: OriginalProxy, text: &str) -> Vec<RawDirective> {
    let has_signs = program == OriginalProxy::Nginx;
    let mut all = Vec::new();
    let (mut words, mut word) = (Vec::new(), String::new());
    let (mut quote, mut is_comment, mut before) = (None, false, ' ');
    for c in text.chars().chain(['\n']) {
        let last = std::mem::replace(&mut before, c);
        is_comment &= c != '\n';
        if is_comment {
            continue;
        }
        if let Some(end) = quote {
            match c == end && last != '\\' {
                true => quote = None,
                false => word.push(c),
            }
            continue;
        }
        let edge = match c {
            '{' if has_signs && last != '$' => BlockBoundary::Opens,
            '}' if has_signs && word.is_empty() => BlockBoundary::Closes,
            ';' if has_signs => BlockBoundary::None,
            '\n' if !has_signs && last != '\\' => BlockBoundary::None,
            '"' | '\'' | '`' if word.is_empty() => {
                quote = Some(c);
                continue;
            }
            '#' if word.is_empty() => {
                is_comment = true;
                continue;
            }
            _ if c.is_whitespace() => {
                words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()));
                continue;
            }
            _ => {
                word.push(c);
                continue;
            }
        };
        words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()));
        let mut words = std::mem::take(&mut words);
        let edge = match (program, words.last().map(String::as_str)) {
            (OriginalProxy::Caddy, Some("{")) => {
                words.pop();
                BlockBoundary::Opens
            }
            (OriginalProxy::Caddy, Some("}")) if words.len() == 1 => {
                words.pop();
                BlockBoundary::Closes
            }
            _ => edge,
        };
        if !words.is_empty() || edge != BlockBoundary::None {
            all.push(RawDirective { words, boundary: edge });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(program: OriginalProxy, text: &str, expected: &str) {
        let told = |it: RawDirective| match it.boundary {
            BlockBoundary::None => it.words.join("|"),
            BlockBoundary::Opens => format!("{}<", it.words.join("|")),
            BlockBoundary::Closes => format!("{}>", it.words.join("|")),
        };
        let all: Vec<String> = split_directives(program, text).into_iter().map(told).collect();
        assert_eq!(all.join(" "), expected);
    }

    #[test]
    fn directives_are_split_by_the_syntax_of_each_proxy() {
        check(OriginalProxy::Nginx, "a b;c{d \"e ;f\" ${g}h;} # i\nj;", "a|b c< d|e ;f|${g}h > j");
        check(OriginalProxy::Caddy, "a {\n b {c} `d e`\n}\n# f\n", "a< b|{c}|d e >");
        check(OriginalProxy::Haproxy, "a b if { c } # d\n e \\\n f\n", "a|b|if|{|c|} e|\\|f");
    }
}
