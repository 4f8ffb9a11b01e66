//! gorilla/mux templates with variables, such as `/users/{id:[0-9]+}`.

use go_compat::go_regex::GoRegex;

use crate::go_text::quote;

/// The request part that a template matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TemplateTarget {
    Host,
    Path,
    PathPrefix,
    Query,
}

/// A parsed template.
pub(crate) struct Template<'a> {
    text: &'a str,
    variables: Vec<Variable<'a>>,
    /// The literal after the last variable.
    trailing_literal: &'a str,
}

struct Variable<'a> {
    /// The literal between the previous variable and this one.
    preceding_literal: &'a str,
    name: &'a str,
    pattern: Option<&'a str>,
}

impl<'a> Template<'a> {
    /// Parses the variables. Braces may nest inside one, as in `{id:[0-9]{3}}`.
    ///
    /// # Errors
    /// Fails on unbalanced braces, or a variable with an empty name or pattern.
    pub(crate) fn parse(text: &'a [u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(text).map_err(|_| {
            format!("error parsing regexp: invalid UTF-8: `{}`", String::from_utf8_lossy(text))
        })?;
        let unbalanced = || format!("mux: unbalanced braces in {}", quote(text.as_bytes()));
        let (mut level, mut start, mut end) = (0_usize, 0, 0);
        let mut segments = Vec::new();
        for (at, byte) in text.bytes().enumerate() {
            match byte {
                b'{' => {
                    level += 1;
                    if level == 1 {
                        start = at;
                    }
                }
                b'}' => {
                    level = level.checked_sub(1).ok_or_else(unbalanced)?;
                    if level == 0 {
                        segments.push((&text[end..start], &text[start..=at]));
                        end = at + 1;
                    }
                }
                _ => {}
            }
        }
        if level != 0 {
            return Err(unbalanced());
        }
        let variables = segments
            .into_iter()
            .map(|(preceding_literal, braced)| {
                let inside = &braced[1..braced.len() - 1];
                let (name, pattern) = match inside.split_once(':') {
                    Some((name, pattern)) => (name, Some(pattern)),
                    None => (inside, None),
                };
                if name.is_empty() || pattern == Some("") {
                    let quoted = quote(braced.as_bytes());
                    return Err(format!("mux: missing name or pattern in {quoted}"));
                }
                Ok(Variable { preceding_literal, name, pattern })
            })
            .collect::<Result<_, _>>()?;
        Ok(Self { text, variables, trailing_literal: &text[end..] })
    }

    /// Compiles the template to a regex.
    ///
    /// # Errors
    /// Returns Go's message for an invalid variable pattern or an invalid combined regex.
    pub(crate) fn compile(&self, target: TemplateTarget) -> Result<GoRegex, String> {
        let default_pattern = match target {
            TemplateTarget::Host => "[^.]+",
            TemplateTarget::Path | TemplateTarget::PathPrefix => "[^/]+",
            TemplateTarget::Query => ".*",
        };
        let mut pattern = String::new();
        if target == TemplateTarget::Host {
            pattern.push_str("(?i)");
        }
        pattern.push('^');
        for (index, variable) in self.variables.iter().enumerate() {
            let variable_pattern = variable.pattern.unwrap_or(default_pattern);
            // Validate each variable's pattern separately, so that errors refer to it.
            GoRegex::new(&format!("^{variable_pattern}$"))?;
            push_literal(&mut pattern, variable.preceding_literal);
            pattern.push_str(&format!("(?P<v{index}>{variable_pattern})"));
        }
        push_literal(&mut pattern, self.trailing_literal);
        if target == TemplateTarget::Query
            && self.text.split_once('=').is_some_and(|(_, v)| v.is_empty())
        {
            // `name=` matches the parameter with any value.
            pattern.push_str(default_pattern);
        }
        if target != TemplateTarget::PathPrefix {
            pattern.push('$');
        }
        GoRegex::new(&pattern)
    }

    /// Returns the text if it has no variables.
    pub(crate) fn as_literal(&self) -> Option<&'a str> {
        self.variables.is_empty().then_some(self.text)
    }

    pub(crate) fn literal_prefix(&self) -> &'a str {
        self.variables.first().map_or(self.trailing_literal, |variable| variable.preceding_literal)
    }

    /// Returns `true` if only variables and slashes follow the literal prefix.
    pub(crate) fn ends_with_variables(&self) -> bool {
        let between = self.variables.iter().skip(1).map(|variable| variable.preceding_literal);
        between.chain([self.trailing_literal]).all(|literal| matches!(literal, "" | "/"))
    }

    pub(super) fn variable_names(&self) -> impl Iterator<Item = &'a str> {
        self.variables.iter().map(|variable| variable.name)
    }
}

fn push_literal(pattern: &mut String, text: &str) {
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
}
